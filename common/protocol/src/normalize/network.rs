//! Normalizes networks and ports, converting legacy fields to the current format (Marathon's
//! contract, section 4).

use super::container;
use crate::rest::error::FieldError;
use crate::rest::update::{AppUpdate, DockerNetwork, NetworkMode, NetworkUpdate};
use bramble_core::docker::{NetworkOption, Parameters};
use bramble_core::model::*;
use std::collections::BTreeMap;

/// The network name in `ipAddress` that selects the agent's bridge (Marathon's
/// `mesos_bridge_name`).
const BRIDGE_NAME: &str = "mesos-bridge";

/// The normalized networks, container and ports of an app.
pub(super) struct Networking {
    pub networks: Vec<Network>,
    pub container: Option<Container>,
    pub port_definitions: Vec<PortDefinition>,
}

/// The syntax that the request uses for its networks.
#[derive(Clone, Copy, PartialEq, Eq)]
enum NetworkSyntax {
    /// `networks`.
    Canonical,
    /// `container.docker.network` or `ipAddress`.
    Legacy,
    /// The request does not specify a network.
    Unspecified,
}

pub(super) fn resolve(
    update: &AppUpdate,
    base: Option<&App>,
    errors: &mut Vec<FieldError>,
) -> Networking {
    reject_conflicting_fields(update, errors);
    let (syntax, requested) = requested_networks(update, errors);
    let networks = requested
        .or_else(|| base.map(|b| b.networks.clone()))
        .unwrap_or_else(|| vec![Network::Host]);
    let is_host = networks.iter().all(|n| matches!(n, Network::Host));
    let definitions = definitions(update);
    let is_canonical = syntax == NetworkSyntax::Canonical
        || (syntax == NetworkSyntax::Unspecified && base.is_some());
    if !is_host && is_canonical && update.port_definitions.given().is_some_and(|d| !d.is_empty()) {
        let message = "portDefinitions are only allowed with host-networking";
        errors.push(FieldError::new("/portDefinitions", message));
    }
    let container = container::resolve(update, base, errors).map(|mut container| {
        if is_host {
            let keep_explicit =
                syntax == NetworkSyntax::Canonical && update.container.is_specified();
            container::drop_mappings(&mut container, keep_explicit);
        }
        container
    });
    let container = if is_host {
        container
    } else {
        let is_bridge = networks.contains(&Network::Bridge);
        let port_count = definitions.as_ref().map_or(0, Vec::len);
        Some(container::with_mappings(container, is_bridge, port_count))
    };
    let port_definitions = match definitions {
        _ if !is_host => Vec::new(),
        Some(definitions) => definitions,
        None => match base.filter(|b| b.is_host_network()) {
            Some(base) => base.port_definitions.clone(),
            None => vec![default_definition()],
        },
    };
    Networking { networks, container, port_definitions }
}

fn reject_conflicting_fields(update: &AppUpdate, errors: &mut Vec<FieldError>) {
    let docker = update.container.given().and_then(|c| c.docker.as_ref());
    let has_networks = update.networks.given().is_some_and(|n| !n.is_empty());
    let mut reject_if = |condition: bool, path: &str, message: &str| {
        if condition {
            errors.push(FieldError::new(path, message));
        }
    };
    reject_if(
        has_networks && docker.is_some_and(|d| d.network.is_some()),
        "/",
        "must not specify both container.docker.network and networks",
    );
    reject_if(
        has_networks && update.ip_address.is_specified(),
        "/",
        "cannot mix deprecated and canonical network APIs",
    );
    // Ignore an empty list if the other list is set, because typed clients send both.
    let ports = update.ports.given().filter(|ports| !ports.is_empty());
    let definitions = update.port_definitions.given().filter(|d| !d.is_empty());
    let has_ports = ports.is_some() || definitions.is_some();
    reject_if(
        update.ip_address.is_specified() && has_ports,
        "/",
        "cannot specify both an IP address and port",
    );
    if let (Some(ports), Some(definitions)) = (ports, definitions) {
        reject_if(
            !ports.iter().eq(definitions.iter().map(|d| &d.port)),
            "/",
            "cannot specify both ports and port definitions",
        );
    }
    let mut fixed: Vec<u16> = ports.into_iter().flatten().copied().filter(|p| *p != 0).collect();
    let count = fixed.len();
    fixed.sort_unstable();
    fixed.dedup();
    reject_if(fixed.len() != count, "/ports", "ports must be unique");
}

/// Returns the networks in the request and the syntax that it uses.
fn requested_networks(
    update: &AppUpdate,
    errors: &mut Vec<FieldError>,
) -> (NetworkSyntax, Option<Vec<Network>>) {
    if let Some(networks) = update.networks.given().filter(|n| !n.is_empty()) {
        let networks = networks.iter().enumerate().map(|(i, n)| canonical(i, n, errors)).collect();
        return (NetworkSyntax::Canonical, Some(networks));
    }
    let ip = update.ip_address.given();
    let docker = update.container.given().and_then(|c| c.docker.as_ref());
    let container = || Network::Container {
        name: ip.and_then(|ip| ip.network_name.clone()).or_else(|| parameter_network(update)),
        labels: ip.map(|ip| ip.labels.clone()).unwrap_or_default(),
    };
    let network = match (docker.and_then(|d| d.network), ip) {
        (Some(DockerNetwork::Bridge), _) => Network::Bridge,
        (Some(DockerNetwork::Host), _) => Network::Host,
        (Some(DockerNetwork::User), _) => container(),
        (Some(DockerNetwork::None), _) => {
            let message = "network mode NONE is not supported: use BRIDGE, HOST or USER";
            errors.push(FieldError::new("/container/docker/network", message));
            return (NetworkSyntax::Legacy, None);
        }
        (None, Some(ip)) if ip.network_name.as_deref() == Some(BRIDGE_NAME) => Network::Bridge,
        (None, Some(_)) => container(),
        (None, None) if parameter_network(update).is_some() => Network::Bridge,
        (None, None) => return (NetworkSyntax::Unspecified, None),
    };
    (NetworkSyntax::Legacy, Some(vec![network]))
}

/// Returns the first network that a Docker parameter names.
fn parameter_network(update: &AppUpdate) -> Option<String> {
    let docker = update.container.given()?.docker.as_ref()?;
    let parsed = Parameters::of(&docker.parameters);
    parsed.networks.into_iter().find(NetworkOption::is_named).map(|option| option.name)
}

fn canonical(index: usize, network: &NetworkUpdate, errors: &mut Vec<FieldError>) -> Network {
    let has_name = network.name.as_ref().is_some_and(|n| !n.is_empty());
    let has_labels = !network.labels.is_empty();
    let mut reject_if = |condition: bool, message: &str| {
        if condition {
            errors.push(FieldError::new(format!("/networks({index})"), message));
        }
    };
    match network.mode {
        NetworkMode::Host => {
            reject_if(has_name || has_labels, "Host networks may not have names or labels");
            Network::Host
        }
        NetworkMode::Bridge => {
            reject_if(has_name, "Bridge networks may not have names");
            // Its labels are for Mesos plugins, which bramble does not have.
            Network::Bridge
        }
        NetworkMode::Container => {
            Network::Container { name: network.name.clone(), labels: network.labels.clone() }
        }
    }
}

/// Returns the port definitions in the request, from `portDefinitions` or the legacy `ports`.
fn definitions(update: &AppUpdate) -> Option<Vec<PortDefinition>> {
    let to_definition = |&port: &u16| PortDefinition {
        port,
        protocol: Protocol::Tcp,
        name: None,
        labels: BTreeMap::new(),
    };
    let legacy: Option<Vec<PortDefinition>> =
        update.ports.given().map(|ports| ports.iter().map(to_definition).collect());
    let canonical = update.port_definitions.given().cloned();
    match (canonical, legacy) {
        (Some(canonical), Some(legacy)) if canonical.is_empty() => Some(legacy),
        (canonical, legacy) => canonical.or(legacy),
    }
}

/// Returns the default port definition for an app on the host network that defines no ports.
fn default_definition() -> PortDefinition {
    PortDefinition {
        port: 0,
        protocol: Protocol::Tcp,
        name: Some("default".into()),
        labels: BTreeMap::new(),
    }
}
