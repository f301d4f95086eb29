//! Process-wide statistics about slow hardware. The master and the agent record them, and the agent
//! reports them.

use parking_lot::{Mutex, MutexGuard};
use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// The upper bounds of the latency histogram. One more bucket counts the rest.
pub const SYNC_BUCKETS_MS: [u64; 9] = [1, 4, 16, 64, 256, 1_024, 4_096, 16_384, 65_536];
const SYNC_WINDOW: Duration = Duration::from_secs(15 * 60);
const LEADER_CHANGE_WINDOW: Duration = Duration::from_secs(60 * 60);
/// The number of events that a window retains.
const EVENTS_MAX: usize = 256;

static RECORDER: Mutex<Recorder> = Mutex::new(Recorder::new());

/// The statistics since the process started.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Statistics {
    /// The number of syncs in each bucket of [`SYNC_BUCKETS_MS`].
    pub syncs: [u64; SYNC_BUCKETS_MS.len() + 1],
    pub sync_time: Duration,
    /// The slowest sync of the last 15 minutes. It may still be in progress.
    pub slowest_recent_sync: Option<Duration>,
    pub leader_changes: u64,
    /// The leader changes of the last hour.
    pub recent_leader_changes: u32,
}

impl Statistics {
    pub fn current() -> Self {
        recorder().statistics(Instant::now())
    }
}

/// Measures one durable write of the Raft log or the ledger, until it is dropped.
pub struct SyncTimer(Instant);

impl SyncTimer {
    #[must_use]
    pub fn start() -> Self {
        let now = Instant::now();
        recorder().syncing_since.push(now);
        Self(now)
    }
}

impl Drop for SyncTimer {
    fn drop(&mut self) {
        recorder().finish_sync(self.0, Instant::now());
    }
}

/// Records that this master has learned of a new leader.
pub fn record_leader_change() {
    recorder().change_leader(Instant::now());
}

fn recorder() -> MutexGuard<'static, Recorder> {
    RECORDER.lock()
}

struct Recorder {
    syncs: [u64; SYNC_BUCKETS_MS.len() + 1],
    sync_time: Duration,
    syncing_since: Vec<Instant>,
    /// The end and duration of each sync that was slower than all later ones.
    slowest: VecDeque<(Instant, Duration)>,
    leader_changes: u64,
    leader_changed_at: VecDeque<Instant>,
}

impl Recorder {
    const fn new() -> Self {
        Self {
            syncs: [0; SYNC_BUCKETS_MS.len() + 1],
            sync_time: Duration::ZERO,
            syncing_since: Vec::new(),
            slowest: VecDeque::new(),
            leader_changes: 0,
            leader_changed_at: VecDeque::new(),
        }
    }

    fn finish_sync(&mut self, began: Instant, now: Instant) {
        if let Some(position) = self.syncing_since.iter().position(|since| *since == began) {
            self.syncing_since.swap_remove(position);
        }
        let duration = now - began;
        self.syncs[SYNC_BUCKETS_MS.partition_point(|ms| Duration::from_millis(*ms) < duration)] +=
            1;
        self.sync_time += duration;
        self.slowest.retain(|(ended, slowest)| *slowest > duration && now - *ended < SYNC_WINDOW);
        self.slowest.truncate(EVENTS_MAX - 1);
        self.slowest.push_back((now, duration));
    }

    fn change_leader(&mut self, now: Instant) {
        self.leader_changes += 1;
        self.leader_changed_at.truncate(EVENTS_MAX - 1);
        self.leader_changed_at.push_front(now);
    }

    fn statistics(&self, now: Instant) -> Statistics {
        let finished = self.slowest.iter().find(|(ended, _)| now - *ended < SYNC_WINDOW);
        let in_progress = self.syncing_since.iter().map(|began| now - *began).max();
        let changes = self.leader_changed_at.iter().filter(|at| now - **at < LEADER_CHANGE_WINDOW);
        Statistics {
            syncs: self.syncs,
            sync_time: self.sync_time,
            slowest_recent_sync: finished.map(|(_, duration)| *duration).max(in_progress),
            leader_changes: self.leader_changes,
            recent_leader_changes: changes.count() as u32,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recent_values_expire_and_a_stuck_sync_counts() {
        let (mut recorder, start) = (Recorder::new(), Instant::now());
        let at = |seconds| start + Duration::from_secs(seconds);
        for (began, ended) in [(0, 1), (10, 15), (100, 102), (200, 200)] {
            recorder.finish_sync(at(began), at(ended));
            recorder.change_leader(at(ended));
        }
        let recent = |recorder: &Recorder, seconds| {
            let statistics = recorder.statistics(at(seconds));
            (
                statistics.slowest_recent_sync.map(|duration| duration.as_secs()),
                statistics.recent_leader_changes,
            )
        };
        assert_eq!(recent(&recorder, 200), (Some(5), 4));
        assert_eq!(recent(&recorder, 920), (Some(2), 4));
        assert_eq!(recent(&recorder, 3_650), (None, 2));
        recorder.syncing_since.push(at(4_000));
        assert_eq!(recent(&recorder, 4_030), (Some(30), 0));
        let totals = recorder.statistics(at(4_030));
        assert_eq!(totals.syncs, [1, 0, 0, 0, 0, 1, 1, 1, 0, 0]);
        assert_eq!((totals.sync_time.as_secs(), totals.leader_changes), (8, 4));
    }
}
