//! Waits for the outcome of a deployment, and says what delays it.

use super::{deployments, why};
use crate::call::RequestContext;
use crate::error::ApiError;
use bramble_core::alerts::AlertKind;
use bramble_core::deploy::{Until, Verdict, Watch, awaits_lost_node, stranded_tasks};
use bramble_core::model::{
    AppId, AppRecord, DeploymentId, DeploymentOutcome, GroupId, ProjectOperation, State, Time,
};
use bramble_protocol::native::{
    DeploymentProgress, ObstacleView, OutcomeRequest, ProgressState, Why,
};
use bramble_protocol::timestamp;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

const WAIT_MAX: Duration = Duration::from_secs(30);

pub(crate) async fn outcome(
    call: &RequestContext,
    request: OutcomeRequest,
) -> Result<DeploymentProgress, ApiError> {
    let mut apps = BTreeSet::from_iter(
        request.apps.iter().map(|id| AppId::new(format!("/{}", id.trim_matches('/')))),
    );
    let deployment = &DeploymentId::new(request.deployment_id);
    let version = timestamp::parse(&request.version).unwrap_or(Time(u64::MAX));
    if request.all_apps {
        call.api().store.read(|state| {
            let has_version = |record: &AppRecord| {
                record.at_version(version).is_some_and(|app| app.version == version)
            };
            apps.extend(
                state
                    .apps
                    .iter()
                    .filter(|(_, record)| has_version(record))
                    .map(|(id, _)| id.clone()),
            );
        });
    }
    let watch = Watch { deployment, version, apps: &apps, until: request.until };
    let deadline = Instant::now() + Duration::from_millis(request.wait_ms).min(WAIT_MAX);
    // The request's own state is a filtered snapshot.
    let live = RequestContext { api_override: None, is_partial: false, ..call.clone() };
    let (mut changes, store) = (live.api().store.watch(), &live.api().store);
    loop {
        changes.mark_unchanged();
        let (progress, settles_at) = current(&visible(&live), watch);
        if progress.state != ProgressState::Pending || Instant::now() >= deadline {
            return Ok(explained(&visible(&live), watch, progress).await);
        }
        let settled =
            settles_at.map(|at| Instant::now() + Duration::from_millis(at.since_ms(store.now())));
        tokio::select! {
            Ok(()) = changes.changed() => {}
            () = sleep_until(settled.map_or(deadline, |at| at.min(deadline))) => {}
        }
    }
}

fn visible(call: &RequestContext) -> RequestContext {
    match call.principal.limits().filter(|login| !login.permissions.contains_key(&GroupId::root()))
    {
        Some(login) => call.for_reader(&login.name, &login.permissions),
        None => call.clone(),
    }
}

/// Also returns when the progress changes without a change of the state.
pub(super) fn current(
    call: &RequestContext,
    watch: Watch<'_>,
) -> (DeploymentProgress, Option<Time>) {
    let now = call.shared.api.store.now();
    call.api().store.read(|state| {
        let mut progress = DeploymentProgress::default();
        let operation = state.project_operations.get(watch.deployment);
        let verdict = match operation {
            Some(operation) if !operation.desired.is_up() => {
                return (of_teardown(state, operation, watch.until), None);
            }
            Some(ProjectOperation {
                outcome: Some(DeploymentOutcome::Failed(failure)), ..
            }) if watch.until == Until::Settled => Verdict::Failed(failure.clone()),
            _ => watch.verdict(state, now),
        };
        let mut settles_at = None;
        let affected =
            state.deployments.get(watch.deployment).into_iter().flat_map(|it| it.affected());
        let stranded = stranded(state, &affected.chain(watch.apps.clone()).collect());
        match verdict {
            Verdict::Succeeded(exited) => {
                progress.state = ProgressState::Succeeded;
                progress.warnings.extend(
                    exited.iter().map(|(app, message)| format!("{app} has exited: {message}")),
                );
                if watch.until == Until::Stopped {
                    progress.warnings.extend(
                        stranded
                            .iter()
                            .map(|task| format!("{task}. It stops when that node returns")),
                    );
                }
            }
            Verdict::Failed(failure) => {
                progress.state = ProgressState::Failed;
                progress.reasons.push(failure.to_string());
            }
            Verdict::AwaitsPromotion => {
                progress.state = ProgressState::AwaitsPromotion;
                let deployment = state.deployments.get(watch.deployment);
                progress.reasons.extend(
                    deployment
                        .into_iter()
                        .flat_map(|it| deployments::view(it, state).promotion_prompts()),
                );
            }
            Verdict::Pending(pending) => {
                settles_at = pending.settles_at;
                progress.delayed = pending.delayed;
                progress.reasons.extend(pending.shortfalls.iter().map(ToString::to_string));
                if watch.until != Until::Stopped {
                    progress.warnings.extend(
                        stranded.iter().map(|task| format!("{task}. Waiting for that node")),
                    );
                }
                progress.reasons.extend(stranded);
            }
        }
        (progress, settles_at)
    })
}

fn stranded(state: &State, apps: &BTreeSet<AppId>) -> BTreeSet<String> {
    let tasks = stranded_tasks(state, apps);
    tasks
        .map(|(app, task)| {
            format!("{app} is on {}, which is unreachable", state.agent_name(&task.agent_id))
        })
        .collect()
}

fn of_teardown(state: &State, operation: &ProjectOperation, until: Until) -> DeploymentProgress {
    let stranded = stranded(state, &operation.services);
    let warnings = stranded.iter().map(|task| format!("{task}. It stops when that node returns"));
    let mut progress = DeploymentProgress::default();
    match &operation.outcome {
        Some(DeploymentOutcome::Succeeded) if until == Until::Settled && !stranded.is_empty() => {
            progress.reasons.extend(stranded.iter().cloned());
        }
        Some(DeploymentOutcome::Succeeded) => progress.state = ProgressState::Succeeded,
        Some(DeploymentOutcome::Failed(failure)) => {
            (progress.state, progress.reasons) = (ProgressState::Failed, vec![failure.to_string()]);
        }
        None if awaits_lost_node(state, operation) => {
            progress.state = ProgressState::AwaitsNode;
            progress
                .reasons
                .push("the volumes are deleted when that node returns, or is removed".into());
        }
        None => {
            let running = operation
                .services
                .iter()
                .filter(|id| state.instances_of(id).any(|it| it.task.is_some()));
            progress.reasons.extend(running.map(|id| format!("{id}: stopping")));
            progress.summary = progress.reasons.join(", ");
            return progress;
        }
    }
    DeploymentProgress { warnings: warnings.collect(), ..progress }
}

/// Adds the current step and the obstacles of a deployment in progress.
async fn explained(
    call: &RequestContext,
    watch: Watch<'_>,
    mut progress: DeploymentProgress,
) -> DeploymentProgress {
    if progress.state != ProgressState::Pending || !progress.summary.is_empty() {
        return progress;
    }
    let deployment = call
        .api()
        .store
        .read(|state| Some(deployments::view(state.deployments.get(watch.deployment)?, state)));
    let mut parts = Vec::from_iter(
        deployment.iter().map(|it| format!("step {}/{}", it.current_step, it.total_steps)),
    );
    for id in watch.apps {
        // A removed app has no pending instances.
        let Ok(why) = why(call, id).await else { continue };
        // The leader rolls back an update that cannot start.
        if watch.until != Until::Updated {
            progress.obstacles.extend(obstacles(&why));
        }
        // During a rollout, the running tasks include those of the old version.
        let rollout =
            deployment.iter().flat_map(|it| &it.apps).find(|rollout| rollout.app == why.app);
        let ready =
            rollout.map_or(why.running.saturating_sub(why.not_ready), |rollout| rollout.new.ready);
        let detail = why.progress.first().map(|(_, message)| match message.strip_prefix("TASK_") {
            Some(state) => format!(" ({})", state.to_lowercase()),
            None => format!(" ({message})"),
        });
        if ready < why.instances || detail.is_some() || watch.apps.len() == 1 {
            let old = match rollout.map_or(0, |rollout| rollout.old.instances) {
                0 => String::new(),
                count => format!(", {count} old"),
            };
            parts.push(format!(
                "{id}: {ready}/{} ready{old}{}",
                why.instances,
                detail.unwrap_or_default()
            ));
        }
    }
    DeploymentProgress { summary: parts.join(", "), ..progress }
}

/// Returns the reasons why instances of an app cannot be scheduled, or lack a host path.
fn obstacles(why: &Why) -> Vec<String> {
    let missing_paths =
        why.alerts.iter().filter(|it| AlertKind::named(&it.kind) == Some(AlertKind::PathMissing));
    let mut all =
        Vec::from_iter(missing_paths.map(|it| format!("{}: {}; {}", why.app, it.what, it.remedy)));
    let missing = |agent: &ObstacleView| {
        let reasons = Vec::from_iter(agent.reasons.iter().map(|reason| reason.missing.as_str()));
        (!reasons.is_empty()).then(|| format!("{}: {}", agent.host, reasons.join(", ")))
    };
    let reasons = Vec::from_iter(why.outlook.agents.iter().filter_map(missing));
    if why.waiting > 0 && why.outlook.unplaced > 0 && !reasons.is_empty() {
        all.push(format!(
            "{}: {} unschedulable ({})",
            why.app,
            why.outlook.unplaced,
            reasons.join("; ")
        ));
    }
    all
}
