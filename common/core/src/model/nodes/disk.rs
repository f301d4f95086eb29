//! The identity of the disk that holds an agent's data. It outlasts the identity of the node.

use crate::model::{AgentId, State, VolumeFormat, VolumeId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Identifies a disk, and one start of an agent on it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskStamp {
    /// Random. Whoever knows it can claim the disk's place, so the API never shows it.
    pub id: String,
    /// Counts the starts that have reached a leader.
    pub starts: u64,
    /// Random for each start. It tells apart two images of a disk that have counted equally far.
    pub nonce: u64,
}

impl DiskStamp {
    /// Whether this is the disk that had the stamp `earlier`, with everything that it had then.
    pub fn continues(&self, earlier: &Self) -> bool {
        self.id == earlier.id && (self.starts > earlier.starts || self == earlier)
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

    /// Returns the present or removed agent with this name whose disk `new` has.
    pub fn predecessor_named(&self, new: &AgentId, name: &str) -> Option<&AgentId> {
        let mut named = self.disks.iter().filter(|(_, disk)| disk.name == name).map(|(id, _)| id);
        named.find(|old| self.has_disk_of(new, old))
    }
}
