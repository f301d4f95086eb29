//! `--wait`: reports the deployment that a command started, or follows it until it finishes.

use crate::api::marathon::{App, DeploymentResult, Task, TaskFailure};
use crate::api::{ApiResponse, Client, ClientError};
use crate::commands::args::GlobalArgs;
use crate::commands::args::seconds;
use crate::commands::launch_retries::{LaunchRetries, has_run};
use crate::commands::stranded::{self, Stranded};
use crate::output::{self, escape_line, print_json};
use anyhow::{Result, bail};
use bramble_core::alerts::AlertKind;
use bramble_core::model::{LABEL_LIFECYCLE, LABEL_ON_UNHEALTHY, LABEL_READY_WHEN, LABEL_RESTART};
use bramble_core::remedy::Operation;
use bramble_protocol::native::{
    AlertView, DeploymentView, ObstacleView, RollbackView, RolloutView,
};
use bramble_protocol::operations as op;
use bramble_protocol::timestamp;
use clap::Args;
use futures_util::{StreamExt, TryStreamExt};
use http::StatusCode;
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

/// Poll interval for a deployment in progress, in milliseconds.
pub(crate) const POLL_INTERVAL_MS: u64 = 200;
/// Seconds that instances may be unschedulable before `--wait` fails. Offers take a moment to
/// arrive after a change.
pub(crate) const UNSCHEDULABLE_TIMEOUT_S: u64 = 5;
/// How long to watch new tasks without health checks after their deployment finishes, in
/// milliseconds. Most broken commands fail within the first second.
pub(crate) const SETTLE_MS: u128 = 1_000;

/// The time during which a deployment is polled more often.
const EARLY: Duration = Duration::from_secs(1);
const CONCURRENT_REQUESTS_MAX: usize = 4;
const TIMEOUT_S: u64 = 300;

#[derive(Args, Clone, Copy, Debug)]
pub struct WaitArgs {
    /// Wait until the deployment finishes and any new tasks are healthy. Exits with 5 if a canary
    /// or blue/green deployment is waiting for `promote` or `withdraw`
    #[arg(long)]
    pub(crate) wait: bool,
    /// Maximum time to wait
    #[arg(long, value_name = "DURATION", value_parser = seconds::<u64>, default_value_t = TIMEOUT_S)]
    pub(crate) timeout: u64,
    #[arg(skip)]
    pub(crate) until: Until,
}

/// The state of the apps at which waiting ends.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Until {
    /// Healthy, or else running for [`SETTLE_MS`].
    #[default]
    Settled,
    /// Healthy, or else running.
    Healthy,
    /// Running, or has run.
    Started,
    /// Whatever their dependents wait for.
    Depended,
    /// Stopped, or on an unreachable node. The caller reports those with [`stranded::warn`].
    Stopped,
}

impl WaitArgs {
    pub(crate) fn until(until: Until) -> Self {
        Self { wait: true, timeout: TIMEOUT_S, until }
    }
}

/// Prints the deployment that was started, or waits for it if `--wait` is set. `change` is what it does, such as "restarting web".
pub async fn report(
    client: &Client,
    global: &GlobalArgs,
    response: &ApiResponse<DeploymentResult>,
    apps: &[&str],
    wait: &WaitArgs,
    change: &str,
) -> Result<u8> {
    // The change was accepted, so an unexpected response body is not an error.
    let result = response.parse().unwrap_or_default();
    let mut deployment = deployment_of(&result);
    if deployment.is_empty() && wait.wait {
        // Marathon's legacy (2015) response format has no deployment ID in its body.
        deployment = running_deployment(client, apps).await?;
    }
    if wait.wait {
        wait_for_deployment(client, &deployment, &result.version, apps, wait).await?;
    }
    if global.json {
        print_json(&response.json)?;
    } else if wait.wait {
        output::print(&format!("{change}: done\n"))?;
    } else if deployment.is_empty() {
        output::print(&format!("{change}\n"))?;
    } else {
        output::print(&format!("{change} (deployment {deployment})\n"))?;
    }
    Ok(0)
}

pub(crate) fn deployment_of(result: &DeploymentResult) -> String {
    match result.deployments.first() {
        Some(deployment) if result.deployment_id.is_empty() => deployment.id.clone(),
        _ => result.deployment_id.clone(),
    }
}

async fn running_deployment(client: &Client, apps: &[&str]) -> Result<String> {
    let Some(app) = apps.first() else { return Ok(String::new()) };
    let app = client.app(app).await?.parse()?.app.unwrap_or_default();
    Ok(app.deployments.into_iter().next().unwrap_or_default().id)
}

/// Waits for a deployment to finish and briefly watches the tasks that it started.
///
/// # Errors
/// A task of the new version failed, no node has capacity, or the timeout expired.
pub(crate) async fn wait_for_deployment(
    client: &Client,
    deployment: &str,
    version: &str,
    apps: &[&str],
    &WaitArgs { timeout: timeout_s, until, .. }: &WaitArgs,
) -> Result<(), anyhow::Error> {
    let started = Instant::now();
    let is_rollback = |rollback: &&RollbackView| rollback.deployment_id == deployment;
    let mut unschedulable_since: Option<Instant> = None;
    let mut exited = BTreeSet::new();
    let mut blocking = BTreeSet::new();
    let mut retries = LaunchRetries::default();
    let mut finished_since: Option<Instant> = None;
    // Drawn only if standard error is a terminal, and cleared when it is dropped.
    let spinner = ProgressBar::new_spinner().with_finish(ProgressFinish::AndClear);
    spinner.set_style(ProgressStyle::with_template("{spinner} {elapsed} {wide_msg}")?);
    loop {
        let all = client.call(op::ListDeployments::new()).await?.parse()?;
        let current = all.iter().find(|d| d.id == deployment);
        let waiting = current.map(promotion_prompts).unwrap_or_default();
        if !waiting.is_empty() {
            return Err(ClientError::NeedsPromotion(waiting.join("\n")).into());
        }
        if let Some(rollback) = all.iter().find_map(|d| d.undoes.as_ref().filter(is_rollback)) {
            bail!("{}; rolling back", rollback.reason);
        }
        let finished = deployment.is_empty() || current.is_none();
        let just_finished = finished && finished_since.is_none();
        finished_since = finished_since.or(finished.then(Instant::now));
        let mut settling = false;
        let mut reasons = Vec::new();
        let mut have_started = true;
        let statuses = fetch_apps(client, apps).await?;
        for (app, status) in apps.iter().zip(&statuses) {
            let Some(status) = status else { continue };
            let only_starts = needs_only_start(status, &statuses, until);
            if let Some(cause) = unhealthy_cause(status).filter(|_| !only_starts) {
                bail!("{app} is unhealthy: {cause}");
            }
            let shortfall = match missing(status, app) {
                Some(_) if is_completed(client, status).await? => None,
                shortfall => shortfall,
            };
            // If nothing changed, earlier failures of the current version count too.
            let since =
                if finished && shortfall.is_some() { status.version.as_str() } else { version };
            let is_earlier = deployment.is_empty() || new_failure(status, version).is_none();
            if let Some(failure) = new_failure(status, since)
                && !(is_earlier && retries.follows(client, status, failure).await)
            {
                if only_starts
                    && status.labels.contains_key(LABEL_LIFECYCLE)
                    && has_run(client, &status.id).await
                {
                    if exited.insert(app) {
                        output::note!("warning: {app} has exited: {}", failure.message);
                    }
                    continue;
                }
                let agent = client.call(op::GetAgent::new(&failure.slave_id)).await.ok();
                let node = agent
                    .and_then(|agent| agent.parse().ok())
                    .map_or(failure.host.clone(), |agent| agent.name);
                bail!("{app}: a task failed on {node}: {}", failure.message);
            }
            if just_finished && is_superseded(status, version) {
                bail!("{app}: the deployment was rolled back or superseded");
            }
            settling |= until == Until::Settled && has_new_unchecked_tasks(status, version);
            have_started &= (has_started(status, version)
                && (only_starts || until == Until::Started))
                || (shortfall.is_none() && status.deployments.is_empty());
            reasons.extend(shortfall);
            // A repeated stop has nothing to deploy, although the first one has not finished.
            if finished && until == Until::Settled && status.instances == 0 {
                let tasks = stranded::of_apps(client, &[&status.id]).await?;
                reasons.extend(tasks.iter().map(Stranded::to_string));
            }
        }
        let is_running = finished && reasons.is_empty();
        let settled = |at: Instant| !settling || at.elapsed().as_millis() >= SETTLE_MS;
        if (is_running && finished_since.is_some_and(settled))
            || (matches!(until, Until::Started | Until::Depended) && have_started)
        {
            return Ok(());
        }
        // Most deployments of images that the nodes have are over before this matters.
        let is_early = started.elapsed() < EARLY && started.elapsed().as_secs() < timeout_s;
        let failures =
            if is_running || is_early { vec![] } else { scheduling_failures(client, apps).await? };
        let reported = std::mem::take(&mut blocking);
        if let Some(current) = current.filter(|_| !is_early) {
            blocking = stranded::blocking(client, current).await?;
        }
        if until == Until::Stopped && !blocking.is_empty() {
            return Ok(());
        }
        for task in blocking.difference(&reported) {
            spinner.suspend(|| output::note!("warning: {task}. Waiting for that node"));
        }
        if !spinner.is_hidden() {
            spinner.set_message(escape_line(&progress(client, apps, current).await));
        }
        unschedulable_since = failures.first().and(unschedulable_since.or(Some(Instant::now())));
        if unschedulable_since.is_some_and(|at| at.elapsed().as_secs() >= UNSCHEDULABLE_TIMEOUT_S) {
            bail!("{}", failures.join("; "));
        }
        if !is_running && started.elapsed().as_secs() >= timeout_s {
            let mut reasons = if failures.is_empty() { reasons } else { failures };
            reasons.extend(blocking.iter().map(Stranded::to_string));
            let message =
                if reasons.is_empty() { "still deploying".into() } else { reasons.join("; ") };
            return Err(ClientError::TimedOut { seconds: timeout_s, message }.into());
        }
        tokio::time::sleep(Duration::from_millis(POLL_INTERVAL_MS / if is_early { 4 } else { 1 }))
            .await;
    }
}

/// Returns whether all instances run. If the deployment of `version` only starts the app, they may
/// run the previous configuration, which they do until the current image has been pulled.
fn has_started(app: &App, version: &str) -> bool {
    let versions = &app.version_info;
    let only_starts =
        versions.last_scaling_at == version && versions.last_config_change_at != version;
    let runs = |task: &Task| task.state == "TASK_RUNNING" && (only_starts || is_current(app, task));
    app.tasks.len() as u64 == app.instances && app.tasks.iter().all(runs)
}

pub(crate) fn is_current(app: &App, task: &Task) -> bool {
    timestamp::parse(&task.version) >= timestamp::parse(&app.version_info.last_config_change_at)
}

/// Returns whether nothing waits for an app's health or success.
fn needs_only_start(app: &App, all: &[Option<App>], until: Until) -> bool {
    let is_awaited = !app.deployments.is_empty()
        && all.iter().flatten().any(|other| other.dependencies.contains(&app.id));
    let start_suffices =
        app.labels.get(LABEL_READY_WHEN).is_some_and(|condition| condition == "started");
    match until {
        Until::Started => start_suffices || !is_awaited,
        Until::Depended => start_suffices,
        Until::Settled | Until::Healthy | Until::Stopped => false,
    }
}

/// Returns why a task is unhealthy, if nothing is going to replace it.
fn unhealthy_cause(app: &App) -> Option<&str> {
    let is_final = app.tasks_unhealthy > 0
        && app.labels.get(LABEL_ON_UNHEALTHY).is_some_and(|action| action == "report");
    let tasks = app.tasks.iter().filter(|task| is_final && is_current(app, task));
    let failed = tasks.flat_map(|task| &task.health_check_results).find(|result| !result.alive)?;
    Some(
        Some(&*failed.last_failure_cause)
            .filter(|cause| !cause.is_empty())
            .unwrap_or("its health check fails"),
    )
}

/// Returns a one-line summary of the deployment's current step and its unfinished apps, including
/// details such as image pulls.
async fn progress(client: &Client, apps: &[&str], deployment: Option<&DeploymentView>) -> String {
    let mut parts =
        Vec::from_iter(deployment.map(|deployment| {
            format!("step {}/{}", deployment.current_step, deployment.total_steps)
        }));
    for app in apps {
        let Ok(response) = client.call(op::ExplainApp::new(app)).await else { continue };
        let Ok(why) = response.parse() else { continue };
        // During a rollout, the running tasks include those of the old version.
        let rollout = deployment
            .and_then(|deployment| deployment.apps.iter().find(|rollout| rollout.app == why.app));
        let ready =
            rollout.map_or(why.running.saturating_sub(why.not_ready), |rollout| rollout.new.ready);
        let detail = why.progress.first().map(|(_, message)| match message.strip_prefix("TASK_") {
            Some(state) => format!(" ({})", state.to_lowercase()),
            None => format!(" ({message})"),
        });
        if ready < why.instances || detail.is_some() || apps.len() == 1 {
            let detail = detail.unwrap_or_default();
            let old = match rollout.map_or(0, |rollout| rollout.old.instances) {
                0 => String::new(),
                count => format!(", {count} old"),
            };
            parts.push(format!("{}: {ready}/{} ready{old}{detail}", why.app, why.instances));
        }
    }
    parts.join(", ")
}

/// Returns whether an app's configuration changed after `version`, the version being deployed. A
/// change to only the instance count does not supersede it, because apps may autoscale.
fn is_superseded(app: &App, version: &str) -> bool {
    let desired = timestamp::parse(version);
    let configured = &app.version_info.last_config_change_at;
    let at = if configured.is_empty() { &app.version } else { configured };
    desired.is_some() && timestamp::parse(at) > desired
}

/// Like [`fetch_app`]. Several apps of one group take one request.
async fn fetch_apps(client: &Client, ids: &[&str]) -> Result<Vec<Option<App>>> {
    let mut members = Vec::new();
    if let Some(group) = common_group(ids)
        && let Ok(response) = client.apps_below(group).await
    {
        members = response.parse()?.apps;
    }
    let fetch = async |id: &str| match members.iter().find(|app| app.id == id) {
        Some(app) => Ok(Some(app.clone())),
        None => fetch_app(client, id).await,
    };
    let requests = futures_util::stream::iter(ids).map(|id| fetch(id));
    requests.buffered(CONCURRENT_REQUESTS_MAX).try_collect().await
}

/// Returns the parent of several absolute IDs, unless it is the root group.
fn common_group<'a>(ids: &[&'a str]) -> Option<&'a str> {
    let parent = |id: &'a str| Some(id.strip_prefix('/')?.rsplit_once('/')?.0);
    let group = parent(ids.get(1)?)?;
    ids.iter().all(|id| parent(id) == Some(group)).then_some(group)
}

/// Fetches the current state of an app, or `None` if the app no longer exists.
async fn fetch_app(client: &Client, app: &str) -> Result<Option<App>> {
    match client.app(app).await {
        Ok(response) => Ok(response.parse()?.app),
        Err(error) if error.status() == Some(StatusCode::NOT_FOUND) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// Returns whether this version has new tasks without health checks. Their deployment finishes as
/// soon as they start, even though they may fail immediately afterwards.
fn has_new_unchecked_tasks(app: &App, version: &str) -> bool {
    let version = timestamp::parse(version);
    let is_new = |task: &Task| timestamp::parse(&task.version) >= version;
    app.health_checks.is_empty()
        && (app.tasks.is_empty() || app.tasks.iter().any(is_new))
        && app.instances > 0
}

/// Describes the shortfall if an app has fewer running or healthy instances than desired.
fn missing(app: &App, id: &str) -> Option<String> {
    let (desired, running) = (app.instances, app.tasks_running);
    if running < desired {
        return Some(format!("{id}: {running}/{desired} running"));
    }
    let healthy = app.tasks_healthy;
    if app.health_checks.is_empty() || healthy >= desired {
        return None;
    }
    Some(format!("{id}: {running}/{desired} running, {healthy} healthy"))
}

/// Returns whether the instances of a one-shot app that are not running have completed.
async fn is_completed(client: &Client, app: &App) -> Result<bool> {
    // The request would take CPU time from the tasks that are starting.
    if app.tasks.iter().any(|task| task.state != "TASK_RUNNING" && task.started_at.is_empty()) {
        return Ok(false);
    }
    if !app.labels.contains_key(LABEL_RESTART) {
        return Ok(false);
    }
    let completed = u64::from(client.call(op::ExplainApp::new(&app.id)).await?.parse()?.completed);
    Ok(completed > 0 && completed + app.tasks_running >= app.instances)
}

/// Returns the last task failure, unless it belongs to an earlier version.
fn new_failure<'a>(app: &'a App, version: &str) -> Option<&'a TaskFailure> {
    let failure = app.last_task_failure.as_ref()?;
    let at = timestamp::parse(&failure.version);
    (at.is_some() && at >= timestamp::parse(version)).then_some(failure)
}

/// Returns the reasons why instances of the apps cannot be scheduled, or lack a host path.
pub(crate) async fn scheduling_failures(client: &Client, apps: &[&str]) -> Result<Vec<String>> {
    let mut all = Vec::new();
    for app in apps {
        // A removed app has no pending instances.
        let Ok(response) = client.call(op::ExplainApp::new(app)).await else { continue };
        let why = response.with_subject("scheduling status").parse()?;
        let is_path_missing =
            |alert: &&AlertView| AlertKind::named(&alert.kind) == Some(AlertKind::PathMissing);
        let missing_paths = why.alerts.iter().filter(is_path_missing);
        all.extend(missing_paths.map(|it| format!("{}: {}; {}", why.app, it.what, it.remedy)));
        let outlook = &why.outlook;
        if why.waiting == 0 || outlook.unplaced == 0 {
            continue;
        }
        let missing = |agent: &ObstacleView| {
            let reasons: Vec<&str> = agent.reasons.iter().map(|r| r.missing.as_str()).collect();
            (!reasons.is_empty()).then(|| format!("{}: {}", agent.host, reasons.join(", ")))
        };
        let reasons: Vec<String> = outlook.agents.iter().filter_map(missing).collect();
        if !reasons.is_empty() {
            let (count, reasons) = (outlook.unplaced, reasons.join("; "));
            all.push(format!("{}: {count} unschedulable ({reasons})", why.app));
        }
    }
    Ok(all)
}

/// Returns a line with the available commands for each app that awaits promotion.
pub fn promotion_prompts(deployment: &DeploymentView) -> Vec<String> {
    if !deployment.waiting {
        return Vec::new();
    }
    let strategy = |app: &RolloutView| match app.phase.as_str() {
        "canary-waiting" => Some("canary"),
        "green-waiting" => Some("blue/green deployment"),
        _ => None,
    };
    let line = |app: &RolloutView| {
        let (new, old) = (&app.new, &app.old);
        Some(format!(
            "{}: {} awaiting promotion, {}/{} new and {}/{} old instances ready. Run \
             `{}` to continue or `{}` to roll back",
            app.app,
            strategy(app)?,
            new.ready,
            new.wanted,
            old.ready,
            old.instances,
            Operation::Promote { app: app.app.trim_matches('/').into() },
            Operation::Withdraw { app: app.app.trim_matches('/').into() },
        ))
    };
    deployment.apps.iter().filter_map(line).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::fixture;
    use serde_json::{Value, json};

    const OLD: &str = "2015-02-05T11:45:31.026Z";
    const NEW: &str = "2015-02-05T11:45:31.027Z";

    #[test]
    fn tasks_that_have_just_started_are_watched() {
        let app = |checks: Value, instances: u32, tasks: Value| json!({"instances": instances, "healthChecks": checks, "tasks": tasks});
        let (old, new) = (json!([{"version": OLD}]), json!([{"version": OLD}, {"version": NEW}]));
        for (app, settling) in [
            (app(json!([]), 1, new.clone()), true),
            // The task has already failed, and its replacement does not exist yet.
            (app(json!([]), 1, json!([])), true),
            (app(json!([]), 1, old), false),
            (app(json!([]), 0, json!([])), false),
            (app(json!([{}]), 1, new), false),
        ] {
            assert_eq!(has_new_unchecked_tasks(&fixture(app.clone()), NEW), settling, "{app}");
        }
    }

    #[test]
    fn only_a_start_is_satisfied_by_the_previous_configuration() {
        const LATER: &str = "2015-02-05T11:45:31.028Z";
        for (scaled, deployed, expected) in
            [(LATER, LATER, true), (NEW, NEW, false), (NEW, LATER, false)]
        {
            let app = json!({"instances": 1, "tasks": [{"state": "TASK_RUNNING", "version": OLD}],
                "versionInfo": {"lastScalingAt": scaled, "lastConfigChangeAt": NEW}});
            assert_eq!(has_started(&fixture(app), deployed), expected, "{scaled} {deployed}");
        }
    }

    #[test]
    fn only_siblings_are_fetched_together() {
        assert_eq!(common_group(&["/a/b/c", "/a/b/d"]), Some("a/b"));
        for ids in [&["/a/b"][..], &["/a", "/b"], &["/a/b", "/c/d"], &["a/b", "a/c"]] {
            assert_eq!(common_group(ids), None, "{ids:?}");
        }
    }

    #[test]
    fn reports_missing_instances() {
        let app = |checks: Value, running: u32, healthy: u32| {
            json!({"instances": 2, "healthChecks": checks, "tasksRunning": running,
                "tasksHealthy": healthy})
        };
        for (app, expected) in [
            (app(json!([]), 1, 0), Some("a: 1/2 running")),
            (app(json!([]), 2, 0), None),
            (app(json!([{}]), 2, 1), Some("a: 2/2 running, 1 healthy")),
            (app(json!([{}]), 2, 2), None),
        ] {
            assert_eq!(missing(&fixture(app.clone()), "a").as_deref(), expected, "{app}");
        }
    }

    #[test]
    fn a_later_version_supersedes_the_deployment() {
        for (now, desired, later) in [(OLD, NEW, false), (NEW, NEW, false), (NEW, OLD, true)] {
            assert_eq!(
                is_superseded(&fixture(json!({ "version": now })), desired),
                later,
                "{now} {desired}"
            );
        }
        assert!(
            !is_superseded(&fixture(json!({ "version": NEW })), ""),
            "no version was being deployed"
        );
    }

    #[test]
    fn only_failures_of_this_version_count() {
        let app = |version: &str| {
            json!({"lastTaskFailure": {"version": version, "state": "TASK_FAILED", "host": "pi",
                "message": "Command exited with status 3"}})
        };
        assert!(new_failure(&fixture(app(OLD)), NEW).is_none());
        assert!(new_failure(&fixture(app(NEW)), NEW).is_some());
    }
}
