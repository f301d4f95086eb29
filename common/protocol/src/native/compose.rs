//! The requests of Compose commands, which the leader plans and completes.

use super::{
    BindRequest, BuiltImage, FileList, ListedFile, ProjectPlan, ProjectSource, ProjectView,
};
pub use bramble_core::deploy::Until;
use bramble_core::model::{AppId, LocalPaths};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// Selects a project by its files, or else by its name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub struct ProjectSelector {
    /// Overrides the name in the files.
    pub name: Option<String>,
    /// Replace the profiles of a stored source.
    pub profiles: Vec<String>,
    /// All services if empty.
    pub services: Vec<String>,
    pub checkout: Option<Checkout>,
}

/// A project's directory on the client.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub struct Checkout {
    pub source: ProjectSource,
    /// The canonical path.
    pub directory: String,
    pub directory_name: String,
    /// Whether the user has named the files, instead of running the command beside them.
    pub names_files: bool,
    /// Whether the client is root on the node that it has contacted.
    pub is_on_node: bool,
    /// The absolute form of each local path that a service mounts.
    pub absolute_paths: BTreeMap<String, String>,
}

/// Body of `POST /v1/bramble/compose/up`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub struct UpRequest {
    pub project: ProjectSelector,
    pub options: UpOptions,
    pub supplied: Supplied,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub struct UpOptions {
    /// Changes the project's mode.
    pub local_paths: Option<LocalPaths>,
    /// Whether a new project binds its paths, if the client is root on a node.
    pub prefers_binds: bool,
    pub without_dependencies: bool,
    pub scale: Vec<(String, u32)>,
    pub recreate: Recreate,
    pub remove_orphans: bool,
    pub pull: Pull,
    /// Build the images even if the cluster has them.
    pub build: bool,
    /// Let local files replace those that an app has written.
    pub overwrite_files: bool,
    /// Leave new and stopped services stopped.
    pub no_start: bool,
    /// Deploy only the dependencies of the selected service, and return its definition for a one-off run.
    pub run: bool,
    /// Replicate the volumes of all services.
    pub protect: bool,
    /// The condition for `progress` in the response.
    pub until: Until,
}

/// The existing services whose tasks a deployment replaces.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Recreate {
    #[default]
    Changed,
    All,
    None,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Pull {
    Always,
    #[default]
    Missing,
    Never,
}

/// The client's answers to the `needs` of earlier responses.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub struct Supplied {
    pub files: Vec<HashedFiles>,
    /// By the path of each file.
    pub secrets: BTreeMap<String, Vec<u8>>,
    /// By the image's name in the project.
    pub built: Option<BTreeMap<String, BuiltImage>>,
    /// Whether the client has permitted the bound paths on its node.
    pub is_bound: bool,
    /// Whether the user agrees to discard an edit from the web UI.
    pub discards_edit: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum FilesSource {
    /// A path that tasks mount from its image.
    Mounted(String),
    /// The content of a config.
    Text(String),
    /// A path whose files a volume gets.
    Copied(String),
    /// A read-only path that is bound on a node, and is only compared.
    Bound(String),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct HashedFiles {
    pub source: FilesSource,
    /// A hash of the contents, modes and owners, which is the tag of their image.
    pub tag: String,
    /// A hash of the list of files, for a copied path.
    pub list_id: String,
    pub bytes: u64,
    /// The changes to the list that the leader has sent. Null deletes a path.
    pub differences: Option<BTreeMap<String, Option<ListedFile>>>,
    pub is_uploaded: bool,
}

/// The things that only the client can supply. It then repeats its request.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct Needs {
    pub hashes: Vec<FilesSource>,
    /// The lists to compare local paths with.
    pub differences: Vec<(FilesSource, FileList)>,
    pub secrets: Vec<String>,
    /// The services whose images are built, unless the cluster has them.
    pub builds: Vec<AppId>,
    pub uploads: Vec<Upload>,
    pub binds: Option<BindRequest>,
    /// The files would discard an edit from the web UI.
    pub confirmation: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Upload {
    pub source: FilesSource,
    pub image: String,
    /// The files that need not be sent.
    pub base: Option<FilesBase>,
    /// The entries that the list of a copied path has besides the client's.
    #[serde(default)]
    pub kept: FileList,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FilesBase {
    pub list: FileList,
    /// The layer that has those files, and their size. Without it, their volume has them.
    pub layer: Option<(String, u64)>,
}

/// Response to `POST /v1/bramble/compose/up`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct UpResponse {
    /// The name of the project's group.
    pub group: String,
    /// The name as written.
    pub name: String,
    /// If set, nothing was changed.
    pub needs: Option<Needs>,
    pub plan: ProjectPlan,
    /// The translated definitions, or the definition of a one-off run.
    pub definition: Value,
    /// How many arguments of a one-off run belong to its entrypoint.
    pub entrypoint_arguments: usize,
    /// The volumes whose data is being copied for replication.
    pub conversions: Vec<String>,
    pub progress: DeploymentProgress,
    /// The paths that must not be created, each with the key that says so.
    pub required_paths: BTreeMap<String, String>,
}

/// Response to `POST /v1/bramble/compose/find`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct FoundProject {
    pub group: String,
    pub name: String,
    pub record: Option<ProjectView>,
    /// The deployed apps of the project's group.
    pub services: Vec<FoundService>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct FoundService {
    pub id: AppId,
    /// As the file spells it.
    pub name: String,
    pub is_selected: bool,
    pub instances: u32,
    /// Whether it has scaled itself to zero.
    pub is_idle: bool,
    pub has_constraints: bool,
    /// The IDs of its running tasks, sorted.
    pub running: Vec<String>,
}

/// Body of `POST /v1/bramble/compose/control`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ControlRequest {
    pub target: Target,
    pub action: ControlAction,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum Target {
    Project(Box<ProjectSelector>),
    Apps(BTreeSet<AppId>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase")]
pub enum ControlAction {
    Start,
    Restart,
    Stop,
    Down { volumes: bool, remove_orphans: bool },
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct ControlResponse {
    pub group: String,
    pub deployment_id: String,
    pub version: String,
    pub apps: Vec<AppId>,
    pub notes: Vec<String>,
    /// Whether the client should withdraw its node's permission for the project's bound paths.
    pub unbinds: bool,
    /// The nodes on which the project's record says that paths are bound.
    pub bound_nodes: BTreeSet<String>,
}

/// A line of the response to `POST /v1/bramble/projects/{project}/pause`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum PauseLine {
    Paused,
    Failed(String),
}

/// Response to `POST /v1/bramble/compose/protect`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct ProtectionPlan {
    /// The name of the services' group.
    pub group: String,
    /// Whether a service depends on its node for something other than a volume or a bound path.
    pub is_tied: bool,
    pub volumes: Vec<ProtectedVolume>,
    pub apps: Vec<AppId>,
    /// Whether the cluster has the voters for an automatic failover.
    pub is_automatic: bool,
    /// Whether tasks restart, in the deployment of the next two fields.
    pub restarts: bool,
    pub deployment_id: String,
    pub version: String,
    /// The bound paths, which must be copied first, and whether a service writes to each.
    pub bound_paths: BTreeMap<String, bool>,
    pub bound_node: Option<String>,
    pub notes: Vec<String>,
    /// The reasons why services still depend on their node.
    pub warnings: Vec<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct ProtectedVolume {
    pub id: String,
    pub name: String,
    /// False if it was protected already.
    pub changes: bool,
    pub used_bytes: u64,
    /// The disk space that each copy takes at first.
    pub copy_bytes: u64,
    pub copies: u32,
    pub is_automatic: bool,
}

/// Response to `POST /v1/bramble/outcome`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct DeploymentProgress {
    pub state: ProgressState,
    /// Why it has failed, or what it waits for.
    pub reasons: Vec<String>,
    /// Why tasks cannot start now.
    pub obstacles: Vec<String>,
    pub warnings: Vec<String>,
    /// The current step and its details, on one line.
    pub summary: String,
    /// The apps that wait out the backoff of an earlier failure.
    pub delayed: Vec<AppId>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum ProgressState {
    #[default]
    Pending,
    Succeeded,
    Failed,
    AwaitsPromotion,
    /// It finishes when an unreachable node returns.
    AwaitsNode,
}

/// Body of `POST /v1/bramble/outcome`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub struct OutcomeRequest {
    /// Also waits for all apps that the deployment has changed.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub all_apps: bool,
    pub deployment_id: String,
    /// The version that the deployment has created.
    pub version: String,
    pub apps: Vec<String>,
    pub until: Until,
    /// How long the response may wait for the outcome, up to 30 seconds.
    pub wait_ms: u64,
}
