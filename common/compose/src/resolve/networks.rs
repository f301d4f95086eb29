//! Puts apps on networks, where they find each other by their Docker names at any port.

use crate::Cluster;
use crate::draft::app::{AppDraft, PortMapping};
use crate::draft::membership::{Alias, Membership, NetworkMode};
use crate::error::TranslateError;
use crate::notes::Topic;
use crate::resolve::mentions::{self, Ports, known_port};
use crate::resolve::published::PortSet;
use crate::syntax::ids;
use crate::syntax::ports::Port;
use bramble_core::model::{
    ATTACHMENTS_MAX, LABEL_AUTOSCALE_IDLE, check_network_alias, check_network_name, default_network,
};
use std::collections::BTreeSet;

/// Maximum number of aliases or links per container. More than this indicates a mistake.
const ALIASES_MAX: usize = 100;

impl AppDraft {
    pub(crate) fn add_alias(&mut self, name: &str, network: Option<&str>) {
        self.aliases.push(Alias { name: name.into(), network: network.map(str::to_string) });
    }

    /// Handles `--network`, whose value is a mode, a network name or `name=NAME,alias=OTHER`.
    pub(crate) fn join(&mut self, value: &str, location: &str) -> Result<(), TranslateError> {
        let settings = || value.split(',').filter_map(|part| part.split_once('='));
        let name = settings().rfind(|(key, _)| *key == "name").map_or(value, |(_, name)| name);
        for (key, setting) in settings() {
            match key {
                "name" => {}
                "alias" => self.add_alias(setting, Some(name)),
                _ => self.notes.list(Topic::NetworkSettings, format!("{location} {key}={setting}")),
            }
        }
        match name {
            "host" => self.network_mode = NetworkMode::Host,
            _ if self.is_host_network() && name == "bridge" => {}
            "bridge" => self.network_mode = NetworkMode::Bridge,
            "default" | "" => {}
            "none" => self.network_mode = NetworkMode::None,
            _ if name.starts_with("container:") || name.starts_with("service:") => {
                self.network_mode = NetworkMode::Container;
                self.network_of = Some(name.into());
            }
            _ if self.named_networks.len() >= ATTACHMENTS_MAX as usize => {
                return Err(too_many_networks(location));
            }
            _ => self.named_networks.push(name.into()),
        }
        Ok(())
    }

    /// Returns whether the app can reach only the members of its networks.
    pub(crate) fn is_internal(&self) -> bool {
        !self.memberships.is_empty() && self.memberships.iter().all(|network| network.internal)
    }

    /// Returns whether the mode leaves the container without a network of its own.
    pub(crate) fn is_isolated(&self) -> bool {
        matches!(self.network_mode, NetworkMode::None | NetworkMode::Container)
    }

    /// Joins the networks of a `docker run` command. A container without any joins its group's default network.
    pub(crate) fn attach_named_networks(
        &mut self,
        cluster: &Cluster,
    ) -> Result<(), TranslateError> {
        const LOCATION: &str = "--network";
        if !self.named_networks.is_empty() && (self.is_isolated() || self.is_host_network()) {
            let problem = "host, none and container:NAME cannot be combined with a network";
            return Err(TranslateError::at(LOCATION, problem));
        }
        if self.is_isolated() {
            return self.isolate(LOCATION);
        }
        if self.named_networks.is_empty() && !self.is_host_network() {
            let network = Membership::new(default_network(&self.group), false, true);
            return self.attach("", Membership { keeps_group_keys: true, ..network }, LOCATION);
        }
        for name in self.named_networks.clone() {
            let internal = cluster.networks.get(&name) == Some(&true);
            self.attach(&name, Membership::new(name.clone(), internal, true), LOCATION)?;
        }
        Ok(())
    }

    /// Joins an internal network that has no other members.
    pub(crate) fn isolate(&mut self, location: &str) -> Result<(), TranslateError> {
        let name = format!("none{}", self.id().replace('/', "."));
        self.attach("", Membership::new(name, true, false), location)
    }

    /// Joins the network that the input calls `key`.
    pub(crate) fn attach(
        &mut self,
        key: &str,
        mut network: Membership,
        location: &str,
    ) -> Result<(), TranslateError> {
        check_network_name(&network.name).map_err(|rule| {
            TranslateError::at(location, format!("the network name {:?} {rule}", network.name))
        })?;
        if self.memberships.len() >= ATTACHMENTS_MAX as usize {
            return Err(too_many_networks(location));
        }
        if self.aliases.len().max(self.links.len()) > ALIASES_MAX {
            let problem = format!("a container has at most {ALIASES_MAX} aliases and links");
            return Err(TranslateError::at(location, problem));
        }
        let applies = |alias: &&Alias| alias.network.as_deref().is_none_or(|scope| scope == key);
        let aliases = self.aliases.iter().filter(applies).map(|alias| &alias.name);
        for name in std::iter::once(&self.name).chain(aliases) {
            let name = name.to_ascii_lowercase();
            match check_network_alias(&name) {
                _ if name == ids::part(&self.name) => {}
                Ok(()) => network.aliases.extend([name]),
                Err(problem) => self.notes.add(format!("{}: ignored: {problem}", self.name)),
            }
        }
        match self.memberships.iter_mut().find(|existing| existing.name == network.name) {
            Some(existing) => existing.aliases.append(&mut network.aliases),
            None => self.memberships.push(network),
        }
        Ok(())
    }

    fn is_on(&self, network: &str) -> bool {
        self.memberships.iter().any(|membership| membership.name == network)
    }

    fn shares_network_with(&self, other: &AppDraft) -> bool {
        self.memberships.iter().any(|network| other.is_on(&network.name))
    }

    /// Returns whether `name` resolves to this app on one of the networks of `client`.
    fn has_name_for(&self, name: &str, client: &AppDraft) -> bool {
        let mut networks = self.memberships.iter().filter(|network| client.is_on(&network.name));
        networks.any(|network| ids::part(&self.name) == name || network.aliases.contains(name))
    }

    /// Completes `exposed` with the ports that the app is likely to listen on, lowest first, and
    /// declares them if a label needs a mapping. Such a mapping publishes nothing.
    fn collect_ports(&mut self, mentioned: &Ports) {
        let guessed = self.names().filter_map(|name| mentioned.get(name)).flatten().copied();
        let guessed = guessed.chain(known_port(ids::of_image(&self.image)));
        let exposed = self.exposed.iter().map(|port| (port.container_port, port.protocol));
        let ports: PortSet = exposed.chain(guessed.map(|port| (port, "tcp"))).collect();
        let needs_mapping =
            |label: &String| label == LABEL_AUTOSCALE_IDLE || label.starts_with("HAPROXY_");
        let is_declared = self.labels.keys().any(needs_mapping);
        self.exposed.clear();
        for (container_port, protocol) in ports {
            self.exposed.push(Port { container_port, host: 0, protocol, address: None });
            let is_same = |mapping: &PortMapping| {
                (mapping.container_port, mapping.protocol) == (container_port, protocol)
            };
            if is_declared && !self.port_mappings.iter().any(is_same) {
                self.port_mappings.push(PortMapping::unpublished(container_port, protocol));
            }
        }
    }
}

fn too_many_networks(location: &str) -> TranslateError {
    TranslateError::at(location, format!("a container joins at most {ATTACHMENTS_MAX} networks"))
}

/// Applies the links between apps on networks, and notes the names that do not resolve.
pub(crate) fn connect(drafts: &mut [AppDraft]) -> Result<(), TranslateError> {
    let mentioned = mentions::ports(drafts);
    for index in 0..drafts.len() {
        if !drafts[index].memberships.is_empty() {
            drafts[index].collect_ports(&mentioned);
            for (target, alias) in drafts[index].links.clone() {
                link(drafts, index, &target, &alias.to_ascii_lowercase())?;
            }
        }
        for note in unreachable_notes(drafts, &drafts[index]) {
            drafts[index].notes.add(note);
        }
    }
    Ok(())
}

/// Makes `alias` resolve to `target` for the app at `index`. Unlike in Docker, the other members of
/// the network see the alias too, so it must be unique there.
fn link(
    drafts: &mut [AppDraft],
    index: usize,
    target: &str,
    alias: &str,
) -> Result<(), TranslateError> {
    let client = &drafts[index];
    let error = |problem: String| {
        Err(TranslateError::at(&format!("link from {} to {target}", client.name), problem))
    };
    let named = drafts.iter().position(|draft| draft.name == target);
    let at =
        named.or_else(|| drafts.iter().position(|other| other.names().any(|name| name == target)));
    let Some(at) = at else {
        if !client.memberships.iter().any(|network| network.shared) {
            return error(format!(
                "{target} is not in this input. Put both on a shared network, such as an \
                 external one"
            ));
        }
        if !target.eq_ignore_ascii_case(alias) {
            return error(format!(
                "{target} is not in this input. Give it the network alias {alias}, and remove \
                 the link"
            ));
        }
        return Ok(());
    };
    if !client.shares_network_with(&drafts[at]) {
        return Ok(());
    }
    if let Err(problem) = check_network_alias(alias) {
        return error(problem);
    }
    if drafts[at].has_name_for(alias, client) {
        return Ok(());
    }
    if let Some(other) = drafts.iter().find(|other| other.has_name_for(alias, client)) {
        return error(format!(
            "{alias} already resolves to {}, and a link's alias applies to the whole network. \
             Choose another alias",
            other.name
        ));
    }
    let common: BTreeSet<String> =
        client.memberships.iter().map(|membership| membership.name.clone()).collect();
    for network in
        drafts[at].memberships.iter_mut().filter(|membership| common.contains(&membership.name))
    {
        network.aliases.insert(alias.into());
    }
    Ok(())
}

/// Returns a note for each app that `client` refers to but shares no network with.
fn unreachable_notes(drafts: &[AppDraft], client: &AppDraft) -> Vec<String> {
    let (mentioned, words) = (client.mentioned_ports(), client.words());
    let note = |server: &AppDraft| {
        let is_dependency = client.dependencies.contains(&server.id());
        let name = server.names().find(|name| {
            mentioned.contains_key(*name)
                || (is_dependency && words.contains(name.as_str()))
                || client.links.iter().any(|(target, _)| target == *name)
        })?;
        let (from, to) = (&client.name, &server.name);
        let reason = if client.is_host_network() {
            format!(
                "{from} uses the host's network. Publish the port of {to}, as in \
                 127.0.0.1:PORT:PORT, and connect to 127.0.0.1"
            )
        } else if server.is_host_network() {
            format!("{to} uses the host's network. Connect to the address of its node")
        } else {
            format!("{from} and {to} share no network")
        };
        Some(format!("{from} cannot resolve {name}, as in Docker, because {reason}"))
    };
    let is_apart = |server: &&AppDraft| {
        server.name != client.name && !client.is_isolated() && !client.shares_network_with(server)
    };
    drafts.iter().filter(is_apart).filter_map(note).collect()
}
