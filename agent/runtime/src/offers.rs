//! Computes this agent's free resources: its inventory minus what assignments and other processes
//! use.
//!
//! An offer is sent only when it differs from the previous offer.

use crate::hardware::Hardware;
use crate::host_access::HostAccess;
use crate::reconciler::Allocated;
use bramble_core::model::{Agent, Offer, PortRange, TunnelReport, without_ports};
use bramble_net::ports_in_use;
use bramble_protocol::executor::Isolation;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Ports and permissions that this node never offers.
#[derive(Clone, Debug, Default)]
pub struct Withheld {
    /// Ports that the node itself listens on.
    pub ports: Vec<u16>,
    /// Has the permissions that are not granted. `None` in tests.
    pub access: Option<HostAccess>,
    /// The one of `ports` at which the API listens on loopback.
    pub api_port: Option<u16>,
    pub kv: bramble_core::model::KvSupport,
    pub isolation: Isolation,
}

/// Creates the offers of one session.
pub(crate) struct Offers {
    agent: Agent,
    withheld: Withheld,
    /// Offered ports that other processes were listening on at the last scan.
    occupied: BTreeSet<u16>,
    hardware: Arc<Hardware>,
    /// Service ports in use by other processes.
    occupied_services: Vec<u16>,
    tunnels: TunnelReport,
    addresses: BTreeSet<std::net::Ipv4Addr>,
    last_sent: Option<Offer>,
    number: u64,
}

impl Offers {
    pub(crate) fn new(agent: Agent, withheld: &Withheld) -> Self {
        let (occupied, hardware) = (BTreeSet::new(), Arc::default());
        let withheld = withheld.clone();
        let occupied_services = Vec::new();
        Self {
            agent,
            addresses: BTreeSet::new(),
            withheld,
            occupied,
            hardware,
            occupied_services,
            tunnels: TunnelReport::default(),
            last_sent: None,
            number: 0,
        }
    }

    /// Sets the service ports to report as occupied in future offers.
    pub(crate) fn set_occupied_service_ports(&mut self, ports: Vec<u16>) {
        self.occupied_services = ports;
    }

    /// Sets the tunnel status to report in future offers.
    pub(crate) fn set_tunnels(&mut self, tunnels: TunnelReport) {
        self.tunnels = tunnels;
    }

    /// Sets the hardware to report in future offers.
    pub(crate) fn set_hardware(&mut self, hardware: Arc<Hardware>) {
        self.hardware = hardware;
    }

    /// Scans for offered ports that other processes listen on. Blocks for a few small reads.
    pub(crate) fn scan_ports(&mut self) {
        match ports_in_use() {
            Ok(ports) => {
                let ranges = &self.agent.ports;
                let is_offered = |port: &u16| ranges.iter().any(|range| range.contains(*port));
                self.occupied = ports.into_iter().filter(is_offered).collect();
            }
            // Keep the previous result. At worst a port in use is offered, and binding it fails.
            Err(error) => tracing::warn!(
                error = &error as &dyn std::error::Error,
                "failed to list ports in use"
            ),
        }
    }

    pub(crate) fn scan_addresses(&mut self) {
        let interfaces = nix::ifaddrs::getifaddrs().into_iter().flatten();
        self.addresses =
            interfaces.filter_map(|it| Some(it.address?.as_sockaddr_in()?.ip())).collect();
    }

    /// Returns an offer for the current state, or `None` if it is unchanged since the last offer.
    pub(crate) fn next(&mut self, allocated: &Allocated) -> Option<Offer> {
        let ports = self.free_ports(allocated);
        let mut offer = Offer {
            id: self.last_sent.as_ref().map_or_else(String::new, |last_sent| last_sent.id.clone()),
            agent_id: self.agent.id.clone(),
            hostname: self.agent.name.clone(),
            free: self.agent.total.minus(&allocated.used),
            ports,
            attributes: self.agent.attributes.clone(),
            roles: <_>::default(),
            generation: allocated.generation,
            devices: self.hardware.offered(),
            vitals: self.hardware.vitals.clone(),
            own_ports: self.withheld.ports.clone(),
            occupied_ports: self.occupied_services.clone(),
            denied: self.withheld.access.as_ref().map(HostAccess::denied).unwrap_or_default(),
            knows_jobs: true,
            kv: self.withheld.kv,
            api_port: self.withheld.api_port,
            tunnels: self.tunnels.clone(),
        };
        offer.vitals.addresses.extend(&self.addresses);
        offer.vitals.trial = self.withheld.isolation == Isolation::None;
        offer.mark_devices(&allocated.devices, true);
        if self.last_sent.as_ref() == Some(&offer) {
            return None;
        }
        self.number += 1;
        offer.id = format!("{}-O{}", self.agent.id, self.number);
        self.last_sent = Some(offer.clone());
        Some(offer)
    }

    fn free_ports(&self, allocated: &Allocated) -> Vec<PortRange> {
        let in_use: Vec<u16> = allocated.ports.iter().chain(&self.occupied).copied().collect();
        without_ports(&self.agent.ports, &in_use)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bramble_core::model::{AgentId, Resources};
    use std::collections::BTreeMap;

    fn range(begin: u16, end: u16) -> PortRange {
        PortRange { begin, end }
    }

    fn offers() -> Offers {
        Offers::new(
            Agent {
                registry_logins: Vec::new(),
                storage: None,
                level: 0,
                id: AgentId::new("n1"),
                name: "one".into(),
                total: Resources { cpus_milli: 1000, ..Resources::default() },
                ports: vec![range(31_000, 31_009)],
                attributes: BTreeMap::from([("rack".into(), "1".into())]),
                reachable: true,
                reach: <_>::default(),
                tunnel: None,
            },
            &Withheld { ports: vec![8080], ..<_>::default() },
        )
    }

    #[test]
    fn an_offer_is_sent_only_when_it_changes() {
        let mut offers = offers();
        let mut allocated = Allocated::default();
        let first = offers.next(&allocated).expect("the first offer is always sent");
        assert_eq!((first.id.as_str(), first.free.cpus_milli), ("n1-O1", 1000));
        assert_eq!(first.ports, [range(31_000, 31_009)]);
        assert_eq!(offers.next(&allocated), None);
        allocated.generation = 1;
        let second = offers.next(&allocated).expect("a new generation changes the offer");
        assert_eq!((second.id.as_str(), second.generation), ("n1-O2", 1));
        allocated.used.cpus_milli = 1500;
        allocated.ports = vec![31_000, 80];
        let third = offers.next(&allocated).expect("fewer resources are free");
        assert_eq!((third.free.cpus_milli, third.ports), (0, vec![range(31_001, 31_009)]));
        offers.occupied.insert(31_005);
        let fourth = offers.next(&allocated).expect("another process uses a port");
        assert_eq!(fourth.ports, [range(31_001, 31_004), range(31_006, 31_009)]);
        assert_eq!(offers.next(&allocated), None);
    }

    #[test]
    fn detects_listening_ports_in_the_offered_range() {
        let listener = std::net::TcpListener::bind("0.0.0.0:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let mut offers = offers();
        offers.agent.ports = vec![range(port, port)];
        offers.scan_ports();
        assert_eq!(offers.occupied, BTreeSet::from([port]));
    }
}
