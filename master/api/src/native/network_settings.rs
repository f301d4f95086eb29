//! Parses and validates the cluster settings for networks and gateways. Errors are worded to follow
//! the setting's name.

use bramble_core::model::{Ipv4Cidr, NETWORK_RANGE_PREFIXES, OverlayTransport, State, node_prefix};
use bramble_core::services::{Cidr, VIP_RANGE};
use std::net::{IpAddr, Ipv4Addr};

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

pub(super) fn transport_name(transport: OverlayTransport) -> &'static str {
    match transport {
        OverlayTransport::WireGuard => "wireguard",
        OverlayTransport::Plain => "plain",
    }
}

pub(super) fn parse_transport(text: &str) -> Result<Option<OverlayTransport>, String> {
    match text {
        "wireguard" => Ok(None),
        "plain" => Ok(Some(OverlayTransport::Plain)),
        _ => Err("must be wireguard or plain".into()),
    }
}

pub(super) fn parse_range(text: &str) -> Result<Ipv4Cidr, String> {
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

/// Checks that the cluster can move to `range`.
pub(super) fn check_range(state: &State, range: Ipv4Cidr) -> Result<(), String> {
    if let Some((node, network)) = state.overlapping_host_network(range) {
        return Err(format!(
            "{range} overlaps the network {network} of {node}. Choose another range"
        ));
    }
    let agents = state.agents.len();
    match range.subnets(node_prefix(range)).take(agents).count() {
        subnets if subnets < agents => Err(format!(
            "{range} has subnets for {subnets} nodes, but the cluster has {agents}. Choose a larger range"
        )),
        _ => Ok(()),
    }
}

pub(super) fn parse_address(text: &str) -> Result<Ipv4Addr, String> {
    let address: Ipv4Addr =
        text.parse().map_err(|_| "must be none, or an IPv4 address such as 192.168.1.250")?;
    match reserved(address.into()) {
        Some(reserved) => {
            Err(format!("{address} is in {reserved}. Choose a free address of the nodes' LAN"))
        }
        None => Ok(address),
    }
}

/// Checks that a node can hold `address`. `masters` has the masters' names and addresses, which the
/// state lacks for those without an agent.
pub(super) fn check_address(
    state: &State,
    masters: &[(String, IpAddr)],
    address: Ipv4Addr,
) -> Result<(), String> {
    const ADVICE: &str = "Choose a free address of the nodes' LAN, outside its DHCP range";
    let agents =
        state.agents.values().filter_map(|agent| Some((&agent.name, agent.reach.ip.parse().ok()?)));
    let mut nodes = agents.chain(masters.iter().map(|(name, ip)| (name, *ip)));
    if let Some((node, _)) = nodes.find(|(_, ip): &(_, IpAddr)| ip.to_canonical() == address) {
        return Err(format!("{address} is the address of {node}. {ADVICE}"));
    }
    let tunnels = state.agents.values().filter_map(|agent| agent.tunnel.as_ref());
    let networks = tunnels.flat_map(|tunnel| &tunnel.host_networks);
    let network =
        networks.filter(|network| network.contains(address)).min_by_key(|network| network.prefix());
    let network =
        network.ok_or_else(|| format!("{address} is not in a network of any node. {ADVICE}"))?;
    let broadcast =
        network.address().to_bits() | u32::MAX.checked_shr(network.prefix().into()).unwrap_or(0);
    if address == network.address() || address.to_bits() == broadcast {
        Err(format!("{address} is the network or broadcast address of {network}. {ADVICE}"))
    } else {
        Ok(())
    }
}

/// Parses a list of addresses and networks, and returns them in CIDR notation.
pub(super) fn parse_proxies(text: &str) -> Result<Vec<String>, String> {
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
