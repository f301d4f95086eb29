//! Lets apps find each other by their Docker container names.
//!
//! In Docker, a container reaches another as `db:5432`. In bramble, the name resolves to the local
//! node, which proxies service port 5432 to the app wherever its task runs.

use crate::app::{AppDraft, PortMapping};
use crate::ids;
use crate::mentions::{self, Ports, known_port};
use crate::notes::{Notes, Topic};
use std::collections::BTreeSet;

/// Maximum number of names per container. More than this indicates a mistake and could exhaust
/// memory.
const NAMES_MAX: usize = 8;

/// A set of service ports with their protocols, such as those already assigned to apps in this
/// input.
type PortSet = BTreeSet<(u16, &'static str)>;

/// Adds port mappings to each app, and host entries for the other apps.
pub(crate) fn connect(drafts: &mut [AppDraft], notes: &mut Notes) {
    let mentioned = mentions::ports(drafts);
    let multiple_apps = drafts.len() > 1;
    let dependency_ids: BTreeSet<String> =
        drafts.iter().flat_map(|d| d.dependencies.clone()).collect();
    let mut used_ports = PortSet::new();
    for draft in drafts.iter_mut() {
        draft.add_published_mappings(&mut used_ports);
    }
    for draft in drafts.iter_mut() {
        let is_dependency = dependency_ids.contains(&draft.id());
        let needed = draft.needed(&mentioned, multiple_apps, is_dependency);
        draft.add_internal_mappings(&needed, &mut used_ports, multiple_apps);
        if is_dependency && draft.port_mappings.is_empty() && !draft.host_network {
            notes.list(Topic::Portless, &draft.name);
        }
    }
    if multiple_apps {
        add_host_entries(drafts, notes);
    }
    let names: BTreeSet<String> = drafts.iter().flat_map(AppDraft::names).cloned().collect();
    for draft in drafts.iter_mut() {
        draft.add_links(&names);
    }
}

/// Adds host entries to each app for the other apps that have a port.
fn add_host_entries(drafts: &mut [AppDraft], notes: &mut Notes) {
    let mut services = Vec::new();
    for draft in drafts.iter().filter(|draft| !draft.host_network) {
        let service_mappings = draft
            .port_mappings
            .iter()
            .filter(|mapping| mapping.service == Some(mapping.container_port));
        let ports: Vec<u16> = service_mappings.map(|mapping| mapping.container_port).collect();
        if !ports.is_empty() {
            let names: Vec<String> = draft.names().take(NAMES_MAX).cloned().collect();
            services.push((draft.id(), names, ports));
        }
    }
    let mut used = BTreeSet::new();
    for draft in drafts.iter_mut().filter(|draft| !draft.host_network) {
        let app_id = draft.id();
        let is_known_server = known_port(ids::of_image(&draft.image)).is_some();
        let words: BTreeSet<String> = draft.words().into_iter().map(str::to_string).collect();
        for (id, names, ports) in services.iter().filter(|(id, ..)| *id != app_id) {
            let referenced =
                draft.dependencies.contains(id) || names.iter().any(|n| words.contains(n));
            if is_known_server && !referenced {
                continue;
            }
            names.iter().for_each(|name| draft.add_host_entry(name));
            used.extend(ports.iter().filter_map(|port| Some((names.first()?.clone(), *port))));
        }
    }
    for (name, port) in used {
        notes.list(Topic::ServiceNames, format!("{name}:{port}"));
    }
}

impl AppDraft {
    /// Returns the hostnames by which other containers reach this app.
    fn names(&self) -> impl Iterator<Item = &String> {
        std::iter::once(&self.name).chain(&self.aliases)
    }

    /// Adds public port mappings. Each is also a service port, so it is reachable on every node.
    fn add_published_mappings(&mut self, used_ports: &mut PortSet) {
        let replicated = self.instances.is_some_and(|instances| instances > 1);
        for port in std::mem::take(&mut self.published) {
            let service = Some(port.host).filter(|host| *host != 0);
            let service = service.filter(|host| used_ports.insert((*host, port.protocol)));
            let cluster = port.is_local();
            if cluster {
                self.notes.list(Topic::InternalPorts, format!("{} of {}", port.host, self.name));
            }
            // Omit the host port for replicated or loopback-only ports: it allows only one instance
            // per node and is open to the whole network.
            let host = Some(port.host).filter(|_| !replicated && !cluster);
            let (container_port, protocol) = (port.container_port, port.protocol);
            let mapping = PortMapping { container_port, protocol, host, service, cluster };
            if !self.port_mappings.contains(&mapping) {
                self.port_mappings.push(mapping);
            }
        }
    }

    /// Returns the ports that other containers need to reach.
    fn needed(&self, mentioned: &Ports, multiple_apps: bool, is_dependency: bool) -> PortSet {
        let mut needed: PortSet =
            self.exposed.iter().map(|port| (port.container_port, port.protocol)).collect();
        if multiple_apps {
            let mentioned_ports = self.names().filter_map(|name| mentioned.get(name)).flatten();
            needed.extend(mentioned_ports.map(|port| (*port, "tcp")));
        }
        if is_dependency {
            needed.extend(
                self.port_mappings.iter().map(|mapping| (mapping.container_port, mapping.protocol)),
            );
        }
        let default_port = known_port(ids::of_image(&self.image));
        if let Some(port) = default_port.filter(|_| multiple_apps || self.port_mappings.is_empty())
        {
            needed.insert((port, "tcp"));
        }
        needed
    }

    /// Adds cluster-internal port mappings for the other apps.
    fn add_internal_mappings(
        &mut self,
        needed: &PortSet,
        used_ports: &mut PortSet,
        multiple_apps: bool,
    ) {
        for (port, protocol) in needed {
            let is_mapped = |mapping: &PortMapping| {
                mapping.container_port == *port && mapping.service == Some(*port)
            };
            if self.host_network || self.port_mappings.iter().any(is_mapped) {
                continue;
            }
            let free = used_ports.insert((*port, protocol));
            let (name, address) = (&self.name, self.dns_name());
            if !free {
                self.notes.add(format!(
                    "{name}:{port} is not reachable by this name: another app in this input \
                     uses service port {port}. Use {address} with the service port shown by \
                     `bramble apps`"
                ));
            } else if !multiple_apps {
                self.notes.add(format!(
                    "{name}: no port is published. Other apps reach it at {address}:{port}"
                ));
            }
            self.assign_service_port(*port, protocol, free.then_some(*port));
        }
    }

    /// Assigns a service port to a mapping that has none yet, or to a new mapping.
    fn assign_service_port(
        &mut self,
        container_port: u16,
        protocol: &'static str,
        service: Option<u16>,
    ) {
        let matches_port = |mapping: &&mut PortMapping| {
            mapping.container_port == container_port && mapping.protocol == protocol
        };
        let mut mappings = self.port_mappings.iter_mut().filter(matches_port);
        match mappings.find(|mapping| mapping.service.is_none() || service.is_none()) {
            Some(mapping) => mapping.service = mapping.service.or(service),
            None => {
                self.port_mappings.push(PortMapping {
                    container_port,
                    protocol,
                    host: None,
                    service,
                    cluster: true,
                });
            }
        }
    }

    fn dns_name(&self) -> String {
        let id = self.id();
        let mut parts: Vec<&str> = id.split('/').filter(|part| !part.is_empty()).collect();
        parts.reverse();
        format!("{}.marathon.mesos", parts.join("-"))
    }

    fn add_host_entry(&mut self, name: &str) {
        let is_duplicate = |(key, value): &(String, String)| {
            key == "add-host" && value.split(':').next() == Some(name)
        };
        if !self.parameters.iter().any(is_duplicate) {
            self.parameters.push(("add-host".into(), format!("{name}:host-gateway")));
        }
    }

    /// Adds host entries for `--link OTHER:NAME`. The linked container may have been deployed
    /// separately.
    fn add_links(&mut self, names: &BTreeSet<String>) {
        for (target, name) in std::mem::take(&mut self.links) {
            self.add_host_entry(&name);
            if !names.contains(&target) {
                self.notes.add(format!(
                    "--link {target}: {name} resolves to the node's service ports. The app \
                     {target} must use the linked port as its servicePort"
                ));
            }
        }
    }
}
