//! Deployments: changes that are applied in steps. The actions of a step run concurrently.

use super::{
    App, AppId, DeploymentId, GroupId, GroupRecord, ImageWait, RollbackOf, Rollout, RolloutPhase,
    StableVersion, Time,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Apps and groups by path: the root group, flattened.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Group {
    pub apps: BTreeMap<AppId, Arc<App>>,
    #[serde(default)]
    pub groups: BTreeMap<GroupId, GroupRecord>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ActionKind {
    Start,
    Stop,
    Scale,
    Restart,
}

impl ActionKind {
    /// Returns Marathon's name for the action on an app.
    pub fn as_str(self) -> &'static str {
        match self {
            ActionKind::Start => "StartApplication",
            ActionKind::Stop => "StopApplication",
            ActionKind::Scale => "ScaleApplication",
            ActionKind::Restart => "RestartApplication",
        }
    }

    /// Returns Marathon's name for the action on a pod.
    pub fn on_pod(self) -> &'static str {
        match self {
            ActionKind::Start => "StartPod",
            ActionKind::Stop => "StopPod",
            ActionKind::Scale => "ScalePod",
            ActionKind::Restart => "RestartPod",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeploymentAction {
    pub kind: ActionKind,
    pub app_id: AppId,
    /// Whether the action is on a pod.
    #[serde(default)]
    pub pod: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Step {
    pub actions: Vec<DeploymentAction>,
}

/// Steps in order. Empty when nothing changes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Plan {
    pub steps: Vec<Step>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Deployment {
    pub id: DeploymentId,
    pub version: Time,
    pub plan: Plan,
    /// The index of the current step in `plan.steps`.
    pub current_step: u32,
    /// The affected apps before the change; created apps are absent.
    pub original: Group,
    /// The affected apps after the change; removed apps are absent.
    pub target: Group,
    /// The rollout of each app that has one.
    #[serde(default)]
    pub rollouts: BTreeMap<AppId, Rollout>,
    /// The apps whose update needs new images.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub image_waits: BTreeMap<AppId, ImageWait>,
    /// The deployment that this one rolls back.
    #[serde(default)]
    #[serde(rename = "undoes")]
    pub rollback_of: Option<RollbackOf>,
}

impl Deployment {
    /// Returns the affected apps, sorted and deduplicated.
    pub fn affected(&self) -> Vec<AppId> {
        let mut ids: Vec<AppId> =
            self.original.apps.keys().chain(self.target.apps.keys()).cloned().collect();
        ids.sort();
        ids.dedup();
        ids
    }

    /// Returns the apps whose rollouts are in this phase.
    pub fn apps_in_phase(&self, phase: RolloutPhase) -> impl Iterator<Item = &AppId> {
        self.rollouts.iter().filter(move |(_, rollout)| rollout.phase == phase).map(|(id, _)| id)
    }

    /// Returns whether the deployment has canaries or green sets, and all of them are ready.
    pub fn can_be_promoted(&self) -> bool {
        let has = |phase| self.apps_in_phase(phase).next().is_some();
        has(RolloutPhase::Waiting) && !has(RolloutPhase::Trying)
    }

    /// Returns the version that an app keeps launching while its update pulls images.
    pub fn awaits_images(&self, id: &AppId) -> Option<StableVersion> {
        match self.image_waits.get(id)? {
            ImageWait::Pulling(stable) => Some(*stable),
            ImageWait::Done => None,
        }
    }

    /// Whether an app of the deployment is a pod.
    pub fn affects_pod(&self, id: &AppId) -> bool {
        let app = self.target.apps.get(id).or_else(|| self.original.apps.get(id));
        app.is_some_and(|app| app.is_pod())
    }
}
