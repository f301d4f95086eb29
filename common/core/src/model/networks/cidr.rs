//! IPv4 address ranges.

use ::core::fmt;
use ::core::net::Ipv4Addr;
use ipnet::Ipv4Net;
use serde::{Deserialize, Serialize};

/// An IPv4 range in CIDR notation.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Ipv4Cidr {
    address: Ipv4Addr,
    prefix: u8,
}

impl Ipv4Cidr {
    /// Returns the range that contains `address`. The prefix length is capped at 32.
    pub const fn new(address: Ipv4Addr, prefix: u8) -> Ipv4Cidr {
        let prefix = if prefix > 32 { 32 } else { prefix };
        let mask = (u64::MAX << (32 - prefix)) as u32;
        Ipv4Cidr { address: Ipv4Addr::from_bits(address.to_bits() & mask), prefix }
    }

    /// Parses a range such as `10.176.0.0/12`. Host bits are ignored.
    pub fn parse(text: &str) -> Option<Ipv4Cidr> {
        let (address, prefix) = text.trim().split_once('/')?;
        let prefix = prefix.parse().ok().filter(|prefix| *prefix <= 32)?;
        Some(Ipv4Cidr::new(address.parse().ok()?, prefix))
    }

    fn net(self) -> Ipv4Net {
        Ipv4Net::new_assert(self.address, self.prefix())
    }

    /// Returns the first address.
    pub fn address(self) -> Ipv4Addr {
        self.net().network()
    }

    pub fn prefix(self) -> u8 {
        self.prefix.min(32)
    }

    /// Returns the address that a node has in its subnet, which is the second one.
    pub fn gateway(self) -> Ipv4Addr {
        self.nth(1)
    }

    /// Returns the address at this offset from the first.
    pub fn nth(self, offset: u32) -> Ipv4Addr {
        Ipv4Addr::from_bits(self.address().to_bits().wrapping_add(offset))
    }

    /// Returns the number of addresses left for tasks, without the first two and the last.
    pub fn task_addresses(self) -> u32 {
        self.net().hostmask().to_bits().saturating_sub(2)
    }

    pub fn contains(self, address: Ipv4Addr) -> bool {
        self.net().contains(&address)
    }

    /// Returns whether all of `other` is inside this range.
    pub fn covers(self, other: Ipv4Cidr) -> bool {
        self.net().contains(&other.net())
    }

    pub fn overlaps(self, other: Ipv4Cidr) -> bool {
        self.covers(other) || other.covers(self)
    }

    /// Splits the range into parts with this prefix length.
    pub fn subnets(self, prefix: u8) -> impl Iterator<Item = Ipv4Cidr> {
        let parts = self.net().subnets(prefix).into_iter().flatten();
        parts.map(|part| Ipv4Cidr::new(part.network(), part.prefix_len()))
    }
}

impl From<Ipv4Addr> for Ipv4Cidr {
    fn from(address: Ipv4Addr) -> Ipv4Cidr {
        Ipv4Cidr::new(address, 32)
    }
}

impl fmt::Display for Ipv4Cidr {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.net(), f)
    }
}

impl fmt::Debug for Ipv4Cidr {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}
