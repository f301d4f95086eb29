//! Normalizes the container and its port mappings from legacy and current fields.

use crate::rest::error::FieldError;
use crate::rest::update::{AppUpdate, ContainerUpdate, DiscoveryPort, DockerUpdate, Field};
use bramble_core::model::*;
use std::collections::BTreeMap;

/// Returns the container from the request, which replaces the base's entirely, or else the base's
/// container.
pub(super) fn resolve(
    update: &AppUpdate,
    base: Option<&App>,
    errors: &mut Vec<FieldError>,
) -> Option<Container> {
    let is_docker = update.container.given().is_some_and(|c| c.kind == ContainerKind::Docker);
    let discovery = update.ip_address.given().and_then(|ip| ip.discovery.as_ref());
    if is_docker && discovery.is_some() {
        let message = "ipAddress/discovery is not allowed for Docker containers";
        errors.push(FieldError::new("/ipAddress", message));
    }
    let container = match &update.container {
        Field::Given(requested) => Some(canonical(requested, errors)),
        Field::Absent => base.and_then(|b| b.container.clone()),
    };
    match discovery.filter(|ports| !ports.is_empty() && !is_docker) {
        Some(ports) => Some(with_discovery(container.unwrap_or_else(empty), ports, errors)),
        None => container,
    }
}

/// Returns the default container for an app that has a network but no container.
fn empty() -> Container {
    Container {
        kind: ContainerKind::Mesos,
        docker: None,
        port_mappings: None,
        volumes: Vec::new(),
        linux_info: None,
    }
}

fn canonical(update: &ContainerUpdate, errors: &mut Vec<FieldError>) -> Container {
    let legacy = update.docker.as_ref().and_then(|d| d.port_mappings.as_ref());
    let canonical = update.port_mappings.as_ref();
    let is_non_empty =
        |mappings: Option<&Vec<PortMapping>>| mappings.is_some_and(|m| !m.is_empty());
    if is_non_empty(legacy) && is_non_empty(canonical) {
        let message = "cannot specify both portMappings and docker.portMappings";
        errors.push(FieldError::new("/container", message));
    }
    let mappings = if is_non_empty(canonical) { canonical } else { legacy.or(canonical) };
    if let Some(docker) = &update.docker {
        reject_unsupported(update.kind, docker, errors);
    }
    Container {
        kind: update.kind,
        docker: update.docker.as_ref().map(image),
        port_mappings: mappings.cloned(),
        volumes: update.volumes.clone(),
        linux_info: update.linux_info.clone(),
    }
}

fn reject_unsupported(kind: ContainerKind, docker: &DockerUpdate, errors: &mut Vec<FieldError>) {
    let is_mesos = kind == ContainerKind::Mesos;
    let unsupported = [
        (docker.has_credential, "credential"),
        (is_mesos && docker.network.is_some(), "network"),
        (is_mesos && !docker.parameters.is_empty(), "parameters"),
        (is_mesos && docker.port_mappings.as_ref().is_some_and(|m| !m.is_empty()), "portMappings"),
    ];
    for (is_specified, key) in unsupported {
        if is_specified {
            errors.push(FieldError::new(format!("/container/docker/{key}"), "must be empty"));
        }
    }
}

fn image(docker: &DockerUpdate) -> DockerImage {
    DockerImage {
        image: docker.image.clone(),
        privileged: docker.privileged,
        force_pull: docker.force_pull,
        parameters: docker.parameters.clone(),
        pull_config_secret: docker.pull_config_secret.clone(),
    }
}

/// Converts `ipAddress.discovery.ports` to port mappings. These ports never have a host port.
fn with_discovery(
    mut container: Container,
    ports: &[DiscoveryPort],
    errors: &mut Vec<FieldError>,
) -> Container {
    if container.port_mappings.as_ref().is_some_and(|m| !m.is_empty()) {
        let message = "container.portMappings and ipAddress.discovery.ports must not both be set";
        errors.push(FieldError::new("/", message));
    }
    let mapping = |port: &DiscoveryPort| PortMapping {
        container_port: port.number,
        host_port: None,
        service_port: 0,
        protocol: port.protocol,
        name: Some(port.name.clone()),
        labels: port.labels.clone(),
        network_names: Vec::new(),
    };
    container.port_mappings = Some(ports.iter().map(mapping).collect());
    container
}

/// Removes the port mappings of an app on the host network. With `keep_explicit`, mappings that the
/// request sets together with `networks` are retained, so that `core::validate` can report them.
pub(super) fn drop_mappings(container: &mut Container, keep_explicit: bool) {
    if !(keep_explicit && container.port_mappings.as_ref().is_some_and(|m| !m.is_empty())) {
        container.port_mappings = None;
    }
}

/// Completes the port mappings of an app that is not on the host network. Adds a default mapping if
/// none are set, and one for each extra entry in `ports`. On a bridge network, every mapping gets a
/// host port.
pub(super) fn with_mappings(
    container: Option<Container>,
    is_bridge: bool,
    count: usize,
) -> Container {
    let mut container = container.unwrap_or_else(empty);
    let default = || PortMapping {
        container_port: 0,
        host_port: is_bridge.then_some(0),
        service_port: 0,
        protocol: Protocol::Tcp,
        name: None,
        labels: BTreeMap::new(),
        network_names: Vec::new(),
    };
    let mappings = container
        .port_mappings
        .get_or_insert_with(|| vec![PortMapping { name: Some("default".into()), ..default() }]);
    while mappings.len() < count {
        mappings.push(default());
    }
    if is_bridge {
        for mapping in mappings {
            mapping.host_port = mapping.host_port.or(Some(0));
        }
    }
    container
}
