//! Validates networks and the settings that each network mode allows.

use super::{Violations, all_unique};
use crate::docker::Parameters;
use crate::model::{
    ATTACHMENTS_MAX, App, NETWORK_LABEL_ALIASES, NETWORK_LABEL_INTERNAL, Network,
    check_network_alias, check_network_name, network_aliases,
};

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

/// Checks a Docker parameter that selects a network or sets an alias.
pub(super) fn parameter(app: &App, parsed: &Parameters, path: &str, violations: &mut Violations) {
    let mode = if app.is_host_network() { "host" } else { "bridge" };
    for option in &parsed.networks {
        let name = &option.name;
        if !option.is_named() {
            let message = format!(
                "the app is on the {mode} network. Set the network in networks instead, as in \
                 [{{\"mode\": \"host\"}}]"
            );
            violations.require(name == mode || name == "default", path, message);
        } else if let Err(rule) = check_network_name(name) {
            violations.add(path, format!("the network name {name:?} {rule}"));
        } else if app.is_host_network() {
            let message = format!(
                "the host network cannot be combined with the network '{name}'. Use BRIDGE mode"
            );
            violations.add(path, message);
        }
    }
    let aliases = parsed.networks.iter().flat_map(|option| &option.aliases);
    for alias in aliases.chain(&parsed.network_aliases) {
        if let Err(message) = check_network_alias(alias) {
            violations.add(path, message);
        } else if !app.joins_networks() {
            let message = "an alias needs a network. Add the parameter network=NAME";
            violations.add(path, message);
        }
    }
}

/// Checks the entries of `networks` that the app did not have before.
pub(super) fn new_networks(old: Option<&App>, new: &App, violations: &mut Violations) {
    for (at, network) in new.networks.iter().enumerate() {
        let Network::Container { name: Some(name), labels } = network else { continue };
        if name.is_empty() || old.is_some_and(|old| old.networks.contains(network)) {
            continue;
        }
        let path = format!("/networks({at})");
        if let Err(rule) = check_network_name(name) {
            violations.add(format!("{path}/name"), rule);
        }
        violations.require(
            name != "host",
            format!("{path}/name"),
            "is reserved. For the host's network, use [{\"mode\": \"host\"}]",
        );
        for message in
            network_aliases(labels).iter().filter_map(|alias| check_network_alias(alias).err())
        {
            violations.add(format!("{path}/labels/{NETWORK_LABEL_ALIASES}"), message);
        }
        violations.require(
            labels
                .get(NETWORK_LABEL_INTERNAL)
                .is_none_or(|value| value == "true" || value == "false"),
            format!("{path}/labels/{NETWORK_LABEL_INTERNAL}"),
            "must be true or false",
        );
    }
    violations.require(
        new.networks.len() + new.docker_parameters().networks.len() <= ATTACHMENTS_MAX as usize,
        "/networks",
        format!("must have at most {ATTACHMENTS_MAX} networks"),
    );
}
