//! Progress of deployments and rollouts.

use bramble_core::remedy::Operation;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// One item of `GET /v1/bramble/deployments`: data that Marathon's list does not have.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DeploymentView {
    pub id: String,
    pub version: String,
    /// Counted from 1; 0 if there are no steps.
    pub current_step: u32,
    pub total_steps: u32,
    /// Whether the deployment is waiting for a user to promote it or roll it back.
    pub waiting: bool,
    /// The deployment that this one rolls back.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub undoes: Option<RollbackView>,
    pub apps: Vec<RolloutView>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RollbackView {
    pub deployment_id: String,
    pub reason: String,
}

/// The progress of one app of a deployment.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RolloutView {
    pub app: String,
    /// `pending`, `starting`, `stopping`, `scaling`, `rolling`, `canary`, `canary-waiting`,
    /// `green`, `green-waiting`, `promoted` or `done`.
    pub phase: String,
    pub old: InstanceSetView,
    pub new: InstanceSetView,
    /// Instances of either version that are still stopping.
    pub stopping: u32,
    /// When the deployment is rolled back unless all new instances are ready.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deadline: Option<String>,
}

/// Instances of one version of an app.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct InstanceSetView {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// Desired number of instances in the current phase.
    pub wanted: u32,
    /// Instances that are not stopping.
    pub instances: u32,
    /// Running, healthy and ready, according to the app's checks.
    pub ready: u32,
    /// Whether these instances may receive the app's traffic.
    pub live: bool,
}

impl DeploymentView {
    /// Returns a line with the available commands for each app that awaits promotion.
    pub fn promotion_prompts(&self) -> Vec<String> {
        let line = |app: &RolloutView| {
            let strategy = match app.phase.as_str() {
                "canary-waiting" if self.waiting => "canary",
                "green-waiting" if self.waiting => "blue/green deployment",
                _ => return None,
            };
            let (new, old) = (&app.new, &app.old);
            Some(format!(
                "{}: {strategy} awaiting promotion, {}/{} new and {}/{} old instances ready. Run \
                 `{}` to continue or `{}` to roll back",
                app.app,
                new.ready,
                new.wanted,
                old.ready,
                old.instances,
                Operation::Promote { app: app.app.trim_matches('/').into() },
                Operation::Withdraw { app: app.app.trim_matches('/').into() },
            ))
        };
        self.apps.iter().filter_map(line).collect()
    }
}
