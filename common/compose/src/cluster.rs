//! The facts about a cluster that a translation depends on.

use bramble_core::model::{
    InheritedDefaults, LABEL_AUTOSCALE_IDLE, LABEL_LIFECYCLE, LABEL_SERVICE, PROVIDER_BIND,
    PROVIDER_NAMED, Permission, ProjectSpec, is_time_zone_path,
};
use bramble_protocol::native::{LocalFiles, Projects, ResolvedImage};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// The cluster that an input is deployed to.
#[derive(Clone, Debug, Default)]
pub struct Cluster {
    /// The deployed apps, as Marathon's API returns them.
    pub apps: Vec<Value>,
    /// The port of the API, if it is known.
    pub api_port: Option<u16>,
    /// The existing networks, and whether each is internal.
    pub networks: BTreeMap<String, bool>,
    /// The known problems of the tunnels between nodes, each with its fix.
    pub tunnel_problems: Vec<String>,
    pub storage: Storage,
    pub has_several_nodes: bool,
    /// Whether the deployment removes the apps of its project that the input lacks.
    pub removes_orphans: bool,
    /// The permissions that the nodes have. `None` unless it is known for all of them.
    pub permissions: Option<BTreeSet<Permission>>,
    pub nodes: Vec<NodeFacts>,
    /// The names of the nodes on which each app has tasks.
    pub task_nodes: BTreeMap<String, BTreeSet<String>>,
    pub projects: Projects,
    /// The images that the caller has looked up.
    pub images: BTreeMap<String, ResolvedImage>,
}

#[derive(Clone, Debug, Default)]
pub struct NodeFacts {
    pub name: String,
    /// Whether the node takes new tasks of any app.
    pub is_available: bool,
    pub allows_host_paths: bool,
}

/// The data in the cluster, and the files of the project.
#[derive(Clone, Debug, Default)]
pub struct Storage {
    pub volumes: Vec<ExistingVolume>,
    /// Set if the caller cannot create volumes, so existing persistent volumes stay in use.
    pub keeps_persistent_volumes: bool,
    pub local: LocalFiles,
    /// The files of a stored source. With them, `local` describes an earlier deployment, and nothing can be sent.
    pub stored: Option<BTreeMap<String, String>>,
}

/// Returns the key of a file in a stored source.
pub fn source_path(path: &str) -> &str {
    path.trim_start_matches("./").trim_end_matches('/')
}

#[derive(Clone, Debug, Default)]
pub struct ExistingVolume {
    pub id: String,
    /// `None` for a persistent volume of an instance.
    pub name: Option<String>,
    /// The app of a persistent volume.
    pub app: Option<String>,
    /// The node and the state, for users who must choose between volumes.
    pub description: String,
    pub node: Option<String>,
    /// The path of the group that owns the volume.
    pub scope: String,
    pub users: Vec<String>,
    pub copies_local_path: bool,
}

/// The purpose for which a project refers to a path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PathUse {
    Mount,
    Config,
    Secret,
}

impl Cluster {
    pub(crate) fn volumes(&self) -> impl Iterator<Item = &ExistingVolume> {
        self.storage.volumes.iter()
    }

    pub(crate) fn inherited(&self, id: &str) -> InheritedDefaults {
        self.projects.inherited.get(id).copied().unwrap_or_default()
    }

    /// Returns the apps of a top-level group, which is named without its slash.
    pub(crate) fn services<'a>(&'a self, group: &'a str) -> impl Iterator<Item = DeployedApp<'a>> {
        self.deployed().filter(move |app| app.group_and_name().0.get(1..) == Some(group))
    }

    pub fn record(&self, group: &str) -> Option<&ProjectSpec> {
        self.projects.projects.get(group).map(|project| &project.spec)
    }

    pub fn mounts_host_path(&self, path: &str) -> bool {
        self.deployed().flat_map(DeployedApp::mounts).any(|mount| mount["hostPath"] == path)
    }

    /// Returns the paths that the services of a group bind.
    pub fn bound_paths<'a>(&'a self, group: &'a str) -> impl Iterator<Item = &'a str> {
        self.services(group).flat_map(DeployedApp::bound_paths)
    }

    pub(crate) fn deployed(&self) -> impl Iterator<Item = DeployedApp<'_>> {
        self.apps.iter().map(DeployedApp)
    }

    pub(crate) fn app(&self, id: &str) -> Option<&Value> {
        self.apps.iter().find(|app| app["id"] == id)
    }
}

/// An app in Marathon JSON.
#[derive(Clone, Copy)]
pub(crate) struct DeployedApp<'a>(pub &'a Value);

/// A service port that the nodes serve.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct ServedPort<'a> {
    pub number: u16,
    pub container_port: u16,
    protocols: &'a str,
}

impl ServedPort<'_> {
    pub(crate) fn overlaps(&self, other: &Self) -> bool {
        self.number == other.number
            && self.protocols.split(',').any(|protocol| other.has_protocol(protocol))
    }

    pub(crate) fn has_protocol(&self, protocol: &str) -> bool {
        self.protocols.contains(protocol)
    }
}

impl<'a> DeployedApp<'a> {
    pub(crate) fn id(self) -> &'a str {
        self.0["id"].as_str().unwrap_or_default()
    }

    /// Returns the path of the app's group, and the app's name within it.
    pub(crate) fn group_and_name(self) -> (&'a str, &'a str) {
        self.id().rsplit_once('/').unwrap_or_default()
    }

    fn list(self, pointer: &str) -> impl Iterator<Item = &'a Value> + use<'a> {
        self.0.pointer(pointer).and_then(Value::as_array).into_iter().flatten()
    }

    pub(crate) fn label(self, name: &str) -> Option<&'a str> {
        self.0["labels"][name].as_str()
    }

    pub(crate) fn image(self) -> &'a str {
        self.0["container"]["docker"]["image"].as_str().unwrap_or_default()
    }

    pub(crate) fn instances(self) -> Option<u64> {
        self.0["instances"].as_u64()
    }

    pub(crate) fn dependencies(self) -> impl Iterator<Item = &'a str> {
        self.list("/dependencies").filter_map(Value::as_str)
    }

    pub(crate) fn has_constraints(self) -> bool {
        self.list("/constraints").next().is_some()
    }

    /// Returns whether the tasks bring registry credentials of their own.
    pub(crate) fn has_pull_credentials(self) -> bool {
        self.0["container"]["docker"]["pullConfig"].is_object()
            || self.list("/fetch").chain(self.list("/uris")).next().is_some()
    }

    pub(crate) fn uses_secret(self, name: &str) -> bool {
        self.0["secrets"]
            .as_object()
            .is_some_and(|all| all.values().any(|secret| secret["source"] == name))
    }

    pub(crate) fn mounts(self) -> impl Iterator<Item = &'a Value> {
        self.list("/container/volumes")
    }

    pub(crate) fn has_persistent_volumes(self) -> bool {
        self.mounts().any(|mount| mount["persistent"].is_object())
    }

    /// Returns whether the app has a persistent volume, or writes to a host path.
    pub(crate) fn writes_data(self) -> bool {
        let is_written = |mount: &Value| mount["hostPath"].is_string() && mount["mode"] != "RO";
        self.has_persistent_volumes()
            || self.mounts().any(is_written)
            || self.external(PROVIDER_BIND).any(|(_, is_writable)| is_writable)
    }

    /// Returns the name of each external volume of a provider, and whether it is writable.
    fn external(self, provider: &'static str) -> impl Iterator<Item = (&'a str, bool)> {
        let mounts = self.mounts();
        let own = mounts.filter(move |mount| {
            mount["external"]["provider"].as_str().unwrap_or(PROVIDER_NAMED) == provider
        });
        own.filter_map(|mount| Some((mount["external"]["name"].as_str()?, mount["mode"] != "RO")))
    }

    pub(crate) fn mounts_volume(self, name: &str) -> bool {
        self.external(PROVIDER_NAMED).any(|(own, _)| own == name)
    }

    pub(crate) fn written_volumes(self) -> impl Iterator<Item = &'a str> {
        self.external(PROVIDER_NAMED).filter_map(|(name, is_writable)| is_writable.then_some(name))
    }

    pub(crate) fn bound_paths(self) -> impl Iterator<Item = &'a str> {
        self.external(PROVIDER_BIND).map(|(path, _)| path)
    }

    fn parameters(self, key: &'static str) -> impl Iterator<Item = &'a str> {
        let parameters = self
            .list("/container/docker/parameters")
            .filter(move |parameter| parameter["key"] == key);
        parameters.filter_map(|parameter| parameter["value"].as_str())
    }

    /// Returns the paths and devices that the app takes from its host.
    pub(crate) fn host_paths(self) -> impl Iterator<Item = &'a str> {
        let paths = self.mounts().filter_map(|mount| mount["hostPath"].as_str());
        paths
            .filter(|path| path.starts_with('/') && !is_time_zone_path(path))
            .chain(self.parameters("device"))
    }

    /// Returns everything for which it matters on which host the app runs.
    pub(crate) fn host_uses(self) -> impl Iterator<Item = &'a str> {
        let network = self
            .list("/networks")
            .any(|network| network["mode"] == "host")
            .then_some("the network");
        let gateways = self.parameters("add-host").filter(|entry| entry.ends_with("host-gateway"));
        self.host_paths().chain(self.bound_paths()).chain(network).chain(gateways)
    }

    /// Returns the names of the networks in `networks`.
    pub(crate) fn networks(self) -> impl Iterator<Item = &'a str> {
        self.list("/networks").filter_map(|network| network["name"].as_str())
    }

    /// An app that has scaled itself to zero is not stopped, because the next request starts it.
    pub(crate) fn is_stopped(self) -> bool {
        self.0["instances"] == 0 && self.0["labels"][LABEL_AUTOSCALE_IDLE].is_null()
    }

    pub(crate) fn has_given_up_ports(self) -> bool {
        self.is_stopped() && self.label(LABEL_LIFECYCLE) == Some("docker")
    }

    /// Returns the only node on which the app's constraints let it run.
    pub(crate) fn pinned_node(self) -> Option<&'a str> {
        let is_pin = |rule: &&Value| {
            rule[0] == "hostname"
                && ["IS", "CLUSTER", "LIKE"].iter().any(|operator| rule[1] == *operator)
        };
        let name = self.list("/constraints").find(is_pin)?[2].as_str();
        name.filter(|name| !name.contains(['|', '*', '+', '?', '[']))
    }

    pub(crate) fn is_on_networks(self) -> bool {
        self.networks().next().is_some()
    }

    /// Returns the service ports. On a network, a mapping needs a host port or a label to have one.
    pub(crate) fn ports(self) -> impl Iterator<Item = ServedPort<'a>> {
        let is_served = move |mapping: &&Value| {
            !self.is_on_networks()
                || !mapping["hostPort"].is_null()
                || [*mapping, self.0]
                    .iter()
                    .any(|object| !object["labels"][LABEL_SERVICE].is_null())
        };
        let mappings = self.list("/container/portMappings").filter(is_served);
        mappings.chain(self.list("/portDefinitions")).filter_map(|entry| {
            let port =
                |key: &str| u16::try_from(entry[key].as_u64()?).ok().filter(|port| *port != 0);
            let number = port("servicePort").or(port("port"))?;
            let container_port = port("containerPort").unwrap_or(number);
            let protocols = entry["protocol"].as_str().unwrap_or("tcp");
            Some(ServedPort { number, container_port, protocols })
        })
    }

    pub(crate) fn serves(self, number: u16, protocol: &str) -> bool {
        self.ports().any(|port| port.number == number && port.has_protocol(protocol))
    }
}
