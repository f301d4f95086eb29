//! `--wait`: reports the deployment that a command started, or follows it until the leader has its outcome.

use crate::api::marathon::DeploymentResult;
use crate::api::{ApiResponse, Client, ClientError, with_retries};
use crate::commands::args::{GlobalArgs, seconds};
use crate::output::{self, escape_line, print_json};
use anyhow::{Result, bail};
pub use bramble_protocol::native::Until;
use bramble_protocol::native::{DeploymentProgress, OutcomeRequest, ProgressState};
use bramble_protocol::operations as op;
use clap::Args;
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

/// How long instances may be unschedulable before `--wait` fails. Offers take a moment to arrive after a change.
const UNSCHEDULABLE_TIMEOUT: Duration = Duration::from_secs(5);
/// The leader responds at once with an outcome, and otherwise with the progress after this time.
const PROGRESS_INTERVAL_MS: u64 = 1_000;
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
    let line = match (wait.wait, deployment.is_empty()) {
        (true, _) => format!("{change}: done"),
        (false, true) => change.into(),
        (false, false) => format!("{change} (deployment {deployment})"),
    };
    print_outcome(global, response, &line)
}

pub(crate) fn print_outcome(
    global: &GlobalArgs,
    response: &ApiResponse<DeploymentResult>,
    line: &str,
) -> Result<u8> {
    if global.json { print_json(&response.json) } else { output::print(&format!("{line}\n")) }
        .map(|()| 0)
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

/// Waits for the outcome of a deployment.
///
/// # Errors
/// A task of the new version failed, no node has capacity, or the timeout expired.
pub(crate) async fn wait_for_deployment(
    client: &Client,
    deployment: &str,
    version: &str,
    apps: &[&str],
    &WaitArgs { timeout: timeout_s, until, .. }: &WaitArgs,
) -> Result<()> {
    let request = &OutcomeRequest {
        deployment_id: deployment.into(),
        version: version.into(),
        apps: apps.iter().map(ToString::to_string).collect(),
        until,
        all_apps: false,
        wait_ms: if timeout_s == 0 { 0 } else { PROGRESS_INTERVAL_MS },
    };
    let (started, mut unschedulable_since) = (Instant::now(), None);
    let (mut warned, mut retried) = (BTreeSet::new(), BTreeSet::new());
    // Drawn only if standard error is a terminal, and cleared when it is dropped.
    let spinner = ProgressBar::new_spinner().with_finish(ProgressFinish::AndClear);
    spinner.set_style(ProgressStyle::with_template("{spinner} {elapsed} {wide_msg}")?);
    loop {
        let progress =
            with_retries(|| client.send(op::AwaitOutcome::new(), request)).await?.parse()?;
        let DeploymentProgress { state, reasons, obstacles, warnings, summary, delayed } = progress;
        for warning in warnings.into_iter().filter(|warning| warned.insert(warning.clone())) {
            spinner.suspend(|| output::note!("warning: {warning}"));
        }
        match state {
            ProgressState::Succeeded => return Ok(()),
            ProgressState::Failed | ProgressState::AwaitsNode => bail!("{}", reasons.join("; ")),
            ProgressState::AwaitsPromotion => {
                return Err(ClientError::NeedsPromotion(reasons.join("\n")).into());
            }
            ProgressState::Pending => spinner.set_message(escape_line(&summary)),
        }
        // The cause of an earlier failure may be gone, for example because this command has just bound a path.
        for app in delayed.into_iter().filter(|app| retried.insert(app.clone())) {
            let _may_have_started = client.call(op::ResetLaunchDelay::new(app.as_str())).await;
        }
        unschedulable_since = obstacles.first().and(unschedulable_since.or(Some(Instant::now())));
        if unschedulable_since.is_some_and(|at| at.elapsed() >= UNSCHEDULABLE_TIMEOUT) {
            bail!("{}", obstacles.join("; "));
        }
        if started.elapsed().as_secs() >= timeout_s {
            let reasons = [obstacles, reasons].concat();
            let message =
                if reasons.is_empty() { "still deploying".into() } else { reasons.join("; ") };
            return Err(ClientError::TimedOut { seconds: timeout_s, message }.into());
        }
    }
}

/// Warns of the apps' tasks on unreachable nodes, and returns whether there are any.
pub(crate) async fn warn_of_lost_nodes(client: &Client, apps: Vec<String>) -> Result<bool> {
    let request = OutcomeRequest { apps, until: Until::Stopped, ..OutcomeRequest::default() };
    let warnings = client.send(op::AwaitOutcome::new(), &request).await?.parse()?.warnings;
    warnings.iter().for_each(|warning| output::note!("warning: {warning}"));
    Ok(!warnings.is_empty())
}
