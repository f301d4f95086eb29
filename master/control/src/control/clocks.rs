//! Lets cluster time catch up with the date, and raises an alert for each master whose clock is wrong.

use super::Control;
use bramble_core::alerts::{Alert, AlertKind, AlertSubject};
use bramble_core::command::Command;
use bramble_core::date::{
    CLOCK_TOLERANCE_MS, ClockReading, Confidence, DAY_MS, DateEstimate, EARLIEST_DATE,
};
use bramble_core::model::Time;
use bramble_core::remedy::{Operation, Remedy};
use std::time::Duration;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// The longest gap for which a single clock is believed at once, in milliseconds.
const PLAUSIBLE_GAP_MAX_MS: u64 = 365 * DAY_MS;
/// Cluster time cannot go back, so it follows a doubtful date only if that is not corrected within this time.
const PROBATION: Duration = Duration::from_secs(60 * 60);

pub(super) async fn run(control: &Control, stop: &CancellationToken) {
    stop.run_until_cancelled(follow_date(control)).await;
}

async fn follow_date(control: &Control) {
    let store = &control.store;
    let mut last_current = Instant::now();
    loop {
        let estimate = store.clock().estimate();
        control.leader_state.alerts.set(AlertKind::Clock, alerts(control, estimate.date));
        let now = store.now();
        if estimate.date.since_ms(now) <= CLOCK_TOLERANCE_MS {
            last_current = Instant::now();
        } else if is_plausible(estimate, now) || last_current.elapsed() >= PROBATION {
            match control.propose.propose(Command::SkipTime { to: estimate.date }).await {
                Ok(_) => {
                    tracing::info!(from = now.to_timestamp(), "advanced cluster time to the date")
                }
                Err(error) => tracing::warn!(%error, "failed to advance cluster time, will retry"),
            }
        }
        sleep(POLL_INTERVAL).await;
    }
}

fn is_plausible(DateEstimate { date, confidence }: DateEstimate, now: Time) -> bool {
    match confidence {
        Confidence::Confirmed => true,
        Confidence::Unchecked | Confidence::Restored => {
            now < EARLIEST_DATE || date.since_ms(now) <= PLAUSIBLE_GAP_MAX_MS
        }
        Confidence::Disputed | Confidence::Unset => false,
    }
}

fn alerts(control: &Control, date: Time) -> Vec<Alert> {
    let remedy = |clock: ClockReading| {
        let ntp = Remedy::outside(
            "enable NTP on that node with `timedatectl set-ntp true`, or set network.ntp on a node image",
        );
        if clock.is_restored || clock.is_set() {
            ntp.and_run("node images can also take your device's date", Operation::SetDate)
        } else {
            ntp
        }
    };
    let readings = control.store.clock().readings(&control.node_id).into_iter();
    let alerts = readings.filter_map(|(id, clock)| {
        let what = problem(clock, date)?;
        let node = control.store.read(|state| AlertSubject::node(state, &id.agent()));
        Some(node.alert(AlertKind::Clock, what, remedy(clock)))
    });
    alerts.collect()
}

fn problem(clock: ClockReading, date: Time) -> Option<String> {
    if date < EARLIEST_DATE {
        return Some("its clock is not set, so scheduled jobs wait".into());
    }
    (!clock.agrees_with(date)).then(|| {
        format!(
            "its clock shows {}, but the cluster's date is {}",
            clock.time.to_timestamp(),
            date.to_timestamp()
        )
    })
}
