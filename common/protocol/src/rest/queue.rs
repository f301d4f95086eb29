//! The launch queue in JSON (Marathon's contract, section 2.5).

use super::app::{AppJson, canonical};
use super::pod::{PodJson, pod};
use crate::timestamp;
use bramble_core::model::{App, Time};
use serde::Serialize;

/// Marathon's reasons for declining an offer, in Marathon's order. A summary always lists all of
/// them.
pub const REASONS: [&str; 10] = bramble_core::scheduler::Reason::FUNNEL;

/// The launch queue state of one app, before conversion to JSON.
#[derive(Clone, Debug)]
pub struct QueuedApp<'a> {
    pub app: &'a App,
    /// Instances left to launch.
    pub count: u32,
    pub since: Time,
    /// Milliseconds of backoff remaining, or 0 if there is no backoff.
    pub delay_left_ms: u64,
    /// Offers processed since the app was queued. `unused_offers` counts those that were not used.
    pub processed_offers: u64,
    pub unused_offers: u64,
    pub last_unused_at: Option<Time>,
    pub last_used_at: Option<Time>,
    /// Offers in the last scheduling round. `last_declined` counts the declines by reason (see
    /// [`REASONS`]).
    pub last_offers: u64,
    pub last_declined: Vec<(&'a str, u64)>,
    /// Declines by reason since the app was queued.
    pub declined: Vec<(&'a str, u64)>,
    /// `lastUnusedOffers`, if requested.
    pub unused: Option<Vec<serde_json::Value>>,
}

#[derive(Clone, Debug, Serialize)]
pub struct QueueJson {
    pub queue: Vec<QueueItemJson>,
}

#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct QueueItemJson {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub app: Option<AppJson>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pod: Option<PodJson>,
    pub count: u32,
    pub since: String,
    pub delay: DelayJson,
    pub processed_offers_summary: OffersSummaryJson,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_unused_offers: Option<Vec<serde_json::Value>>,
}

#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct DelayJson {
    pub time_left_seconds: u64,
    /// There is no launch delay: the app waits for offers.
    pub overdue: bool,
}

impl DelayJson {
    fn of(left_ms: u64) -> Self {
        Self { time_left_seconds: left_ms.div_ceil(1000), overdue: left_ms == 0 }
    }
}

#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct OffersSummaryJson {
    pub processed_offers_count: u64,
    pub unused_offers_count: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_unused_offer_at: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_used_offer_at: Option<String>,
    pub reject_summary_last_offers: Vec<RejectJson>,
    pub reject_summary_launch_attempt: Vec<RejectJson>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct RejectJson {
    pub reason: &'static str,
    pub declined: u64,
    pub processed: u64,
}

/// Converts the launch queue to JSON.
pub fn queue<'a>(waiting: impl IntoIterator<Item = QueuedApp<'a>>) -> QueueJson {
    QueueJson { queue: waiting.into_iter().map(item).collect() }
}

fn item(w: QueuedApp<'_>) -> QueueItemJson {
    QueueItemJson {
        app: (!w.app.is_pod()).then(|| canonical(w.app)),
        pod: pod(w.app),
        count: w.count,
        since: timestamp::format(w.since),
        delay: DelayJson::of(w.delay_left_ms),
        processed_offers_summary: OffersSummaryJson {
            processed_offers_count: w.processed_offers,
            unused_offers_count: w.unused_offers,
            last_unused_offer_at: w.last_unused_at.map(timestamp::format),
            last_used_offer_at: w.last_used_at.map(timestamp::format),
            reject_summary_last_offers: funnel(w.last_offers, &w.last_declined),
            reject_summary_launch_attempt: funnel(w.processed_offers, &w.declined),
        },
        last_unused_offers: w.unused,
    }
}

/// Returns a row for every reason, in order. `processed` is the number of offers not declined for
/// an earlier reason.
pub fn funnel(offers: u64, declined: &[(&str, u64)]) -> Vec<RejectJson> {
    let mut remaining = offers;
    REASONS
        .iter()
        .map(|&reason| {
            let sum: u64 = declined.iter().filter(|(r, _)| *r == reason).map(|(_, n)| n).sum();
            let row = RejectJson { reason, declined: sum.min(remaining), processed: remaining };
            remaining -= row.declined;
            row
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_left_is_rounded_up() {
        let delays = [0, 1, 1000, 3_599_001].map(DelayJson::of);
        let shown = delays.map(|delay| (delay.time_left_seconds, delay.overdue));
        assert_eq!(shown, [(0, true), (1, false), (1, false), (3600, false)]);
    }

    #[test]
    fn the_funnel_narrows() {
        let rows = funnel(5, &[("InsufficientMemory", 2), ("UnfulfilledConstraint", 1)]);
        assert_eq!(rows.len(), REASONS.len());
        let row_for = |reason| rows.iter().find(|r| r.reason == reason).unwrap().clone();
        assert_eq!(row_for("UnfulfilledRole").processed, 5);
        assert_eq!(
            (row_for("UnfulfilledConstraint").declined, row_for("InsufficientCpus").processed),
            (1, 4)
        );
        assert_eq!(
            (row_for("InsufficientMemory").declined, row_for("InsufficientDisk").processed),
            (2, 2)
        );
        // The remaining count saturates at zero if there are more declines than offers.
        assert_eq!(funnel(1, &[("InsufficientCpus", 9)])[9].processed, 0);
    }
}
