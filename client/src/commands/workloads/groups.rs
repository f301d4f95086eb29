//! Stops, starts and restarts several apps, in the order of their dependencies.

use super::names::in_start_order;
use crate::api::marathon::{App, DeploymentResult};
use crate::api::{ApiResponse, Client};
use crate::commands::stranded;
use crate::commands::wait::{self, Until, WaitArgs};
use crate::output::note;
use anyhow::Result;
use bramble_protocol::operations as op;
use http::StatusCode;
use serde_json::{Value, json};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    Stop,
    Start,
    Restart,
}

/// Applies an action. It waits for all steps but the last even without `wait`, to keep the order.
pub async fn apply(
    client: &Client,
    action: Action,
    apps: Vec<App>,
    force: bool,
    wait: &WaitArgs,
) -> Result<()> {
    let scale = |app: &App, instances: u64| json!({ "id": app.id, "instances": instances });
    let (stopped, running): (Vec<App>, Vec<App>) =
        apps.into_iter().partition(|app| app.instances == 0);
    let mut last = Vec::new();
    if action == Action::Stop {
        let between = if wait.wait { *wait } else { WaitArgs { until: Until::Stopped, ..*wait } };
        for layer in in_start_order(running).iter().rev() {
            finish(client, std::mem::take(&mut last), &between).await?;
            let updates: Value = layer.iter().map(|app| scale(app, 0)).collect();
            last.push((client.update_apps(&updates, force).await?, Vec::new()));
        }
    } else {
        for app in in_start_order(running).iter().flatten().filter(|_| action == Action::Restart) {
            last.push((client.restart_app(&app.id, force).await?, vec![app.id.clone()]));
        }
        let mut updates = Vec::new();
        for app in &stopped {
            updates.push(scale(app, previous_count(client, &app.id).await?));
        }
        if !updates.is_empty() {
            last.push((client.update_apps(&updates.into(), force).await?, ids(&stopped)));
        }
    }
    if wait.wait { finish(client, last, wait).await } else { Ok(()) }
}

async fn finish(
    client: &Client,
    started: Vec<(ApiResponse<DeploymentResult>, Vec<String>)>,
    wait: &WaitArgs,
) -> Result<()> {
    for (response, ids) in started {
        let (result, ids) = (response.parse()?, ids.iter().map(String::as_str).collect::<Vec<_>>());
        // With no apps to watch, only the end of the deployment counts.
        let is_watching = !ids.is_empty() || wait.until == Until::Stopped;
        let wait =
            WaitArgs { until: if is_watching { wait.until } else { <_>::default() }, ..*wait };
        wait::wait_for_deployment(
            client,
            &wait::deployment_of(&result),
            &result.version,
            &ids,
            &wait,
        )
        .await?;
    }
    Ok(())
}

/// Returns the most recent nonzero instance count of an app or pod, or 1 if it has none.
pub async fn previous_count(client: &Client, id: &str) -> Result<u64> {
    let (mut versions, is_pod) = match client.app_versions(id).await {
        Err(error) if error.status() == Some(StatusCode::NOT_FOUND) => {
            (client.pod_versions(id).await.map_err(|_| error)?.parse()?, true)
        }
        response => (response?.parse()?.versions, false),
    };
    versions.sort_unstable();
    for version in versions.iter().rev() {
        let instances = if is_pod {
            client.pod_version(id, version).await?.parse()?.scaling.instances
        } else {
            client.app_version(id, version).await?.parse()?.instances
        };
        if instances > 0 {
            return Ok(instances);
        }
    }
    Ok(1)
}

/// Stops apps, and warns of the tasks that cannot stop now instead of waiting for their nodes.
pub async fn stop(client: &Client, apps: Vec<App>, wait: &WaitArgs) -> Result<()> {
    let ids = ids(&apps);
    apply(client, Action::Stop, apps, true, &WaitArgs { until: Until::Stopped, ..*wait }).await?;
    stranded::warn(client, &ids).await.map(drop)
}

fn ids(apps: &[App]) -> Vec<String> {
    apps.iter().map(|app| app.id.clone()).collect()
}

/// Waits until containers have stopped or started, as Docker's commands do. Scripts rely on that to copy a
/// stopped container's files, or to reuse its name. The change is already accepted, so a failure is a warning.
pub async fn wait_like_docker(client: &Client, action: Action, apps: &[App], wait: &WaitArgs) {
    if wait.wait || !apps.iter().any(App::has_docker_lifecycle) {
        return;
    }
    let finished = async {
        if action != Action::Stop && stranded::warn(client, &ids(apps)).await? {
            return Ok(());
        }
        for deployment in client.deployments().await?.parse()? {
            let affected = apps.iter().filter(|app| deployment.affected_apps.contains(&app.id));
            let ids = Vec::from_iter(affected.map(|app| app.id.as_str()));
            let (watched, until) = match action {
                _ if ids.is_empty() => continue,
                Action::Stop => (&[][..], Until::Stopped),
                Action::Start | Action::Restart => (&ids[..], Until::Started),
            };
            let wait = WaitArgs { until, ..*wait };
            wait::wait_for_deployment(client, &deployment.id, &deployment.version, watched, &wait)
                .await?;
        }
        if action == Action::Stop {
            stranded::warn(client, &ids(apps)).await?;
        }
        anyhow::Ok(())
    };
    if let Err(error) = Box::pin(finished).await {
        note!("warning: {error:#}");
    }
}

/// Fails if an action would leave a container unable to start.
pub async fn check(client: &Client, action: Action, apps: &[App]) -> Result<()> {
    if action == Action::Restart && apps.iter().any(App::has_docker_lifecycle) {
        check_drains(client, apps).await?;
    }
    check_ports(client, action, apps).await
}

/// Fails if an app has a task that cannot leave its drained node.
async fn check_drains(client: &Client, apps: &[App]) -> Result<()> {
    let agents = client.call(op::ListAgents::new()).await?.parse()?;
    for agent in agents.iter().filter(|agent| agent.reachable && agent.drain.is_some()) {
        let tasks = client.call(op::GetDrain::new(&agent.id)).await?.parse()?.tasks;
        let mut staying = tasks.iter().filter(|task| task.stranded);
        if let Some(task) = staying.find(|task| apps.iter().any(|app| app.id == task.app)) {
            anyhow::bail!(
                "{0} could not start again, because {1} is drained. Nothing was stopped. Run `{2}` first",
                task.app,
                agent.name,
                bramble_core::remedy::Operation::Undrain { node: agent.name.clone() }
            );
        }
    }
    Ok(())
}

/// Fails if an action would start a container whose port another one has taken.
async fn check_ports(client: &Client, action: Action, apps: &[App]) -> Result<()> {
    let stopped =
        Vec::from_iter(apps.iter().filter(|app| app.instances == 0 && app.has_docker_lifecycle()));
    if action != Action::Stop && !stopped.is_empty() {
        let response = client.apps().await?;
        let all = response.json["apps"].as_array().map_or(&[][..], Vec::as_slice);
        stopped.iter().try_for_each(|app| bramble_compose::check_start(&app.id, all))?;
    }
    Ok(())
}
