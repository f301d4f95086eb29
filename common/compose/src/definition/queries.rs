//! The properties of a definition that a plan depends on.

use super::{Definition, Mode, Mount, Port};
use bramble_core::model::{
    LABEL_AUTOSCALE_IDLE, LABEL_LIFECYCLE, LABEL_SERVICE, PROVIDER_BIND, PROVIDER_NAMED,
    is_time_zone_path,
};
use serde_json::Number;

/// A service port that the nodes serve.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct ServedPort<'a> {
    pub number: u16,
    pub container_port: u16,
    protocols: &'a str,
}

impl ServedPort<'_> {
    pub(crate) fn overlaps(&self, other: &Self) -> bool {
        self.number == other.number
            && self.protocols.split(',').any(|protocol| other.has_protocol(protocol))
    }

    pub(crate) fn has_protocol(&self, protocol: &str) -> bool {
        self.protocols.contains(protocol)
    }
}

impl Mount {
    pub(crate) fn is_writable(&self) -> bool {
        self.mode != Some(Mode::ReadOnly)
    }

    /// Returns the name of the external volume, if it is one of this provider.
    pub(crate) fn name_at(&self, provider: &str) -> Option<&str> {
        let external = self.external.as_ref()?;
        (external.provider.as_deref().unwrap_or(PROVIDER_NAMED) == provider)
            .then_some(&external.name)
    }
}

impl Definition {
    pub fn id(&self) -> &str {
        &self.id
    }

    /// Returns the path of the app's group, and the app's name within it.
    pub(crate) fn group_and_name(&self) -> (&str, &str) {
        self.id.rsplit_once('/').unwrap_or_default()
    }

    pub(crate) fn label(&self, name: &str) -> Option<&str> {
        self.labels.get(name).map(String::as_str)
    }

    pub fn image(&self) -> &str {
        &self.container.docker.image
    }

    pub(crate) fn has_constraints(&self) -> bool {
        !self.constraints.is_empty()
    }

    /// Returns whether the tasks bring registry credentials of their own.
    pub(crate) fn has_pull_credentials(&self) -> bool {
        self.container.docker.pull_config.is_some()
            || !self.fetch.is_empty()
            || !self.uris.is_empty()
    }

    pub(crate) fn uses_secret(&self, name: &str) -> bool {
        self.secrets.values().any(|secret| secret.source == name)
    }

    pub(crate) fn mounts(&self) -> impl Iterator<Item = &Mount> {
        self.container.volumes.iter()
    }

    pub(crate) fn has_persistent_volumes(&self) -> bool {
        self.mounts().any(|mount| mount.persistent.is_some())
    }

    /// Returns whether the app has a persistent volume, or writes to a host path.
    pub(crate) fn writes_data(&self) -> bool {
        self.has_persistent_volumes()
            || self.mounts().any(|mount| mount.host_path.is_some() && mount.is_writable())
            || self.writes_bound_paths()
    }

    pub(crate) fn writes_bound_paths(&self) -> bool {
        self.mounts().any(|mount| mount.name_at(PROVIDER_BIND).is_some() && mount.is_writable())
    }

    pub fn mounts_volume(&self, name: &str) -> bool {
        self.mounts().any(|mount| mount.name_at(PROVIDER_NAMED) == Some(name))
    }

    pub(crate) fn written_volumes(&self) -> impl Iterator<Item = &str> {
        let writable = self.mounts().filter(|mount| mount.is_writable());
        writable.filter_map(|mount| mount.name_at(PROVIDER_NAMED))
    }

    pub(crate) fn bound_paths(&self) -> impl Iterator<Item = &str> {
        self.mounts().filter_map(|mount| mount.name_at(PROVIDER_BIND))
    }

    pub(crate) fn parameters(&self, key: &'static str) -> impl Iterator<Item = &str> {
        let own = self.container.docker.parameters.iter().filter(move |it| it.key == key);
        own.filter_map(|parameter| parameter.value.as_deref())
    }

    /// Returns the paths and devices that the app takes from its host.
    pub(crate) fn host_paths(&self) -> impl Iterator<Item = &str> {
        let paths = self.mounts().filter_map(|mount| mount.host_path.as_deref());
        paths
            .filter(|path| path.starts_with('/') && !is_time_zone_path(path))
            .chain(self.parameters("device"))
    }

    pub(crate) fn is_host_network(&self) -> bool {
        self.networks.iter().any(|network| network.mode.as_deref() == Some("host"))
    }

    /// Returns everything for which it matters on which host the app runs.
    pub(crate) fn host_uses(&self) -> impl Iterator<Item = &str> {
        let network = self.is_host_network().then_some("the network");
        let gateways = self.parameters("add-host").filter(|entry| entry.ends_with("host-gateway"));
        self.host_paths().chain(self.bound_paths()).chain(network).chain(gateways)
    }

    pub(crate) fn network_names(&self) -> impl Iterator<Item = &str> {
        self.networks.iter().filter_map(|network| network.name.as_deref())
    }

    pub(crate) fn is_on_networks(&self) -> bool {
        self.network_names().next().is_some()
    }

    /// An app that has scaled itself to zero is not stopped, because the next request starts it.
    pub(crate) fn is_stopped(&self) -> bool {
        self.instances == Some(0) && self.label(LABEL_AUTOSCALE_IDLE).is_none()
    }

    pub(crate) fn has_given_up_ports(&self) -> bool {
        self.is_stopped() && self.label(LABEL_LIFECYCLE) == Some("docker")
    }

    /// Returns the only node on which the app's constraints let it run.
    pub(crate) fn pinned_node(&self) -> Option<&str> {
        let name = self.constraints.iter().find_map(|rule| match &rule[..] {
            [field, operator, name]
                if field == "hostname" && ["IS", "CLUSTER", "LIKE"].contains(&&**operator) =>
            {
                Some(name.as_str())
            }
            _ => None,
        });
        name.filter(|name| !name.contains(['|', '*', '+', '?', '[']))
    }

    /// Returns the minimum health capacity and the maximum over capacity, as far as they are set.
    pub(crate) fn capacities(&self) -> [Option<f64>; 2] {
        let strategy = self.upgrade_strategy.clone().unwrap_or_default();
        [strategy.minimum_health_capacity, strategy.maximum_over_capacity]
            .map(|share| share.as_ref().and_then(Number::as_f64))
    }

    pub(crate) fn port_mappings(&self) -> impl Iterator<Item = &Port> {
        self.container.port_mappings.iter().flatten()
    }

    /// Returns the service ports. On a network, a mapping needs a host port or a label to have one.
    pub(crate) fn ports(&self) -> impl Iterator<Item = ServedPort<'_>> {
        let is_served = move |mapping: &&Port| {
            !self.is_on_networks()
                || mapping.host_port.is_some()
                || [&mapping.labels, &self.labels].iter().any(|it| it.contains_key(LABEL_SERVICE))
        };
        let mappings = self.port_mappings().filter(is_served);
        mappings.chain(self.port_definitions.iter().flatten()).filter_map(|entry| {
            let fixed = |port: Option<u16>| port.filter(|port| *port != 0);
            let number = fixed(entry.service_port).or(fixed(entry.port))?;
            let container_port = fixed(entry.container_port).unwrap_or(number);
            let protocols = entry.protocol.as_deref().unwrap_or("tcp");
            Some(ServedPort { number, container_port, protocols })
        })
    }

    pub(crate) fn serves(&self, number: u16, protocol: &str) -> bool {
        self.ports().any(|port| port.number == number && port.has_protocol(protocol))
    }
}
