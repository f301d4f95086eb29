//! The part of the service table that a restricted agent gets.

use super::hosts::hosts;
use super::{HttpRoute, MemberGroup, Service, ServicePort, ServiceTable};
use crate::model::{AgentId, App, Published};
use std::collections::BTreeSet;
use std::sync::Arc;

impl Published {
    pub fn includes(&self, app: &App) -> bool {
        !hosts(app).is_disjoint(&self.hosts)
            || app.service_ports().iter().any(|port| self.ports.contains(port))
    }

    /// Returns what the node serves of a port, if anything.
    pub(super) fn narrow(&self, port: &ServicePort) -> Option<ServicePort> {
        // Such a node is on another network, where the address of an external host may belong to anyone.
        let own = port.http.as_deref().filter(|route| route.external_host().is_none());
        let route = own.map(|route| HttpRoute {
            hosts: route.hosts.iter().filter(|host| self.hosts.contains(*host)).cloned().collect(),
            ..route.clone()
        });
        let has_number =
            self.ports.contains(&port.number) && !port.conflicts.contains_key(&port.number);
        let narrowed = ServicePort {
            number: if has_number { port.number } else { 0 },
            http: route.filter(|route| !route.hosts.is_empty()).map(Arc::new),
            vips: Vec::new(),
            conflicts: [].into(),
            ..port.clone()
        };
        narrowed.is_published().then_some(narrowed)
    }

    fn service(&self, service: &Service) -> Option<Service> {
        let narrowed = service
            .ports
            .iter()
            .enumerate()
            .filter_map(|(index, port)| Some((index, self.narrow(port)?)));
        let (indexes, ports): (Vec<_>, Vec<_>) = narrowed.unzip();
        let mut backends = (!ports.is_empty()).then(|| service.backends.clone())?;
        for backend in &mut backends {
            for numbers in
                backend.overlay.iter_mut().map(|task| &mut task.ports).chain([&mut backend.ports])
            {
                *numbers =
                    indexes.iter().map(|index| numbers.get(*index).copied().unwrap_or(0)).collect();
            }
        }
        Some(Service { ports, backends })
    }
}

impl ServiceTable {
    /// Keeps the published services, and the members of the networks on which the node has tasks.
    pub fn restricted_to(&self, id: &AgentId) -> ServiceTable {
        let ServiceTable { services, nodes: _, proof, members, cluster } = self;
        let mut table =
            ServiceTable { proof: proof.clone(), cluster: cluster.clone(), ..<_>::default() };
        let own = Arc::make_mut(&mut table.cluster);
        own.cluster_address = None;
        own.restricted
            .iter_mut()
            .filter(|(other, _)| *other != id)
            .for_each(|(_, published)| *published = <_>::default());
        let Some(published) = cluster.restricted.get(id) else { return table };
        table.services = services
            .iter()
            .filter_map(|(id, service)| Some((id.clone(), published.service(service)?.into())))
            .collect();
        let is_local = |group: &&MemberGroup| {
            group
                .tasks
                .iter()
                .any(|task| cluster.node_of(task.address).is_some_and(|node| node.id == *id))
        };
        let local = members.values().flat_map(|groups| groups.iter()).filter(is_local);
        let networks =
            BTreeSet::from_iter(local.flat_map(|group| &group.attachments).map(|on| &on.network));
        for (app, groups) in members {
            let mut groups = groups.to_vec();
            // Forward authentication finds its server by these names.
            if !table.services.contains_key(app) {
                groups.iter_mut().for_each(|group| {
                    group.attachments.retain(|on| networks.contains(&on.network))
                });
            }
            groups.retain(|group| !group.attachments.is_empty());
            table.members.extend((!groups.is_empty()).then(|| (app.clone(), groups.into())));
        }
        table
    }
}
