//! Autoscaling: adjusts each app's instance count to its load, using the rules in `core::scaling`.
//! Nothing is measured unless an app has a scaling policy.

use super::load::{load, measure};
use super::{Control, metric};
use bramble_core::command::Command;
use bramble_core::model::{AppId, DeploymentId, State, Time};
use bramble_core::scaling::{
    Load, LoadHistory, Policy, ScaleDecision, has_manual_override, policy, was_autoscaled,
};
use futures_util::future::join_all;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The pause between searches for a policy, as a multiple of the time that one takes. Each examines
/// all apps.
const PAUSE_FACTOR: u32 = 100;

/// Scales apps until `stop` is cancelled.
pub(super) async fn run(control: &Control, stop: &CancellationToken) {
    let mut changes = control.store.watch();
    let (mut previous_samples, mut histories) = (Vec::new(), BTreeMap::new());
    loop {
        changes.mark_unchanged();
        let started = Instant::now();
        let policies = control.store.read(policies);
        if policies.is_empty() {
            let next_pass = started + (started.elapsed() * PAUSE_FACTOR).min(POLL_INTERVAL);
            (previous_samples, histories) = (Vec::new(), BTreeMap::new());
            control.leader_state.diagnostics.record_metric_errors(BTreeMap::new());
            tokio::select! {
                () = stop.cancelled() => return,
                changed = changes.changed() => if changed.is_err() { return },
            }
            if next_pass > Instant::now() {
                sleep_until(next_pass).await;
            }
        } else {
            // Read concurrently, so that a hanging metric endpoint does not delay other apps.
            let metrics = policies.iter().map(|(app, policy)| async move {
                let Some(metric) = &policy.metric else { return Ok(0.0) };
                metric::read(control, app, metric).await
            });
            let (samples, metrics) = tokio::join!(measure(control), join_all(metrics));
            histories.retain(|app, _| policies.contains_key(app));
            let now = control.store.now();
            let mut metric_errors = BTreeMap::new();
            for ((app, policy), metric) in policies.iter().zip(metrics) {
                let history = histories.entry(app.clone()).or_default();
                let mut load =
                    control.store.read(|state| load(state, now, app, &previous_samples, &samples));
                match metric {
                    Ok(value) => load.metric = value,
                    Err(why) => {
                        load.complete = false;
                        metric_errors.insert(app.clone(), why);
                    }
                }
                evaluate(control, app, policy, history, &load).await;
            }
            for (app, why) in control.leader_state.diagnostics.record_metric_errors(metric_errors) {
                tracing::warn!(%app, %why, "failed to read autoscaling metric");
            }
            previous_samples = samples;
        }
        // Sleep even after a state change, so that a burst of changes causes one measurement.
        tokio::select! {
            () = stop.cancelled() => return,
            () = tokio::time::sleep(POLL_INTERVAL) => {}
        }
    }
}

/// Returns the scaling policies of autoscaled apps.
fn policies(state: &State) -> BTreeMap<AppId, Policy> {
    let policy_of = |record: &bramble_core::model::AppRecord| policy(&record.app);
    state.apps.iter().filter_map(|(id, record)| Some((id.clone(), policy_of(record)?))).collect()
}

async fn evaluate(
    control: &Control,
    app: &AppId,
    policy: &Policy,
    history: &mut LoadHistory,
    load: &Load,
) {
    let now = control.store.now();
    let app_status = control.store.read(|state| {
        let record = state.apps.get(app)?;
        let locked = !state.locked_by([app]).is_empty() && !was_autoscaled(record);
        Some((record.app.version, record.app.instances, locked || has_manual_override(record, now)))
    });
    let Some((version, instances, skip)) = app_status else { return };
    let next = history.next(policy, now, instances, load);
    let Some(ScaleDecision { instances: desired, reason }) = next.filter(|_| !skip) else { return };
    tracing::info!(app_id = %app, from = instances, to = desired, %reason, "autoscaling app");
    let command = scale(app, version, desired, reason);
    if let Err(error) = control.propose.propose(command).await {
        tracing::warn!(app_id = %app, %error, "failed to autoscale app");
    }
}

fn scale(app: &AppId, version: Time, instances: u32, reason: String) -> Command {
    let deployment_id = DeploymentId::new(Uuid::new_v4().to_string());
    Command::Scale { deployment_id, app_id: app.clone(), version, instances, reason }
}
