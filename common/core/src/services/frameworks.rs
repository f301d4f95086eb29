//! The entries of the service table for framework tasks that have a DNS name. They have no service ports.

use super::{Backend, Service, ServicePort, backend};
use crate::model::{AppId, Discovery, FrameworkId, OwnerId, State, Time};
use std::collections::BTreeMap;

/// Splits the key of an entry into the framework's path and `NAME.FRAMEWORK`.
pub(super) fn split(id: &AppId) -> Option<(AppId, &str)> {
    let OwnerId::Framework(rest) = id.owner() else { return None };
    rest.split_once('/').map(|(framework, host)| (FrameworkId::new(framework).path(), host))
}

/// Returns the entries of a framework. They depend only on its instances, whose changes are tracked.
pub(super) fn services(state: &State, id: &FrameworkId, now: Time) -> BTreeMap<AppId, Service> {
    let mut services: BTreeMap<AppId, Service> = BTreeMap::new();
    for task in state.framework(id).into_iter().flat_map(|framework| framework.tasks.values()) {
        let Some(discovery @ Discovery { host: Some(host), .. }) = task.discovery.as_deref() else {
            continue;
        };
        if let Some((container, _)) = state
            .instances
            .get(&task.instance_id)
            .and_then(|instance| backend(state, instance, now))
        {
            add(
                services.entry(AppId::new(format!("{}/{host}", id.path()))).or_default(),
                container,
                discovery,
            );
        }
    }
    services
}

/// Tasks with one name may list different ports, so the service has those of all.
fn add(service: &mut Service, container: Backend, discovery: &Discovery) {
    let mut numbers = vec![0; service.ports.len()];
    for port in &discovery.ports {
        let is_free = |at: &usize| {
            let known = &service.ports[*at];
            numbers[*at] == 0 && (&known.name, known.protocol) == (&port.name, port.protocol)
        };
        match (0..numbers.len()).find(is_free) {
            Some(at) => numbers[at] = port.number,
            None => {
                let (vips, options, http, clients, conflicts, networks, addresses) = <_>::default();
                let (name, protocol) = (port.name.clone(), port.protocol);
                service.ports.push(ServicePort {
                    name,
                    protocol,
                    number: 0,
                    vips,
                    options,
                    http,
                    clients,
                    conflicts,
                    networks,
                    addresses,
                });
                numbers.push(port.number);
            }
        }
    }
    service.backends.push(Backend { ports: numbers, overlay: None, ..container });
    service.backends.iter_mut().for_each(|backend| backend.ports.resize(service.ports.len(), 0));
}
