//! Validates networks and the settings that each network mode allows.

use super::{Violations, all_unique};
use crate::model::{App, ContainerKind, Network};

pub(super) fn check(app: &App, violations: &mut Violations) {
    let count =
        |predicate: fn(&Network) -> bool| app.networks.iter().filter(|n| predicate(n)).count();
    let hosts = count(|n| matches!(n, Network::Host));
    let bridges = count(|n| matches!(n, Network::Bridge));
    let containers = count(|n| matches!(n, Network::Container { .. }));
    let is_one_kind = (hosts <= 1 && bridges == 0 && containers == 0)
        || (hosts == 0 && bridges <= 1 && containers == 0)
        || (hosts == 0 && bridges == 0);
    violations.require(
        is_one_kind && !app.networks.is_empty(),
        "/networks",
        "Must specify either a single host network, single bridge network, or else 1-to-n \
         container networks",
    );
    let names: Vec<Option<&String>> = app
        .networks
        .iter()
        .filter_map(|n| match n {
            Network::Container { name, .. } => Some(name.as_ref()),
            _ => None,
        })
        .collect();
    violations.require(
        names.iter().all(|n| n.is_some_and(|n| !n.is_empty())),
        "/networks",
        "Network name must be specified when container network is selected.",
    );
    violations.require(all_unique(names), "/networks", "Duplicate networks are not allowed");
    let is_docker = app.container.as_ref().is_some_and(|c| c.kind == ContainerKind::Docker);
    violations.require(
        !(is_docker && containers > 1),
        "/networks",
        "may only specify a single container network when using the Docker container engine",
    );
    violations.require(
        hosts == 0 || app.port_mappings().is_empty(),
        "/",
        "portMappings are not allowed with host-networking",
    );
    violations.require(
        bridges + containers == 0 || app.port_definitions.is_empty(),
        "/",
        "portDefinitions are only allowed with host-networking",
    );
}

/// Checks that the network names of the port at `path` belong to the app and are unambiguous.
pub(super) fn named(
    app: &App,
    names: &[String],
    host_port: Option<u16>,
    path: &str,
    violations: &mut Violations,
) {
    let container_network = |network: &'_ Network| match network {
        Network::Container { name, .. } => name.clone(),
        _ => None,
    };
    let networks: Vec<String> = app.networks.iter().filter_map(container_network).collect();
    for (k, name) in names.iter().enumerate() {
        violations.require(
            networks.contains(name),
            format!("{path}/networkNames({k})"),
            format!("must be one of: {}", networks.join(", ")),
        );
    }
    violations.require(
        networks.len() <= 1 || host_port.is_none() || names.len() == 1,
        path,
        "networkNames must be a single item list when hostPort is specified and more than 1 \
         container network is defined",
    );
}
