//! Key rotations amid crashes and partitions. Every master must end up with keys that open everything.

use super::{LIVENESS_TIMEOUT, Run, Scenario};
use crate::faults::Faults;
use crate::master::MasterHandles;
use crate::world::{MASTERS, NODES, World};
use bramble_core::command::Command;
use bramble_protocol::HTTPS_CA_SECRET;
use rand::rngs::StdRng;
use std::time::Duration;

const FAULTS: Duration = Duration::from_secs(15);
const REQUEST_INTERVAL_MS: u128 = 500;

impl Run {
    pub(super) fn rotate_keys(&mut self, rng: StdRng) -> Result<(), String> {
        self.until(LIVENESS_TIMEOUT, "all masters have the keys", |world| are_intact(world, 0))?;
        self.inject_faults(Faults::new(rng, MASTERS, NODES), Scenario::Keys, FAULTS, None)?;
        self.world.heal();
        self.until(
            LIVENESS_TIMEOUT,
            "all masters open everything after the last rotation",
            |world| {
                if world
                    .leader()
                    .is_some_and(|leader| leader.store.read(|state| state.rotations.requests == 0))
                {
                    request(world);
                }
                are_intact(world, 1)
            },
        )
    }
}

pub(super) fn request(world: &World) {
    if world.now.as_millis().is_multiple_of(REQUEST_INTERVAL_MS) {
        world.propose(Command::RequestRotation);
    }
}

fn are_intact(world: &World, rotations_min: usize) -> bool {
    world.masters.iter().all(|master| {
        master.running().and_then(|master| verified_rotations(&master)) >= Some(rotations_min)
    })
}

fn verified_rotations(MasterHandles { store, ca, .. }: &MasterHandles) -> Option<usize> {
    let cluster = store
        .read(|state| state.cluster.clone())
        .filter(|cluster| !cluster.rotation_due && cluster.ca_key.is_some())?;
    let has_secrets = store.read(|state| {
        let is_intact = |name: &String| {
            let value = ca.vault.open(state, name).ok().flatten();
            value.is_some_and(|value| name == HTTPS_CA_SECRET || value.expose() == name.as_bytes())
        };
        state.secrets.len() > 1 && state.secrets.keys().all(is_intact)
    });
    // After a rotation, only issued tokens admit nodes.
    let has_token =
        [ca.token().ok()?.secret_sha256(), String::new()].contains(&cluster.join_secret_sha256);
    let retired = Vec::from_iter(ca.retired_cas().ok()?.iter().map(|ca| ca.certificate().to_vec()));
    (has_secrets && has_token && ca.ca().is_ok() && retired == cluster.previous)
        .then_some(retired.len())
}
