//! Chooses the election timeout: longer after an election storm, until the leader is stable.
//!
//! A timeout that suits a good network is too short when links or CPUs stall: followers miss the new
//! leader's heartbeats, and the next candidate starts an election.

use super::Consensus;
use crate::store::Store;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// Number of new terms within [`STORM_WINDOW`] that counts as a storm. Losing a leader takes one
/// term, and a split vote takes another.
const STORM_TERMS: u64 = 6;
const STORM_WINDOW: Duration = Duration::from_secs(12);
/// The normal timing is restored after the leader has been stable for this long.
const STABLE_AFTER: Duration = Duration::from_secs(600);

/// From this number of agents on, the longer timeouts always apply. All agents connect to a new
/// leader at once, which delays its heartbeats.
const LARGE_CLUSTER_AGENTS: usize = 500;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Profile {
    Fast,
    /// For emulated CPUs, large clusters, and after an election storm.
    Slow,
}

impl Default for Profile {
    /// A CPU emulated by QEMU stalls too long for the fast profile.
    fn default() -> Self {
        if is_emulated() { Profile::Slow } else { Profile::Fast }
    }
}

impl Profile {
    /// Returns how long a leader must be silent before it may be replaced.
    pub fn election_timeout(self) -> Duration {
        Duration::from_millis(if self == Profile::Fast { 500 } else { 2_000 })
    }

    /// Returns the maximum of the random delay that keeps candidates apart.
    pub fn spread(self) -> Duration {
        Duration::from_millis(if self == Profile::Fast { 150 } else { 1_000 })
    }
}

/// Returns whether the host's CPU is emulated. Only x86 CPUs report this.
#[cfg(target_arch = "x86_64")]
fn is_emulated() -> bool {
    let hypervisor = raw_cpuid::CpuId::new().get_hypervisor_info();
    hypervisor.is_some_and(|info| info.identify() == raw_cpuid::Hypervisor::QEMU)
}

#[cfg(not(target_arch = "x86_64"))]
fn is_emulated() -> bool {
    false
}

/// The observed terms and leaders.
#[derive(Clone, Copy, Debug)]
struct ElectionTiming {
    /// When counting began, and in which term.
    counted_from: (Instant, u64),
    /// When the current leader was first observed, and in which term.
    steady_from: (Instant, u64),
}

/// The assessment of the observed terms.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stability {
    Normal,
    Storm,
    Stable,
}

impl ElectionTiming {
    fn new(now: Instant, term: u64) -> Self {
        Self { counted_from: (now, term), steady_from: (now, term) }
    }

    fn observe(&mut self, now: Instant, term: u64, has_leader: bool) -> Stability {
        let previous_term = self.steady_from.1;
        if !has_leader || term != previous_term {
            self.steady_from = (now, term);
        }
        // After a restart, Raft's first reported term includes all earlier elections, so start
        // counting from that term.
        if previous_term == 0 {
            self.counted_from = (now, term);
        }
        // The terms since the previous observation belong to the new window.
        if now - self.counted_from.0 > STORM_WINDOW {
            self.counted_from = (now, previous_term);
        }
        if term.saturating_sub(self.counted_from.1) >= STORM_TERMS {
            *self = Self::new(now, term);
            return Stability::Storm;
        }
        if now - self.steady_from.0 >= STABLE_AFTER {
            self.steady_from = (now, term);
            return Stability::Stable;
        }
        Stability::Normal
    }
}

impl Consensus {
    /// Adjusts the Raft timing until `stop` is cancelled.
    pub async fn watch_election_timing(
        self: Arc<Self>,
        store: Arc<Store>,
        stop: CancellationToken,
    ) {
        let (mut leadership, mut cluster) = (self.leadership(), store.watch_cluster());
        let mut timing = ElectionTiming::new(Instant::now(), leadership.borrow().term);
        loop {
            let (term, has_leader) = {
                let current = leadership.borrow_and_update();
                (current.term, current.leader.is_some())
            };
            let profile = self.election.profile();
            let is_large = store.read(|state| state.agents.len() >= LARGE_CLUSTER_AGENTS);
            let profile = match timing.observe(Instant::now(), term, has_leader) {
                _ if is_large => {
                    if profile == Profile::Fast {
                        tracing::info!("increasing election timeouts for a large cluster");
                    }
                    Profile::Slow
                }
                Stability::Storm if profile == Profile::Fast => {
                    tracing::warn!(
                        term,
                        "repeated elections without a stable leader, increasing election \
                         timeouts"
                    );
                    Profile::Slow
                }
                Stability::Stable => Profile::default(),
                Stability::Storm | Stability::Normal => profile,
            };
            self.election.set_profile(profile);
            let stable_at = timing.steady_from.0 + STABLE_AFTER;
            tokio::select! {
                () = stop.cancelled() => return,
                changed = leadership.changed() => if changed.is_err() { return },
                Ok(()) = cluster.changed() => {}
                () = tokio::time::sleep_until(stable_at), if profile == Profile::Slow => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detects_election_storms_and_stable_leaders() {
        let start = Instant::now();
        let at = |ms: u64| start + Duration::from_millis(ms);
        type Observations<'a> = &'a [(u64, u64, bool, Stability)];
        let cases: [(&str, Observations); 6] = [
            (
                "a leap after a long silence",
                &[(0, 1, true, Stability::Normal), (40_000, 408, true, Stability::Storm)],
            ),
            (
                "a leader dies",
                &[(0, 1, true, Stability::Normal), (900, 2, true, Stability::Normal)],
            ),
            (
                "votes are split",
                &[(0, 1, true, Stability::Normal), (2_000, 6, true, Stability::Normal)],
            ),
            (
                "counting restarts after a storm",
                &[
                    (0, 1, true, Stability::Normal),
                    (2_000, 7, false, Stability::Storm),
                    (2_500, 12, false, Stability::Normal),
                    (3_000, 13, false, Stability::Storm),
                ],
            ),
            (
                "occasional elections",
                &[
                    (0, 1, true, Stability::Normal),
                    (13_000, 4, true, Stability::Normal),
                    (26_000, 7, true, Stability::Normal),
                    (39_000, 10, true, Stability::Normal),
                ],
            ),
            (
                "calm",
                &[
                    (0, 1, true, Stability::Normal),
                    (300_000, 2, true, Stability::Normal),
                    (600_000, 2, true, Stability::Normal),
                    (900_000, 2, true, Stability::Stable),
                    (900_001, 2, true, Stability::Normal),
                ],
            ),
        ];
        for (name, observations) in cases {
            let mut timing = ElectionTiming::new(start, 1);
            for (ms, term, has_leader, expected) in observations {
                assert_eq!(
                    timing.observe(at(*ms), *term, *has_leader),
                    *expected,
                    "{name} at {ms}"
                );
            }
        }
        let mut restarted = ElectionTiming::new(start, 0);
        assert_eq!(
            restarted.observe(at(300), 40, false),
            Stability::Normal,
            "earlier terms do not count"
        );
        assert_eq!(restarted.observe(at(900), 41, true), Stability::Normal);
        assert_eq!(restarted.observe(at(5_000), 46, false), Stability::Storm);
    }
}
