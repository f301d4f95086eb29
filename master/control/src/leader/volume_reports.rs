//! The agents' latest volume reports and lease requests, and the number of voters. Only the leader has them.

use bramble_core::model::{AgentId, Scope, VolumeId, VolumeReports};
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
    voters: AtomicUsize,
    lease_requests: Mutex<BTreeMap<AgentId, Instant>>,
}

impl VolumeReportBook {
    pub fn apply(&self, agent_id: &AgentId, update: VolumeReportUpdate) {
        self.reports.send_modify(|all| {
            self.changed.lock().add(update.iter().map(|(id, _)| id));
            let reports = all.entry(agent_id.clone()).or_default();
            for (id, report) in update {
                match report {
                    Some(report) => reports.insert(id, report),
                    None => reports.remove(&id),
                };
            }
        });
    }

    /// Drops an agent's reports when its session begins or ends.
    pub fn clear(&self, agent_id: &AgentId) {
        self.reports.send_if_modified(|all| {
            let removed = all.remove(agent_id);
            self.changed.lock().add(removed.iter().flat_map(BTreeMap::keys));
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
