//! IPv4 link-local addresses (RFC 3927), which let nodes reach each other on a network without
//! DHCP.

use super::super::console::log;
use super::super::sys;
use super::netlink;
use nix::sys::socket::{MsgFlags, recv, send};
use std::fs;
use std::io;
use std::net::Ipv4Addr;
use std::os::fd::AsRawFd;
use std::time::{Duration, Instant};

pub const PREFIX: u8 = 16;
/// Candidates to probe before using one unchecked: with this many conflicts, no other address would
/// be better.
const TRIES_MAX: u64 = 10;
/// Number of probes per address, and the time to wait for a reply after each.
const PROBES: usize = 3;
const PROBE_WAIT: Duration = Duration::from_millis(300);
const ARP_BYTES: usize = 42;

/// Finds an unused link-local address and assigns it to the interface.
///
/// # Errors
/// The interface is unavailable or cannot be configured.
pub fn assign(interface: &str) -> io::Result<Ipv4Addr> {
    let mac = fs::read_to_string(format!("/sys/class/net/{interface}/address"))?;
    let mac = bramble_image_format::name::parse_mac(&mac).unwrap_or_default();
    let index = netlink::index(interface)?;
    let free = (0..TRIES_MAX).map(|n| candidate(mac, n)).find(|address| {
        // If probing fails, assume that the address is free.
        !is_taken(index, mac, *address).unwrap_or(false)
    });
    let address = free.unwrap_or_else(|| candidate(mac, TRIES_MAX));
    netlink::add_address(interface, address, PREFIX)?;
    log(&format!("{interface}: no DHCP response, using link-local address {address}"));
    Ok(address)
}

/// Returns the n-th candidate address for a MAC address. It is deterministic, differs between MAC
/// addresses, and lies between 169.254.1.0 and 169.254.254.255 as the RFC requires.
fn candidate(mac: [u8; 6], n: u64) -> Ipv4Addr {
    // FNV-1a, which distributes the addresses well enough.
    let bytes = mac.into_iter().chain(n.to_le_bytes());
    let hash = bytes.fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
    });
    let [.., third, fourth] = ((hash >> 16) % (254 * 256)).to_be_bytes();
    Ipv4Addr::new(169, 254, third + 1, fourth)
}

fn is_taken(index: u32, mac: [u8; 6], address: Ipv4Addr) -> io::Result<bool> {
    let socket = sys::arp_socket(index, PROBE_WAIT.as_millis() as i64)?;
    let probe = probe(mac, address);
    for _ in 0..PROBES {
        send(socket.as_raw_fd(), &probe, MsgFlags::empty())?;
        let deadline = Instant::now() + PROBE_WAIT;
        let mut frame = [0; 128];
        while Instant::now() < deadline {
            let Ok(count) = recv(socket.as_raw_fd(), &mut frame, MsgFlags::empty()) else { break };
            if claims(&frame[..count], mac, address) {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

/// Builds an ARP probe, which is a request with no sender IP address (RFC 5227).
fn probe(mac: [u8; 6], address: Ipv4Addr) -> [u8; ARP_BYTES] {
    let mut frame = [0; ARP_BYTES];
    frame[..6].fill(0xff);
    frame[6..12].copy_from_slice(&mac);
    frame[12..22].copy_from_slice(&[0x08, 0x06, 0, 1, 0x08, 0, 6, 4, 0, 1]);
    frame[22..28].copy_from_slice(&mac);
    frame[38..42].copy_from_slice(&address.octets());
    frame
}

/// Returns whether a frame from another host shows that it has the address or is probing for it.
fn claims(frame: &[u8], mac: [u8; 6], address: Ipv4Addr) -> bool {
    let Some(arp) = frame.get(..ARP_BYTES).filter(|arp| arp[12..14] == [0x08, 0x06]) else {
        return false;
    };
    let (sender, sender_ip, target) = (&arp[22..28], &arp[28..32], &arp[38..42]);
    let from_other_host = sender != mac;
    let address = address.octets();
    from_other_host && (sender_ip == address || (sender_ip == [0; 4] && target == address))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn candidates_are_in_the_range_and_differ() {
        let macs: Vec<[u8; 6]> = (0..50).map(|n| [0x52, 0x54, 0, 0, 0, n]).collect();
        let mut seen = std::collections::BTreeSet::new();
        for mac in macs {
            let address = candidate(mac, 0);
            assert!(address.is_link_local());
            assert!((1..=254).contains(&address.octets()[2]), "{address}");
            assert_eq!(address, candidate(mac, 0));
            assert_ne!(address, candidate(mac, 1));
            seen.insert(address);
        }
        assert!(seen.len() > 45, "consecutive MAC addresses get different addresses");
    }

    #[test]
    fn only_other_hosts_claim_an_address() {
        let (own_mac, other) = ([2, 0, 0, 0, 0, 1], [2, 0, 0, 0, 0, 2]);
        let address = Ipv4Addr::new(169, 254, 7, 8);
        assert!(!claims(&probe(own_mac, address), own_mac, address), "this host's own probe");
        assert!(claims(&probe(other, address), own_mac, address), "both hosts probe the address");
        assert!(!claims(&probe(other, Ipv4Addr::new(169, 254, 7, 9)), own_mac, address));
        let mut reply = probe(other, Ipv4Addr::UNSPECIFIED);
        reply[28..32].copy_from_slice(&address.octets());
        assert!(claims(&reply, own_mac, address));
        assert!(!claims(&reply[..20], own_mac, address));
    }
}
