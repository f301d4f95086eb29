//! The facts about a cluster that a translation depends on.

use crate::definition::Definition;
use bramble_core::model::{InheritedDefaults, Permission, ProjectSpec};
use bramble_protocol::native::{LocalFiles, Projects, ResolvedImage};
use std::collections::{BTreeMap, BTreeSet};

/// The cluster that an input is deployed to.
#[derive(Clone, Debug, Default)]
pub struct Cluster {
    pub apps: Vec<Definition>,
    /// The apps whose tasks stay stopped while their files are copied.
    pub paused: BTreeSet<String>,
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
    pub(crate) fn services<'a>(&'a self, group: &'a str) -> impl Iterator<Item = &'a Definition> {
        self.deployed().filter(move |app| app.group_and_name().0.get(1..) == Some(group))
    }

    pub fn record(&self, group: &str) -> Option<&ProjectSpec> {
        self.projects.projects.get(group).map(|project| &project.spec)
    }

    pub fn mounts_host_path(&self, path: &str) -> bool {
        self.deployed()
            .flat_map(Definition::mounts)
            .any(|mount| mount.host_path.as_deref() == Some(path))
    }

    /// Returns the paths that the services of a group bind.
    pub fn bound_paths<'a>(&'a self, group: &'a str) -> impl Iterator<Item = &'a str> {
        self.services(group).flat_map(Definition::bound_paths)
    }

    pub(crate) fn deployed(&self) -> impl Iterator<Item = &Definition> {
        self.apps.iter()
    }

    pub(crate) fn app(&self, id: &str) -> Option<&Definition> {
        self.apps.iter().find(|app| app.id == id)
    }
}
