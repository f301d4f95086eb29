//! Finds the ports with which a new definition would take another app's clients, or get none.

use super::networks;
use super::ports::{self, PortExposure, transports};
use crate::model::{App, AppId, State};
use std::collections::BTreeSet;

/// A port number, and whether it is UDP.
type Port = (u16, bool);

/// The fixed ports that an app takes on the nodes.
#[derive(Default)]
struct FixedPorts {
    service: BTreeSet<Port>,
    host: BTreeSet<Port>,
}

impl FixedPorts {
    /// A load balancer on the host's network requires other apps' service ports on purpose.
    fn of(state: &State, app: &App) -> Self {
        if (app.is_host_network() && app.require_ports) || app.has_released_ports() {
            return Self::default();
        }
        let each = |(number, protocol)| transports(protocol).map(move |udp| (number, udp));
        let is_fixed = |(number, _): &Port| *number != 0;
        let served = ports::ports(app, &networks(state, app));
        let served = served.iter().filter(|port| port.options.open_to != PortExposure::Nobody);
        let mapped = app.port_mappings().iter().map(|port| (port.host_port, port.protocol));
        let endpoints = app.pod.iter().flat_map(|pod| pod.endpoints());
        let on_host = mapped.chain(endpoints.map(|(_, port)| (port.host_port, port.protocol)));
        let on_host = on_host.filter_map(|(number, protocol)| Some((number?, protocol)));
        Self {
            service: served
                .map(|port| (port.number, port.protocol))
                .flat_map(each)
                .filter(is_fixed)
                .collect(),
            host: on_host.flat_map(each).filter(is_fixed).collect(),
        }
    }
}

/// Returns a port that `app` does not have yet and that one of `others` uses, with that app's ID. Apps may share
/// a host port alone, because the scheduler then puts them on different nodes.
pub fn new_port_conflict<'a>(
    state: &State,
    app: &App,
    others: impl Iterator<Item = &'a App>,
) -> Option<(u16, &'a AppId)> {
    let old = state.apps.get(&app.id).map(|record| FixedPorts::of(state, &record.app));
    let (old, new) = (old.unwrap_or_default(), FixedPorts::of(state, app));
    let added = FixedPorts { service: &new.service - &old.service, host: &new.host - &old.host };
    if added.service.is_empty() && added.host.is_empty() {
        return None;
    }
    // The two apps of a blue-green deployment share their load balancer's port.
    let is_twin =
        |other: &App| [app, other].iter().all(|app| app.policy().has("HAPROXY_DEPLOYMENT_GROUP"));
    others.filter(|other| other.id != app.id && !other.is_stopped() && !is_twin(other)).find_map(
        |other| {
            let taken = FixedPorts::of(state, other);
            let nodes = app.confined_node().zip(other.confined_node());
            let is_apart = nodes.is_some_and(|(own, other)| own != other);
            let as_service = added.service.iter().filter(|port| taken.host.contains(port));
            let mut conflicts = added
                .service
                .union(&added.host)
                .filter(|port| taken.service.contains(port))
                .chain(as_service);
            let (number, _) = conflicts.find(|port| !(is_apart && new.host.contains(port)))?;
            Some((*number, &other.id))
        },
    )
}
