//! Cluster time and the date on one master. `docs/internals/consensus.md` explains both.
//!
//! Cluster time is a base plus the monotonic time elapsed since, and never goes back. The date comes from the
//! masters' wall clocks, and can be corrected in both directions.

mod wall;

pub use wall::WallClock;

use bramble_core::date::{self, ClockReading, Confidence, DAY_MS, DateEstimate, Moment};
use bramble_core::model::{NodeId, Time};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// How long another master's report counts.
const REPORT_TTL: Duration = Duration::from_secs(30);
/// A new leader takes a gap of up to this many milliseconds for time that has passed. A longer one is skipped.
const OUTAGE_MAX_MS: u64 = DAY_MS;
const DAY_POLL_INTERVAL: Duration = Duration::from_secs(10);

/// Accompanies each message between masters.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct ClockReport {
    wall: ClockReading,
    /// The cluster time and the date, if the sender is the leader.
    of_leader: Option<(Time, Time)>,
}

#[derive(Debug)]
pub struct ClusterClock {
    wall: WallClock,
    inner: Mutex<Inner>,
}

/// A time that advances with the monotonic clock.
#[derive(Clone, Copy, Debug)]
struct RunningTime {
    base: Time,
    since: Instant,
}

impl RunningTime {
    fn starting_at(base: Time) -> Self {
        Self { base, since: Instant::now() }
    }

    fn now(self) -> Time {
        self.base.plus_ms(u64::try_from(self.since.elapsed().as_millis()).unwrap_or(u64::MAX))
    }

    fn if_recent(self) -> Option<Time> {
        (self.since.elapsed() < REPORT_TTL).then(|| self.now())
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Role {
    /// No leader has been seen since the start, so the log may be any time behind.
    Starting,
    Follower,
    Leader,
}

#[derive(Debug)]
struct Inner {
    time: RunningTime,
    role: Role,
    /// The wall clocks of the other masters, each with its last report.
    peers: BTreeMap<NodeId, (RunningTime, ClockReading)>,
    leader_date: Option<RunningTime>,
}

impl Inner {
    fn advance_to(&mut self, time: Time) {
        if time > self.time.now() {
            self.time = RunningTime::starting_at(time);
        }
    }

    fn peer_clocks(&self) -> impl Iterator<Item = (&NodeId, ClockReading)> {
        self.peers.iter().filter_map(|(id, &(time, reported))| {
            Some((id, ClockReading { time: time.if_recent()?, ..reported }))
        })
    }

    fn estimate(&self, own: ClockReading) -> DateEstimate {
        let clocks = [own].into_iter().chain(self.peer_clocks().map(|(_, clock)| clock));
        date::estimate(&Vec::from_iter(clocks), self.time.now())
    }
}

impl ClusterClock {
    /// `recovered` is the latest time in the log.
    pub fn new(wall: WallClock, recovered: Time) -> Self {
        let time = RunningTime::starting_at(recovered);
        let inner = Inner { time, role: Role::Starting, peers: BTreeMap::new(), leader_date: None };
        Self { wall, inner: Mutex::new(inner) }
    }

    /// Returns the current cluster time, which is never before the time of an applied entry.
    pub fn now(&self) -> Time {
        let inner = self.inner.lock();
        match inner.role {
            Role::Starting => inner.time.now().max(self.wall.now()),
            Role::Follower | Role::Leader => inner.time.now(),
        }
    }

    /// Like [`Self::now`], but without the wall clock as an estimate before the first leader.
    pub(crate) fn known_time(&self) -> Time {
        self.inner.lock().time.now()
    }

    /// Returns whether no leader has been seen since the start.
    pub(crate) fn is_starting(&self) -> bool {
        self.inner.lock().role == Role::Starting
    }

    /// Returns the date. Followers take it from the leader, which hears from all masters.
    pub fn date(&self) -> Time {
        let of_leader = self.inner.lock().leader_date.and_then(RunningTime::if_recent);
        of_leader.unwrap_or_else(|| self.estimate().date)
    }

    pub fn moment(&self) -> Moment {
        Moment { cluster_time: self.now(), date: self.date() }
    }

    /// Completes when the date or cluster time is on another day than at this call, as after a correction.
    pub(crate) fn day_changed(&self) -> impl Future<Output = ()> {
        let days = || [self.now(), self.date()].map(|time| time.0 / DAY_MS);
        let before = days();
        async move {
            while days() == before {
                tokio::time::sleep(DAY_POLL_INTERVAL).await;
            }
        }
    }

    pub fn is_leader(&self) -> bool {
        self.inner.lock().role == Role::Leader
    }

    pub fn estimate(&self) -> DateEstimate {
        self.inner.lock().estimate(self.wall.read())
    }

    /// Returns the wall clocks of this master and of those that it has recently heard from.
    pub(crate) fn readings(&self, own_id: &NodeId) -> Vec<(NodeId, ClockReading)> {
        let inner = self.inner.lock();
        let all = inner.peer_clocks().chain([(own_id, self.wall.read())]);
        all.map(|(id, clock)| (id.clone(), clock)).collect()
    }

    pub fn report(&self) -> ClockReport {
        let wall = self.wall.read();
        let inner = self.inner.lock();
        let of_leader =
            (inner.role == Role::Leader).then(|| (inner.time.now(), inner.estimate(wall).date));
        ClockReport { wall, of_leader }
    }

    pub fn receive(&self, sender: &NodeId, ClockReport { wall, of_leader }: ClockReport) {
        let mut inner = self.inner.lock();
        let clock = (RunningTime::starting_at(wall.time), wall);
        if inner.peers.insert(sender.clone(), clock).is_none() {
            inner.peers.retain(|_, (time, _)| time.if_recent().is_some());
        }
        if let Some((cluster_time, date)) = of_leader.filter(|_| inner.role != Role::Leader) {
            inner.role = Role::Follower;
            inner.advance_to(cluster_time);
            inner.leader_date = Some(RunningTime::starting_at(date));
        }
    }

    /// Records that an entry with this time was applied.
    pub(crate) fn observe(&self, applied: Time) {
        self.inner.lock().advance_to(applied);
    }

    /// A long gap is left to the leader, which closes it without firing timers.
    pub(crate) fn become_leader(&self) {
        let mut inner = self.inner.lock();
        let DateEstimate { date, confidence } = inner.estimate(self.wall.read());
        let is_new = inner.time.base.is_zero();
        let is_outage = date.since_ms(inner.time.now()) <= OUTAGE_MAX_MS;
        if is_new || (is_outage && confidence != Confidence::Disputed) {
            inner.advance_to(date);
        }
        inner.role = Role::Leader;
        inner.leader_date = None;
    }

    pub(crate) fn step_down(&self) {
        self.inner.lock().role = Role::Follower;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU64, Ordering};
    use tokio::time::advance;

    const YEAR_MS: u64 = 365 * DAY_MS;
    const TODAY: Time = Time(date::EARLIEST_DATE.0 + YEAR_MS);

    fn clock(wall: Time, recovered: Time) -> ClusterClock {
        let wall = RunningTime::starting_at(wall);
        ClusterClock::new(WallClock::new(move || wall.now()), recovered)
    }

    #[tokio::test(start_paused = true)]
    async fn a_jump_of_the_wall_clock_changes_only_the_date() {
        let wall_ms = Arc::new(AtomicU64::new(TODAY.0));
        let shown = wall_ms.clone();
        let clock =
            ClusterClock::new(WallClock::new(move || Time(shown.load(Ordering::SeqCst))), Time(0));
        clock.become_leader();
        assert_eq!(clock.now(), TODAY);
        for jump in [TODAY.0 + 73 * YEAR_MS, TODAY.0 - DAY_MS, u64::MAX] {
            let before = clock.now();
            wall_ms.store(jump, Ordering::SeqCst);
            advance(Duration::from_secs(5)).await;
            assert_eq!(
                clock.moment(),
                Moment { cluster_time: before.plus_ms(5_000), date: Time(jump) }
            );
        }
        wall_ms.store(0, Ordering::SeqCst);
        assert_eq!(clock.date(), clock.now(), "an unset clock has no date");
    }

    #[tokio::test(start_paused = true)]
    async fn a_new_leader_counts_only_a_short_outage_as_elapsed() {
        let (hour, years) = (TODAY.plus_ms(3_600_000), TODAY.plus_ms(9 * YEAR_MS));
        for (wall, expected) in [(hour, hour), (years, TODAY), (Time(0), TODAY)] {
            let clock = clock(wall, TODAY);
            clock.become_leader();
            assert_eq!(clock.now(), expected, "{wall:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_master_with_a_wrong_clock_has_the_right_time_as_follower_and_as_leader() {
        for wall in [TODAY.plus_ms(73 * YEAR_MS), date::EARLIEST_DATE, Time(0)] {
            let (leader, follower) = (clock(TODAY, TODAY), clock(wall, Time(7)));
            leader.become_leader();
            follower.receive(&NodeId::new("a"), leader.report());
            advance(Duration::from_secs(10)).await;
            assert_eq!(follower.moment(), TODAY.plus_ms(10_000).into());
            follower.become_leader();
            assert_eq!(follower.moment(), TODAY.plus_ms(10_000).into());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn applied_entries_are_never_in_the_future() {
        let clock = clock(TODAY, Time(0));
        clock.observe(TODAY.plus_ms(YEAR_MS));
        clock.observe(TODAY);
        advance(Duration::from_secs(1)).await;
        assert_eq!(clock.now(), TODAY.plus_ms(YEAR_MS + 1000));
        clock.observe(Time(u64::MAX));
        advance(Duration::from_secs(1)).await;
        assert_eq!(clock.now(), Time(u64::MAX), "time saturates instead of overflowing");
    }
}
