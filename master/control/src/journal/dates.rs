//! Orders this master's entries, and corrects the dates of those from before its clock was set.

use super::line::Line;
use bramble_core::model::{Moment, Time};
use bramble_protocol::journal::{Activity, Record};
use std::collections::VecDeque;
use std::ops::Range;
use std::time::Duration;
use tokio::time::Instant;

/// A smaller change of the date is not recorded.
const STEP_MIN_MS: u64 = 10_000;
/// A step this soon after the start means that the date was wrong until then. A later one may be a suspend.
const SETTLING: Duration = Duration::from_secs(60 * 60);
/// How long the start's entry waits for the leader's cluster time.
const START_DELAY_MAX: Duration = Duration::from_secs(15);
/// The number of corrections that queries apply.
const CORRECTIONS_MAX: usize = 256;

/// The time since this master started.
pub(super) struct Uptime {
    began: Instant,
    /// No entry of this process has an earlier cluster time.
    first: Time,
    node: Option<String>,
    /// The record of the start, until it is stored.
    start: Option<Record>,
    /// The date at the last call of [`Self::take_due`].
    seen: Option<(Instant, Time)>,
}

impl Uptime {
    pub fn new(start: Record, first: Time) -> Self {
        Self {
            began: Instant::now(),
            first,
            node: start.node.clone(),
            start: Some(start),
            seen: None,
        }
    }

    /// Returns the record of the start or of a step of the date, and the date for its entry.
    pub fn take_due(&mut self, date: Time, may_wait: bool) -> Option<(Record, Time)> {
        let (previous, uptime) = (self.seen.replace((Instant::now(), date)), self.began.elapsed());
        if self.start.is_some() {
            let start = self.start.take_if(|_| !may_wait || uptime >= START_DELAY_MAX)?;
            return Some((start, Time(date.0.saturating_sub(uptime.as_millis() as u64))));
        }
        let from = previous.map(|(at, date)| date.plus_ms(at.elapsed().as_millis() as u64))?;
        let activity =
            Activity::DateChanged { from, wrong_since: (uptime < SETTLING).then_some(self.first) };
        let record = || (Record { node: self.node.clone(), ..Record::new(activity) }, date);
        (from.0.abs_diff(date.0) >= STEP_MIN_MS).then(record)
    }
}

#[derive(Clone)]
struct Correction {
    origin: String,
    cluster_times: Range<Time>,
    offset_ms: i64,
}

#[derive(Clone, Default)]
pub(super) struct Corrections(VecDeque<Correction>);

impl Corrections {
    pub fn track(&mut self, line: &Line<'_>) {
        let activity = line.record_of_kind("date-changed").map(|record| record.activity);
        let Some(Activity::DateChanged { from, wrong_since: Some(since) }) = activity else {
            return;
        };
        let Moment { cluster_time, date } = line.at;
        let offset_ms = date.0.wrapping_sub(from.0) as i64;
        self.0.push_front(Correction {
            origin: line.origin.into(),
            cluster_times: since..cluster_time,
            offset_ms,
        });
        self.0.truncate(CORRECTIONS_MAX);
    }

    pub fn date_of(&self, line: &Line<'_>) -> Time {
        let applicable = self.0.iter().filter(|correction| {
            correction.cluster_times.contains(&line.at.cluster_time)
                && correction.origin == line.origin
        });
        Time(applicable.fold(line.at.date.0, |date, correction| {
            date.wrapping_add_signed(correction.offset_ms)
        }))
    }
}
