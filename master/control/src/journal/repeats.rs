//! Counts repeated records instead of storing each.

use super::log::Class;
use bramble_core::date::Moment;
use bramble_core::model::TaskId;
use bramble_protocol::journal::{Activity, Actor, Record};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// The number of equal records that are stored before counting begins.
const STORED_MAX: u32 = 3;
/// The number of different records that are tracked for each class.
const SERIES_MAX: usize = 256;

/// Repeats that are stored as one entry, with the details of the last.
#[derive(Clone)]
pub(super) struct Tally {
    pub at: Moment,
    pub count: u64,
    pub record: Record,
}

struct Series {
    window_end: Instant,
    stored: u32,
    tally: Option<Tally>,
}

#[derive(Default)]
pub(super) struct Repeats(BTreeMap<Class, BTreeMap<String, Series>>);

/// How often a tally is stored. A power cut loses the current one.
fn window(class: Class) -> Duration {
    Duration::from_secs(if class == Class::Audit { 60 } else { 600 })
}

/// Returns a key that is the same for all repeats of a record.
fn key_of(record: &Record) -> String {
    let mut record = record.clone();
    match &mut record.activity {
        Activity::TaskExited { task, cause, .. } => (*task, *cause) = (TaskId::new(""), None),
        Activity::RunEnded { duration_ms, cause, .. } => (*duration_ms, *cause) = (0, None),
        _ => {}
    }
    serde_json::to_string(&record).unwrap_or_default()
}

impl Repeats {
    /// Returns the record if it must be stored now.
    pub fn admit(&mut self, mut record: Record, at: Moment) -> Option<Record> {
        // The active alerts are rebuilt from their entries.
        if matches!(record.activity, Activity::AlertRaised { .. } | Activity::AlertEnded { .. }) {
            return Some(record);
        }
        let class = Class::of(&record);
        let all = self.0.entry(class).or_default();
        let mut key = key_of(&record);
        if all.len() >= SERIES_MAX && !all.contains_key(&key) {
            if class != Class::Refusals {
                return Some(record);
            }
            // Anyone can vary the address or the path, which must not cause unlimited writes.
            if let Activity::Request { line, .. } = &mut record.activity {
                *line = "*".into();
            }
            let actor = Some(Actor { address: Some("*".into()), ..Actor::default() });
            record = Record { actor, ..Record::new(record.activity) };
            key = key_of(&record);
        }
        let series = all.entry(key).or_insert(Series {
            window_end: Instant::now() + window(class),
            stored: 0,
            tally: None,
        });
        if series.stored < STORED_MAX {
            series.stored += 1;
            return Some(record);
        }
        let count = series.tally.as_ref().map_or(0, |tally| tally.count) + 1;
        series.tally = Some(Tally { at, count, record });
        None
    }

    pub fn tallies(&self) -> impl Iterator<Item = &Tally> {
        self.0.values().flat_map(BTreeMap::values).flat_map(|series| &series.tally)
    }

    /// Removes the tallies whose window has ended, or all of them. A series ends with a window without repeats.
    pub fn take_due(&mut self, takes_all: bool) -> Vec<Tally> {
        let (mut due, now) = (Vec::new(), Instant::now());
        for (class, all) in &mut self.0 {
            all.retain(|_, series| {
                if now < series.window_end && !takes_all {
                    return true;
                }
                series.window_end = now + window(*class);
                let has_repeats = series.tally.is_some();
                due.extend(series.tally.take());
                has_repeats
            });
        }
        due
    }
}
