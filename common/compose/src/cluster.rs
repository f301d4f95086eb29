//! The facts about a cluster that a translation depends on.

use bramble_core::model::{LABEL_AUTOSCALE_IDLE, LABEL_SERVICE, Permission};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// The cluster that an input is deployed to.
#[derive(Clone, Debug, Default)]
pub struct Cluster {
    /// The deployed apps, as Marathon's API returns them.
    pub apps: Vec<Value>,
    /// The port of the API, if it is known.
    pub api_port: Option<u16>,
    /// Whether all masters and agents support networks.
    pub supports_networks: bool,
    /// The existing networks, and whether each is internal.
    pub networks: BTreeMap<String, bool>,
    /// The known problems of the tunnels between nodes, each with its fix.
    pub tunnel_problems: Vec<String>,
    /// `None` unless all nodes support named volumes. Each instance then gets its own volumes.
    pub storage: Option<Storage>,
    /// Whether all nodes support Docker's lifecycle, service addresses, digests and updates of files.
    pub is_current: bool,
    pub has_several_nodes: bool,
    /// Whether the deployment removes the apps of its project that the input lacks.
    pub removes_orphans: bool,
    /// The permissions that the nodes have. `None` unless it is known for all of them.
    pub permissions: Option<BTreeSet<Permission>>,
}

/// The data in the cluster, and the files on the client.
#[derive(Clone, Debug, Default)]
pub struct Storage {
    pub volumes: Vec<ExistingVolume>,
    /// The paths that exist on the client. `None` if the caller cannot upload files.
    pub paths: Option<BTreeMap<String, PathKind>>,
    /// The absolute mount sources that refer to the client, with their project-relative paths.
    pub relative_sources: BTreeMap<String, String>,
    /// Set if the caller cannot create volumes, so existing persistent volumes stay in use.
    pub keeps_persistent_volumes: bool,
    /// The user ID, group ID and mode of the files of secrets.
    pub file_access: BTreeMap<String, (u64, u64, u32)>,
    /// Set if local paths are bound instead of copied.
    pub binding: Option<Binding>,
}

/// The node on which the client runs, and the absolute form there of each local path.
#[derive(Clone, Debug, Default)]
pub struct Binding {
    pub node: String,
    pub paths: BTreeMap<String, String>,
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
}

/// The purpose for which a project refers to a path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PathUse {
    Mount,
    Config,
    Secret,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PathKind {
    File,
    Directory,
}

impl Cluster {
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

    /// Returns the names of the networks in `networks`.
    pub(crate) fn networks(self) -> impl Iterator<Item = &'a str> {
        self.list("/networks").filter_map(|network| network["name"].as_str())
    }

    /// An app that has scaled itself to zero is not stopped, because the next request starts it.
    pub(crate) fn is_stopped(self) -> bool {
        self.0["instances"] == 0 && self.0["labels"][LABEL_AUTOSCALE_IDLE].is_null()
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

    pub(crate) fn is_on_bridge(self) -> bool {
        self.list("/networks").any(|network| network["mode"] == "container/bridge")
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
