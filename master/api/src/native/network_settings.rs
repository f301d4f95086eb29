//! Checks the settings for networks and gateways against the cluster. Errors are worded to follow
//! the setting's name.

use bramble_core::model::{Ipv4Cidr, State, node_prefix};
use std::net::{IpAddr, Ipv4Addr};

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
