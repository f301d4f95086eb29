//! Lets the containers of `docker run` without `--network` find each other by name.
//!
//! In Docker, a container reaches another as `db:5432`. Here, the name resolves to the local node,
//! which proxies service port 5432 to the app wherever its task runs. A change to the output
//! restarts deployed apps.

use crate::app::{AppDraft, PortMapping};
use crate::ids;
use crate::mentions::{self, Ports, known_port};
use crate::notes::{Notes, Topic};
use crate::published::PortSet;
use std::collections::BTreeSet;

/// Maximum number of names per container. More than this indicates a mistake and could exhaust
/// memory.
const NAMES_MAX: usize = 8;

/// Adds port mappings to each app that does not use networks, and host entries for the other apps.
pub(crate) fn connect(drafts: &mut [AppDraft], mut used_ports: PortSet, notes: &mut Notes) {
    let mentioned = mentions::ports(drafts);
    let mut drafts: Vec<_> = drafts.iter_mut().filter(|draft| !draft.uses_networks).collect();
    let multiple_apps = drafts.len() > 1;
    let dependency_ids: BTreeSet<String> =
        drafts.iter().flat_map(|d| d.dependencies.clone()).collect();
    for draft in &mut drafts {
        let is_dependency = dependency_ids.contains(&draft.id());
        let needed = draft.needed(&mentioned, multiple_apps, is_dependency);
        draft.add_internal_mappings(&needed, &mut used_ports, multiple_apps);
        if is_dependency && draft.port_mappings.is_empty() && !draft.is_host_network() {
            notes.list(Topic::Portless, &draft.name);
        }
    }
    if multiple_apps {
        add_host_entries(&mut drafts, notes);
    }
    let names: BTreeSet<String> = drafts.iter().flat_map(|draft| draft.names()).cloned().collect();
    for draft in drafts {
        draft.add_links(&names);
    }
}

/// Adds host entries to each app for the other apps that have a port.
fn add_host_entries(drafts: &mut [&mut AppDraft], notes: &mut Notes) {
    let mut services = Vec::new();
    for draft in drafts.iter().filter(|draft| !draft.is_host_network()) {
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
    for draft in drafts.iter_mut().filter(|draft| !draft.is_host_network()) {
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
            if self.is_host_network() || self.port_mappings.iter().any(is_mapped) {
                continue;
            }
            let free = used_ports.insert((*port, protocol));
            let (name, address) = (&self.name, self.dns_name());
            if !free {
                self.notes.add(format!(
                    "{name}:{port} is not reachable by this name: another app in this input \
                     uses service port {port}. Use {address} with the service port shown by \
                     `bramble app ls`"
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
                let mapping = PortMapping::unpublished(container_port, protocol);
                self.port_mappings.push(PortMapping { service, cluster: true, ..mapping });
                self.notes.list(Topic::InternalPorts, format!("{container_port} of {}", self.name));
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
