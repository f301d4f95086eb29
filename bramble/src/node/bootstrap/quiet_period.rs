//! Waits before bootstrapping, to detect an existing cluster or another candidate.

use crate::node::agent::is_container_link;
use crate::node::peer_finder::PeerFinder;
use bramble_net::{AnnouncementGuard, BootstrapCandidate, BootstrapCandidates};
use bramble_storage::Timer;
use nix::ifaddrs::getifaddrs;
use nix::net::if_::InterfaceFlags;
use nix::sys::socket::{AddressFamily, SockaddrLike};
use std::time::{Duration, Instant};

/// Time that must pass without discovering another node before this node bootstraps. A
/// bootstrapping node is discovered within two or three seconds, and mDNS sends four queries in
/// this period.
pub const QUIET_PERIOD: Timer = Timer::new("bootstrap-quiet", Duration::from_secs(10));
/// Interval between checks.
const TICK: Duration = Duration::from_millis(250);
/// Interval between checks that a higher-priority candidate still exists.
const RECHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Number of probe rounds that must complete without a response from any known address. One round
/// is not enough, because it may have started before the quiet period.
const ROUNDS: u64 = 2;
/// Interval at which the reason for waiting is logged again.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// The state of the network as seen by a bootstrap candidate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Observation {
    /// No wired or wireless network is connected, so finding no node proves nothing.
    NoNetwork,
    /// This node has not been announced yet, so other nodes cannot discover it.
    NotAnnounced,
    /// Another candidate has priority.
    Rival,
    /// A node of the cluster was found.
    Cluster,
    Nobody,
}

/// Tracks how long no other node has been found.
#[derive(Debug, Default)]
struct QuietPeriod {
    since: Option<(Instant, u64)>,
}

impl QuietPeriod {
    /// Returns whether the quiet period has elapsed. `rounds` is the total number of completed
    /// probe rounds. Any observation other than `Nobody` restarts the period.
    fn has_elapsed(&mut self, observation: Observation, now: Instant, rounds: u64) -> bool {
        if observation != Observation::Nobody {
            self.since = None;
            return false;
        }
        let (since, start_round) = *self.since.get_or_insert((now, rounds));
        now.duration_since(since) >= QUIET_PERIOD.duration() && rounds >= start_round + ROUNDS
    }
}

/// Resolves after the quiet period. Returns this node's candidacy if mDNS is available.
pub async fn wait_until_quiet(
    finder: &PeerFinder,
    candidate: &BootstrapCandidate,
    port: u16,
) -> Option<AnnouncementGuard> {
    let (mut candidacy, mut candidates) = announce_candidacy(finder, candidate, port).await;
    let (mut quiet_period, mut logger) = (QuietPeriod::default(), WaitLogger::default());
    let mut last_verified = Instant::now();
    loop {
        let now = Instant::now();
        let observation = observe(finder, candidate, candidacy.is_some(), candidates.as_ref());
        logger.log(observation, now, finder);
        if observation == Observation::Cluster {
            // The other node may have abandoned its bootstrap and be a candidate again. Withdraw,
            // or each node would wait for the other.
            candidacy = None;
        }
        if quiet_period.has_elapsed(observation, now, finder.probe_results().rounds) {
            return candidacy;
        }
        let Some(candidates) = &mut candidates else {
            tokio::time::sleep(TICK).await;
            continue;
        };
        if observation == Observation::Rival
            && now.duration_since(last_verified) >= RECHECK_INTERVAL
        {
            last_verified = now;
            candidates.verify().await;
        }
        let _ = tokio::time::timeout(TICK, candidates.changed()).await;
    }
}

/// Announces this node as a bootstrap candidate and starts browsing for other candidates.
async fn announce_candidacy(
    finder: &PeerFinder,
    candidate: &BootstrapCandidate,
    port: u16,
) -> (Option<AnnouncementGuard>, Option<BootstrapCandidates>) {
    let Some(discovery) = finder.discovery() else { return (None, None) };
    let candidacy = match discovery.announce_candidacy(candidate, port).await {
        Ok(candidacy) => Some(candidacy),
        Err(error) => {
            tracing::warn!(%error, "failed to announce bootstrap candidacy");
            None
        }
    };
    let candidates = match discovery.candidates().await {
        Ok(candidates) => Some(candidates),
        Err(error) => {
            tracing::warn!(%error, "failed to browse for other bootstrap candidates");
            None
        }
    };
    (candidacy, candidates)
}

fn observe(
    finder: &PeerFinder,
    local: &BootstrapCandidate,
    is_candidate: bool,
    candidates: Option<&BootstrapCandidates>,
) -> Observation {
    let is_other = |id| id != local.node_id;
    let network = Network::now();
    let announced =
        finder.discovery().is_some_and(|discovery| discovery.announced_at().borrow().is_some());
    if finder.probe_results().found_cluster
        || finder.directory().observations().into_iter().any(|s| is_other(s.node_id))
    {
        Observation::Cluster
    } else if candidates.is_some_and(|candidates| candidates.ahead_of(local).is_some()) {
        Observation::Rival
    } else if !network.connected {
        Observation::NoNetwork
    } else if is_candidate && network.multicast && !announced {
        Observation::NotAnnounced
    } else {
        Observation::Nobody
    }
}

/// The host's network connectivity.
#[derive(Clone, Copy, Debug, Default)]
struct Network {
    /// Whether any interface has a carrier and an address.
    connected: bool,
    /// Whether any connected interface supports multicast.
    multicast: bool,
}

impl Network {
    fn now() -> Network {
        let mut network = Network::default();
        // If the kernel query fails, treat the host as disconnected.
        let Ok(addresses) = getifaddrs() else { return network };
        for interface in addresses {
            let up = InterfaceFlags::IFF_UP | InterfaceFlags::IFF_RUNNING;
            let family = interface.address.as_ref().and_then(SockaddrLike::family);
            let is_ip = matches!(family, Some(AddressFamily::Inet | AddressFamily::Inet6));
            let is_external = interface.flags.contains(up)
                && !interface.flags.contains(InterfaceFlags::IFF_LOOPBACK)
                && !is_container_link(&interface.interface_name);
            if is_ip && is_external {
                network.connected = true;
                network.multicast |= interface.flags.contains(InterfaceFlags::IFF_MULTICAST);
            }
        }
        network
    }
}

/// Logs why this node is waiting, whenever the reason changes and periodically after that.
#[derive(Debug, Default)]
struct WaitLogger {
    last_logged: Option<(Observation, Instant)>,
}

impl WaitLogger {
    fn log(&mut self, observation: Observation, now: Instant, finder: &PeerFinder) {
        let repeated = match self.last_logged {
            Some((last, at)) if last == observation => {
                if now.duration_since(at) < LOG_INTERVAL {
                    return;
                }
                true
            }
            _ => false,
        };
        self.last_logged = Some((observation, now));
        match observation {
            Observation::NoNetwork => tracing::warn!(
                "no network; waiting to check for an existing cluster before bootstrapping. \
                 For a single-node cluster, start without --founding"
            ),
            Observation::NotAnnounced if repeated => {
                tracing::warn!("cannot send multicast announcements; bootstrap is waiting")
            }
            Observation::NotAnnounced => {}
            Observation::Rival => tracing::warn!(
                "another node with the same bootstrap file has priority; waiting to join \
                 it. Use the file on only one node"
            ),
            Observation::Cluster if repeated => tracing::warn!(
                "cluster exists but has not admitted this node. If the join token was \
                 rotated, pass the new one with --token and omit --founding. If all other \
                 nodes are permanently lost, restart this node"
            ),
            Observation::Cluster => tracing::info!("cluster already exists, joining"),
            Observation::Nobody if finder.has_mdns() => {
                tracing::info!(
                    seconds = QUIET_PERIOD.duration().as_secs(),
                    "checking for an existing cluster"
                );
            }
            Observation::Nobody => tracing::warn!(
                seconds = QUIET_PERIOD.duration().as_secs(),
                "mDNS is unavailable; checking only --join addresses for an existing cluster"
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bootstrap_requires_an_uninterrupted_quiet_period() {
        use Observation::*;
        let all: &[(u64, Observation, u64, bool)] = &[
            (0, NoNetwork, 0, false),
            (60, NoNetwork, 60, false),
            // A cable is connected.
            (61, NotAnnounced, 61, false),
            (62, Nobody, 62, false),
            (71, Nobody, 71, false),
            // The cable is unplugged and reconnected.
            (72, NoNetwork, 72, false),
            (73, Nobody, 73, false),
            (82, Nobody, 82, false),
            (82, Rival, 82, false),
            (83, Nobody, 83, false),
            (92, Cluster, 92, false),
            (93, Nobody, 93, false),
            // Probing unresponsive addresses makes a round take longer.
            (103, Nobody, 94, false),
            (104, Nobody, 95, true),
        ];
        let (mut quiet_period, start) = (QuietPeriod::default(), Instant::now());
        for (at, observation, rounds, may_bootstrap) in all {
            let now = start + Duration::from_secs(*at);
            assert_eq!(
                quiet_period.has_elapsed(*observation, now, *rounds),
                *may_bootstrap,
                "at {at}: {observation:?}"
            );
        }
    }

    #[test]
    #[ignore = "needs root"]
    fn host_with_only_loopback_is_not_connected() {
        use nix::sched::{CloneFlags, unshare};
        bramble_skip::require_root();
        let thread = std::thread::spawn(|| {
            unshare(CloneFlags::CLONE_NEWNET).expect("a network namespace");
            Network::now()
        });
        let network = thread.join().expect("no panic");
        assert!(!network.connected && !network.multicast, "{network:?}");
    }
}
