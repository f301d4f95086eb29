//! Allocates service ports: cluster-wide unique port numbers by which load balancers identify an
//! app.

use crate::command::Rejection;
use crate::model::{App, AppId, State};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The first automatically assigned service port (Marathon's `local_port_min`).
pub const SERVICE_PORT_BEGIN: u16 = 10_000;
/// The last automatically assigned service port (Marathon's `local_port_max`).
pub const SERVICE_PORT_END: u16 = 20_000;

/// Assigns a number to every service port that is 0: the app's previous number at that index,
/// otherwise the lowest unused number. `changed` holds the command's apps, with `None` for removed
/// apps.
pub(super) fn assign(
    state: &State,
    changed: &mut BTreeMap<AppId, Option<Arc<App>>>,
) -> Result<(), Rejection> {
    // Collect all existing numbers before allocating new ones.
    for (id, app) in changed.iter_mut() {
        let Some(app) = app else { continue };
        if !app.service_ports().contains(&0) {
            continue;
        }
        let previous = state.apps.get(id).map(|r| r.app.service_ports()).unwrap_or_default();
        retain_previous_ports(Arc::make_mut(app), &previous);
    }
    let requested = changed.values().flatten().flat_map(|app| app.service_ports());
    if !requested.clone().any(|port| port == 0) {
        return Ok(());
    }
    let others = state.apps.iter().filter(|(id, _)| !changed.contains_key(*id));
    let others = others.flat_map(|(_, record)| record.app.service_ports());
    let used: BTreeSet<u16> = requested.chain(others).collect();
    let mut free = (SERVICE_PORT_BEGIN..=SERVICE_PORT_END).filter(|port| !used.contains(port));
    for app in changed.values_mut().flatten().filter(|app| app.service_ports().contains(&0)) {
        for port in service_port_fields(Arc::make_mut(app)).into_iter().filter(|p| **p == 0) {
            *port = free.next().ok_or(Rejection::ServicePortsExhausted {
                begin: SERVICE_PORT_BEGIN,
                end: SERVICE_PORT_END,
            })?;
        }
    }
    Ok(())
}

fn retain_previous_ports(app: &mut App, previous: &[u16]) {
    let mut used: BTreeSet<u16> = app.service_ports().into_iter().collect();
    for (port, previous) in service_port_fields(app).into_iter().zip(previous) {
        if *port == 0 && used.insert(*previous) {
            *port = *previous;
        }
    }
}

/// The fields of an app that hold its service ports, in definition order.
fn service_port_fields(app: &mut App) -> Vec<&mut u16> {
    if app.is_host_network() {
        return app.port_definitions.iter_mut().map(|p| &mut p.port).collect();
    }
    app.container
        .iter_mut()
        .filter_map(|c| c.port_mappings.as_mut())
        .flatten()
        .map(|m| &mut m.service_port)
        .collect()
}
