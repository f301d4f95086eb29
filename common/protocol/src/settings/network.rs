//! Parses the cluster settings for networks and gateways.

use bramble_core::model::{Ipv4Cidr, NETWORK_RANGE_PREFIXES, OverlayTransport};
use bramble_core::services::{Cidr, VIP_RANGE};
use std::net::Ipv4Addr;

/// Maximum number of entries in `trusted-proxies`.
const TRUSTED_PROXIES_MAX: usize = 64;
/// Ranges whose addresses cannot belong to a task or a node.
const SPECIAL_RANGES: [(Ipv4Cidr, &str); 6] = [
    (cidr([0, 0, 0, 0], 8), "reserved addresses"),
    (cidr([127, 0, 0, 0], 8), "loopback addresses"),
    (cidr([169, 254, 0, 0], 16), "link-local addresses"),
    (cidr([224, 0, 0, 0], 4), "multicast addresses"),
    (VIP_RANGE, "VIPs"),
    (cidr([240, 0, 0, 0], 4), "reserved addresses"),
];
/// The ranges from which agents choose the subnets of their bridges, in
/// `agent/runtime/src/network/address.rs`. Its other fallback subnets are inside the first three ranges.
const BRIDGE_RANGES: [Ipv4Cidr; 9] = [
    cidr([10, 228, 0, 0], 14),
    cidr([10, 156, 0, 0], 14),
    cidr([10, 88, 0, 0], 14),
    cidr([172, 24, 0, 0], 14),
    cidr([172, 31, 240, 0], 20),
    cidr([172, 29, 240, 0], 20),
    cidr([172, 23, 240, 0], 20),
    cidr([192, 168, 208, 0], 20),
    cidr([192, 168, 144, 0], 20),
];

const fn cidr([a, b, c, d]: [u8; 4], prefix: u8) -> Ipv4Cidr {
    Ipv4Cidr::new(Ipv4Addr::new(a, b, c, d), prefix)
}

/// Describes the reserved range that overlaps `range`, if there is one.
fn reserved(range: Ipv4Cidr) -> Option<String> {
    let bridges = BRIDGE_RANGES.map(|range| (range, "container bridges"));
    let mut all = SPECIAL_RANGES.into_iter().chain(bridges);
    let (reserved, purpose) = all.find(|(reserved, _)| reserved.overlaps(range))?;
    Some(format!("{reserved}, the range for {purpose}"))
}

pub fn transport_name(transport: OverlayTransport) -> &'static str {
    match transport {
        OverlayTransport::WireGuard => "wireguard",
        OverlayTransport::Plain => "plain",
    }
}

pub fn transport(text: &str) -> Result<Option<OverlayTransport>, String> {
    match text {
        "wireguard" => Ok(None),
        "plain" => Ok(Some(OverlayTransport::Plain)),
        _ => Err("must be wireguard or plain".into()),
    }
}

pub fn range(text: &str) -> Result<Ipv4Cidr, String> {
    let (shortest, longest) = NETWORK_RANGE_PREFIXES.into_inner();
    let range =
        Ipv4Cidr::parse(text).filter(|range| NETWORK_RANGE_PREFIXES.contains(&range.prefix()));
    let range = range.ok_or_else(|| {
        format!(
            "must be auto, or an IPv4 range from /{shortest} to /{longest}, such as 10.64.0.0/16"
        )
    })?;
    match reserved(range) {
        Some(reserved) => Err(format!("{range} overlaps {reserved}. Choose another range")),
        None => Ok(range),
    }
}

pub fn cluster_address(text: &str) -> Result<Ipv4Addr, String> {
    let address: Ipv4Addr =
        text.parse().map_err(|_| "must be none, or an IPv4 address such as 192.168.1.250")?;
    match reserved(address.into()) {
        Some(reserved) => {
            Err(format!("{address} is in {reserved}. Choose a free address of the nodes' LAN"))
        }
        None => Ok(address),
    }
}

/// Parses a list of addresses and networks, and returns them in CIDR notation.
pub fn proxies(text: &str) -> Result<Vec<String>, String> {
    let mut proxies = Vec::new();
    for (count, entry) in text.split(',').map(str::trim).enumerate() {
        if count == TRUSTED_PROXIES_MAX {
            return Err(format!(
                "must have at most {TRUSTED_PROXIES_MAX} entries. Use larger networks"
            ));
        }
        let network = Cidr::parse(entry).map(|network| network.to_string()).ok_or_else(|| {
            format!(
                "entry {} is not an address or a network. Use none, or a list such as \
                 192.168.1.2,10.0.0.0/24",
                count + 1
            )
        })?;
        if !proxies.contains(&network) {
            proxies.push(network);
        }
    }
    Ok(proxies)
}
