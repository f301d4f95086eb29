//! The volumes of a run: the agents' disks, the tasks' writes, and a user who operates on them.

mod content;
mod disk;
mod ledger;
mod operator;
mod streams;
mod workload;

pub use content::Content;
pub use disk::{DiskFault, VolumeDisk};
pub use ledger::{Ledger, Promise};
pub use operator::Operator;
pub use streams::{SimulatedPeers, serve};
pub use workload::{JOB, VOLUMES, counter, create_volume, writer};

use crate::world::{MASTERS, NODES, World};
use bramble_core::model::{AgentId, State};
use parking_lot::{Mutex, MutexGuard};
use std::sync::Arc;
use std::time::Duration;

/// How often each task writes to its volume, and how often all disks are searched for the writes.
const WRITE_INTERVAL_MS: u128 = 150;
const AUDIT_INTERVAL_MS: u128 = 500;

/// A handle; clones are the same storage.
#[derive(Clone)]
pub struct Storage {
    pub disks: Arc<Vec<(AgentId, Arc<VolumeDisk>)>>,
    ledger: Arc<Mutex<Ledger>>,
}

impl Storage {
    /// Creates the disks in the current directory. Relative paths keep error messages the same in a replay.
    pub fn new(agents: impl Iterator<Item = AgentId>) -> Self {
        let disks =
            agents.zip(MASTERS..NODES).map(|(id, index)| (id, Arc::new(VolumeDisk::new(index))));
        Self { disks: Arc::new(disks.collect()), ledger: Arc::default() }
    }

    pub fn ledger(&self) -> MutexGuard<'_, Ledger> {
        self.ledger.lock()
    }

    pub fn index_of(&self, node: &AgentId) -> usize {
        MASTERS + self.disks.iter().position(|(id, _)| id == node).expect("the agent exists")
    }

    pub fn disk(&self, node: &AgentId) -> &VolumeDisk {
        &self.disks[self.index_of(node) - MASTERS].1
    }

    /// Follows the committed state, and lets the tasks write.
    pub fn advance(&self, world: &World) {
        let mut ledger = self.ledger();
        for master in world.masters.iter().filter_map(|master| master.running()) {
            master.store.read(|state| ledger.observe(state, world.now));
        }
        if world.now.as_millis().is_multiple_of(WRITE_INTERVAL_MS) {
            for (agent, (node, disk)) in world.agents.iter().zip(self.disks.iter()) {
                ledger.write_all(node, disk, agent.host.running_containers());
            }
        }
        if world.now.as_millis().is_multiple_of(AUDIT_INTERVAL_MS) {
            ledger.audit(&self.disks);
        }
    }

    /// Whether every volume has its copies, and each of them has the last write.
    pub fn unsettled(&self, state: &State) -> Option<String> {
        let ledger = self.ledger();
        if state.volumes.len() != VOLUMES.len() {
            return Some(format!("there are {} volumes", state.volumes.len()));
        }
        state.volumes.iter().find_map(|(id, volume)| {
            let (name, head) = (&volume.name, Some(Content::intact(ledger.head(id))));
            let live = volume.node.as_ref().and_then(|owner| self.disk(owner).live(id));
            let in_sync = volume.replicas.iter().filter(|(node, replica)| {
                replica.state == bramble_core::model::ReplicaState::InSync
                    && self.disk(node).newest_copy(id) == head
            });
            let is_settled = volume.state.is_provisioned()
                && volume.operation.is_none()
                && (live == head && ledger.head(id) > 0)
                && (in_sync.count(), volume.active_replicas().count())
                    == (volume.desired_replicas(), volume.desired_replicas());
            (!is_settled).then(|| {
                format!("{name} has {live:?} and not {head:?}, or is not settled: {volume:?}")
            })
        })
    }

    /// Notes that the cluster may be disturbed until `until`.
    pub fn disturb(&self, until: Duration) {
        let mut ledger = self.ledger();
        ledger.disturbed_until = ledger.disturbed_until.max(until);
    }
}
