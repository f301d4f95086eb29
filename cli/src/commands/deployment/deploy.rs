//! `deploy`: creates or updates apps, and optionally waits until they are running or have failed.

use super::definition::{self, Definition};
use super::project::ProjectArgs;
use super::rollouts;
use crate::client::{Client, ClientError};
use crate::commands::batch::job_files;
use crate::commands::workloads::{pods, why};
use crate::commands::{GlobalArgs, app_path, list, number, text};
use crate::output::escape_line;
use crate::output::{print, print_json};
use anyhow::{Context, Result, bail};
use bramble_protocol::native::DeploymentView;
use bramble_protocol::native::{ObstacleView, RollbackView, Why};
use bramble_protocol::rest::parse::Kind;
use bramble_protocol::timestamp;
use clap::Args;
use http::{Method, StatusCode};
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use serde_json::Value;
use std::time::{Duration, Instant};

/// Poll interval for a deployment in progress, in milliseconds.
pub(crate) const POLL_INTERVAL_MS: u64 = 200;
/// Seconds that instances may be unschedulable before `--wait` fails. Offers take a moment to
/// arrive after a change.
pub(crate) const UNSCHEDULABLE_TIMEOUT_S: u64 = 5;
/// How long to watch new tasks without health checks after their deployment finishes, in
/// milliseconds. Most broken commands fail within the first second.
pub(crate) const SETTLE_MS: u128 = 1_000;

#[derive(Args, Debug)]
pub struct DeployArgs {
    /// Marathon JSON (app, pod, group or array of apps), Chronos JSON, a Compose file or `docker
    /// run` commands. Use `-` for standard input
    file: String,
    /// Override a deployment in progress
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    project: ProjectArgs,
    #[command(flatten)]
    wait: WaitArgs,
}

#[derive(Args, Debug)]
pub struct WaitArgs {
    /// Wait until all tasks are running and healthy. Exits with 5 if a canary or blue/green
    /// deployment is waiting for `promote` or `withdraw`
    #[arg(long)]
    pub(crate) wait: bool,
    /// Maximum time to wait, in seconds
    #[arg(long, value_name = "SECONDS", default_value_t = 300)]
    pub(crate) timeout: u64,
}

pub async fn run(client: &Client, global: &GlobalArgs, args: DeployArgs) -> Result<u8> {
    let mut definition = definition::read(client, &args.file, &args.project).await?;
    let force = args.force;
    let response = match &definition {
        Definition::One { kind: Kind::Pod, id, body } => {
            return pods::deploy(client, global, (id, body), force, &args.wait).await;
        }
        Definition::One { kind: Kind::Group, .. } => {
            definition.preserve_instance_counts(client).await?;
            put(client, "/v2/groups", &definition, force).await?
        }
        Definition::One { kind: Kind::App, id, body } => {
            let path = app_path(id);
            // Try POST first, because only POST distinguishes a create from an update without a
            // race.
            let created = client.call(Method::POST, "/v2/apps", Some(&bytes(body))).await;
            match created {
                Err(error) if error.status() == Some(StatusCode::CONFLICT) => {
                    definition.preserve_instance_counts(client).await?;
                    put(client, &path, &definition, force).await?
                }
                created => created?,
            }
        }
        Definition::Jobs(jobs) => return job_files::deploy(client, global, jobs).await,
        Definition::Apps(_) => {
            definition.preserve_instance_counts(client).await?;
            put(client, "/v2/apps", &definition, force).await?
        }
    };
    let ids: Vec<String> = definition.apps().into_iter().map(|(id, _)| id).collect();
    let ids: Vec<&str> = ids.iter().map(String::as_str).collect();
    report(client, global, &response, &ids, &args.wait).await
}

fn bytes(body: &Value) -> Vec<u8> {
    body.to_string().into_bytes()
}

/// Replaces the deployed definition with the file's. Keys that are not in the file are removed.
async fn put(
    client: &Client,
    path: &str,
    definition: &Definition,
    force: bool,
) -> Result<Value, ClientError> {
    let (Definition::One { body, .. } | Definition::Apps(body)) = definition else {
        return Ok(Value::Null);
    };
    let path = format!("{path}?force={force}&partialUpdate=false");
    client.call(Method::PUT, &path, Some(&bytes(body))).await
}

/// Prints the deployment that was started, or waits for it if `--wait` is set.
pub async fn report(
    client: &Client,
    global: &GlobalArgs,
    response: &Value,
    apps: &[&str],
    wait: &WaitArgs,
) -> Result<u8> {
    let mut deployment = deployment_of(response);
    if deployment.is_empty() && wait.wait {
        // The 2015 response format has no deployment ID in its body.
        deployment = running_deployment(client, apps).await?;
    }
    if wait.wait {
        wait_for_deployment(client, &deployment, text(response, "version"), apps, wait.timeout)
            .await?;
    }
    if global.json {
        print_json(response)?;
    } else if wait.wait {
        print("done\n")?;
    } else if deployment.is_empty() {
        print("accepted\n")?;
    } else {
        print(&format!("deployment {deployment}\n"))?;
    }
    Ok(0)
}

fn deployment_of(response: &Value) -> String {
    let direct = text(response, "deploymentId");
    if !direct.is_empty() {
        return direct.into();
    }
    list(response, "deployments").first().map(|d| text(d, "id").to_string()).unwrap_or_default()
}

async fn running_deployment(client: &Client, apps: &[&str]) -> Result<String> {
    let Some(app) = apps.first() else { return Ok(String::new()) };
    let response = client.get(&app_path(app)).await?;
    Ok(response.get("app").map(deployment_of).unwrap_or_default())
}

/// Waits for a deployment to finish and briefly watches the tasks that it started.
///
/// # Errors
/// A task of the new version failed, no node has capacity, or the timeout expired.
async fn wait_for_deployment(
    client: &Client,
    deployment: &str,
    version: &str,
    apps: &[&str],
    timeout_s: u64,
) -> Result<(), anyhow::Error> {
    let started = Instant::now();
    let is_rollback = |rollback: &&RollbackView| rollback.deployment_id == deployment;
    let mut unschedulable_since: Option<Instant> = None;
    let mut finished_since: Option<Instant> = None;
    // Drawn only if standard error is a terminal, and cleared when it is dropped.
    let spinner = ProgressBar::new_spinner().with_finish(ProgressFinish::AndClear);
    spinner.set_style(ProgressStyle::with_template("{spinner} {elapsed} {wide_msg}")?);
    loop {
        let all = rollouts::in_progress(client).await?;
        let current = all.iter().find(|d| d.id == deployment);
        let waiting = current.map(rollouts::promotion_prompts).unwrap_or_default();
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
        for app in apps {
            let Some(status) = fetch_app(client, app).await? else { continue };
            let shortfall = missing(&status, app);
            // If nothing changed, earlier failures of the current version count too.
            let since =
                if finished && shortfall.is_some() { text(&status, "version") } else { version };
            if let Some(failure) = failed(&status, app, since) {
                bail!("{failure}");
            }
            if just_finished && is_superseded(&status, version) {
                bail!("{app}: the deployment was rolled back or superseded");
            }
            settling |= has_new_unchecked_tasks(&status, version);
            reasons.extend(shortfall);
        }
        let is_running = finished && reasons.is_empty();
        let settled = |at: Instant| !settling || at.elapsed().as_millis() >= SETTLE_MS;
        if is_running && finished_since.is_some_and(settled) {
            return Ok(());
        }
        let failures = if is_running { vec![] } else { scheduling_failures(client, apps).await? };
        if !spinner.is_hidden() {
            spinner.set_message(escape_line(&progress(client, apps, current).await));
        }
        unschedulable_since = failures.first().and(unschedulable_since.or(Some(Instant::now())));
        if unschedulable_since.is_some_and(|at| at.elapsed().as_secs() >= UNSCHEDULABLE_TIMEOUT_S) {
            bail!("{}", failures.join("; "));
        }
        if !is_running && started.elapsed().as_secs() >= timeout_s {
            let reasons = if failures.is_empty() { reasons } else { failures };
            let message = match reasons.is_empty() {
                true => "still deploying".into(),
                false => reasons.join("; "),
            };
            return Err(ClientError::TimedOut { seconds: timeout_s, message }.into());
        }
        tokio::time::sleep(Duration::from_millis(POLL_INTERVAL_MS)).await;
    }
}

/// Returns a one-line summary of the deployment's current step and its unfinished apps, including
/// details such as image pulls.
async fn progress(client: &Client, apps: &[&str], deployment: Option<&DeploymentView>) -> String {
    let mut parts =
        Vec::from_iter(deployment.map(|deployment| {
            format!("step {}/{}", deployment.current_step, deployment.total_steps)
        }));
    for app in apps {
        let response = why::fetch(client, app).await.unwrap_or_default();
        let Ok(why) = serde_json::from_value::<Why>(response) else { continue };
        let ready = why.running.saturating_sub(why.not_ready);
        let detail = why.progress.first().map(|(_, message)| format!(" ({message})"));
        if ready < why.instances || detail.is_some() || apps.len() == 1 {
            let detail = detail.unwrap_or_default();
            parts.push(format!("{}: {ready}/{} ready{detail}", why.app, why.instances));
        }
    }
    parts.join(", ")
}

/// Returns whether an app's configuration changed after `version`, the version being deployed. A
/// change to only the instance count does not supersede it, because apps may autoscale.
fn is_superseded(app: &Value, version: &str) -> bool {
    let desired = timestamp::parse(version);
    let configured = app.get("versionInfo").map(|info| text(info, "lastConfigChangeAt"));
    let at = configured.filter(|at| !at.is_empty()).unwrap_or_else(|| text(app, "version"));
    desired.is_some() && timestamp::parse(at) > desired
}

/// Fetches the current state of an app, or `None` if the app no longer exists.
async fn fetch_app(client: &Client, app: &str) -> Result<Option<Value>> {
    match client.get(&app_path(app)).await {
        Ok(mut response) => Ok(response.get_mut("app").map(Value::take)),
        Err(error) if error.status() == Some(StatusCode::NOT_FOUND) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// Returns whether this version has new tasks without health checks. Their deployment finishes as
/// soon as they start, even though they may fail immediately afterwards.
fn has_new_unchecked_tasks(app: &Value, version: &str) -> bool {
    let version = timestamp::parse(version);
    let new = |task: &Value| timestamp::parse(text(task, "version")) >= version;
    let tasks = list(app, "tasks");
    list(app, "healthChecks").is_empty()
        && (tasks.is_empty() || tasks.iter().any(new))
        && number(app, "instances") > 0
}

/// Describes the shortfall if an app has fewer running or healthy instances than desired.
fn missing(app: &Value, id: &str) -> Option<String> {
    let (desired, running) = (number(app, "instances"), number(app, "tasksRunning"));
    if running < desired {
        return Some(format!("{id}: {running}/{desired} running"));
    }
    let healthy = number(app, "tasksHealthy");
    if list(app, "healthChecks").is_empty() || healthy >= desired {
        return None;
    }
    Some(format!("{id}: {running}/{desired} running, {healthy} healthy"))
}

/// Describes the last task failure, unless it belongs to an earlier version.
fn failed(app: &Value, id: &str, version: &str) -> Option<String> {
    let failure = app.get("lastTaskFailure")?;
    let at = timestamp::parse(text(failure, "version"));
    if at.is_none() || at < timestamp::parse(version) {
        return None;
    }
    let (state, host) = (text(failure, "state"), text(failure, "host"));
    Some(format!("{id}: {state} on {host}: {}", text(failure, "message")))
}

/// Returns the reasons why pending instances of the apps cannot be scheduled.
pub(crate) async fn scheduling_failures(client: &Client, apps: &[&str]) -> Result<Vec<String>> {
    let mut all = Vec::new();
    for app in apps {
        let response = match why::fetch(client, app).await {
            Ok(response) => response,
            // The app has been removed, so it has no pending instances.
            Err(_) => continue,
        };
        let why: Why =
            serde_json::from_value(response).context("failed to parse the scheduling status")?;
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

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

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
            assert_eq!(has_new_unchecked_tasks(&app, NEW), settling, "{app}");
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
            assert_eq!(missing(&app, "a").as_deref(), expected, "{app}");
        }
    }

    #[test]
    fn a_later_version_is_another_deployment() {
        for (now, desired, later) in [(OLD, NEW, false), (NEW, NEW, false), (NEW, OLD, true)] {
            assert_eq!(
                is_superseded(&json!({ "version": now }), desired),
                later,
                "{now} {desired}"
            );
        }
        assert!(!is_superseded(&json!({ "version": NEW }), ""), "nothing was to be deployed");
    }

    #[test]
    fn only_failures_of_this_version_count() {
        let app = |version: &str| {
            json!({"lastTaskFailure": {"version": version, "state": "TASK_FAILED", "host": "pi",
                "message": "Command exited with status 3"}})
        };
        assert_eq!(failed(&app(OLD), "a", NEW), None);
        let failure = failed(&app(NEW), "a", NEW);
        assert_eq!(failure.as_deref(), Some("a: TASK_FAILED on pi: Command exited with status 3"));
    }
}
