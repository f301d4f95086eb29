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
}

impl ClockReading {
    pub fn is_set(self) -> bool {
        self.time >= EARLIEST_DATE
    }

    pub fn agrees_with(self, date: Time) -> bool {
        self.time.0.abs_diff(date.0) <= CLOCK_TOLERANCE_MS
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Confidence {
    /// No clock is set, so cluster time stands in for the date.
    Unset,
    /// The clocks disagree, and nothing decides between them.
    Disputed,
    /// There is only one clock, which is not synchronized.
    Unchecked,
    /// A synchronized clock or the majority shows the date.
    Confirmed,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DateEstimate {
    pub date: Time,
    pub confidence: Confidence,
}

/// A synchronized clock outranks the others, then the majority decides, and then the distance from cluster time.
/// Among clocks that agree, the first is used, so that the date does not alternate between them.
pub fn estimate(clocks: &[ClockReading], cluster_time: Time) -> DateEstimate {
    let agreeing =
        |date: Time| clocks.iter().filter(move |clock| clock.is_set() && clock.agrees_with(date));
    let best = clocks.iter().filter(|clock| clock.is_set()).max_by_key(|clock| {
        let distance_ms = clock.time.0.abs_diff(cluster_time.0);
        (clock.is_synchronized, agreeing(clock.time).count(), Reverse(distance_ms))
    });
    let Some(best) = best else {
        return DateEstimate { date: cluster_time, confidence: Confidence::Unset };
    };
    let confidence = match clocks.len() {
        _ if best.is_synchronized => Confidence::Confirmed,
        1 => Confidence::Unchecked,
        count if agreeing(best.time).count() * 2 > count => Confidence::Confirmed,
        _ => Confidence::Disputed,
    };
    let first = agreeing(best.time).find(|clock| clock.is_synchronized == best.is_synchronized);
    DateEstimate { date: first.unwrap_or(best).time, confidence }
}

#[test]
fn synchronized_clocks_outrank_the_majority_which_outranks_the_log() {
    let day = |days: u64| EARLIEST_DATE.plus_ms(days * DAY_MS);
    let free = |days| ClockReading { time: day(days), is_synchronized: false };
    let synchronized = |days| ClockReading { is_synchronized: true, ..free(days) };
    let unset = ClockReading { time: Time(5), is_synchronized: false };
    let nearly = ClockReading { time: day(50).plus_ms(900), is_synchronized: false };
    for (clocks, date, confidence) in [
        (vec![unset, unset], day(10), Confidence::Unset),
        (vec![free(3000)], day(3000), Confidence::Unchecked),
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
