//! Turns published ports into port mappings.

use crate::app::{AppDraft, PortMapping};
use crate::notes::Topic;
use crate::ports::Port;
use std::collections::BTreeSet;

/// A set of ports with their protocols, such as the service ports already assigned to apps in this
/// input.
pub(crate) type PortSet = BTreeSet<(u16, &'static str)>;

impl AppDraft {
    /// Adds public port mappings. Each is also a service port, so it is reachable on every node.
    pub(crate) fn add_published_mappings(&mut self, used_ports: &mut PortSet) {
        let replicated = self.instances.is_some_and(|instances| instances > 1);
        for port in std::mem::take(&mut self.published) {
            let (container_port, protocol) = (port.container_port, port.protocol);
            if self.is_internal() {
                self.notes.list(Topic::NotPublished, self.describe(&port));
                self.port_mappings.push(PortMapping::unpublished(container_port, protocol));
                continue;
            }
            let service = Some(port.host).filter(|host| *host != 0);
            let service = service.filter(|host| used_ports.insert((*host, protocol)));
            let cluster = port.is_local();
            self.note_address(&port);
            if cluster && service.is_none() && !self.is_host_network() {
                self.notes.add(format!(
                    "{}: gets a free service port, which `bramble apps` shows",
                    self.describe(&port)
                ));
            }
            // Omit the host port for replicated or loopback-only ports: it allows only one instance
            // per node and is open to the whole network.
            let host = Some(port.host).filter(|_| !replicated && !cluster);
            let mapping =
                PortMapping { container_port, protocol, host, service, cluster, published: true };
            if !self.port_mappings.contains(&mapping) {
                self.port_mappings.push(mapping);
            }
        }
    }

    fn note_address(&mut self, port: &Port) {
        let Some(address) = port.address.filter(|address| !address.is_unspecified()) else {
            return;
        };
        let item = self.describe(port);
        match address.is_loopback() {
            _ if self.is_host_network() => self.notes.add(format!(
                "{item}: {address} is ignored, as in Docker, because the app uses the host's \
                 network"
            )),
            true if self.uses_networks => self.notes.list(Topic::LocalPorts, item),
            true => self.notes.list(Topic::InternalPorts, item),
            false => self.notes.list(Topic::BoundPorts, item),
        }
    }

    fn describe(&self, port: &Port) -> String {
        match port.host {
            0 => format!("container port {} of {}", port.container_port, self.name),
            host => format!("port {host} of {}", self.name),
        }
    }
}
