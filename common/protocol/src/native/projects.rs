//! Compose projects: their records, sources and deployments.

use super::PlannedChange;
use bramble_core::model::{AppId, ProjectSpec, RevisionCause};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use std::collections::{BTreeMap, BTreeSet};

/// Maximum size of the files and variables of a stored source.
pub const SOURCE_BYTES_MAX: usize = 512 << 10;

/// Response to `GET /v1/bramble/projects`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Projects {
    /// Always true. The previous release's CLI would otherwise deploy without a record.
    pub supported: bool,
    /// By the name of each project's group.
    pub projects: BTreeMap<String, ProjectView>,
    /// The `basis` of a deployment to each top-level group. It is empty for other names.
    pub bases: BTreeMap<String, String>,
    /// The apps that keep defaults from an earlier release, by ID.
    pub inherited: BTreeMap<String, bramble_core::model::InheritedDefaults>,
    /// The names of the cluster's middlewares.
    #[serde(default)]
    pub middlewares: std::collections::BTreeSet<String>,
    /// Whether a master still runs the previous release.
    #[serde(default)]
    pub is_upgrading: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct ProjectView {
    pub spec: ProjectSpec,
    /// Oldest first.
    pub revisions: Vec<RevisionView>,
    /// Why the last deployment has failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failure: Option<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct RevisionView {
    pub number: u64,
    pub at: String,
    pub cause: RevisionCause,
    pub user: Option<String>,
    /// Whether the source was last changed in the web UI.
    pub edited: bool,
    pub rolled_back: bool,
}

/// Everything that a project's translation reads.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct ProjectSource {
    /// The text of each file, by its path from the project's directory.
    pub files: BTreeMap<String, String>,
    /// Later files override earlier ones.
    pub compose_files: Vec<String>,
    /// The files that replace `.env`.
    pub env_files: Vec<String>,
    pub profiles: Vec<String>,
    /// The environment variables that the files use.
    pub variables: BTreeMap<String, String>,
    pub local: LocalFiles,
}

impl ProjectSource {
    pub fn bytes(&self) -> usize {
        self.files.iter().chain(&self.variables).map(|(name, text)| name.len() + text.len()).sum()
    }

    pub fn is_too_large(&self) -> bool {
        self.bytes() > SOURCE_BYTES_MAX
    }

    pub fn has_text_of(&self, other: &Self) -> bool {
        self.files == other.files && self.variables == other.variables
    }
}

/// The paths and images that a project takes from the host that has its directory.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct LocalFiles {
    /// The paths that exist there. Null if the client cannot send files.
    pub paths: Option<BTreeMap<String, PathKind>>,
    /// The absolute mount sources that refer to that host, with their project-relative paths.
    pub relative_sources: BTreeMap<String, String>,
    /// The user ID, group ID and mode of each file.
    pub file_access: BTreeMap<String, [u32; 3]>,
    /// Set if local paths are bound instead of copied.
    pub binding: Option<Binding>,
    /// The images that hold sent files, by path or inline content.
    pub sent: BTreeMap<String, String>,
    /// By the image's name in the project.
    pub built: BTreeMap<String, BuiltImage>,
    /// The local paths that were sent to volumes, by volume name.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub copied: BTreeMap<String, CopiedFiles>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct CopiedFiles {
    pub path: String,
    pub list_id: String,
    /// Null if the files are too large to be retained for a rollback.
    pub image: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum PathKind {
    File,
    Directory,
}

/// The node that has a project's directory, and the absolute form there of each local path.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct Binding {
    pub node: String,
    pub paths: BTreeMap<String, String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct BuiltImage {
    /// The name in the cluster.
    pub name: String,
    /// Changes with each new build.
    pub version: String,
}

/// Response to `GET /v1/bramble/projects/{project}/source`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct StoredSource {
    pub basis: String,
    /// Null if the project has no record, or if its source was too large.
    pub source: Option<ProjectSource>,
}

/// Body of `PUT /v1/bramble/projects/{project}/source`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
#[serde(deny_unknown_fields)]
pub struct SourceEdit {
    /// That of the source that was edited; empty for a new project.
    pub basis: String,
    /// All files of the source. A new project's Compose file is `compose.yaml`.
    pub files: BTreeMap<String, String>,
    pub variables: BTreeMap<String, String>,
}

/// The effects of a project's deployment.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct ProjectPlan {
    pub changes: Vec<PlannedChange>,
    pub home: Option<String>,
    pub notes: Vec<String>,
    pub warnings: Vec<String>,
    /// Empty in a dry run, as is `version`.
    pub deployment_id: String,
    pub version: String,
}

/// Body of `PATCH /v1/bramble/projects/{project}`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum ProjectPatch {
    /// Set the home node. With `unpin`, the services that use a host follow.
    Move { home: String, unpin: bool },
    /// End the rollbacks of these services' images.
    ReleaseImages(BTreeSet<AppId>),
    /// Record that the permission for the bound paths was withdrawn.
    Unbind {},
}

/// One item of `GET /v1/bramble/containers`: an instance as the Docker socket shows it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct ContainerView {
    pub id: String,
    pub name: String,
    pub app: String,
    pub project: String,
    pub service: String,
    pub image: String,
    pub image_id: String,
    pub state: String,
    pub status: String,
    pub health: String,
    pub node: String,
    pub exit_code: i32,
    pub ports: Vec<ContainerPort>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct ContainerPort {
    pub port: u16,
    pub protocol: String,
    pub published: Option<u16>,
    /// The address at which the port is published.
    pub address: String,
}

/// Docker's `name` filter. Matches a substring of `/name`. Of a regular expression, only the anchors are supported.
pub fn name_matches(pattern: &str, name: &str) -> bool {
    let text = pattern
        .trim_start_matches('^')
        .trim_start_matches("/?")
        .trim_start_matches('/')
        .trim_end_matches('$');
    match (pattern.starts_with(['^', '/']), pattern.ends_with('$')) {
        (true, true) => name == text,
        (true, false) => name.starts_with(text),
        (false, true) => name.ends_with(text),
        (false, false) => name.contains(text),
    }
}
