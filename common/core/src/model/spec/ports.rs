//! Computes the host ports that an app's tasks need, in definition order. This is the only place
//! that combines port definitions, mappings, endpoints and `requirePorts`.

use crate::model::{App, Protocol};

/// The first container port used for mappings that have neither a fixed container port nor a host
/// port.
const ANY_PORT_BEGIN: u16 = 31_000;

/// One host port a task needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PortRequest {
    /// Exactly this port; `None` = any from the agent's range.
    pub fixed: Option<u16>,
    pub protocol: Protocol,
}

impl Protocol {
    /// Returns whether the two protocols have a transport in common, and so cannot share a port.
    pub fn overlaps(self, other: Protocol) -> bool {
        self == other || self == Protocol::UdpTcp || other == Protocol::UdpTcp
    }
}

impl App {
    /// Returns the ports on which a task with these host ports listens, for all ports of the
    /// definition in order.
    pub fn listen_ports(&self, host_ports: &[u16]) -> Vec<u16> {
        if self.is_host_network() {
            return host_ports.to_vec();
        }
        if let Some(pod) = &self.pod {
            let ports = pod.allocated(host_ports).map(|(_, endpoint, host_port)| {
                endpoint.container_port.filter(|port| *port != 0).or(host_port).unwrap_or(0)
            });
            return ports.collect();
        }
        // Nothing else listens in a container's network namespace, so any port is free if none is
        // requested.
        let mut host_ports = host_ports.iter().copied();
        let ports = (ANY_PORT_BEGIN..=u16::MAX).zip(self.port_mappings());
        let ports = ports.map(|(fallback, mapping)| {
            let host_port = mapping.host_port.and_then(|_| host_ports.next());
            Some(mapping.container_port).filter(|port| *port != 0).or(host_port).unwrap_or(fallback)
        });
        ports.collect()
    }

    /// Host ports each task takes, in the order of [`super::Task::ports`].
    ///
    /// On the host network, the number in a definition fixes the host port only with
    /// `requirePorts`; without that it is only the service port (Marathon's contract, sections 3
    /// and 8).
    pub fn port_requests(&self) -> Vec<PortRequest> {
        if let Some(pod) = &self.pod {
            let requested =
                pod.endpoints().filter_map(|(_, e)| e.host_port.map(|p| (p, e.protocol)));
            return requested
                .map(|(port, protocol)| PortRequest {
                    fixed: (port != 0).then_some(port),
                    protocol,
                })
                .collect();
        }
        if self.is_host_network() {
            return self
                .port_definitions
                .iter()
                .map(|p| PortRequest {
                    fixed: (self.require_ports && p.port != 0).then_some(p.port),
                    protocol: p.protocol,
                })
                .collect();
        }
        self.port_mappings()
            .iter()
            .filter_map(|m| {
                m.host_port.map(|port| PortRequest {
                    fixed: (port != 0).then_some(port),
                    protocol: m.protocol,
                })
            })
            .collect()
    }
}
