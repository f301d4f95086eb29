//! The scenario in which a user operates on volumes while disks, nodes and links fail.

use super::{LIVENESS_TIMEOUT, Run};
use crate::faults::{Fault, Faults};
use crate::volumes::{DiskFault, Storage};
use crate::world::{MASTERS, NODES, World};
use bramble_core::model::ReplicaState;
use rand::rngs::StdRng;
use rand::seq::IteratorRandom;
use rand::{RngExt, SeedableRng};
use std::ops::Range;
use std::time::Duration;

const DURATION_MS: Range<u64> = 25_000..45_000;
/// The pauses between faults of nodes and links. In a third of the runs there is only one such fault, so
/// that the leader's view can be compared with the disks.
const NODE_PAUSES_MS: [Range<u64>; 3] = [1_000..5_000, 3_000..12_000, 60_000..60_001];
const DISK_PAUSE_MS: Range<u64> = 1_000..9_000;
const DISK_FAULT_MS: Range<u64> = 500..12_000;
const LONG_PARTITION_FROM: Duration = Duration::from_secs(9);
/// How long the cluster may take to reconnect and to elect a leader after a fault has ended.
const RECOVERY: Duration = Duration::from_secs(6);

fn millis(rng: &mut StdRng, range: Range<u64>) -> Duration {
    Duration::from_millis(rng.random_range(range))
}

impl Run {
    pub(super) fn wait_for_replicas(&mut self) -> Result<(), String> {
        self.world.client.is_paused = true;
        let is_ready = |world: &World| {
            world.leader().is_some_and(|leader| {
                leader.store.read(|state| {
                    let has_copies =
                        state.volumes.values().flat_map(|volume| volume.replicas.values());
                    state.jobs.len() == 1
                        && has_copies
                            .filter(|replica| replica.state == ReplicaState::InSync)
                            .count()
                            == 2
                })
            })
        };
        self.until(LIVENESS_TIMEOUT, "the volumes are replicated", is_ready)
    }

    pub(super) fn operate_volumes(
        &mut self,
        storage: &Storage,
        mut rng: StdRng,
    ) -> Result<(), String> {
        self.wait_for_replicas()?;
        storage.ledger().is_started = true;
        let pause_ms = NODE_PAUSES_MS[rng.random_range(0..NODE_PAUSES_MS.len())].clone();
        let mut faults =
            Faults::new(StdRng::seed_from_u64(rng.random()), MASTERS, NODES).with_pause(pause_ms);
        let end = self.world.now + millis(&mut rng, DURATION_MS);
        let mut outage_at =
            rng.random_ratio(1, 3).then(|| self.world.now + millis(&mut rng, 0..15_000));
        let (mut disk_fault_at, mut heals) = (self.world.now, Vec::new());
        while self.world.now < end {
            let now = self.world.now;
            if outage_at.take_if(|at| *at <= now).is_some() {
                let owner =
                    storage.ledger().records.values().next().and_then(|volume| volume.node.clone());
                faults.plan_outage(now, owner.map_or(MASTERS, |owner| storage.index_of(&owner)));
            }
            for fault in faults.due(now) {
                let pause =
                    if let Fault::PauseDisk(_, pause) = fault { pause } else { Duration::ZERO };
                storage.disturb(now + pause + RECOVERY);
                self.world.inject(fault);
            }
            if !faults.is_idle() {
                storage.disturb(now + RECOVERY);
            }
            if disk_fault_at <= now {
                disk_fault_at = now + millis(&mut rng, DISK_PAUSE_MS);
                heals.extend(self.harm_storage(storage, &mut rng));
            }
            for (_, heal) in heals.extract_if(.., |(at, _)| *at <= now) {
                self.world.inject(heal);
            }
            if storage.ledger().records.values().any(|volume| volume.state.is_reverted()) {
                return Err(
                    self.failed("only reverted disks are fenced", "no disk went back in time")
                );
            }
            self.tick()?;
        }
        storage.ledger().is_finishing = true;
        storage.disturb(end + RECOVERY);
        for (node_index, (_, disk)) in (MASTERS..).zip(storage.disks.iter()) {
            disk.heal();
            if disk.has_read_only_mount() {
                self.world.inject(Fault::Reboot(node_index));
            }
        }
        self.world.client.is_paused = false;
        Ok(())
    }

    /// Injects a fault that affects only volumes. Returns its end, if that needs an action.
    fn harm_storage(&mut self, storage: &Storage, rng: &mut StdRng) -> Option<(Duration, Fault)> {
        let (now, node) = (self.world.now, rng.random_range(MASTERS..NODES));
        let until = now + millis(rng, DISK_FAULT_MS);
        let fault = match rng.random_range(0..12) {
            0..=1 => {
                storage.disturb(until + RECOVERY);
                Fault::Volumes(node, DiskFault::Stall, until)
            }
            2..=3 => Fault::Volumes(node, DiskFault::Fail, until),
            4..=5 => Fault::Volumes(node, DiskFault::Full, until),
            6..=8 => {
                // A move cannot notice damage that occurs after its verification.
                let records = storage.ledger().records.clone();
                let idle = records.iter().filter(|(_, volume)| volume.operation.is_none());
                let (id, replica) = idle
                    .flat_map(|(id, volume)| {
                        volume.active_replicas().map(move |replica| (id, replica.0))
                    })
                    .choose(rng)?;
                self.world
                    .net
                    .note(&[11], || format!("the copy of {id} on {replica} is corrupted"));
                storage.disk(replica).corrupt(id);
                return None;
            }
            9 => {
                storage.disturb(now + RECOVERY);
                Fault::WipeDisk(node)
            }
            _ => {
                let other = (MASTERS..NODES).filter(|other| *other != node).choose(rng)?;
                self.world.inject(Fault::Partition(node, other));
                // Some outlast the time for which a replica may stay in sync.
                let end =
                    if until - now > LONG_PARTITION_FROM { until + (until - now) } else { until };
                return Some((end, Fault::Heal(node, other)));
            }
        };
        self.world.inject(fault);
        None
    }
}
