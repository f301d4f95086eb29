//! Turns published ports into port mappings.

use crate::cluster::Cluster;
use crate::draft::app::{AppDraft, PortMapping};
use crate::notes::Topic;
use crate::syntax::ports::Port;
use bramble_core::model::{LABEL_CLUSTER_ADDRESS, LABEL_PROXY_PROTOCOL};
use std::collections::BTreeSet;
use std::net::IpAddr;

/// A set of ports with their protocols, such as the service ports already assigned to apps in this
/// input.
pub(crate) type PortSet = BTreeSet<(u16, &'static str)>;

impl AppDraft {
    /// Adds public port mappings. Each is also a service port, so it is reachable on every node.
    pub(crate) fn add_published_mappings(&mut self, used_ports: &mut PortSet, facts: &Cluster) {
        // Clients of a host port reach the task directly, so they would send no PROXY header.
        let sends_header =
            self.labels.get(LABEL_PROXY_PROTOCOL).is_some_and(|value| value == "true");
        let replicated = self.instances.is_some_and(|instances| instances > 1) || sends_header;
        let all = std::mem::take(&mut self.published);
        for (at, port) in all.iter().enumerate() {
            let (container_port, protocol) = (port.container_port, port.protocol);
            if self.is_internal() {
                self.notes.list(Topic::NotPublished, self.describe(port));
                self.port_mappings.push(PortMapping::unpublished(container_port, protocol));
                continue;
            }
            let addresses = self.bound_addresses(port, &all);
            if !addresses.is_empty() && all[..at].iter().any(|earlier| earlier.has_numbers_of(port))
            {
                continue;
            }
            let service = Some(port.host).filter(|host| *host != 0);
            let service = service.filter(|host| used_ports.insert((*host, protocol)));
            let cluster = port.is_local() || !addresses.is_empty();
            if addresses.is_empty() {
                self.note_address(port);
            }
            if !cluster && !sends_header {
                self.note_client_address(port, facts);
            }

            if cluster && service.is_none() && !self.is_host_network() {
                self.notes.add(format!(
                    "{}: gets a free service port, which `bramble app ls` shows",
                    self.describe(port)
                ));
            }
            // Omit the host port for replicated or loopback-only ports: it allows only one instance
            // per node and is open to the whole network.
            let host = (!replicated && !cluster).then_some(port.host);
            let mapping = PortMapping {
                container_port,
                protocol,
                host,
                service,
                cluster,
                published: true,
                addresses,
            };
            if !self.port_mappings.contains(&mapping) {
                self.port_mappings.push(mapping);
            }
        }
    }

    /// Returns the addresses of a port that is bound to some, unless they are all loopback addresses.
    fn bound_addresses(&mut self, port: &Port, all: &[Port]) -> BTreeSet<IpAddr> {
        let same = all.iter().filter(|other| other.has_numbers_of(port));
        let addresses: Option<BTreeSet<IpAddr>> =
            same.map(|other| other.address.filter(|address| !address.is_unspecified())).collect();
        let mut addresses = addresses.filter(|_| !self.is_host_network()).unwrap_or_default();
        if addresses.iter().all(IpAddr::is_loopback) {
            return BTreeSet::new();
        }
        addresses.retain(|address| address.is_ipv4() || !address.is_loopback());
        if addresses.iter().any(IpAddr::is_ipv6) {
            self.unbound_port = Some((
                self.describe(port),
                "cannot be bound to one IPv6 address. Use an IPv4 address",
            ));
        }
        addresses
    }

    /// Warns once about the ports on which servers usually decide by the client's address.
    fn note_client_address(&mut self, port: &Port, facts: &Cluster) {
        let mut deployed = facts.app(&self.id()).into_iter().flat_map(|app| app.port_mappings());
        let is_new = deployed.all(|mapping| mapping.service_port != Some(port.host));
        let is_handled = self.is_host_network() || self.labels.contains_key(LABEL_CLUSTER_ADDRESS);
        if [53, 80, 443].contains(&port.host) && facts.has_several_nodes && is_new && !is_handled {
            self.notes.list(Topic::ClientAddress, self.describe(port));
        }
    }

    fn note_address(&mut self, port: &Port) {
        let Some(address) = port.address.filter(|address| !address.is_unspecified()) else {
            return;
        };
        if self.is_host_network() {
            self.notes.add(format!(
                "{}: {address} is ignored, as in Docker, because the app uses the host's network",
                self.describe(port)
            ));
        }
    }

    fn describe(&self, port: &Port) -> String {
        match port.host {
            0 => format!("container port {} of {}", port.container_port, self.name),
            host => format!("port {host} of {}", self.name),
        }
    }
}
