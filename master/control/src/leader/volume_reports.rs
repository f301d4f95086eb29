//! The agents' latest volume reports and lease requests, and the number of voters. Only the leader has them.

use bramble_core::model::{
    AgentId, Scope, SnapshotId, VolumeId, VolumeReport, VolumeReports, newest_scheduled,
};
use bramble_protocol::volume::VolumeReportUpdate;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio::sync::watch;
use tokio::time::Instant;

#[derive(Debug, Default)]
pub struct VolumeReportBook {
    reports: watch::Sender<VolumeReports>,
    /// Locked only while `reports` is.
    changed: Mutex<Scope<VolumeId>>,
    /// How far each replica was when its session ended, until it has got that far again. Locked like `changed`.
    earlier: Mutex<BTreeMap<(AgentId, VolumeId), Progress>>,
    voters: AtomicUsize,
    lease_requests: Mutex<BTreeMap<AgentId, Instant>>,
}

/// The state of a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Progress {
    epoch: u64,
    snapshot: Option<SnapshotId>,
}

impl Progress {
    fn of(report: &VolumeReport) -> Self {
        Self {
            epoch: report.applied_epoch,
            snapshot: newest_scheduled(&report.snapshots).map(|snapshot| snapshot.id),
        }
    }
}

impl VolumeReportBook {
    pub fn apply(&self, agent_id: &AgentId, update: VolumeReportUpdate) {
        self.reports.send_modify(|all| {
            self.changed.lock().add(update.iter().map(|(id, _)| id));
            let reports = all.entry(agent_id.clone()).or_default();
            for (id, mut report) in update {
                self.mark_if_reverted((agent_id.clone(), id.clone()), report.as_mut());
                match report {
                    Some(report) => reports.insert(id, report),
                    None => reports.remove(&id),
                };
            }
        });
    }

    fn mark_if_reverted(&self, copy: (AgentId, VolumeId), report: Option<&mut VolumeReport>) {
        let mut earlier = self.earlier.lock();
        if let Some((before, report)) = earlier.remove(&copy).zip(report)
            && Progress::of(report) < before
        {
            report.is_reverted |= report.applied_epoch == before.epoch;
            earlier.insert(copy, before);
        }
    }

    /// Drops an agent's reports when its session begins or ends.
    pub fn clear(&self, agent_id: &AgentId) {
        self.reports.send_if_modified(|all| {
            let removed = all.remove(agent_id);
            self.changed.lock().add(removed.iter().flat_map(BTreeMap::keys));
            let is_replica = |report: &VolumeReport| report.data.is_some_and(|data| !data.primary);
            for (id, report) in removed.iter().flatten().filter(|(_, report)| is_replica(report)) {
                self.earlier
                    .lock()
                    .entry((agent_id.clone(), id.clone()))
                    .or_insert(Progress::of(report));
            }
            removed.is_some()
        });
    }

    pub fn watch(&self) -> watch::Receiver<VolumeReports> {
        self.reports.subscribe()
    }

    pub fn read<T>(&self, read: impl FnOnce(&VolumeReports) -> T) -> T {
        read(&self.reports.borrow())
    }

    /// Like [`Self::read`], with the volumes whose reports have changed since the previous call.
    pub fn read_changes<T>(&self, read: impl FnOnce(&VolumeReports, Scope<VolumeId>) -> T) -> T {
        self.read(|reports| {
            let changed = std::mem::take(&mut *self.changed.lock());
            read(reports, changed)
        })
    }

    pub fn record_lease_request(&self, agent_id: &AgentId) {
        self.lease_requests.lock().insert(agent_id.clone(), Instant::now());
    }

    pub fn last_lease_request(&self, agent_id: &AgentId) -> Option<Instant> {
        self.lease_requests.lock().get(agent_id).copied()
    }

    pub fn voters(&self) -> usize {
        self.voters.load(Ordering::Relaxed)
    }

    pub fn set_voters(&self, voters: usize) {
        self.voters.store(voters, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bramble_core::model::{Snapshot, SnapshotKind, StoredVolume, Time, VolumeFormat};

    #[test]
    fn a_replica_that_returns_with_less_is_marked_until_it_has_caught_up() {
        let (book, node, id) = (VolumeReportBook::default(), AgentId::new("n"), VolumeId::new("v"));
        let returns_reverted = |(applied_epoch, sequence)| {
            let snapshot = Snapshot {
                id: SnapshotId { epoch: 1, sequence },
                taken_at: Time(1),
                kind: SnapshotKind::Scheduled,
            };
            let data = Some(StoredVolume {
                format: VolumeFormat::Btrfs,
                epoch: 1,
                primary: false,
                file_bytes: 1,
            });
            let report =
                VolumeReport { applied_epoch, data, snapshots: vec![snapshot], ..<_>::default() };
            book.clear(&node);
            book.apply(&node, [(id.clone(), Some(report))].into());
            book.read(|reports| reports[&node][&id].is_reverted)
        };
        assert_eq!([(1, 5), (1, 5), (0, 3)].map(returns_reverted), [false; 3]);
        assert_eq!([(1, 3), (1, 4), (1, 6)].map(returns_reverted), [true, true, false]);
        assert_eq!(
            [(1, 3), (2, 3)].map(returns_reverted),
            [true, false],
            "a manual failover accepts the copy"
        );
    }
}
