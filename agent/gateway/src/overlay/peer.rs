//! Tracks the tunnel to one node from the replies to its probes, and decides when to probe, to try
//! another endpoint and to use a relay. Performs no I/O.

use bramble_core::model::TunnelState;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::time::Instant;

/// Interval between probes after one has gone unanswered.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);
/// Unanswered probes after which a path is down.
const LOST_MAX: u32 = 6;
/// Unanswered probes between two attempts to reconnect.
const PROBES_PER_ATTEMPT: u32 = 4;
/// Unanswered probes after which a new tunnel counts as down.
const CONNECTING_PROBES_MAX: u32 = 20;
/// Unanswered probes after which probing returns to the normal interval.
const FAST_PROBES_MAX: u32 = 40;
/// Unanswered full-size probes, while small ones are answered, that show an MTU black hole.
const LOST_FULL_SIZE_MAX: u32 = 4;
/// Interval between full-size probes of a black hole.
const FULL_SIZE_INTERVAL: Duration = Duration::from_secs(15);

/// Small probes for each full-size one while that is answered.
const PROBES_PER_FULL_SIZE: u32 = 15;

/// The probes of one path.
#[derive(Clone, Copy, Debug)]
struct Path {
    has_replied: bool,
    unanswered: u32,
    next: Instant,
}

impl Path {
    fn new(now: Instant) -> Path {
        Path { has_replied: false, unanswered: 0, next: now }
    }

    fn is_up(&self) -> bool {
        self.has_replied && self.unanswered <= LOST_MAX
    }

    /// Returns whether a probe is due, and counts it as sent.
    fn probe(&mut self, now: Instant, interval: Duration) -> bool {
        if now < self.next {
            return false;
        }
        self.unanswered = self.unanswered.saturating_add(1);
        self.next = now + if self.unanswered < FAST_PROBES_MAX { RETRY_INTERVAL } else { interval };
        true
    }

    fn replied(&mut self, next: Instant) {
        *self = Path { has_replied: true, unanswered: 0, next };
    }
}

/// The work that is due for a peer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Due {
    /// Remove the peer from the device and add it again, with [`Peer::next_endpoint`].
    pub reconnect: bool,
    pub direct_probe: bool,
    pub relayed_probe: bool,
}

#[derive(Clone, Debug)]
pub(super) struct Peer {
    /// Endpoints to try, the most likely first.
    candidates: Vec<SocketAddr>,
    /// Reconnection attempts since the tunnel last worked or the candidates changed.
    attempts: usize,
    /// Unanswered probes since the last attempt or the last packet from the peer.
    silent_probes: u32,
    /// Whether the first attempt should reuse the endpoint that the device has learned.
    trusts_endpoint: bool,
    /// Both nodes are behind NAT, so a relay is used without waiting for direct probes to fail.
    expects_relay: bool,
    direct: Path,
    /// Set while traffic passes through a relay.
    relayed: Option<Path>,
    full_size: Path,
}

impl Peer {
    pub fn new(now: Instant) -> Peer {
        Peer {
            candidates: Vec::new(),
            attempts: 0,
            silent_probes: 0,
            trusts_endpoint: false,
            expects_relay: false,
            direct: Path::new(now),
            relayed: None,
            full_size: Path::new(now),
        }
    }

    /// Updates the candidate endpoints. A change restarts fast probing, since it may end an outage.
    pub fn set_candidates(
        &mut self,
        candidates: Vec<SocketAddr>,
        expects_relay: bool,
        now: Instant,
    ) {
        self.expects_relay = expects_relay;
        if candidates == self.candidates {
            return;
        }
        // Try new addresses first: when nodes are renumbered, the known ones are the stale ones.
        let first_new =
            candidates.iter().position(|candidate| !self.candidates.contains(candidate));
        let is_failing = self.direct.unanswered > 1;
        (self.candidates, self.direct.next) = (candidates, now);
        if let Some(at) = first_new {
            (self.attempts, self.trusts_endpoint) = (at, false);
            if is_failing {
                self.direct.unanswered = self.direct.unanswered.min(CONNECTING_PROBES_MAX);
                self.silent_probes = LOST_MAX;
            }
        }
    }

    pub fn first_candidate(&self) -> Option<SocketAddr> {
        self.candidates.first().copied()
    }

    /// Returns the endpoint for the next attempt. `current` is the one that the device uses, which
    /// is the only way to reach a node behind NAT.
    pub fn next_endpoint(&mut self, current: Option<SocketAddr>) -> Option<SocketAddr> {
        if std::mem::take(&mut self.trusts_endpoint) && current.is_some() {
            return current;
        }
        let endpoint = self.candidates.get(self.attempts % self.candidates.len().max(1)).copied();
        self.attempts = self.attempts.wrapping_add(1);
        endpoint.or(current)
    }

    /// Returns the work that is due. `interval` is the time between probes of a healthy path.
    pub fn advance(&mut self, now: Instant, interval: Duration) -> Due {
        let direct_probe = self.direct.probe(now, interval);
        self.silent_probes += u32::from(direct_probe);
        let reconnect = direct_probe && self.silent_probes > LOST_MAX;
        if reconnect {
            self.silent_probes = LOST_MAX + 1 - PROBES_PER_ATTEMPT;
            if self.relayed.is_none() {
                // The outage, not their size, may have lost the last full-size probes.
                self.full_size = Path::new(now);
            }
        }
        let relayed_probe = self.relayed.as_mut().is_some_and(|path| path.probe(now, interval));
        Due { reconnect, direct_probe, relayed_probe }
    }

    pub fn next_deadline(&self) -> Instant {
        self.relayed.map_or(self.direct.next, |path| path.next.min(self.direct.next))
    }

    /// Records the reply to a small probe. Returns whether a full-size probe should follow: sent
    /// right after a reply, its loss says something about its size.
    pub fn replied(&mut self, relayed: bool, now: Instant, interval: Duration) -> bool {
        match &mut self.relayed {
            Some(path) if relayed => path.replied(now + interval),
            None if relayed => return false,
            _ => {
                self.direct.replied(now + interval);
                (self.silent_probes, self.trusts_endpoint) = (0, true);
            }
        }
        let is_due = self.full_size.next <= now;
        if is_due {
            self.full_size.unanswered = self.full_size.unanswered.saturating_add(1);
            // Replies arrive in a burst after an outage, so count at most one probe per interval.
            self.full_size.next =
                now + if self.is_black_hole() { FULL_SIZE_INTERVAL } else { interval };
        }
        is_due
    }

    pub fn replied_full_size(&mut self, now: Instant, interval: Duration) {
        self.full_size.replied(now + interval * PROBES_PER_FULL_SIZE);
    }

    /// Records a probe from the peer. It proves that a session exists, so a reconnect would only
    /// destroy it.
    pub fn was_probed(&mut self, now: Instant) {
        if !self.direct.is_up() && self.silent_probes > 0 {
            (self.silent_probes, self.direct.next) = (0, now);
        }
    }

    pub fn is_direct(&self) -> bool {
        self.direct.is_up()
    }

    pub fn wants_relay(&self) -> bool {
        !self.is_direct() && (self.expects_relay || self.direct.unanswered > LOST_MAX)
    }

    /// Returns whether to try another relay. Both ends must use the same one, so they change relays
    /// at different rates until they meet.
    pub fn relay_has_failed(&self, is_lower_end: bool) -> bool {
        let lost_max = if is_lower_end { 2 * LOST_MAX } else { 5 * LOST_MAX };
        self.relayed.is_some_and(|path| path.unanswered > lost_max)
    }

    /// Records that traffic has moved to a relay, to another relay, or back to the direct path.
    pub fn set_relayed(&mut self, relayed: bool, now: Instant) {
        self.relayed = relayed.then(|| Path::new(now));
    }

    pub fn is_black_hole(&self) -> bool {
        self.full_size.unanswered > LOST_FULL_SIZE_MAX
    }

    pub fn state(&self) -> TunnelState {
        if self.is_direct() {
            TunnelState::Direct
        } else if self.relayed.is_some_and(|path| path.is_up()) {
            TunnelState::Relayed
        } else if !self.direct.has_replied && self.direct.unanswered < CONNECTING_PROBES_MAX {
            TunnelState::Connecting
        } else {
            TunnelState::Down
        }
    }

    /// Returns whether the tunnel has been down for long enough to tell the operator.
    pub fn needs_alert(&self) -> bool {
        self.state() == TunnelState::Down && self.direct.unanswered >= CONNECTING_PROBES_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const INTERVAL: Duration = Duration::from_secs(1);

    fn endpoint(host: u8) -> SocketAddr {
        ([192, 0, 2, host], 7444).into()
    }

    /// Lets probes go unanswered until the next reconnect.
    fn until_reconnect(peer: &mut Peer) -> Instant {
        let mut deadlines = (0..100).map(|_| {
            let now = peer.next_deadline();
            peer.advance(now, INTERVAL).reconnect.then_some(now)
        });
        deadlines.find_map(|reconnected| reconnected).expect("a silent peer is reconnected")
    }

    fn connected() -> Peer {
        let now = Instant::now();
        let mut peer = Peer::new(now);
        peer.set_candidates(vec![endpoint(1), endpoint(2)], false, now);
        assert_eq!(peer.state(), TunnelState::Connecting);
        assert!(peer.advance(now, INTERVAL).direct_probe);
        peer.replied(false, now, INTERVAL);
        assert_eq!(peer.state(), TunnelState::Direct);
        peer
    }

    #[test]
    fn a_silent_peer_is_tried_at_its_learned_endpoint_and_then_at_each_candidate() {
        let mut peer = connected();
        let tried = [(); 4].map(|()| {
            until_reconnect(&mut peer);
            peer.next_endpoint(Some(endpoint(9)))
        });
        assert_eq!(tried, [9, 1, 2, 1].map(|host| Some(endpoint(host))));
        assert_eq!((peer.state(), peer.wants_relay()), (TunnelState::Down, true));
    }

    #[test]
    fn a_new_address_of_a_failing_peer_is_tried_at_once() {
        let mut peer = connected();
        let now = until_reconnect(&mut peer);
        peer.set_candidates(vec![endpoint(1), endpoint(3)], false, now);
        assert!(peer.advance(now, INTERVAL).reconnect);
        assert_eq!(peer.next_endpoint(Some(endpoint(1))), Some(endpoint(3)));
    }

    #[test]
    fn a_new_address_does_not_disturb_a_working_tunnel() {
        let (mut peer, now) = (connected(), Instant::now());
        peer.set_candidates(vec![endpoint(3)], false, now);
        assert!(!peer.advance(now, INTERVAL).reconnect);
        assert!(peer.is_direct());
    }

    #[test]
    fn lost_full_size_probes_show_a_black_hole_until_one_is_answered() {
        let (mut peer, mut now) = (connected(), Instant::now());
        for _ in 0..LOST_FULL_SIZE_MAX {
            assert!(!peer.replied(false, now, INTERVAL), "a burst of replies counts once");
            assert!(!peer.is_black_hole());
            now += INTERVAL;
            assert!(peer.replied(false, now, INTERVAL));
        }
        assert!(peer.is_black_hole());
        peer.replied_full_size(now, INTERVAL);
        assert!(!peer.is_black_hole());
    }
}
