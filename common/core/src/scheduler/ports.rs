//! Allocates host ports from an offer.

use super::Reason;
use crate::model::{Demand, Offer, PortRange, PortRequest, Protocol, State, without_ports};
use std::collections::BTreeSet;

/// Free ports of an offer during placement.
#[derive(Clone)]
pub(super) struct FreePorts {
    /// All free ports, for fixed port requests.
    all: Vec<PortRange>,
    /// The ports for dynamic requests: `all` minus the ports that any demand requests by number.
    dynamic: Vec<PortRange>,
    /// The index in `dynamic` of the next allocation. An allocated port is removed, so the index
    /// then points to the following port.
    start: u64,
    /// Ports on which the node itself listens.
    node_ports: Vec<u16>,
}

impl FreePorts {
    pub fn new(offer: &Offer, fixed_ports: &BTreeSet<u16>, seed: u64) -> Self {
        let ranges = without_ports(&offer.ports, &offer.own_ports);
        let fixed_ports: Vec<u16> = fixed_ports.iter().copied().collect();
        let dynamic = without_ports(&ranges, &fixed_ports);
        Self { all: ranges, dynamic, start: seed, node_ports: offer.own_ports.clone() }
    }

    /// Whether a task with these requests can get its ports.
    pub fn check(&self, requests: &[PortRequest]) -> Result<(), Reason> {
        let mut requested: Vec<(u16, Protocol)> = Vec::new();
        let mut missing = Vec::new();
        for request in requests {
            let Some(port) = request.fixed else { continue };
            let is_duplicate =
                requested.iter().any(|(p, proto)| *p == port && proto.overlaps(request.protocol));
            if is_duplicate || !self.all.iter().any(|range| range.contains(port)) {
                missing.push(port);
            }
            requested.push((port, request.protocol));
        }
        let dynamic_count = requests.iter().filter(|r| r.fixed.is_none()).count() as u64;
        if missing.is_empty() && dynamic_count <= count(&self.dynamic) {
            return Ok(());
        }
        let required = u32::try_from(requests.len()).unwrap_or(u32::MAX);
        let node_ports =
            missing.iter().filter(|port| self.node_ports.contains(port)).copied().collect();
        Err(Reason::InsufficientPorts { required, missing, node_ports })
    }

    /// Allocates ports for requests that [`FreePorts::check`] accepted.
    pub fn take(&mut self, requests: &[PortRequest]) -> Vec<u16> {
        let mut allocated = Vec::new();
        for request in requests {
            let port = request.fixed.or_else(|| {
                let free = count(&self.dynamic);
                self.start = self.start.checked_rem(free)?;
                let port = nth(&self.dynamic, self.start);
                self.dynamic = without_ports(&self.dynamic, port.as_slice());
                port
            });
            allocated.extend(port);
        }
        self.all = without_ports(&self.all, &allocated);
        allocated
    }
}

fn count(ranges: &[PortRange]) -> u64 {
    ranges.iter().map(|r| u64::from(r.end) + 1 - u64::from(r.begin)).sum()
}

fn nth(ranges: &[PortRange], mut index: u64) -> Option<u16> {
    for range in ranges {
        let width = u64::from(range.end) + 1 - u64::from(range.begin);
        if index < width {
            return u16::try_from(u64::from(range.begin) + index).ok();
        }
        index -= width;
    }
    None
}

/// Adds data from the state to offers: user-defined attributes and roles, and fixed ports.
pub fn enrich_offers(state: &State, mut offers: Vec<Offer>, demands: &[Demand<'_>]) -> Vec<Offer> {
    for offer in &mut offers {
        offer.roles = state.roles_of(&offer.agent_id);
        if state.agents.contains_key(&offer.agent_id) {
            offer.attributes = state.placement_attributes(&offer.agent_id);
        }
    }
    with_fixed_ports(state, offers, demands)
}

/// Adds requested fixed ports outside an agent's ranges to its offer, unless a task holds them.
///
/// Mesos never offers ports outside the range, so an app with `hostPort: 80` would stay pending
/// forever even if port 80 is free, while Docker users expect it to work. Ports inside the range
/// are left as offered, because the agent knows which of them are in use.
pub fn with_fixed_ports(
    state: &State,
    mut offers: Vec<Offer>,
    demands: &[Demand<'_>],
) -> Vec<Offer> {
    let fixed_ports: BTreeSet<u16> =
        demands.iter().flat_map(|d| d.app.port_requests()).filter_map(|r| r.fixed).collect();
    if fixed_ports.is_empty() {
        return offers;
    }
    for offer in &mut offers {
        let Some(agent) = state.agents.get(&offer.agent_id) else { continue };
        let used = state.used_on(&offer.agent_id).ports;
        let is_in_range =
            |port: u16| agent.ports.iter().chain(&offer.ports).any(|range| range.contains(port));
        let extra: Vec<PortRange> = fixed_ports
            .iter()
            .filter(|port| !is_in_range(**port) && !used.contains(port))
            .map(|port| PortRange { begin: *port, end: *port })
            .collect();
        offer.ports.extend(extra);
        offer.ports.sort_unstable();
    }
    offers
}
