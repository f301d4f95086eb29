//! Cluster time: the leader stamps it on commands, and every deadline is compared with it.
//!
//! Only this module reads the wall clock. Cluster time is a base plus the monotonic time elapsed
//! since, so wall clock jumps do not affect it. A master sets the base to its wall clock when it
//! becomes the leader, unless cluster time is already ahead. Cluster time therefore never goes
//! back: if it ever reaches 2099, it continues from there.
//!
//! The wall clock is not fully trusted:
//!
//! - A clock that predates the first release of bramble is considered unset, as on a Raspberry Pi
//!   at boot. When the clock is set, the leader's time jumps forward to it, once.
//! - A master that has followed a live leader takes the time from that leader, and uses its own
//!   wall clock only if it is ahead by at most [`CLOCK_SKEW_MAX`]. Otherwise, electing a master
//!   whose clock is decades ahead would expire every deadline.

use bramble_core::model::Time;
use parking_lot::Mutex;
use std::fmt;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::time::Instant;

/// 2026-01-01T00:00:00Z, which predates the first release. A clock that shows an earlier time is
/// unset.
const EARLIEST_VALID_TIME: Time = Time(1_767_225_600_000);
/// How far a new leader's wall clock may be ahead of the cluster time that it learned as a
/// follower. The limit is longer than the gap between commands in an idle cluster, but shorter than
/// the error of a badly set clock.
const CLOCK_SKEW_MAX: Duration = Duration::from_secs(24 * 3600);
/// Test-only environment variable with an offset for this process's wall clock, in seconds. The
/// offset may be negative.
const OFFSET_VARIABLE: &str = "BRAMBLE_TEST_CLOCK_OFFSET_S";

/// The source of wall-clock time, which simulations replace.
#[derive(Clone)]
pub struct WallClock(Arc<dyn Fn() -> Time + Send + Sync>);

impl WallClock {
    /// Creates a wall clock from a function.
    pub fn new(read: impl Fn() -> Time + Send + Sync + 'static) -> Self {
        Self(Arc::new(read))
    }

    /// Returns the current time.
    pub fn now(&self) -> Time {
        (self.0)()
    }
}

impl Default for WallClock {
    /// Returns the host's clock.
    fn default() -> Self {
        Self::new(host_time)
    }
}

impl fmt::Debug for WallClock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "WallClock({:?})", self.now())
    }
}

/// Returns the host's current time, or 1970 if its clock shows an earlier time.
fn host_time() -> Time {
    static OFFSET_S: OnceLock<i64> = OnceLock::new();
    let offset = *OFFSET_S.get_or_init(|| {
        let variable = std::env::var(OFFSET_VARIABLE).ok();
        variable.and_then(|text| text.trim().parse().ok()).unwrap_or_default()
    });
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let millis = u64::try_from(since.as_millis()).unwrap_or(u64::MAX);
    Time(millis.saturating_add_signed(offset.saturating_mul(1000)))
}

/// Cluster time on one master.
#[derive(Debug)]
pub struct ClusterClock {
    wall: WallClock,
    inner: Mutex<Inner>,
}

#[derive(Debug)]
struct Inner {
    base: Time,
    since: Instant,
    /// Whether the base came from a leader, either this master or another.
    synced: bool,
    /// The wall clock was not set when the base was taken from it.
    awaits_wall: bool,
    /// Whether the wall clock is reliable enough for calendar dates.
    wall_is_trusted: bool,
}

impl Inner {
    fn now(&self) -> Time {
        let elapsed_ms = u64::try_from(self.since.elapsed().as_millis()).unwrap_or(u64::MAX);
        Time(self.base.0.saturating_add(elapsed_ms))
    }

    fn rebase(&mut self, base: Time) {
        (self.base, self.since) = (base, Instant::now());
    }
}

impl ClusterClock {
    /// Creates a clock that starts at `recovered` (the latest time in the log) or at the wall
    /// clock, whichever is later.
    pub fn new(wall: WallClock, recovered: Time) -> Self {
        let wall_time = wall.now();
        let inner = Inner {
            base: wall_time.max(recovered),
            since: Instant::now(),
            synced: false,
            awaits_wall: wall_time < EARLIEST_VALID_TIME,
            wall_is_trusted: wall_time >= EARLIEST_VALID_TIME,
        };
        Self { wall, inner: Mutex::new(inner) }
    }

    /// Returns the current cluster time, which is never before the time of an applied entry.
    pub fn now(&self) -> Time {
        let mut inner = self.inner.lock();
        if inner.awaits_wall {
            let wall_time = self.wall.now();
            if wall_time >= EARLIEST_VALID_TIME {
                inner.awaits_wall = false;
                inner.wall_is_trusted = true;
                if wall_time > inner.now() {
                    tracing::info!(?wall_time, "wall clock was set, advancing cluster time");
                    inner.rebase(wall_time);
                }
            }
        }
        inner.now()
    }

    /// Returns the calendar time from this master's wall clock, which follows every correction and
    /// includes time spent suspended. Falls back to cluster time if the wall clock is not set, or
    /// was off by more than a day when this master became the leader.
    pub fn date(&self) -> Time {
        let now = self.now();
        if self.inner.lock().wall_is_trusted { self.wall.now() } else { now }
    }

    /// Records that an entry with this time was applied.
    pub(crate) fn observe(&self, applied: Time) {
        let mut inner = self.inner.lock();
        if applied > inner.now() {
            inner.rebase(applied);
        }
    }

    /// Records that another master is the leader; `applied` is its latest known time.
    pub(crate) fn follow(&self, applied: Time) {
        let mut inner = self.inner.lock();
        inner.awaits_wall = false;
        if !inner.synced {
            inner.synced = true;
            inner.rebase(applied);
        }
    }

    /// Records that this master became the leader.
    pub(crate) fn become_leader(&self) {
        let mut inner = self.inner.lock();
        let (cluster_time, wall_time) = (inner.now(), self.wall.now());
        inner.awaits_wall &= wall_time < EARLIEST_VALID_TIME;
        let skew_ms = wall_time.since_ms(cluster_time).max(cluster_time.since_ms(wall_time));
        inner.wall_is_trusted =
            wall_time >= EARLIEST_VALID_TIME && !(inner.synced && skew_ms > clock_skew_max_ms());
        if wall_time <= cluster_time {
            if !inner.synced
                && wall_time >= EARLIEST_VALID_TIME
                && cluster_time.since_ms(wall_time) > clock_skew_max_ms()
            {
                tracing::warn!(
                    ?cluster_time,
                    ?wall_time,
                    "cluster time is more than a day ahead of the wall clock, keeping \
                     cluster time"
                );
            }
        } else if inner.synced && wall_time.since_ms(cluster_time) > clock_skew_max_ms() {
            tracing::warn!(
                ?cluster_time,
                ?wall_time,
                "wall clock is more than a day ahead of cluster time, ignoring the wall clock"
            );
        } else {
            inner.rebase(wall_time);
        }
        inner.synced = true;
    }
}

fn clock_skew_max_ms() -> u64 {
    u64::try_from(CLOCK_SKEW_MAX.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicU64, Ordering};

    const YEAR_MS: u64 = 365 * 24 * 3600 * 1000;
    const CORRECT_TIME: Time = Time(EARLIEST_VALID_TIME.0 + YEAR_MS);

    /// Returns a wall clock that the test can set.
    fn settable(at: Time) -> (Arc<AtomicU64>, WallClock) {
        let wall_ms = Arc::new(AtomicU64::new(at.0));
        let millis = wall_ms.clone();
        (wall_ms, WallClock::new(move || Time(millis.load(Ordering::SeqCst))))
    }

    async fn advance_seconds(seconds: u64) {
        tokio::time::advance(Duration::from_secs(seconds)).await;
    }

    #[tokio::test(start_paused = true)]
    async fn wall_clock_jumps_do_not_affect_cluster_time() {
        let (wall_ms, wall) = settable(CORRECT_TIME);
        let clock = ClusterClock::new(wall, Time(0));
        clock.become_leader();
        for jump in
            [CORRECT_TIME.0 + 73 * YEAR_MS, 0, EARLIEST_VALID_TIME.0, CORRECT_TIME.0 - 1, u64::MAX]
        {
            let before = clock.now();
            wall_ms.store(jump, Ordering::SeqCst);
            assert_eq!(clock.now(), before, "{jump}");
            advance_seconds(5).await;
            assert_eq!(clock.now(), before.plus_ms(5_000), "{jump}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn cluster_time_ahead_of_the_wall_clock_keeps_advancing() {
        let future = CORRECT_TIME.plus_ms(73 * YEAR_MS);
        for wall in [CORRECT_TIME, Time(0), future.plus_ms(1)] {
            let clock = ClusterClock::new(settable(wall).1, future);
            clock.become_leader();
            let initial = clock.now();
            assert_eq!(initial, future.max(wall));
            advance_seconds(60).await;
            assert_eq!(clock.now(), initial.plus_ms(60_000), "time stopped at {wall:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_clock_that_is_set_late_moves_time_once() {
        let (wall_ms, wall) = settable(Time(1000));
        let clock = ClusterClock::new(wall, Time(0));
        clock.become_leader();
        advance_seconds(30).await;
        assert_eq!(clock.now(), Time(31_000), "time advances while the wall clock is unset");
        wall_ms.store(CORRECT_TIME.0, Ordering::SeqCst);
        assert_eq!(clock.now(), CORRECT_TIME);
        wall_ms.store(CORRECT_TIME.0 + YEAR_MS, Ordering::SeqCst);
        assert_eq!(clock.now(), CORRECT_TIME, "later wall clock jumps are ignored");
        // An unset clock is still adopted once it is set, even if the log contained a later time.
        let (wall_ms, wall) = settable(Time(1000));
        let clock = ClusterClock::new(wall, CORRECT_TIME);
        clock.become_leader();
        wall_ms.store(CORRECT_TIME.0 + YEAR_MS, Ordering::SeqCst);
        assert_eq!(clock.now(), CORRECT_TIME.plus_ms(YEAR_MS));
    }

    #[tokio::test(start_paused = true)]
    async fn a_follower_learns_the_time_and_keeps_it_when_it_leads() {
        let cases = [
            ("decades ahead", CORRECT_TIME.plus_ms(73 * YEAR_MS), 0),
            ("behind", Time(EARLIEST_VALID_TIME.0), 0),
            ("not set", Time(0), 0),
            ("ahead by a little", CORRECT_TIME.plus_ms(3_600_000), 3_600_000),
        ];
        for (name, at, ahead) in cases {
            let clock = ClusterClock::new(settable(at).1, Time(7));
            clock.follow(Time(7));
            clock.observe(CORRECT_TIME);
            advance_seconds(10).await;
            clock.follow(CORRECT_TIME);
            assert_eq!(clock.now(), CORRECT_TIME.plus_ms(10_000), "{name}: follows the leader");
            clock.become_leader();
            let expected = CORRECT_TIME.plus_ms(10_000.max(ahead));
            assert_eq!(clock.now(), expected, "{name}");
            advance_seconds(10).await;
            assert_eq!(clock.now(), expected.plus_ms(10_000), "{name}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn dates_follow_a_trusted_wall_clock() {
        let (wall_ms, wall) = settable(Time(1000));
        let clock = ClusterClock::new(wall.clone(), Time(0));
        clock.become_leader();
        assert_eq!(clock.date(), Time(1000));
        for date in [CORRECT_TIME, CORRECT_TIME.plus_ms(YEAR_MS), CORRECT_TIME.plus_ms(5)] {
            wall_ms.store(date.0, Ordering::SeqCst);
            assert_eq!(clock.date(), date, "the date follows every correction");
        }
        // A former follower does not trust its own wall clock if that is far off.
        for (at, trusted) in [(YEAR_MS, false), (3_600_000, true)] {
            let (_, wall) = settable(CORRECT_TIME.plus_ms(at));
            let clock = ClusterClock::new(wall, Time(0));
            clock.follow(CORRECT_TIME);
            clock.become_leader();
            assert_eq!(clock.date() == CORRECT_TIME.plus_ms(at), trusted, "{at}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn applied_entries_are_never_in_the_future() {
        let clock = ClusterClock::new(settable(CORRECT_TIME).1, Time(0));
        clock.observe(CORRECT_TIME.plus_ms(YEAR_MS));
        assert_eq!(clock.now(), CORRECT_TIME.plus_ms(YEAR_MS));
        clock.observe(CORRECT_TIME);
        advance_seconds(1).await;
        assert_eq!(clock.now(), CORRECT_TIME.plus_ms(YEAR_MS + 1000));
        clock.observe(Time(u64::MAX));
        advance_seconds(1).await;
        assert_eq!(clock.now(), Time(u64::MAX), "time saturates instead of overflowing");
    }
}
