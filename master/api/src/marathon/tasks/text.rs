//! The text task list that haproxy-marathon-bridge reads (Marathon's contract, section 2.1.3).

use bramble_core::model::{App, PortMapping, State, Task, TaskState};
use bramble_core::services::closed_host_ports;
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
        let running: Vec<(&Task, Vec<u16>)> = state
            .instances_of(&app.id)
            .filter_map(|i| Some((i.task.as_ref()?, closed_host_ports(state, i))))
            .filter(|(t, _)| t.state == TaskState::Running && !state.is_unreachable(t))
            .collect();
        let ports = app.service_ports();
        if ports.is_empty() {
            line(
                &mut out,
                &name,
                " ",
                running.iter().map(|(t, _)| t.advertised_host().to_string()).collect(),
            );
        }
        for (index, port) in ports.iter().enumerate() {
            let addresses = running
                .iter()
                .filter_map(|(task, closed)| address(app, (task, closed), index, networks));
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

/// Returns a task's address for the service port at `index`, if any. A `closed` host port counts as
/// absent.
fn address(
    app: &App,
    (task, closed): (&Task, &[u16]),
    index: usize,
    networks: &[&str],
) -> Option<String> {
    let on_host = |at: usize| {
        let port = task.ports.get(at).filter(|port| !closed.contains(port))?;
        Some(format!("{}:{port}", task.advertised_host()))
    };
    if app.is_host_network() {
        return on_host(index);
    }
    let mappings = app.port_mappings();
    let mapping = mappings.get(index)?;
    // The task's ports contain only mappings with a host port.
    let at = mappings.iter().take(index).filter(|m| m.host_port.is_some()).count();
    mapping.host_port.and_then(|_| on_host(at)).or_else(|| {
        let ip = task.ip.as_deref().filter(|_| is_shown(app, mapping, networks))?;
        Some(format!("{ip}:{}", app.listen_ports(&task.ports).get(index)?))
    })
}

fn is_shown(app: &App, mapping: &PortMapping, networks: &[&str]) -> bool {
    let is_selected = |name: &String| networks.contains(&"*") || networks.contains(&name.as_str());
    if mapping.network_names.is_empty() {
        app.attachments().iter().any(|attachment| is_selected(&attachment.network))
    } else {
        mapping.network_names.iter().any(is_selected)
    }
}
