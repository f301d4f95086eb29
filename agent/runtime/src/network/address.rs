//! IPv4 arithmetic of the bridge: chooses an unused subnet and assigns its addresses.
//!
//! Pure: makes no system calls.

use bramble_core::model::SubnetAssignment;
use ipnet::Ipv4Net;
use std::collections::BTreeSet;
use std::fmt;
use std::net::Ipv4Addr;
use std::str::FromStr;
use thiserror::Error;

/// Ranges divided among a cluster's agents, so that container addresses are unique across nodes.
/// A share is one agent's subnet of a range. Each agent uses the share with its assigned number,
/// from the first range in which that share does not overlap any of its host's networks.
const CLUSTER_RANGES: [Subnet; 4] = [
    Subnet::literal([10, 228, 0, 0], 14),
    Subnet::literal([10, 156, 0, 0], 14),
    Subnet::literal([10, 88, 0, 0], 14),
    Subnet::literal([172, 24, 0, 0], 14),
];
/// Prefix length of an agent's share: 1,021 tasks per share, 256 shares per range.
const SHARE_PREFIX: u8 = 22;
/// Minimum number of shares treated as allocated, so that the bridge need not change as agents
/// join.
const ALLOCATED_SHARES_MIN: u32 = 16;

/// Fallback subnets, tried in order if the cluster assigns no share. A /20 holds more tasks than a
/// bridge has ports (1,024). Home routers, Docker and Kubernetes rarely use these ranges.
pub const CANDIDATES: [Subnet; 8] = [
    Subnet::literal([172, 31, 240, 0], 20),
    Subnet::literal([172, 29, 240, 0], 20),
    Subnet::literal([10, 231, 240, 0], 20),
    Subnet::literal([10, 157, 240, 0], 20),
    Subnet::literal([10, 89, 240, 0], 20),
    Subnet::literal([192, 168, 208, 0], 20),
    Subnet::literal([192, 168, 144, 0], 20),
    Subnet::literal([172, 23, 240, 0], 20),
];
/// Longest and shortest prefix a bridge's subnet may have.
const PREFIX_MAX: u8 = 29;
const PREFIX_MIN: u8 = 8;

#[derive(Debug, Error)]
pub enum AddressError {
    #[error("{0:?} is not an IPv4 subnet of the form 172.31.240.0/20")]
    Syntax(String),
    #[error("prefix length {0} is not between {PREFIX_MIN} and {PREFIX_MAX}")]
    Prefix(u8),
    #[error("all {0} addresses of the bridge's subnet are in use")]
    Exhausted(u32),
    #[error("every candidate subnet overlaps a route of this host. Specify a subnet explicitly")]
    NoneFree,
}

/// An IPv4 network.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Subnet(Ipv4Net);

impl Subnet {
    const fn literal([a, b, c, d]: [u8; 4], prefix: u8) -> Subnet {
        Subnet(Ipv4Net::new_assert(Ipv4Addr::new(a, b, c, d), prefix))
    }

    /// Returns the network that contains `address`. The prefix is capped at 32.
    pub fn containing(address: Ipv4Addr, prefix: u8) -> Subnet {
        Subnet(Ipv4Net::new_assert(address, prefix.min(32)).trunc())
    }

    /// Returns share `number` of this range, or `None` if the number is out of range.
    fn part(&self, number: usize) -> Option<Subnet> {
        self.0.subnets(SHARE_PREFIX).ok()?.nth(number).map(Subnet)
    }

    /// The network address as a number.
    fn base(&self) -> u32 {
        self.0.network().to_bits()
    }

    /// Prefix length in bits.
    pub fn prefix(&self) -> u8 {
        self.0.prefix_len()
    }

    /// The bridge's own address: the first one of the subnet.
    pub fn gateway(&self) -> Ipv4Addr {
        Ipv4Addr::from(self.base() + 1)
    }

    /// Returns whether the two subnets have an address in common.
    pub fn overlaps(&self, other: &Subnet) -> bool {
        self.0.contains(&other.0) || other.0.contains(&self.0)
    }

    /// Returns whether the subnet contains `address`.
    pub fn contains(&self, address: Ipv4Addr) -> bool {
        self.0.contains(&address)
    }

    /// Returns the number of task addresses, excluding the network, gateway and broadcast
    /// addresses.
    fn hosts(&self) -> u32 {
        self.0.hostmask().to_bits() - 2
    }
}

impl fmt::Display for Subnet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

impl fmt::Debug for Subnet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl FromStr for Subnet {
    type Err = AddressError;

    /// Host bits are ignored, so `172.31.240.1/20` (a gateway) also names its network.
    fn from_str(text: &str) -> Result<Subnet, AddressError> {
        let syntax = || AddressError::Syntax(text.to_string());
        let (address, prefix) = text.trim().split_once('/').ok_or_else(syntax)?;
        let address: Ipv4Addr = address.parse().map_err(|_| syntax())?;
        let prefix: u8 = prefix.parse().map_err(|_| syntax())?;
        if !(PREFIX_MIN..=PREFIX_MAX).contains(&prefix) {
            return Err(AddressError::Prefix(prefix));
        }
        Ok(Subnet::containing(address, prefix))
    }
}

/// Returns the candidate subnets for a share in order of preference, or none if its number is too
/// high.
pub fn shares(assignment: SubnetAssignment) -> impl Iterator<Item = Subnet> {
    CLUSTER_RANGES.into_iter().filter_map(move |range| range.part(usize::from(assignment.number)))
}

/// Returns the container address ranges of other agents as (first, last) pairs. Omits ranges that
/// overlap `in_use`, because those belong to other networks.
pub fn remote_ranges(assignment: SubnetAssignment, in_use: &[Subnet]) -> Vec<(Ipv4Addr, Ipv4Addr)> {
    let assigned = u32::from(assignment.assigned).max(ALLOCATED_SHARES_MIN).next_power_of_two();
    let prefix = SHARE_PREFIX - u8::try_from(assigned.ilog2()).unwrap_or(SHARE_PREFIX);
    let ranges = CLUSTER_RANGES
        .into_iter()
        .map(|range| Subnet::containing(range.0.network(), prefix.max(range.prefix())));
    let free = ranges.filter(|range| !in_use.iter().any(|other| other.overlaps(range)));
    free.map(|range| (range.0.network(), range.0.broadcast())).collect()
}

/// Returns the first subnet from `preferred`, then `CANDIDATES`, that does not overlap `in_use`.
///
/// # Errors
/// No subnet is free.
pub fn choose(
    preferred: impl IntoIterator<Item = Subnet>,
    in_use: &[Subnet],
) -> Result<Subnet, AddressError> {
    preferred
        .into_iter()
        .chain(CANDIDATES)
        .find(|candidate| !in_use.iter().any(|other| other.overlaps(candidate)))
        .ok_or(AddressError::NoneFree)
}

/// Allocates addresses round-robin, so that a released address is not reused soon. Peers and the
/// kernel may still track its connections.
#[derive(Debug)]
pub struct AddressPool {
    subnet: Subnet,
    used: BTreeSet<Ipv4Addr>,
    next: u32,
}

impl AddressPool {
    /// Creates a pool of the addresses in `subnet`, with those in `used` already allocated.
    pub fn new(subnet: Subnet, used: BTreeSet<Ipv4Addr>) -> AddressPool {
        let last = used.iter().next_back().map(|last| u32::from(*last)).unwrap_or(0);
        let next = last.saturating_sub(subnet.base() + 1) % subnet.hosts();
        AddressPool { subnet, used, next }
    }

    /// Allocates a free address.
    ///
    /// # Errors
    /// All addresses are in use.
    pub fn take(&mut self) -> Result<Ipv4Addr, AddressError> {
        let hosts = self.subnet.hosts();
        for _ in 0..hosts {
            let address = Ipv4Addr::from(self.subnet.base() + 2 + self.next);
            self.next = (self.next + 1) % hosts;
            if self.used.insert(address) {
                return Ok(address);
            }
        }
        Err(AddressError::Exhausted(hosts))
    }

    /// Marks an address as in use.
    pub fn mark(&mut self, address: Ipv4Addr) {
        self.used.insert(address);
    }

    /// Releases an address.
    pub fn release(&mut self, address: Ipv4Addr) {
        self.used.remove(&address);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn subnet(text: &str) -> Subnet {
        text.parse().expect("a subnet")
    }

    #[test]
    fn parses_subnets_and_rejects_invalid_ones() {
        assert_eq!(subnet("172.31.240.1/20").to_string(), "172.31.240.0/20");
        assert_eq!(subnet("172.31.240.0/20").gateway(), Ipv4Addr::new(172, 31, 240, 1));
        for bad in ["", "10.0.0.0", "10.0.0/8", "10.0.0.0/x", "10.0.0.0/-1"] {
            assert!(matches!(bad.parse::<Subnet>(), Err(AddressError::Syntax(_))), "{bad}");
        }
        for bad in ["10.0.0.0/30", "10.0.0.0/7", "10.0.0.0/33"] {
            assert!(matches!(bad.parse::<Subnet>(), Err(AddressError::Prefix(_))), "{bad}");
        }
    }

    #[test]
    fn overlap_is_symmetric_and_includes_nested_subnets() {
        for (a, b, overlap) in [
            ("10.0.0.0/8", "10.157.240.0/20", true),
            ("10.157.255.0/24", "10.157.240.0/20", true),
            ("10.158.0.0/24", "10.157.240.0/20", false),
            ("172.31.240.0/20", "172.31.240.0/20", true),
        ] {
            assert_eq!(subnet(a).overlaps(&subnet(b)), overlap, "{a} {b}");
            assert_eq!(subnet(b).overlaps(&subnet(a)), overlap, "{b} {a}");
        }
        let host = Subnet::containing(Ipv4Addr::new(172, 31, 241, 9), 32);
        assert!(host.overlaps(&CANDIDATES[0]));
    }

    #[test]
    fn skips_candidates_in_use() {
        assert_eq!(choose(None, &[]).expect("free"), CANDIDATES[0]);
        let in_use = [subnet("172.16.0.0/12")];
        assert_eq!(choose(None, &in_use).expect("free"), CANDIDATES[2]);
        let preferred = subnet("10.9.0.0/24");
        assert_eq!(choose(Some(preferred), &in_use).expect("free"), preferred);
        let everything = ["10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16"].map(subnet);
        assert!(matches!(choose(Some(preferred), &everything), Err(AddressError::NoneFree)));
    }

    #[test]
    fn no_two_agents_share_a_subnet() {
        let assignment = |number, assigned| SubnetAssignment { number, assigned };
        let first = |number| shares(assignment(number, 0)).next();
        let mut seen = BTreeSet::new();
        for number in 0..256 {
            let subnet = first(number).expect("a share");
            assert!(CLUSTER_RANGES[0].overlaps(&subnet) && subnet.prefix() == SHARE_PREFIX);
            assert!(seen.insert(subnet.base()), "{number}");
        }
        assert_eq!(first(2).map(|subnet| subnet.to_string()), Some("10.228.8.0/22".into()));
        assert_eq!(first(256), None);
        let in_use = [subnet("10.0.0.0/9"), subnet("10.231.7.0/24")];
        let second = choose(shares(assignment(3, 4)), &in_use).expect("free");
        assert_eq!(second.to_string(), "10.228.12.0/22");
        let home_lan = [subnet("10.228.13.0/24")];
        assert_eq!(
            choose(shares(assignment(3, 4)), &home_lan).expect("free").to_string(),
            "10.156.12.0/22"
        );

        let ranges = |assigned, in_use: &[Subnet]| -> Vec<String> {
            let ranges = remote_ranges(assignment(0, assigned), in_use);
            ranges.iter().map(|(from, to)| format!("{from}-{to}")).collect()
        };
        assert_eq!(ranges(3, &[]).len(), CLUSTER_RANGES.len());
        assert_eq!(ranges(3, &[])[0], "10.228.0.0-10.228.63.255");
        assert_eq!(ranges(17, &home_lan)[0], "10.156.0.0-10.156.127.255");
        assert_eq!(ranges(u16::MAX, &[])[3], "172.24.0.0-172.27.255.255");
    }

    #[test]
    fn addresses_wrap_around_and_run_out() {
        let small = subnet("10.9.0.0/29");
        let mut addresses = AddressPool::new(small, BTreeSet::new());
        let all: Vec<_> = (0..5).map(|_| addresses.take().expect("free").octets()[3]).collect();
        assert_eq!(all, [2, 3, 4, 5, 6]);
        assert!(matches!(addresses.take(), Err(AddressError::Exhausted(5))));
        addresses.release(Ipv4Addr::new(10, 9, 0, 4));
        assert_eq!(addresses.take().expect("the released address").octets()[3], 4);

        let used = BTreeSet::from([Ipv4Addr::new(10, 9, 0, 2), Ipv4Addr::new(10, 9, 0, 5)]);
        let mut adopted = AddressPool::new(small, used);
        assert_eq!(adopted.take().expect("free").octets()[3], 6);
        assert_eq!(adopted.take().expect("free").octets()[3], 3);
    }
}
