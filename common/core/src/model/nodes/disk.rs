//! The identity of the disk that holds an agent's data. It outlasts the identity of the node.

use crate::model::{AgentId, State, VolumeFormat, VolumeId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Identifies a disk, and one start of an agent on it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskStamp {
    /// Random. Whoever knows it can claim the disk's place, so the API never shows it.
    pub id: String,
    /// Counts the starts that have reached a leader. Each day on which an agent runs tasks counts as one.
    pub starts: u64,
    /// Random for each start. It tells apart two images of a disk that have counted equally far.
    pub nonce: u64,
    /// The nonce of the start before this one.
    pub parent: u64,
}

impl DiskStamp {
    /// Whether this is the disk that had the stamp `earlier`, with everything that it had then.
    pub fn continues(&self, earlier: &Self) -> bool {
        self.id == earlier.id
            && match self.starts.checked_sub(earlier.starts) {
                None => false,
                Some(0) => self == earlier,
                Some(1) => self.parent == earlier.nonce,
                // The cluster has missed starts, as after a restore.
                Some(_) => true,
            }
    }

    /// Whether this is the very next start of the disk that an older image has displaced. After more starts, the
    /// image could have counted as far.
    pub fn returns_to(&self, displaced: Option<&Self>) -> bool {
        displaced.is_some_and(|it| self.continues(it) && self.starts <= it.starts.saturating_add(1))
    }

    pub fn is_older_image_of(&self, other: &Self) -> bool {
        self.id == other.id && !self.continues(other)
    }
}

/// The disk of a present or removed agent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskRecord {
    /// The agent's name at its latest start.
    pub name: String,
    /// The stamp with which the agent joined.
    pub first: DiskStamp,
    pub latest: DiskStamp,
    /// The stamp that the disk had before an older image took its place.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub displaced: Option<DiskStamp>,
    /// The volumes that have left with the agent, by the IDs of the records that wait for them.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub volumes: BTreeMap<VolumeId, DepartedVolume>,
}

/// A volume as the disk of a removed agent has it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DepartedVolume {
    pub id: VolumeId,
    pub format: VolumeFormat,
    /// The epoch of the waiting record. Another epoch means that the volume has continued elsewhere.
    pub epoch: u64,
}

impl State {
    /// Whether the agent `new` has joined with the current disk of `old`, or with a clone of it.
    pub fn has_disk_of(&self, new: &AgentId, old: &AgentId) -> bool {
        let disks = self.disks.get(new).zip(self.disks.get(old));
        new != old && disks.is_some_and(|(new, old)| new.first.continues(&old.latest))
    }

    /// Whether the agent `new` has joined with an image of the disk of `old` that lacks its latest data.
    pub fn has_older_image_of(&self, new: &AgentId, old: &AgentId) -> bool {
        let disks = self.disks.get(new).zip(self.disks.get(old));
        new != old && disks.is_some_and(|(new, old)| new.first.is_older_image_of(&old.latest))
    }

    /// Returns the present or removed agent with this name whose disk `new` has. An agent that once joined with an
    /// older image of that disk has counted fewer starts.
    pub fn predecessor_named(&self, new: &AgentId, name: &str) -> Option<&AgentId> {
        let earlier =
            self.disks.iter().filter(|(old, disk)| disk.name == name && self.has_disk_of(new, old));
        earlier.max_by_key(|(_, disk)| disk.latest.starts).map(|(old, _)| old)
    }
}
