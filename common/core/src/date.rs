//! Derives the date from the wall clocks of the masters.

pub use crate::model::{DAY_MS, Moment};

use crate::model::Time;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;

/// 2026-01-01T00:00:00Z, which predates the first release. A clock that shows an earlier time is unset.
pub const EARLIEST_DATE: Time = Time(1_767_225_600_000);
/// Clocks agree if they differ by at most this many milliseconds.
pub const CLOCK_TOLERANCE_MS: u64 = 60_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClockReading {
    pub time: Time,
    /// Whether the kernel reports a recent synchronization, as by NTP.
    pub is_synchronized: bool,
    /// Whether a node image without a battery clock has only a saved time, or follows another node.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_restored: bool,
}

impl ClockReading {
    pub fn is_set(self) -> bool {
        self.time >= EARLIEST_DATE
    }

    /// A clock with a higher rank outweighs any number of others.
    pub fn rank(self) -> (bool, bool) {
        (self.is_synchronized, !self.is_restored)
    }

    pub fn agrees_with(self, date: Time) -> bool {
        self.time.0.abs_diff(date.0) <= CLOCK_TOLERANCE_MS
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Confidence {
    /// No clock is set, so cluster time stands in for the date.
    Unset,
    /// All clocks continue from saved times, so the date is behind.
    Restored,
    /// The clocks disagree, and nothing decides between them.
    Disputed,
    /// Only one clock counts, and it is not synchronized.
    Unchecked,
    /// A synchronized clock or the majority shows the date.
    Confirmed,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DateEstimate {
    pub date: Time,
    pub confidence: Confidence,
}

/// The rank decides first, then the majority, and then the distance from cluster time.
/// Among clocks that agree, the first is used, so that the date does not alternate between them.
pub fn estimate(clocks: &[ClockReading], cluster_time: Time) -> DateEstimate {
    let Some(rank) = clocks.iter().filter(|clock| clock.is_set()).map(|clock| clock.rank()).max()
    else {
        return DateEstimate { date: cluster_time, confidence: Confidence::Unset };
    };
    let peers = || clocks.iter().filter(|clock| clock.rank() == rank);
    let agreeing =
        |date: Time| peers().filter(move |clock| clock.is_set() && clock.agrees_with(date));
    let closeness = |date: Time| (agreeing(date).count(), Reverse(date.0.abs_diff(cluster_time.0)));
    let times = peers().filter(|clock| clock.is_set()).map(|clock| clock.time);
    let best = times.max_by_key(|time| closeness(*time)).unwrap_or(cluster_time);
    let confidence = match (rank, peers().count()) {
        ((true, _), _) => Confidence::Confirmed,
        ((_, false), _) => Confidence::Restored,
        (_, 1) => Confidence::Unchecked,
        (_, count) if agreeing(best).count() * 2 > count => Confidence::Confirmed,
        _ => Confidence::Disputed,
    };
    DateEstimate { date: agreeing(best).next().map_or(best, |clock| clock.time), confidence }
}

#[test]
fn synchronized_clocks_outrank_the_majority_which_outranks_the_log() {
    let day = |days: u64| EARLIEST_DATE.plus_ms(days * DAY_MS);
    let free = |days| ClockReading { time: day(days), is_synchronized: false, is_restored: false };
    let synchronized = |days| ClockReading { is_synchronized: true, ..free(days) };
    let saved = |days| ClockReading { is_restored: true, ..free(days) };
    let unset = ClockReading { time: Time(5), is_synchronized: false, is_restored: false };
    let nearly =
        ClockReading { time: day(50).plus_ms(900), is_synchronized: false, is_restored: false };
    for (clocks, date, confidence) in [
        (vec![unset, unset], day(10), Confidence::Unset),
        (vec![free(3000)], day(3000), Confidence::Unchecked),
        (vec![saved(10), saved(10), free(11)], day(11), Confidence::Unchecked),
        (vec![saved(10), saved(10), unset], day(10), Confidence::Restored),
        (vec![unset, unset, free(50)], day(50), Confidence::Disputed),
        (vec![free(3000), free(12)], day(12), Confidence::Disputed),
        (vec![free(10), free(2), free(2)], day(2), Confidence::Confirmed),
        (vec![free(10), free(10), synchronized(50)], day(50), Confidence::Confirmed),
        (vec![nearly, free(50)], nearly.time, Confidence::Confirmed),
        (vec![nearly, synchronized(50)], day(50), Confidence::Confirmed),
    ] {
        assert_eq!(estimate(&clocks, day(10)), DateEstimate { date, confidence }, "{clocks:?}");
    }
}
