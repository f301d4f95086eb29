//! Splits traffic during a rollout: canaries get their percentage, and a green set gets none until
//! it is promoted.

use super::{Backend, Readiness};
use crate::model::{App, CanarySize, Rollout, RolloutKind};

const TOTAL_PERCENT: u32 = 100;

/// A backend, and whether it runs the new version.
pub(super) type Versioned = (Backend, bool);

/// Sets the backend weights of an app during a rollout.
pub(super) fn weigh(app: &App, rollout: &Rollout, tasks: &mut [Versioned]) {
    match rollout.kind {
        RolloutKind::BlueGreen => {
            let new = tasks.iter_mut().filter(|(_, new)| *new).map(|(task, _)| task);
            for task in new.filter(|task| task.readiness == Readiness::Ready) {
                task.readiness = Readiness::Starting;
            }
        }
        RolloutKind::Canary { .. } => {
            let Some(CanarySize::Percent(percent)) = app.policy().canary() else { return };
            let ready = |want_new: bool| {
                let ready = |(task, new): &&Versioned| {
                    *new == want_new && task.readiness == Readiness::Ready
                };
                tasks.iter().filter(ready).count() as u32
            };
            // The tasks of each version share that version's percentage.
            let (new, old) = (percent * ready(false), (TOTAL_PERCENT - percent) * ready(true));
            if new == 0 || old == 0 {
                return;
            }
            let divisor = gcd(new, old);
            for (task, is_new) in tasks {
                task.weight = if *is_new { new / divisor } else { old / divisor };
            }
        }
        RolloutKind::Rolling => {}
    }
}

fn gcd(value: u32, other: u32) -> u32 {
    if other == 0 { value } else { gcd(other, value % other) }
}
