//! The replicated state of the overlay: networks, the cluster range, and each node's subnet.

use crate::model::{
    AgentId, App, AppId, Attachment, Ineligibility, Instance, Ipv4Cidr, State, Time,
};
use ::core::net::{IpAddr, Ipv4Addr};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of networks.
pub const NETWORKS_MAX: u32 = 10_000;
/// The prefix lengths that the cluster range may have.
pub const NETWORK_RANGE_PREFIXES: ::core::ops::RangeInclusive<u8> = 8..=24;
/// The cluster uses the first of these ranges that overlaps no network of its nodes. They avoid the
/// defaults of Docker, Kubernetes, k3s, Tailscale and bramble's own bridges.
const DEFAULT_RANGES: [Ipv4Cidr; 3] = [
    Ipv4Cidr::new(Ipv4Addr::new(10, 176, 0, 0), 12),
    Ipv4Cidr::new(Ipv4Addr::new(10, 112, 0, 0), 12),
    Ipv4Cidr::new(Ipv4Addr::new(198, 18, 0, 0), 15),
];

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Overlay {
    /// When the cluster's feature level gained networks. Apps that were deployed earlier stay on
    /// their nodes' bridges until they are redeployed.
    pub since: Option<Time>,
    pub networks: BTreeMap<String, NetworkRecord>,
    /// The cluster range; `None` until it is first needed.
    pub range: Option<Ipv4Cidr>,
    pub subnets: BTreeMap<AgentId, NodeSubnet>,
    /// Until this time, nodes set up tunnels even if they do not need them, in order to test them.
    pub check_until: Time,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NetworkRecord {
    pub created_at: Time,
    /// The network gives no access to the outside.
    pub internal: bool,
    pub labels: BTreeMap<String, String>,
    pub origin: NetworkOrigin,
}

/// How a network was created.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum NetworkOrigin {
    #[default]
    User,
    FirstUse,
    /// By an app of this Compose project. The network is removed with its last app.
    Project(String),
}

/// A node's part of the cluster range.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeSubnet {
    pub cidr: Ipv4Cidr,
    /// Where the search for a free address starts. Addresses are allocated round-robin, because
    /// clients may still have a released address in their caches.
    pub next: u32,
}

/// How packets travel between nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum OverlayTransport {
    #[default]
    WireGuard,
    /// Unencrypted routing between nodes on one link.
    Plain,
}

/// The data that other nodes need to open a tunnel to an agent's node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TunnelEndpoint {
    /// The X25519 public key.
    pub public_key: [u8; 32],
    pub port: u16,
    /// The address from which the leader saw the agent connect, if it is not the advertised one.
    pub observed_ip: Option<IpAddr>,
    /// The networks that the host had routes to when its session began.
    pub host_networks: Vec<Ipv4Cidr>,
}

/// A task's address, and the subnet of its node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OverlayAddress {
    pub address: Ipv4Addr,
    pub subnet: Ipv4Cidr,
}

impl NetworkRecord {
    /// Returns whether the app belongs to the Compose project that owns the network.
    pub fn is_defined_by(&self, app: &App) -> bool {
        let project = app.policy().project();
        matches!(&self.origin, NetworkOrigin::Project(owner) if Some(owner.as_str()) == project)
    }
}

impl Overlay {
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

/// Returns the prefix length of node subnets. The default range has 1,024 subnets of 1,021 tasks.
pub fn node_prefix(range: Ipv4Cidr) -> u8 {
    match range.prefix() {
        ..=14 => 22,
        15..=20 => 24,
        longer => longer.saturating_add(4),
    }
}

impl State {
    /// Returns the networks that new tasks of a definition join. The list is empty if they use the
    /// host's network or their node's bridge.
    pub fn attachments_of(&self, app: &App) -> Vec<Attachment> {
        let applies = |since: Time| app.id.owner().is_job() || app.tasks_since() >= since;
        let joins_namespace =
            self.follows(crate::replay::DOCKER_LIFECYCLE) && app.policy().network_owner().is_some();
        if joins_namespace || !self.overlay.since.is_some_and(applies) {
            return Vec::new();
        }
        let mut attachments = app.attachments();
        for attachment in &mut attachments {
            let record = self.overlay.networks.get(&attachment.network);
            attachment.internal |=
                record.is_some_and(|record| record.internal && !record.is_defined_by(app));
        }
        attachments
    }

    /// Returns the apps, pods, jobs and frameworks whose definitions or tasks use each network.
    pub fn network_users(&self) -> BTreeMap<String, BTreeSet<AppId>> {
        let apps = self.apps.values().map(|record| &*record.app);
        let jobs = self.jobs.values().map(|record| &*record.job.app);
        let has_own_definition = |instance: &&Instance| {
            let is_older =
                || self.apps.contains_key(&instance.app_id) && !self.is_current(instance);
            instance.task_address().is_some()
                && (instance.owner.framework().is_some() || is_older())
        };
        let others =
            self.instances.values().filter(has_own_definition).filter_map(|i| self.app_of(i));
        let mut users: BTreeMap<String, BTreeSet<AppId>> = BTreeMap::new();
        for app in apps.chain(jobs).chain(others) {
            for attachment in self.attachments_of(app) {
                users.entry(attachment.network).or_default().insert(app.id.clone());
            }
        }
        users
    }

    /// Returns a network of a node that overlaps `range`, with the node's name.
    pub fn overlapping_host_network(&self, range: Ipv4Cidr) -> Option<(&str, Ipv4Cidr)> {
        self.agents.values().find_map(|agent| {
            let networks = &agent.tunnel.as_ref()?.host_networks;
            let network = networks.iter().find(|network| network.overlaps(range))?;
            Some((agent.name.as_str(), *network))
        })
    }

    /// Returns the range that the cluster would choose now if none is configured.
    pub fn default_network_range(&self) -> Ipv4Cidr {
        let is_free = |range: &Ipv4Cidr| self.overlapping_host_network(*range).is_none();
        DEFAULT_RANGES.into_iter().find(is_free).unwrap_or(DEFAULT_RANGES[0])
    }

    /// Returns the agent on which an instance with Docker's lifecycle would get its address again.
    pub(crate) fn previous_agent(&self, instance: &Instance, app: &App) -> Option<&AgentId> {
        if !app.policy().has_docker_lifecycle() {
            return None;
        }
        let address = instance.address?;
        self.overlay
            .subnets
            .iter()
            .find_map(|(id, subnet)| (subnet.cidr == address.subnet).then_some(id))
    }

    /// Returns the addresses that tasks hold.
    pub fn task_addresses(&self) -> BTreeSet<Ipv4Addr> {
        self.instances
            .values()
            .filter_map(Instance::task_address)
            .map(|task| task.address)
            .collect()
    }

    /// Returns the agents that cannot run another task on a network.
    pub fn agents_without_addresses(&self) -> BTreeMap<AgentId, Ineligibility> {
        let in_use = self.task_addresses();
        let problem = |id: &AgentId| match self.overlay.subnets.get(id) {
            None => Some(Ineligibility::AddressesExhausted { subnet: None }),
            Some(NodeSubnet { cidr, .. }) => {
                let used =
                    in_use.range(cidr.address()..).take_while(|address| cidr.contains(**address));
                let is_full = used.count() as u64 >= u64::from(cidr.task_addresses());
                is_full.then_some(Ineligibility::AddressesExhausted { subnet: Some(*cidr) })
            }
        };
        self.agents.keys().filter_map(|id| Some((id.clone(), problem(id)?))).collect()
    }
}

impl Instance {
    /// Returns the address of the current task, if it is on a network.
    pub fn task_address(&self) -> Option<OverlayAddress> {
        self.address.filter(|_| self.task.is_some())
    }
}
