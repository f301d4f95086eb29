//! Deployments in JSON (Marathon's contract, section 2.4), and the response to a request that
//! starts one.

use super::probing::ReadinessCheckResultJson;
use crate::timestamp;
use bramble_core::model::{AppId, Deployment, DeploymentAction, DeploymentId, Step, Time};
use schemars::JsonSchema;
use serde::Serialize;

/// `{"version":"<ts>","deploymentId":"<uuid>"}`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DeploymentResult {
    pub version: String,
    pub deployment_id: String,
}

/// Returns the response to a change that started deployment `id`.
pub fn result(version: Time, id: &DeploymentId) -> DeploymentResult {
    DeploymentResult { version: timestamp::format(version), deployment_id: id.to_string() }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct DeploymentJson {
    pub id: String,
    pub version: String,
    pub affected_apps: Vec<String>,
    pub affected_pods: Vec<String>,
    pub steps: Vec<StepJson>,
    pub current_actions: Vec<CurrentActionJson>,
    /// Counted from 1; 0 before the first step.
    pub current_step: u32,
    pub total_steps: u32,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct StepJson {
    pub actions: Vec<ActionJson>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct ActionJson {
    pub action: &'static str,
    #[serde(flatten)]
    pub of: ActionTargetJson,
}

/// The target of an action. The JSON key is `app` or `pod`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum ActionTargetJson {
    App(String),
    Pod(String),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct CurrentActionJson {
    #[serde(flatten)]
    pub action: ActionJson,
    /// Results for the tasks that this deployment started. Always included, because clients assume
    /// that the key exists.
    pub readiness_check_results: Vec<ReadinessCheckResultJson>,
}

/// Converts a deployment to JSON. `readiness` returns the readiness check results for an app's new
/// tasks.
pub fn deployment(
    deployment: &Deployment,
    readiness: &dyn Fn(&AppId) -> Vec<ReadinessCheckResultJson>,
) -> DeploymentJson {
    let steps = &deployment.plan.steps;
    let total = u32::try_from(steps.len()).unwrap_or(u32::MAX);
    let (pods, apps): (Vec<AppId>, Vec<AppId>) =
        deployment.affected().into_iter().partition(|id| deployment.affects_pod(id));
    let current = usize::try_from(deployment.current_step).ok().and_then(|i| steps.get(i));
    DeploymentJson {
        id: deployment.id.to_string(),
        version: timestamp::format(deployment.version),
        affected_apps: apps.into_iter().map(|id| id.to_string()).collect(),
        affected_pods: pods.into_iter().map(|id| id.to_string()).collect(),
        steps: steps.iter().map(step).collect(),
        current_actions: current.map(|s| current_actions(s, readiness)).unwrap_or_default(),
        current_step: deployment.current_step.saturating_add(1).min(total),
        total_steps: total,
    }
}

/// Converts one step of a plan to JSON.
pub fn step(step: &Step) -> StepJson {
    StepJson { actions: step.actions.iter().map(action).collect() }
}

fn action(action: &DeploymentAction) -> ActionJson {
    let id = action.app_id.to_string();
    if action.pod {
        ActionJson { action: action.kind.on_pod(), of: ActionTargetJson::Pod(id) }
    } else {
        ActionJson { action: action.kind.as_str(), of: ActionTargetJson::App(id) }
    }
}

fn current_actions(
    step: &Step,
    readiness: &dyn Fn(&AppId) -> Vec<ReadinessCheckResultJson>,
) -> Vec<CurrentActionJson> {
    step.actions
        .iter()
        .map(|a| CurrentActionJson {
            action: action(a),
            readiness_check_results: readiness(&a.app_id),
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use bramble_core::model::{ActionKind, AppId, Group, Plan};

    #[test]
    fn steps_count_from_one_and_name_current_actions() {
        let act = |kind| DeploymentAction { kind, app_id: AppId::new("/a"), pod: false };
        let mut record = Deployment {
            id: DeploymentId::new("d"),
            version: Time(0),
            plan: Plan {
                steps: vec![
                    Step { actions: vec![act(ActionKind::Start)] },
                    Step { actions: vec![act(ActionKind::Scale)] },
                ],
            },
            current_step: 1,
            original: Group::default(),
            target: Group::default(),
            rollouts: <_>::default(),
            image_waits: <_>::default(),
            rollback_of: None,
        };
        assert_eq!(
            serde_json::to_string(&deployment(&record, &|_| vec![])).unwrap(),
            r#"{"id":"d","version":"1970-01-01T00:00:00.000Z","affectedApps":[],"affectedPods":[],"steps":[{"actions":[{"action":"StartApplication","app":"/a"}]},{"actions":[{"action":"ScaleApplication","app":"/a"}]}],"currentActions":[{"action":"ScaleApplication","app":"/a","readinessCheckResults":[]}],"currentStep":2,"totalSteps":2}"#
        );
        record.plan.steps.clear();
        assert_eq!(deployment(&record, &|_| vec![]).current_step, 0);
        assert_eq!(
            serde_json::to_string(&result(Time(1), &record.id)).unwrap(),
            r#"{"version":"1970-01-01T00:00:00.001Z","deploymentId":"d"}"#
        );
    }
}
