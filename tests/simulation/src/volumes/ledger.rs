//! What the tasks have written, and which losses the user has accepted.
//!
//! Each write creates a version whose parent is the version that the task found. The versions thus form a
//! tree, which branches at each rollback and failover.

use super::workload::{APP_PREFIX, key_space};
use super::{Content, VolumeDisk};
use crate::determinism;
use crate::host::Process;
use bramble_core::model::{AgentId, NodeId, State, TaskId, Time, VolumeId, VolumeRecord};
use std::collections::{BTreeMap, BTreeSet};
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// The invariants that are checked as things happen.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Promise {
    OneWriter,
    NoSilentLoss,
    WritesAreKept,
    InputIsKept,
    Keys,
}

#[derive(Default)]
struct Lineage {
    /// The last write on an owner, and its epoch.
    head: u64,
    head_epoch: u64,
    /// The writes that nothing has followed. Each must stay on some disk.
    tips: BTreeSet<u64>,
    /// The versions that the user has asked to restore.
    restored: BTreeSet<u64>,
    /// The epochs that may end without a handover.
    seized: BTreeSet<u64>,
    /// The previous owners that the user has not waited for. They may still write.
    unfenced: BTreeSet<AgentId>,
}

#[derive(Default)]
pub struct Ledger {
    last_version: u64,
    lineages: BTreeMap<VolumeId, Lineage>,
    /// The records in the newest state, and its index.
    pub records: BTreeMap<VolumeId, VolumeRecord>,
    index: u64,
    /// The nodes that the user is removing, with the volumes that must lose nothing.
    removing: BTreeMap<AgentId, BTreeSet<VolumeId>>,
    tombstones: BTreeSet<(NodeId, Time)>,
    /// The removed nodes that are still running.
    pub removed: Vec<NodeId>,
    /// Keys with a TTL: the index of the write, and the earliest time at which they may expire.
    pub expiring: BTreeMap<String, (u64, Duration)>,
    /// The values that increments of the counter key were acknowledged with.
    pub counted: BTreeSet<u64>,
    pub violations: BTreeMap<Promise, String>,
    pub disturbed_until: Duration,
    /// Whether the volumes are in use, and the user may operate on them.
    pub is_started: bool,
    /// The user repairs what is broken and then stops, and tasks write only until they have confirmed their data.
    pub is_finishing: bool,
}

impl Ledger {
    pub fn violate(&mut self, promise: Promise, why: String) {
        self.violations.entry(promise).or_insert(why);
    }

    fn lineage(&mut self, id: &VolumeId) -> &mut Lineage {
        self.lineages.entry(id.clone()).or_default()
    }

    pub fn head(&self, id: &VolumeId) -> u64 {
        self.lineages.get(id).map_or(0, |lineage| lineage.head)
    }

    pub fn new_version(&mut self) -> u64 {
        self.last_version += 1;
        self.last_version
    }

    /// Returns the number of writes and imports, and of changes of owners.
    pub fn totals(&self) -> (u64, u64) {
        (self.last_version, self.records.values().map(|volume| volume.epoch - 1).sum())
    }

    pub fn is_unfenced(&self, node: &AgentId) -> bool {
        self.lineages.values().any(|lineage| lineage.unfenced.contains(node))
    }

    pub fn accept_restore(&mut self, id: &VolumeId, version: u64) {
        self.lineage(id).restored.insert(version);
    }

    pub fn accept_deletion(&mut self, id: &VolumeId, version: u64) {
        self.lineage(id).tips.remove(&version);
    }

    pub fn accept_failover(&mut self, id: &VolumeId, volume: &VolumeRecord) {
        let lineage = self.lineage(id);
        lineage.seized.insert(volume.epoch);
        lineage.unfenced.extend(volume.node.clone());
    }

    pub fn accept_removal(&mut self, node: &AgentId, safe: BTreeSet<VolumeId>) {
        for lineage in self.lineages.values_mut() {
            lineage.unfenced.insert(node.clone());
        }
        self.removing.insert(node.clone(), safe);
    }

    /// Gives up the writes on a disk that is about to be destroyed.
    pub fn lose_disk(&mut self, disk: &VolumeDisk) {
        for (id, lineage) in &mut self.lineages {
            for version in disk.versions(id) {
                lineage.tips.remove(&version);
            }
            // The cluster does not know yet that the volume had data.
            if self.records.get(id).is_some_and(|volume| !volume.state.is_provisioned()) {
                lineage.restored.insert(0);
            }
        }
    }

    pub fn observe(&mut self, state: &State, now: Duration) {
        if state.applied_index <= self.index {
            return;
        }
        self.index = state.applied_index;
        let previous = std::mem::replace(&mut self.records, (*state.volumes).clone());
        for (id, (before, after)) in
            previous.iter().filter_map(|(id, before)| Some((id, (before, state.volumes.get(id)?))))
        {
            let is_seized =
                after.epoch > before.epoch + u64::from(after.last_move != before.last_move);
            let removal = before.node.as_ref().and_then(|owner| self.removing.get(owner));
            let is_accepted = before.failover_after_ms().is_some()
                || removal.is_some_and(|safe| !safe.contains(id));
            if is_seized && is_accepted {
                self.lineage(id).seized.extend(before.epoch..after.epoch);
            }
        }
        for (id, tombstone) in &state.removed {
            if self.tombstones.insert((id.clone(), tombstone.at)) {
                self.removed.push(id.clone());
            }
        }
        self.expiring.retain(|_, (_, earliest)| now < *earliest);
        let space = state.kv.space(&key_space());
        let mut written =
            self.expiring.iter().filter(|(_, (index, _))| *index <= state.applied_index);
        if let Some((key, _)) = written.find(|(key, _)| !space.keys.contains_key(key.as_str())) {
            self.violate(Promise::Keys, format!("{key} has expired early"));
        }
    }

    /// Lets each task on a node write once.
    pub fn write_all(
        &mut self,
        node: &AgentId,
        disk: &VolumeDisk,
        tasks: BTreeMap<TaskId, Process>,
    ) {
        let mut writers = BTreeMap::new();
        for (task, process) in tasks
            .iter()
            .filter(|(_, process)| process.has_started() && process.app_id.starts_with(APP_PREFIX))
        {
            for (id, directory) in &process.mounts {
                if let Some(other) = writers.insert(id, task) {
                    self.violate(
                        Promise::OneWriter,
                        format!("{other} and {task} both write to {id}"),
                    );
                }
                // Like a bind mount, this path follows the directory when it is renamed.
                self.write(
                    node,
                    disk,
                    id,
                    &PathBuf::from(format!("/proc/self/fd/{}", directory.as_raw_fd())),
                );
            }
        }
    }

    fn write(&mut self, node: &AgentId, disk: &VolumeDisk, id: &VolumeId, directory: &Path) {
        let Some(VolumeRecord { node: owner, epoch, name, .. }) = self.records.get(id).cloned()
        else {
            return;
        };
        let (Ok(found), true) = (Content::read(directory), disk.accepts_write(directory)) else {
            return;
        };
        let (is_owner, is_finishing) = (owner.as_ref() == Some(node), self.is_finishing);
        let lineage = self.lineage(id);
        let is_current = found == Content::intact(lineage.head);
        if is_finishing && is_current && lineage.head > 0 {
            return;
        }
        let is_accepted = found != Content::INCOMPLETE
            && (lineage.restored.contains(&found.version)
                || lineage.seized.range(lineage.head_epoch.min(epoch)..epoch).next().is_some());
        let (head, is_fenced) = (lineage.head, !lineage.unfenced.contains(node));
        if is_owner && !is_current && !is_accepted {
            self.violate(
                Promise::NoSilentLoss,
                format!("a task finds {found:?} in {name}, and not write {head}"),
            );
        }
        if !is_owner && is_fenced {
            self.violate(
                Promise::OneWriter,
                format!("{node} writes to {name}, whose owner is {owner:?}"),
            );
        }
        let version = self.new_version();
        if let Err(error) = Content::intact(version).write(directory) {
            return self.violate(
                Promise::WritesAreKept,
                format!("{name} was deleted under a task: {error}"),
            );
        }
        tracing::debug!(at = ?determinism::now(), %node, name, epoch, found.version, version, "a task has written");
        let lineage = self.lineage(id);
        lineage.tips.remove(&found.version);
        lineage.tips.insert(version);
        if is_owner {
            (lineage.head, lineage.head_epoch) = (version, epoch);
        }
    }

    /// Checks that each write that nothing has followed is still on some disk.
    pub fn audit(&mut self, disks: &[(AgentId, Arc<VolumeDisk>)]) {
        let lost = self.records.iter().find_map(|(id, volume)| {
            let tips = &self.lineages.get(id)?.tips;
            let stored: BTreeSet<u64> =
                disks.iter().flat_map(|(_, disk)| disk.versions(id)).collect();
            Some(format!(
                "write {} to {} is on no disk",
                tips.difference(&stored).next()?,
                volume.name
            ))
        });
        lost.into_iter().for_each(|why| self.violate(Promise::WritesAreKept, why));
    }
}
