//! Deletes the keys whose TTL has run out.
//!
//! Clients cannot refresh keys without a leader, and cluster time jumps when a clock is set. In
//! both cases, every key first gets its full TTL again.

use super::{Control, RETRY_MS, sleep_or_never};
use bramble_core::command::{Command, KvCommand};
use bramble_core::model::Time;
use std::time::Duration;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// How far cluster time may gain on the monotonic clock before it counts as a jump.
const JUMP_MS: u64 = 250;

pub(super) async fn run(control: &Control, stop: &CancellationToken) {
    stop.run_until_cancelled(expire_keys(control)).await;
}

async fn expire_keys(control: &Control) {
    let store = &control.store;
    // The latest moment at which all deadlines were known to be fair, on both clocks.
    let mut checked: Option<(Time, Instant)> = None;
    loop {
        let (now, instant, next) = store.read(|state| {
            let next = state.kv.next_deadline();
            store.keys.set_deadline(next);
            (store.now(), Instant::now(), next)
        });
        let is_continuous = checked.is_some_and(|(then, at)| {
            u128::from(now.since_ms(then).saturating_sub(JUMP_MS)) <= (instant - at).as_millis()
        });
        let command = match next {
            Some(_) if !is_continuous => Some(KvCommand::RestartTtls),
            Some(next) if next <= now => Some(KvCommand::Expire { until: now }),
            _ => None,
        };
        match command {
            Some(command) => {
                if let Err(error) = control.propose.propose(Command::Kv(command)).await {
                    tracing::debug!(%error, "failed to expire keys");
                    tokio::time::sleep(Duration::from_millis(RETRY_MS)).await;
                    continue;
                }
            }
            None => tokio::select! {
                () = sleep_or_never(next.map(|at| Duration::from_millis(at.since_ms(now)))) => {}
                () = store.keys.earlier_deadline() => {}
            },
        }
        checked = Some((now, instant));
    }
}
