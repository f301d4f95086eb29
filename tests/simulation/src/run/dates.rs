//! Outages of all masters that add up to years. They boot with clocks that are right, stale, unset or in the future.

use super::{LIVENESS_TIMEOUT, Run};
use crate::determinism::{self, WALL_START_S};
use crate::faults::Fault;
use crate::master::MasterNode;
use crate::world::{MASTERS, World};
use bramble_core::alerts::AlertKind;
use bramble_core::date::{CLOCK_TOLERANCE_MS, DAY_MS};
use rand::RngExt;
use rand::rngs::StdRng;

const OUTAGES: usize = 4;
const YEAR_MS: i64 = 365 * DAY_MS as i64;

impl Run {
    pub(super) fn pass_years(&mut self, mut rng: StdRng) -> Result<(), String> {
        let mut right_ms = 0;
        for _ in 0..OUTAGES {
            let stale_ms = right_ms;
            right_ms += rng.random_range(YEAR_MS / 1000..2 * YEAR_MS);
            let choices = [right_ms, stale_ms, -100 * YEAR_MS, right_ms + 9 * YEAR_MS];
            let mut offsets = [(); MASTERS].map(|()| choices[rng.random_range(0..choices.len())]);
            (0..MASTERS).for_each(|master| self.world.inject(Fault::Reboot(master)));
            self.set_clocks(offsets);
            (0..MASTERS).for_each(|master| self.world.inject(Fault::Restart(master)));
            self.until(LIVENESS_TIMEOUT, "a leader is elected", |world| world.leader().is_some())?;

            let neglected = rng.random_range(0..MASTERS);
            (0..MASTERS)
                .filter(|master| *master != neglected)
                .for_each(|master| offsets[master] = right_ms);
            self.set_clocks(offsets);
            let wrong_clocks = usize::from(offsets[neglected] != right_ms);
            self.until(
                LIVENESS_TIMEOUT,
                "the majority's date holds, and the wrong clock is an alert",
                |world| {
                    has_date(world, offsets, right_ms) && clock_alerts(world) == Some(wrong_clocks)
                },
            )?;
        }
        Ok(())
    }

    fn set_clocks(&mut self, offsets_ms: [i64; MASTERS]) {
        for (master, offset_ms) in offsets_ms.into_iter().enumerate() {
            self.world.inject(Fault::Clock(master, offset_ms));
        }
    }
}

/// Whether each master has the right date, and a cluster time that is not behind it.
fn has_date(world: &World, offsets_ms: [i64; MASTERS], right_ms: i64) -> bool {
    let date_ms = WALL_START_S * 1000 + world.now.as_millis() as u64 + right_ms.unsigned_abs();
    world.masters.iter().map(MasterNode::running).zip(offsets_ms).all(|(master, offset_ms)| {
        determinism::set_wall_offset(offset_ms);
        master.map(|master| master.store.clock().moment()).is_some_and(|now| {
            now.date.0.abs_diff(date_ms) < 1000
                && now.cluster_time.0 + CLOCK_TOLERANCE_MS >= date_ms
        })
    })
}

fn clock_alerts(world: &World) -> Option<usize> {
    let alerts = world.leader()?.leader_state().alerts.current();
    Some(alerts.iter().filter(|alert| alert.kind == AlertKind::Clock).count())
}
