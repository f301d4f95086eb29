//! Container images and image uploads.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// One item of `GET /v1/bramble/images`: an image and the agents that have it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ImageView {
    pub reference: String,
    pub digest: String,
    pub platform: String,
    pub size_bytes: u64,
    /// The earliest creation time on any agent, in Unix seconds.
    pub created_unix_s: u64,
    /// IDs of the agents that have the image.
    pub agents: Vec<String>,
}

/// An archive refers to an uploaded layer with a symlink to this text and the layer's digest.
pub const UPLOAD_LINK_PREFIX: &str = "bramble-upload:";

/// One line of the response to `POST /v1/bramble/images`. The last line is `Done`, `Failed` or
/// `Lost`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum LoadLine {
    /// Bytes of the archive that the slowest agent has read.
    Read(u64),
    /// A user-facing progress message.
    Note(String),
    Done(Vec<ImageView>),
    Failed(String),
    /// An agent disconnected during the upload. A retry may succeed.
    Lost(String),
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn load_lines_have_one_key() {
        let rows = [
            (LoadLine::Read(5), r#"{"read":5}"#),
            (LoadLine::Note("layer 1".into()), r#"{"note":"layer 1"}"#),
            (LoadLine::Done(vec![]), r#"{"done":[]}"#),
            (LoadLine::Failed("cut off".into()), r#"{"failed":"cut off"}"#),
            (LoadLine::Lost("gone".into()), r#"{"lost":"gone"}"#),
        ];
        for (line, text) in rows {
            assert_eq!(serde_json::to_string(&line).expect("serializes"), text);
            assert_eq!(serde_json::from_str::<LoadLine>(text).expect("parses"), line);
        }
    }
}

/// The body of `POST /v1/bramble/pulls`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct PullRequest {
    pub images: Vec<String>,
    pub policy: PullPolicy,
    /// Do not record the digests, which new app versions would otherwise get.
    #[serde(default)]
    pub dry_run: bool,
}

/// When a tag is looked up at its registry. A loaded image never is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum PullPolicy {
    /// Only if the cluster does not know the tag.
    Missing,
    Always,
    /// Always, but only to show available updates. No deployment gets the digest.
    Check,
}

/// One item of the response to `POST /v1/bramble/pulls`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ResolvedImage {
    /// The name as requested.
    pub image: String,
    /// The digest at the registry; null for a loaded image.
    pub digest: Option<String>,
    /// The paths that the image declares as volumes.
    pub volumes: Vec<String>,
    /// The TCP ports that the image exposes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ports: Vec<u16>,
    /// The platform that the node which looked the image up would run, such as `linux/arm64`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub platform: Option<String>,
    /// Why the image could not be resolved.
    pub error: Option<String>,
}

impl ResolvedImage {
    /// Describes what a failed lookup means for a deployment.
    pub fn warning(&self) -> Option<String> {
        let (image, error) = (&self.image, self.error.as_ref()?);
        Some(format!(
            "cannot look up {image}: {error}. If the image declares a VOLUME, its data is not kept until you \
             deploy again"
        ))
    }
}

/// One item of `GET /v1/bramble/updates`: an image of an app's current version.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct AppImage {
    pub app: String,
    pub image: String,
    /// The digest that the app runs; null for a loaded image, or before the first pull.
    pub digest: Option<String>,
    /// The digest that the tag had when it was last pulled.
    pub pulled_digest: Option<String>,
    /// Whether the name belongs to a loaded image.
    pub loaded: bool,
    /// Whether another image was loaded under the name after a task of the app had started.
    pub reloaded: bool,
    /// The app's last update.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub update: Option<UpdateView>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct UpdateView {
    pub deployment_id: String,
    pub state: UpdateState,
    /// Names the app that has failed, which may be another one of the same deployment.
    pub failure: Option<String>,
    pub previous_version: String,
    pub may_migrate_data: bool,
    pub restore_commands: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum UpdateState {
    Running,
    Succeeded,
    Superseded,
    Failed,
    RolledBack,
}

impl AppImage {
    /// Returns whether the cluster has pulled a newer image than the app runs. An unknown digest is not current.
    pub fn is_outdated(&self) -> bool {
        self.pulled_digest.is_some() && self.digest != self.pulled_digest
    }
}

/// The response to `POST /v1/bramble/updates/{app}`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct StartedUpdate {
    pub deployment_id: String,
    pub version: String,
    /// The version with the old image; null for a loaded image, which the new one has replaced.
    pub previous_version: Option<String>,
    /// Whether the app has writable volumes, so that a failed update is not rolled back by default.
    pub may_migrate_data: bool,
    /// The commands that roll the app's replicated volumes back to the snapshots from before the update.
    pub restore_commands: Vec<String>,
}
