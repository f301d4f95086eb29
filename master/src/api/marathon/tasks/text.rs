//! The text task list that haproxy-marathon-bridge reads (Marathon's contract, section 2.1.3).

use bramble_core::model::{App, Network, PortMapping, State, Task, TaskState};
use std::fmt::Write;

/// Renders one line per app and service port, with the name, the port and the addresses of running
/// tasks. Container addresses are shown for the networks in `containerNetworks`; `*` selects all
/// networks.
pub(super) fn list<'a>(
    state: &State,
    apps: impl Iterator<Item = &'a App>,
    networks: &[&str],
) -> String {
    let mut out = String::new();
    for app in apps {
        let name = app.id.safe();
        let running: Vec<&Task> = state
            .instances_of(&app.id)
            .filter_map(|i| i.task.as_ref())
            .filter(|t| t.state == TaskState::Running && !state.is_unreachable(t))
            .collect();
        let ports = app.service_ports();
        if ports.is_empty() {
            line(
                &mut out,
                &name,
                " ",
                running.iter().map(|t| t.advertised_host().to_string()).collect(),
            );
        }
        for (index, port) in ports.iter().enumerate() {
            let addresses = running.iter().filter_map(|task| address(app, task, index, networks));
            let addresses = addresses.collect();
            line(&mut out, &name, &port.to_string(), addresses);
        }
    }
    out
}

fn line(out: &mut String, name: &str, port: &str, mut addresses: Vec<String>) {
    addresses.sort();
    // Writing to a String cannot fail.
    let _ = write!(out, "{name}\t{port}\t");
    for address in addresses {
        let _ = write!(out, "{address}\t");
    }
    out.push('\n');
}

/// Returns a task's address for the service port at `index`, if any.
fn address(app: &App, task: &Task, index: usize, networks: &[&str]) -> Option<String> {
    let mappings = app.port_mappings();
    if app.is_host_network() {
        return host_port(task, index);
    }
    match mappings.get(index) {
        Some(mapping) if mapping.host_port.is_none() => {
            let ip = task.ip.as_deref().filter(|_| is_shown(app, mapping, networks))?;
            Some(format!("{ip}:{}", mapping.container_port))
        }
        // The task's ports contain only mappings with a host port.
        _ => host_port(task, mappings.iter().take(index).filter(|m| m.host_port.is_some()).count()),
    }
}

fn is_shown(app: &App, mapping: &PortMapping, networks: &[&str]) -> bool {
    let app_networks = app.networks.iter().filter_map(|network| match network {
        Network::Container { name, .. } => name.as_deref(),
        _ => None,
    });
    let network_names: Vec<&str> = match mapping.network_names.is_empty() {
        true => app_networks.collect(),
        false => mapping.network_names.iter().map(String::as_str).collect(),
    };
    network_names.iter().any(|name| networks.contains(&"*") || networks.contains(name))
}

fn host_port(task: &Task, index: usize) -> Option<String> {
    Some(format!("{}:{}", task.advertised_host(), task.ports.get(index)?))
}
