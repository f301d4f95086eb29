//! The journal: a bounded record of what happened, which every master stores outside the Raft log.
//! `docs/internals/journal.md` has the design.

mod changes;
mod dates;
mod exchange;
mod line;
mod log;
mod query;
mod repeats;
#[cfg(test)]
mod tests;

pub use exchange::JournalDelta;

use crate::clock::ClusterClock;
use bramble_core::model::{Moment, NodeId, Time};
use bramble_protocol::journal::{Activity, AlertKey, Record, Severity};
use dates::{Corrections, Uptime};
use line::Line;
use log::{Class, Log};
use parking_lot::Mutex;
use repeats::{Repeats, Tally};
use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// New entries are saved, and exchanged with the leader, at this interval.
pub const SYNC_INTERVAL: Duration = Duration::from_secs(2);
/// The number of characters of a master's ID that identify it as the origin of entries.
const ORIGIN_CHARS: usize = 8;
/// Longer messages and request lines are cut off at this many characters.
const TEXT_CHARS_MAX: usize = 1000;
/// The number of incidents that wait for the notifier.
const INCIDENTS_MAX: usize = 64;
/// Errors of these kinds are over when they are recorded, so no alert reports them.
const INCIDENT_KINDS: [&str; 2] = ["node-started", "volume-failed-over"];

pub struct Journal {
    origin: String,
    clock: Arc<ClusterClock>,
    /// Never locked during I/O.
    contents: Mutex<Contents>,
    /// Held while lines are saved, so that none is written twice.
    saving: Mutex<()>,
    changed: watch::Sender<()>,
    /// Who has requested the changes that the state machine is about to report, by kind and subject.
    requesters: Mutex<BTreeMap<(String, String), bramble_protocol::journal::Actor>>,
}

struct Contents {
    logs: [Log; 4],
    repeats: Repeats,
    open_alerts: BTreeMap<AlertKey, Record>,
    write_error: Option<String>,
    /// The cluster time of this master's last entry, or of the last saved one.
    latest: Time,
    uptime: Option<Uptime>,
    corrections: Corrections,
    incidents: Vec<Record>,
}

impl Contents {
    fn push(&mut self, class: Class, text: &str) {
        for line in Line::all(text).filter(|line| self.logs[class as usize].push(line)) {
            track_alert(&mut self.open_alerts, &line);
            self.corrections.track(&line);
            if line.severity == Severity::Error && self.incidents.len() < INCIDENTS_MAX {
                self.incidents
                    .extend(INCIDENT_KINDS.iter().find_map(|kind| line.record_of_kind(kind)));
            }
        }
    }

    /// Keeps entries in order after a restart, which takes cluster time back to the last entry of the Raft log.
    fn stamp(&mut self, cluster_time: Time, date: Time) -> Moment {
        self.latest = cluster_time.max(self.latest.plus_ms(1));
        Moment { cluster_time: self.latest, date }
    }

    fn store(&mut self, origin: &str, Tally { at, count, record }: Tally) {
        let class = Class::of(&record);
        // The time keeps the numbers rising on a master that has lost its files.
        let sequence =
            self.logs[class as usize].cursor.of(origin).saturating_add(1).max(at.cluster_time.0);
        let text = Line::format(at, (origin, sequence), count, &record);
        // Notifications depend on the open alerts, also while a full disk makes the log drop lines.
        Line::all(&text).for_each(|line| track_alert(&mut self.open_alerts, &line));
        self.push(class, &text);
    }
}

fn track_alert(open: &mut BTreeMap<AlertKey, Record>, line: &Line<'_>) {
    let Some(record) = line.record_of_kind("\"alert-") else { return };
    match &record.activity {
        Activity::AlertRaised { key, .. } => drop(open.insert(key.clone(), record)),
        Activity::AlertEnded { key } => drop(open.remove(key)),
        _ => {}
    }
}

impl Journal {
    /// Reads the journal of a data directory. Damaged lines are skipped. Blocks.
    pub fn open(data_dir: &Path, own_id: &NodeId, clock: Arc<ClusterClock>) -> Self {
        let root = data_dir.join("master/journal");
        let (mut open_alerts, mut corrections, mut latest) =
            (BTreeMap::new(), Corrections::default(), Time(0));
        let logs = Class::ALL.map(|class| {
            Log::open(&root, class, |line| {
                track_alert(&mut open_alerts, line);
                corrections.track(line);
                latest = latest.max(line.at.cluster_time);
            })
        });
        Self {
            origin: own_id.as_str().chars().take(ORIGIN_CHARS).collect(),
            clock,
            contents: Mutex::new(Contents {
                logs,
                repeats: Repeats::default(),
                open_alerts,
                write_error: None,
                latest,
                uptime: None,
                corrections,
                incidents: Vec::new(),
            }),
            saving: Mutex::default(),
            changed: watch::Sender::default(),
            requesters: Mutex::default(),
        }
    }

    /// Adds the record of this master's start, and from then on records each step of the date.
    pub fn record_start(&self, record: Record) {
        let mut contents = self.contents.lock();
        contents.uptime = Some(Uptime::new(record, contents.latest.plus_ms(1)));
    }

    /// Stores the start or a step of the date if one is due, and returns the date.
    fn follow_date(&self, contents: &mut Contents, may_wait: bool) -> Time {
        let date = self.clock.date();
        if let Some((record, happened)) =
            contents.uptime.as_mut().and_then(|uptime| uptime.take_due(date, may_wait))
        {
            let cluster_time =
                Time(self.clock.known_time().0.saturating_sub(date.since_ms(happened)));
            let at = contents.stamp(cluster_time, happened);
            contents.store(&self.origin, Tally { at, count: 1, record });
            self.changed.send_replace(());
        }
        date
    }

    /// Returns the failovers, and the starts after a power cut or a crash, that have been added since the last call.
    pub fn take_incidents(&self) -> Vec<Record> {
        std::mem::take(&mut self.contents.lock().incidents)
    }

    /// Adds a record without waiting for the disk.
    pub fn record(&self, mut record: Record) {
        if let Activity::BackupFailed { error: text }
        | Activity::AlertRaised { what: text, .. }
        | Activity::TaskExited { cause: Some(text), .. }
        | Activity::RunEnded { cause: Some(text), .. }
        | Activity::Request { line: text, .. } = &mut record.activity
        {
            *text = text.chars().take(TEXT_CHARS_MAX).collect();
        }
        record.path.take_if(|path| path.as_str().len() > TEXT_CHARS_MAX && record.actor.is_some());
        let mut contents = self.contents.lock();
        let date = self.follow_date(&mut contents, false);
        let at = contents.stamp(self.clock.known_time(), date);
        if let Some(record) = contents.repeats.admit(record, at) {
            contents.store(&self.origin, Tally { at, count: 1, record });
            self.changed.send_replace(());
        }
    }

    /// Reports the entries that this master adds.
    pub fn watch(&self) -> watch::Receiver<()> {
        self.changed.subscribe()
    }

    /// Returns the record of each alert that was raised and has not ended.
    pub fn open_alerts(&self) -> BTreeMap<AlertKey, Record> {
        self.contents.lock().open_alerts.clone()
    }

    pub fn write_error(&self) -> Option<String> {
        self.contents.lock().write_error.clone()
    }

    /// Saves new entries periodically, and once more after `stop`.
    pub async fn run(self: Arc<Self>, stop: CancellationToken) {
        let mut is_stopping = false;
        while !is_stopping {
            is_stopping = tokio::time::timeout(SYNC_INTERVAL, stop.cancelled()).await.is_ok();
            self.flush(is_stopping).await;
        }
    }

    /// Saves the new entries, and with `stores_all` also the repeats that are still being counted.
    pub async fn flush(self: &Arc<Self>, stores_all: bool) {
        if self.store_tallies(stores_all) {
            let journal = self.clone();
            let saved = tokio::task::spawn_blocking(move || journal.save()).await;
            self.contents.lock().write_error =
                saved.ok().and_then(Result::err).map(|error| error.to_string());
        }
    }

    /// Returns whether there is anything to save.
    fn store_tallies(&self, stores_all: bool) -> bool {
        let mut contents = self.contents.lock();
        self.follow_date(&mut contents, self.clock.is_starting() && !stores_all);
        let due = contents.repeats.take_due(stores_all);
        due.into_iter().for_each(|tally| contents.store(&self.origin, tally));
        contents.logs.iter().any(|log| !log.unsaved.is_empty())
    }

    fn save(&self) -> io::Result<()> {
        let _saving = self.saving.lock();
        for class in Class::ALL {
            let Some((mut segment, text)) = self.contents.lock().logs[class as usize].next_write()
            else {
                continue;
            };
            segment.append(&text)?;
            let excess = self.contents.lock().logs[class as usize].finish_write(segment, &text);
            // The next start finds a file that remains.
            excess.iter().for_each(|segment| drop(std::fs::remove_file(segment.path())));
        }
        Ok(())
    }
}
