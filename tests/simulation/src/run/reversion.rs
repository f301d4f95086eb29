//! The scenario in which the disk of a volume's owner goes back in time: by a few seconds, as when a card loses its
//! cached writes, or across restarts, as when an old image is flashed.

use super::{LIVENESS_TIMEOUT, Run};
use crate::faults::Fault;
use crate::volumes::{Storage, VOLUMES};
use crate::world::{NODES, World};
use bramble_core::model::{VolumeId, VolumeRecord};
use rand::RngExt;
use rand::rngs::StdRng;
use std::time::Duration;

fn volume(world: &World, name: &str) -> Option<(VolumeId, VolumeRecord)> {
    world
        .leader()?
        .store
        .read(|state| state.volume_named(name).map(|(id, volume)| (id.clone(), volume.clone())))
}

impl Run {
    fn power_cycle(&mut self, node: usize, while_off: impl FnOnce()) {
        self.world.inject(Fault::Reboot(node));
        while_off();
        self.world.inject(Fault::Restart(node));
    }

    pub(super) fn revert_disk(&mut self, storage: &Storage, mut rng: StdRng) -> Result<(), String> {
        self.wait_for_replicas()?;
        // They assume that a disk keeps what it has confirmed.
        self.invariants.clear();
        let name = VOLUMES[rng.random_range(0..2)];
        let (id, before) = volume(&self.world, name).ok_or("the leader is gone")?;
        let (owner, replica) =
            before.node.as_ref().zip(before.replicas.keys().next()).ok_or("a copy is gone")?;
        let (node, disk) = (storage.index_of(owner), storage.disk(owner));
        let replicated = || storage.disk(replica).newest_copy(&id).map(|content| content.version);
        self.pass(Duration::from_millis(rng.random_range(1_000..4_000)))?;
        disk.save_image();
        let saved = disk.live(&id).map(|content| content.version);
        if rng.random_bool(0.5) {
            self.power_cycle(node, || ());
        }
        self.until(LIVENESS_TIMEOUT, "the replica has newer data", |_| replicated() > saved)?;
        self.pass(Duration::from_millis(rng.random_range(5..3_000)))?;
        self.power_cycle(node, || disk.restore_image());
        let newest = replicated();
        if rng.random_bool(0.5) {
            // The owner takes more snapshots than it has lost, and restarts, before it reaches its replica.
            self.world.inject(Fault::Partition(node, storage.index_of(replica)));
            self.pass(Duration::from_secs(10))?;
            self.power_cycle(node, || ());
            (0..NODES).for_each(|other| self.world.inject(Fault::Heal(node, other)));
        }
        self.until(LIVENESS_TIMEOUT, "the reverted volume is fenced", |world| {
            volume(world, name).is_some_and(|(_, volume)| volume.state.is_reverted())
        })?;
        self.pass(Duration::from_secs(8))?;
        if storage.disk(replica).versions(&id).any(|version| Some(version) == newest) {
            return Ok(());
        }
        Err(self.failed(
            "the newer data is kept",
            &format!("{replica} has lost version {newest:?} of {name}"),
        ))
    }
}
