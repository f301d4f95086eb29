//! Deletes the keys whose TTL has run out.
//!
//! Clients cannot refresh keys without a leader, and cluster time jumps when a clock is set. Neither time counts,
//! so in both cases the TTLs first continue from where a leader has last recorded them.

use super::{Control, sleep_or_never};
use crate::backoff::Backoff;
use crate::propose::Propose;
use crate::store::Store;
use bramble_core::command::{Command, KvCommand};
use bramble_core::kv::COUNT_INTERVAL_MS;
use bramble_core::model::Time;
use std::time::Duration;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// How far cluster time may gain on the monotonic clock before it counts as a jump.
const JUMP_MS: u64 = 250;
/// How long the last count may delay a leader that is stopping.
const LAST_COUNT_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) async fn run(control: &Control, stop: &CancellationToken) {
    stop.run_until_cancelled(expire_keys(control)).await;
    *control.store.keys.checked.lock() = None;
}

/// Records the remaining TTLs before this master gives up its leadership, if it has it.
pub async fn count_ttls(store: &Store, propose: &dyn Propose) {
    let has_ttls = store.read(|state| state.kv.next_deadline().is_some());
    let Some((then, at)) = store.keys.checked.lock().filter(|_| has_ttls) else { return };
    let until = then.plus_ms(at.elapsed().as_millis().try_into().unwrap_or(0));
    // Without it, the keys only live longer.
    drop(
        tokio::time::timeout(
            LAST_COUNT_TIMEOUT,
            propose.propose(Command::Kv(KvCommand::Count { until })),
        )
        .await,
    );
}

async fn expire_keys(control: &Control) {
    let (store, mut scanned) = (&control.store, Time(0));
    let mut backoff = Backoff::default();
    loop {
        let (now, instant, next) = store.read(|state| {
            let next = state.kv.next_deadline();
            store.keys.set_deadline(next);
            (store.now(), Instant::now(), next)
        });
        let is_continuous = store.keys.checked.lock().is_some_and(|(then, at)| {
            u128::from(now.since_ms(then).saturating_sub(JUMP_MS)) <= (instant - at).as_millis()
        });
        let scans = now.since_ms(scanned) >= COUNT_INTERVAL_MS;
        scanned = if scans { now } else { scanned };
        let command = match next {
            Some(_) if !is_continuous => Some(KvCommand::ResumeTtls),
            Some(next) if next <= now || scans && store.read(|state| state.kv.needs_count(now)) => {
                Some(KvCommand::Count { until: now })
            }
            _ => None,
        };
        if let Some(command) = command.clone()
            && let Err(error) = control.propose.propose(Command::Kv(command)).await
        {
            tracing::debug!(%error, "failed to expire keys");
            tokio::time::sleep(backoff.after(&error)).await;
            continue;
        }
        backoff.reset();
        *store.keys.checked.lock() = Some((now, instant));
        if command.is_none() {
            let wake = next.map(|at| at.min(scanned.plus_ms(COUNT_INTERVAL_MS)));
            tokio::select! {
                () = sleep_or_never(wake.map(|at| Duration::from_millis(at.since_ms(now)))) => {}
                () = store.keys.earlier_deadline() => {}
            }
        }
    }
}
