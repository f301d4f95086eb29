//! Persistent volumes.

use serde::{Deserialize, Serialize};

/// One item of `GET /v1/bramble/volumes`: a persistent volume, from the state or found on an agent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct VolumeView {
    pub id: String,
    pub agent_id: String,
    pub host: String,
    /// `None` if the volume belongs to no app.
    pub app: Option<String>,
    pub state: VolumeState,
    /// The reserved size. It is not enforced, so a task can write more.
    pub reserved_bytes: u64,
    /// Size of the volume's files. `None` while its agent is unreachable.
    pub used_bytes: Option<u64>,
    /// If the app was deleted, the time at which the data will be removed unless the app is
    /// recreated.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kept_until: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum VolumeState {
    /// The volume's instance is running or should be running.
    Used,
    /// The volume is retained until the app is scaled up or recreated.
    Kept,
    /// The volume's data is being removed.
    GivenUp,
    /// No instance uses the volume.
    LeftOver,
}
