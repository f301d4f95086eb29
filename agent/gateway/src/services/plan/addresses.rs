//! The addresses that belong to this host and to its containers.

use super::HostObservation;
use crate::services::Sources;
use bramble_core::model::Ipv4Cidr;
use std::collections::BTreeSet;
use std::net::IpAddr;

/// The source addresses by which local clients are recognised.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct LocalAddresses {
    pub host: BTreeSet<IpAddr>,
    pub bridge: Option<Ipv4Cidr>,
    /// The node's subnet of the cluster range.
    pub overlay: Option<Ipv4Cidr>,
}

impl LocalAddresses {
    pub(super) fn of(sources: &Sources, observed: &HostObservation) -> LocalAddresses {
        let host = observed.addresses.iter().map(|(ip, _)| IpAddr::V4(*ip));
        LocalAddresses {
            host: host.chain(sources.node.reach).collect(),
            bridge: sources.node.bridge.map(|(ip, prefix)| Ipv4Cidr::new(ip, prefix)),
            overlay: sources.overlay_subnet(),
        }
    }

    pub fn is_host(&self, ip: IpAddr) -> bool {
        ip.is_loopback() || self.host.contains(&ip)
    }

    /// Returns whether an address is in one of the subnets of this node's containers.
    pub fn is_container(&self, ip: IpAddr) -> bool {
        matches!(ip, IpAddr::V4(ip) if self.container_subnets().any(|subnet| subnet.contains(ip)))
    }

    pub fn container_subnets(&self) -> impl Iterator<Item = Ipv4Cidr> + use<> {
        self.bridge.into_iter().chain(self.overlay)
    }
}
