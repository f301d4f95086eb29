//! The cryptokey routing table: maps an address to the peer with the most specific matching range.

use std::collections::{BTreeMap, HashMap};
use std::net::Ipv4Addr;

/// One map from network address to peer for each prefix length in use, so the cost of a lookup does
/// not depend on the number of peers.
#[derive(Default)]
pub(super) struct AllowedIps(BTreeMap<u8, HashMap<u32, u32>>);

impl AllowedIps {
    /// Assigns a range to a peer, and takes it from any other peer.
    pub fn insert(&mut self, (address, length): (Ipv4Addr, u8), peer: u32) {
        self.0.entry(length).or_default().insert(network(address, length), peer);
    }

    /// Removes a range unless it has moved to another peer.
    pub fn remove(&mut self, (address, length): (Ipv4Addr, u8), peer: u32) {
        let Some(networks) = self.0.get_mut(&length) else { return };
        let network = network(address, length);
        if networks.get(&network) == Some(&peer) {
            networks.remove(&network);
        }
        if networks.is_empty() {
            self.0.remove(&length);
        }
    }

    pub fn find(&self, address: Ipv4Addr) -> Option<u32> {
        let mut longest_first = self.0.iter().rev();
        longest_first.find_map(|(length, all)| all.get(&network(address, *length)).copied())
    }
}

fn network(address: Ipv4Addr, length: u8) -> u32 {
    address.to_bits() & !u32::MAX.checked_shr(length.into()).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_most_specific_range_wins_and_a_moved_range_stays_with_its_new_peer() {
        let (mut table, subnet) = (AllowedIps::default(), (Ipv4Addr::new(10, 0, 1, 7), 24));
        table.insert((Ipv4Addr::UNSPECIFIED, 0), 1);
        table.insert(subnet, 2);
        table.insert((Ipv4Addr::new(10, 0, 1, 9), 32), 3);
        let owners = |table: &AllowedIps| {
            [[10, 0, 2, 1], [10, 0, 1, 1], [10, 0, 1, 9]].map(|ip| table.find(ip.into()))
        };
        assert_eq!(owners(&table), [Some(1), Some(2), Some(3)]);
        table.insert(subnet, 4);
        table.remove(subnet, 2);
        table.remove((Ipv4Addr::UNSPECIFIED, 0), 1);
        assert_eq!(owners(&table), [None, Some(4), Some(3)]);
    }
}
