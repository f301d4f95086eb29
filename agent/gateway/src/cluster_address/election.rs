//! Decides when this node holds the cluster address. Performs no I/O.
//!
//! The holder announces itself periodically. When the announcements stop, the other gateways probe
//! for the address, and claim it if no host replies. Of two gateways that compete, the one with the
//! lower [`Rank`] gives way.

use super::arp::{Mac, Message, Purpose};
use std::cmp::Reverse;
use std::time::Duration;
use tokio::time::Instant;

/// How long the kernel retains the address after its last renewal.
pub(super) const LIFETIME: Duration = Duration::from_secs(3);
pub(super) const ANNOUNCE_INTERVAL: Duration = Duration::from_millis(500);
/// Minimum interval between announcements, however often a rival provokes one.
const DEFEND_INTERVAL: Duration = Duration::from_millis(100);
/// How long the holder may be silent before other gateways probe for the address.
const SILENCE_TIMEOUT: Duration = Duration::from_millis(1300);
/// The additional delay for each priority level below the highest.
const PRIORITY_DELAY_MS: u64 = 100;
/// The range of the delay that keeps gateways of equal priority from acting at the same time.
const SPREAD_MS: u64 = 200;
const PROBE_INTERVAL: Duration = Duration::from_millis(200);
/// The number of probes for an address that a gateway held until now.
const FAILOVER_PROBES: u8 = 3;
/// The number of probes for any other address. A sleeping Wi-Fi device is slow to reply.
const INITIAL_PROBES: u8 = 10;
/// How long a host must keep using the address to count as its owner. This exceeds [`LIFETIME`],
/// because the kernel of a killed gateway replies until the address expires.
const CONFLICT_TIMEOUT: Duration = Duration::from_secs(5);
/// A host that stops replying for this long is no longer suspected of owning the address.
const SUSPICION_TIMEOUT: Duration = Duration::from_secs(2);
/// Interval between checks for another owner, both by the holder and after a conflict.
const RECHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The priority from which a gateway acts without delay. The node of a followed app exceeds it.
pub(super) const PRIORITY_MAX: u8 = 3;

/// The order in which gateways get the address, highest first.
type Rank = (u8, Reverse<Mac>);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    /// Adds the address to the interface, or renews its lifetime.
    Assign,
    Remove,
    Send(Purpose, Mac),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// Starts probing at the deadline.
    Standby,
    Probing {
        sent: u8,
    },
    /// Claims the address at the deadline without probing, because a gateway has just held it.
    Succeeding,
    Holding {
        renewed: Instant,
        next_probe: Instant,
    },
}

/// A host that uses the address without announcing itself as a gateway.
#[derive(Clone, Copy, Debug)]
struct Suspect {
    mac: Mac,
    first_seen: Instant,
    last_seen: Instant,
}

pub(super) struct Election {
    mac: Mac,
    /// How well this node can serve clients. Only a higher priority preempts a holder.
    pub priority: u8,
    phase: Phase,
    deadline: Instant,
    started: Instant,
    /// Whether the last known user of the address was a gateway.
    is_failover: bool,
    suspect: Option<Suspect>,
    owner: Option<Mac>,
}

impl Election {
    /// `is_assigned` is whether the previous gateway on this node has left the address in place.
    pub fn new(mac: Mac, priority: u8, is_assigned: bool, now: Instant) -> Election {
        let mut election = Election {
            mac,
            priority,
            phase: Phase::Holding { renewed: now, next_probe: now },
            deadline: now,
            started: now,
            is_failover: is_assigned,
            suspect: None,
            owner: None,
        };
        if !is_assigned {
            election.stand_by(now + SILENCE_TIMEOUT);
        }
        election
    }

    pub fn is_holder(&self) -> bool {
        matches!(self.phase, Phase::Holding { .. })
    }

    /// Returns the other host that owns the address, if this gateway is the one to report it.
    pub fn owner(&self) -> Option<Mac> {
        self.owner
    }

    /// Returns when to call [`Election::advance`].
    pub fn deadline(&self) -> Instant {
        self.deadline
    }

    pub fn advance(&mut self, now: Instant) -> Vec<Action> {
        if now < self.deadline {
            return Vec::new();
        }
        let probes = if self.is_failover { FAILOVER_PROBES } else { INITIAL_PROBES };
        match self.phase {
            Phase::Standby => self.probe(0, now),
            Phase::Probing { sent } if sent < probes => self.probe(sent, now),
            Phase::Probing { .. } | Phase::Succeeding => {
                (self.is_failover, self.suspect, self.owner) = (true, None, None);
                self.hold(now + RECHECK_INTERVAL, now)
            }
            // The address expired while this process was stalled, so it may have a new holder.
            Phase::Holding { renewed, .. } if now > renewed + LIFETIME => {
                self.stand_by(now + SILENCE_TIMEOUT);
                vec![Action::Remove]
            }
            Phase::Holding { next_probe, .. }
                if now < next_probe && self.suspect(now).is_none() =>
            {
                self.hold(next_probe, now)
            }
            Phase::Holding { .. } => {
                let mut actions = self.hold(now + RECHECK_INTERVAL, now);
                actions.push(Action::Send(Purpose::Probe, Mac::BROADCAST));
                actions
            }
        }
    }

    pub fn receive(&mut self, from: Mac, message: Message, now: Instant) -> Vec<Action> {
        if from == self.mac {
            return Vec::new();
        }
        let Message::Gateway { purpose, priority, .. } = message else {
            return self.note_use(from, now);
        };
        let is_outranked = (priority, Reverse(from)) > self.rank();
        match (purpose, self.phase) {
            (Purpose::Announce, Phase::Holding { renewed, .. }) if !is_outranked => {
                // The rival has just redirected the clients' ARP caches to itself.
                self.deadline = self.deadline.min(renewed + DEFEND_INTERVAL);
                self.suspect = self.suspect.filter(|suspect| suspect.mac != from);
            }
            (Purpose::Announce, _) => return self.follow(priority, now),
            // Some access points drop gratuitous ARP broadcasts, so the reply is unicast.
            (Purpose::Probe | Purpose::Recheck, Phase::Holding { .. }) => {
                return vec![Action::Send(Purpose::Announce, from)];
            }
            (Purpose::Probe, Phase::Standby | Phase::Probing { .. }) if is_outranked => {
                self.phase = Phase::Standby;
                self.deadline = self.deadline.max(now + SILENCE_TIMEOUT);
            }
            // One gateway is enough to watch and report a conflict.
            (Purpose::Recheck, _) if is_outranked => {
                (self.is_failover, self.owner) = (false, None);
                self.stand_by(now + RECHECK_INTERVAL + SILENCE_TIMEOUT);
            }
            (Purpose::Resign, Phase::Standby | Phase::Probing { .. }) if self.is_failover => {
                (self.phase, self.deadline) = (Phase::Succeeding, now + self.delay());
            }
            _ => {}
        }
        Vec::new()
    }

    fn rank(&self) -> Rank {
        (self.priority, Reverse(self.mac))
    }

    fn delay(&self) -> Duration {
        let spread =
            self.mac.0.iter().fold(0, |sum, byte| (sum + u64::from(*byte)) * 73 % SPREAD_MS);
        let levels = u64::from(PRIORITY_MAX.saturating_sub(self.priority));
        Duration::from_millis(levels * PRIORITY_DELAY_MS + spread)
    }

    fn suspect(&self, now: Instant) -> Option<Suspect> {
        self.suspect.filter(|suspect| now < suspect.last_seen + SUSPICION_TIMEOUT)
    }

    fn stand_by(&mut self, until: Instant) {
        (self.phase, self.deadline) = (Phase::Standby, until + self.delay());
    }

    fn probe(&mut self, sent: u8, now: Instant) -> Vec<Action> {
        (self.phase, self.deadline) = (Phase::Probing { sent: sent + 1 }, now + PROBE_INTERVAL);
        let purpose = if self.owner.is_some() { Purpose::Recheck } else { Purpose::Probe };
        vec![Action::Send(purpose, Mac::BROADCAST)]
    }

    fn hold(&mut self, next_probe: Instant, now: Instant) -> Vec<Action> {
        self.phase = Phase::Holding { renewed: now, next_probe };
        self.deadline = now + ANNOUNCE_INTERVAL;
        vec![Action::Assign, Action::Send(Purpose::Announce, Mac::BROADCAST)]
    }

    /// Accepts that another gateway, which has this priority, holds the address.
    fn follow(&mut self, priority: u8, now: Instant) -> Vec<Action> {
        let actions = Vec::from_iter(self.is_holder().then_some(Action::Remove));
        (self.is_failover, self.suspect, self.owner) = (true, None, None);
        // A gateway that has just started may not serve its ports yet.
        if priority >= self.priority || now < self.started + SILENCE_TIMEOUT {
            self.stand_by(now + SILENCE_TIMEOUT);
        } else if self.phase != Phase::Succeeding {
            (self.phase, self.deadline) = (Phase::Succeeding, now + self.delay());
        }
        actions
    }

    /// Handles an ordinary ARP packet whose sender has the address.
    fn note_use(&mut self, mac: Mac, now: Instant) -> Vec<Action> {
        // The holder's kernel sends such packets too. Only a reply to a probe is significant.
        if matches!(self.phase, Phase::Standby | Phase::Succeeding) {
            return Vec::new();
        }
        let first_seen = self.suspect(now).map_or(now, |suspect| suspect.first_seen);
        self.suspect = Some(Suspect { mac, first_seen, last_seen: now });
        let was_holder = self.is_holder();
        if self.owner.is_some() || now >= first_seen + CONFLICT_TIMEOUT {
            (self.is_failover, self.owner) = (false, Some(mac));
            self.stand_by(now + RECHECK_INTERVAL);
            return Vec::from_iter(was_holder.then_some(Action::Remove));
        }
        if !was_holder {
            // A killed gateway's address expires, so a longer conflict is not a failover.
            self.is_failover &= now < first_seen + LIFETIME;
            self.stand_by(now + PROBE_INTERVAL);
        }
        Vec::new()
    }
}

#[cfg(test)]
mod tests;
