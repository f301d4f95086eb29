//! The service table: where the tasks of each app can be reached. Every node has a copy, from which
//! it serves DNS. No IO happens here.

mod builder;
mod cluster_network;
mod conflicts;
mod dns;
mod exposure;
mod forward_auth;
mod frameworks;
pub(crate) mod hosts;
mod http;
mod members;
mod middleware;
mod ports;
mod published;
mod topology;
mod traffic_split;

pub use crate::cidr::Cidr;
pub use crate::fingerprint::fingerprint;
pub use crate::model::Balance;
pub use builder::TableBuilder;
pub use cluster_network::{ClusterNetwork, OverlayNode, cluster_network};
pub use conflicts::new_port_conflict;
pub use dns::{DnsAnswer, DnsClient, DnsQuery, NAME_SERVER, NetworkTask};
pub use dns::{DnsRecords, SrvTarget, ZONE, dns_label, label_of, name_of};
pub use exposure::{
    closed_host_ports, has_open_private_port, published_service_ports, unenforced_restriction,
};
pub use forward_auth::ForwardAuth;
pub use http::{
    AcmeChallenge, ExternalHost, HttpRoute, HttpRoutes, HttpUser, RouteBackend, RouteEntry,
};
pub use members::{Member, MemberGroup, Members, ServiceAddress};
pub use middleware::{MiddlewareError, middleware_name, traefik_list};
pub(crate) use ports::has_route_for;
pub use ports::routes;
pub use ports::{PortExposure, PortOptions, VIP_RANGE, Vip};
pub(crate) use ports::{bound_addresses, can_be_woken, restricted_host_ports};
pub use topology::{ServedPort, Topology};

use crate::model::{
    AgentId, App, AppId, Goal, Instance, Protocol, State, Task, TaskId, TaskState, Time,
};
use ::core::net::{IpAddr, Ipv4Addr, SocketAddr};
use ports::PortOwners;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use traffic_split::Versioned;

/// The services of a cluster, and the addresses of its nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceTable {
    pub services: BTreeMap<AppId, Arc<Service>>,
    pub nodes: Arc<Vec<NodeAddress>>,
    /// Set while a certificate order is pending.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub proof: Option<AcmeChallenge>,
    /// The apps, pods and jobs that are on networks.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub members: Members,
    #[serde(default)]
    pub cluster: Arc<ClusterNetwork>,
}

/// A node whose address is known.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeAddress {
    pub name: String,
    pub ip: IpAddr,
    pub agent: bool,
    pub master: bool,
    /// Whether the node is the leader.
    #[serde(rename = "leads")]
    pub is_leader: bool,
}

/// An app or a pod, as its clients see it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Service {
    /// In the order of the tasks' ports.
    pub ports: Vec<ServicePort>,
    /// The running tasks, oldest id first.
    pub backends: Vec<Backend>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServicePort {
    pub name: Option<String>,
    pub protocol: Protocol,
    /// Marathon's `servicePort`; 0 for pods, which have none.
    pub number: u16,
    /// Additional ports from DC/OS VIP labels.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub vips: Vec<Vip>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub options: PortOptions,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub http: Option<Arc<HttpRoute>>,
    /// The networks outside the cluster that may connect; empty: all.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub clients: Vec<String>,
    /// Port numbers that an older app already uses, with that app.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[serde(rename = "taken")]
    pub conflicts: BTreeMap<u16, AppId>,
    /// The networks that the app joins. If there are any, only their members can use its VIPs, and
    /// a restricted port does not accept containers or other nodes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub networks: Vec<String>,
    /// If there are any, the port is served only at these addresses, to all clients. `options` then admit only the
    /// cluster, which closes the task's host port, and the port on gateways that do not know this field.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub addresses: Vec<Ipv4Addr>,
}

fn is_default(options: &PortOptions) -> bool {
    *options == PortOptions::default()
}

/// A running task.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Backend {
    pub task_id: TaskId,
    /// The address of the task's node.
    pub ip: IpAddr,
    /// The task's host port for each port of the service; 0 if it has none or it is closed.
    pub ports: Vec<u16>,
    pub readiness: Readiness,
    /// The task's share of connections, relative to the app's other tasks.
    #[serde(default = "one", skip_serializing_if = "is_one")]
    pub weight: u32,
    /// Set if the task is on a network.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub overlay: Option<OverlayBackend>,
}

/// Where gateways reach a task through the overlay.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OverlayBackend {
    pub address: Ipv4Addr,
    /// The task's own port for each port of the service; 0 if it has none.
    pub ports: Vec<u16>,
}

fn one() -> u32 {
    1
}

fn is_one(weight: &u32) -> bool {
    *weight == 1
}

/// Whether a task may receive traffic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Readiness {
    /// The task is running, but its checks have not passed yet or are failing.
    Starting,
    Ready,
    /// The task is about to be stopped.
    Draining,
}

impl Service {
    /// Returns the backends that receive traffic: the ready ones or, if there are none, all running
    /// ones, unless clients can wait for a ready one.
    pub fn serving(&self) -> impl Iterator<Item = &Backend> {
        self.serving_among(|_| true)
    }

    /// Like [`Service::serving`], as if the service had only the backends that are `usable`.
    pub fn serving_among(
        &self,
        usable: impl Fn(&Backend) -> bool + Copy,
    ) -> impl Iterator<Item = &Backend> {
        let backends = self.backends.iter().filter(move |backend| usable(backend));
        let ready = backends.clone().any(|backend| backend.readiness == Readiness::Ready);
        let awaits_checks = self.ports.iter().any(|port| port.options.awaits_checks);
        let wakes = self.wakes();
        backends.filter(move |backend| match backend.readiness {
            Readiness::Ready => true,
            Readiness::Starting => !ready && !awaits_checks,
            Readiness::Draining => !ready && !wakes,
        })
    }

    /// Returns whether gateways hold clients until an instance runs (scale to zero).
    pub fn wakes(&self) -> bool {
        self.ports.iter().any(|port| port.options.wakes)
    }
}

/// Returns an app's backends at `now`, and the next time at which they change even if the state does
/// not.
fn backends(state: &State, id: &AppId, now: Time) -> (Vec<Backend>, Option<Time>) {
    let mut next: Option<Time> = None;
    let mut tasks: Vec<Versioned> = Vec::new();
    for instance in state.instances_of(id) {
        if let Some((backend, ready_at)) = backend(state, instance, now) {
            next = next.into_iter().chain(ready_at).min();
            tasks.push((backend, state.is_current(instance)));
        }
    }
    if let (Some(rollout), Some(record)) = (state.staged_rollout(id), state.apps.get(id))
        && !tasks.is_empty()
    {
        traffic_split::weigh(&record.app, rollout, &mut tasks);
    }
    (tasks.into_iter().map(|(task, _)| task).collect(), next)
}

/// Returns an app's ports, with the apps that won any port conflicts.
pub fn ports_of(state: &State, id: &AppId) -> Vec<ServicePort> {
    let all = all_ports(state);
    let mut ports = all.get(id).cloned().unwrap_or_default();
    let owners = PortOwners::of(state, &all);
    ports.iter_mut().for_each(|port| port.conflicts = owners.taken(id, port));
    ports
}

fn all_ports(state: &State) -> BTreeMap<AppId, Vec<ServicePort>> {
    let apps = state.apps.iter();
    apps.map(|(id, record)| (id.clone(), exposure::served_ports(state, &record.app))).collect()
}

fn networks(state: &State, app: &App) -> Vec<String> {
    state.attachments_of(app).into_iter().map(|attachment| attachment.network).collect()
}

/// Returns the backend for a running task and, if it is only waiting out its minimum run time, the
/// time at which it becomes ready.
fn backend(state: &State, instance: &Instance, now: Time) -> Option<(Backend, Option<Time>)> {
    let task = instance.task.as_ref().filter(|task| task.state == TaskState::Running)?;
    if state.is_unreachable(task) {
        return None;
    }
    // A node without a network is disconnected, and reaches its tasks on loopback.
    let ip = address(state, &task.agent_id).unwrap_or(Ipv4Addr::LOCALHOST.into());
    let (readiness, ready_at) = readiness(state, instance, task, now);
    let (ports, own_ports) = backend_ports(state, instance, task);
    let overlay =
        instance.address.map(|task| OverlayBackend { address: task.address, ports: own_ports });
    Some((Backend { task_id: task.id.clone(), ip, ports, readiness, weight: 1, overlay }, ready_at))
}

/// Returns a task's host ports and, if it is on a network, its own ports. Both are in the order of
/// the current definition, with 0 for ports that the task was started without.
fn backend_ports(state: &State, instance: &Instance, task: &Task) -> (Vec<u16>, Vec<u16>) {
    let (Some(record), Some(app)) = (state.apps.get(&instance.app_id), state.app_of(instance))
    else {
        return (task.ports.clone(), Vec::new());
    };
    // Only labels and sizes differ between versions that share their tasks.
    let is_current = record.app.tasks_since() == app.tasks_since();
    let (app, on_overlay) =
        (if is_current { &record.app } else { app }, instance.address.is_some());
    if is_current && !on_overlay {
        return (task.ports.clone(), Vec::new());
    }
    let started = ports::indexed_ports(app, &networks(state, app));
    let positions: Vec<Option<usize>> = if is_current {
        (0..started.len()).map(Some).collect()
    } else {
        let current = ports::ports(&record.app, &networks(state, &record.app));
        let position = |port: &ServicePort| {
            let is_same = |(_, other): &(usize, ServicePort)| {
                (port.number != 0 && port.number == other.number)
                    || (port.name.is_some() && port.name == other.name)
                    || port.vips.iter().any(|vip| other.vips.contains(vip))
            };
            // The app has a single port, whose number has changed.
            let only = (current.len() == 1 && started.len() == 1).then_some(0);
            started.iter().position(is_same).or(only)
        };
        current.iter().map(position).collect()
    };
    let listen_ports = app.listen_ports(&task.ports);
    let port_pair = |at: usize| {
        let (index, port) = started.get(at)?;
        let host_port = task.ports.get(at).filter(|_| !(on_overlay && port.is_restricted()));
        Some((host_port.copied().unwrap_or(0), listen_ports.get(*index).copied().unwrap_or(0)))
    };
    positions.into_iter().map(|at| at.and_then(port_pair).unwrap_or_default()).unzip()
}

/// Returns the overlay address of a task's first port, if it has no open host port for it.
pub fn private_first_port(state: &State, instance: &Instance, task: &Task) -> Option<SocketAddr> {
    let address = instance.address?.address;
    let (host_ports, own_ports) = backend_ports(state, instance, task);
    (*host_ports.first()? == 0).then_some((address, *own_ports.first()?).into())
}

/// Returns the advertised IP address of an agent, if it has reported one.
pub fn address(state: &State, agent_id: &AgentId) -> Option<IpAddr> {
    state.agents.get(agent_id)?.reach.ip.parse().ok()
}

fn readiness(
    state: &State,
    instance: &Instance,
    task: &Task,
    now: Time,
) -> (Readiness, Option<Time>) {
    if instance.goal != Goal::Running {
        return (Readiness::Draining, None);
    }
    // A task is judged by the checks that it was started with.
    let ready = state.app_of(instance).filter(|app| app.is_ready(task));
    let ready_at = ready.and_then(|app| state.proven_at(app, task));
    match ready_at {
        Some(at) if at <= now => (Readiness::Ready, None),
        later => (Readiness::Starting, later),
    }
}

#[cfg(test)]
mod tests;
