//! Starts job runs that are due and stops runs that exceed their time limit, as decided by
//! `core::jobs`.

use super::{Control, sleep_or_never};
use crate::backoff::Backoff;
use bramble_core::date::EARLIEST_DATE;
use bramble_core::jobs;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// Minimum interval between passes, so that a burst of changes does not keep a small host busy.
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(100);
/// Maximum interval between passes, so that clock adjustments are noticed.
const POLL_INTERVAL_MAX: Duration = Duration::from_secs(30);

/// Starts and stops runs until `stop` is cancelled.
pub(super) async fn run(control: &Control, stop: &CancellationToken) {
    let mut changes = control.store.watch();
    let mut backoff = Backoff::default();
    loop {
        if stop.is_cancelled() {
            return;
        }
        changes.mark_unchanged();
        let (date, now) = (control.store.date(), control.store.now());
        let pass = control.store.read(|state| {
            let pass = || {
                if date < EARLIEST_DATE {
                    jobs::overdue(state, now)
                } else {
                    jobs::due(state, date, now)
                }
            };
            (!state.jobs.is_empty()).then(pass)
        });
        let pause = match pass {
            None => None,
            Some(pass) => {
                let mut retry = None;
                let had_commands = !pass.commands.is_empty();
                for command in pass.commands {
                    if let Err(error) = control.propose.propose(command).await {
                        tracing::warn!(%error, "failed to start or stop job runs, will retry");
                        retry = Some(backoff.after(&error));
                        break;
                    }
                }
                if retry.is_none() {
                    backoff.reset();
                }
                if had_commands && retry.is_none() {
                    // More runs may be due.
                    continue;
                }
                let next = pass.next.map(|at| Duration::from_millis(at.since_ms(now).max(1)));
                retry.or(Some(next.unwrap_or(POLL_INTERVAL_MAX).min(POLL_INTERVAL_MAX)))
            }
        };
        tokio::select! {
            () = stop.cancelled() => return,
            changed = changes.changed() => {
                if changed.is_err() { return }
                tokio::time::sleep(POLL_INTERVAL_MIN).await;
            }
            () = sleep_or_never(pause) => {}
        }
    }
}
