//! The progress of each app in a deployment, and which of its tasks receive traffic.

use super::instance_sets::{InstanceSets, count};
use crate::model::{
    ActionKind, AppId, Deployment, DeploymentAction, Instance, Rollout, RolloutKind, RolloutPhase,
    State, Time,
};

/// The deployment stage of an app.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// The app's step has not started.
    Pending,
    Starting,
    Stopping,
    Scaling,
    Rolling,
    /// The canaries are starting.
    Canary,
    /// The canaries await promotion or withdrawal.
    CanaryWaiting,
    /// The green set is starting.
    Green,
    GreenWaiting,
    /// The promoted set replaces the old version.
    Promoted,
    Done,
}

/// The progress of the old or the new version of an app during an update.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct VersionProgress {
    /// `None` if there is no such version.
    pub version: Option<Time>,
    /// Desired instances in the current stage; 0 for an old version that is being replaced.
    pub desired: u32,
    /// Instances that are not stopping.
    pub instances: u32,
    /// Ready instances.
    pub ready: u32,
    /// Whether these instances may receive the app's traffic.
    pub live: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Progress<'a> {
    pub app_id: &'a AppId,
    pub stage: Stage,
    pub old: VersionProgress,
    pub new: VersionProgress,
    /// Instances of either version that are still stopping.
    pub stopping: u32,
    pub rollout: Option<&'a Rollout>,
}

/// Returns the progress of each app in a deployment, once per app, in step order.
pub fn progress<'a>(deployment: &'a Deployment, state: &'a State) -> Vec<Progress<'a>> {
    // A new app is started in one step and scaled in a later step. Use its current action; failing
    // that, its next action; failing that, its last action.
    let mut all: Vec<(usize, &DeploymentAction)> = Vec::new();
    for (step_index, step) in deployment.plan.steps.iter().enumerate() {
        for action in &step.actions {
            match all.iter_mut().find(|(_, existing)| existing.app_id == action.app_id) {
                Some(existing) if existing.0 < deployment.current_step as usize => {
                    *existing = (step_index, action)
                }
                Some(_) => {}
                None => all.push((step_index, action)),
            }
        }
    }
    all.into_iter()
        .map(|(step_index, action)| app_progress(deployment, state, step_index, action))
        .collect()
}

fn app_progress<'a>(
    deployment: &'a Deployment,
    state: &'a State,
    step: usize,
    action: &'a DeploymentAction,
) -> Progress<'a> {
    let app_id = &action.app_id;
    let rollout = deployment.rollouts.get(app_id);
    let stage = match step.cmp(&(deployment.current_step as usize)) {
        std::cmp::Ordering::Less => Stage::Done,
        std::cmp::Ordering::Greater => Stage::Pending,
        std::cmp::Ordering::Equal => stage(action.kind, rollout),
    };
    let sets = InstanceSets::of(state, app_id);
    let desired = sets.app.map_or(0, |app| app.instances);
    let original = deployment.original.apps.get(app_id);
    let staged = rollout.filter(|rollout| rollout.is_staged());
    let mut old = version_progress(&sets, &sets.old);
    old.version = rollout.map(|r| r.stable).or(original.map(|app| app.version));
    old.desired = staged.map_or(0, |rollout| rollout.stable_instances);
    let mut new = version_progress(&sets, &sets.new);
    new.version = sets.app.map(|app| app.version);
    new.desired = staged.map_or(desired, |rollout| rollout.desired_new_instances(desired));
    // The green set receives traffic once it is promoted, and all traffic once it is fully ready.
    let is_blue_green = rollout.is_some_and(|rollout| rollout.kind == RolloutKind::BlueGreen);
    new.live = !(is_blue_green && staged.is_some());
    old.live = !is_blue_green || staged.is_some() || new.ready < new.desired;
    Progress { app_id, stage, old, new, stopping: sets.stopping, rollout }
}

fn stage(kind: ActionKind, rollout: Option<&Rollout>) -> Stage {
    let rollout_state = rollout.map(|rollout| (rollout.kind, rollout.phase));
    match (kind, rollout_state) {
        (ActionKind::Start, _) => Stage::Starting,
        (ActionKind::Stop, _) => Stage::Stopping,
        (ActionKind::Scale, _) => Stage::Scaling,
        (ActionKind::Restart, None | Some((RolloutKind::Rolling, _))) => Stage::Rolling,
        (_, Some((RolloutKind::Canary { .. }, RolloutPhase::Pending | RolloutPhase::Trying))) => {
            Stage::Canary
        }
        (_, Some((RolloutKind::Canary { .. }, RolloutPhase::Waiting))) => Stage::CanaryWaiting,
        (_, Some((RolloutKind::BlueGreen, RolloutPhase::Pending | RolloutPhase::Trying))) => {
            Stage::Green
        }
        (_, Some((RolloutKind::BlueGreen, RolloutPhase::Waiting))) => Stage::GreenWaiting,
        (_, Some((_, RolloutPhase::Rolling | RolloutPhase::Proven))) => Stage::Promoted,
    }
}

fn version_progress(sets: &InstanceSets<'_>, instances: &[&Instance]) -> VersionProgress {
    VersionProgress {
        instances: count(instances),
        ready: sets.count_ready(instances),
        ..VersionProgress::default()
    }
}
