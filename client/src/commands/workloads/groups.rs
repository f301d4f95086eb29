//! Asks the leader to stop, start, restart or remove several apps, which it does in the order of their dependencies.

use crate::api::Client;
use crate::api::marathon::App;
use crate::commands::wait::{self, Until, WaitArgs};
use crate::output::note;
use anyhow::Result;
use bramble_core::model::AppId;
use bramble_protocol::native::{ControlAction, ControlRequest, ControlResponse, Target};
use bramble_protocol::operations as op;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    Stop,
    Start,
    Restart,
}

impl Action {
    pub fn of(self, target: Target) -> ControlRequest {
        let action = match self {
            Self::Stop => ControlAction::Stop,
            Self::Start => ControlAction::Start,
            Self::Restart => ControlAction::Restart,
        };
        ControlRequest { target, action }
    }

    /// Returns the state in which Docker's command leaves its containers.
    pub fn until(self) -> Until {
        if self == Self::Stop { Until::Stopped } else { Until::Started }
    }
}

pub fn target(ids: impl IntoIterator<Item = String>) -> Target {
    Target::Apps(ids.into_iter().map(AppId::new).collect())
}

/// Sends a request, and prints its notes.
pub async fn request(
    client: &Client,
    request: &ControlRequest,
    force: bool,
) -> Result<ControlResponse> {
    let response = client.send(op::ControlServices::new().force(force), request).await?.parse()?;
    response.notes.iter().for_each(|text| note!("{text}"));
    Ok(response)
}

pub async fn follow(client: &Client, response: &ControlResponse, wait: &WaitArgs) -> Result<()> {
    let apps = Vec::from_iter(response.apps.iter().map(AppId::as_str));
    wait::wait_for_deployment(client, &response.deployment_id, &response.version, &apps, wait).await
}

/// Applies an action, and waits as Docker does.
pub async fn apply(client: &Client, action: Action, target: Target, force: bool) -> Result<()> {
    follow(
        client,
        &request(client, &action.of(target), force).await?,
        &WaitArgs::until(action.until()),
    )
    .await
}

/// Applies an action to the apps of a name. Without `--wait`, it waits only for containers.
pub async fn apply_to_all(
    client: &Client,
    action: Action,
    apps: &[App],
    force: bool,
    wait: &WaitArgs,
) -> Result<()> {
    let response = request(client, &action.of(target(ids(apps))), force).await?;
    if wait.wait {
        return follow(client, &response, wait).await;
    }
    if apps.iter().any(App::has_docker_lifecycle)
        && (action == Action::Stop || !wait::warn_of_lost_nodes(client, ids(apps)).await?)
        && let Err(error) =
            follow(client, &response, &WaitArgs { until: action.until(), ..*wait }).await
    {
        note!("warning: {error:#}");
    }
    Ok(())
}

/// Returns the instance count with which an app or a pod runs, or starts again.
pub async fn previous_count(client: &Client, id: &str) -> Result<u32> {
    Ok(client.call(op::ExplainApp::new(id)).await?.parse()?.start_instances)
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
        if action != Action::Stop && wait::warn_of_lost_nodes(client, ids(apps)).await? {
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
            wait::warn_of_lost_nodes(client, ids(apps)).await?;
        }
        anyhow::Ok(())
    };
    if let Err(error) = Box::pin(finished).await {
        note!("warning: {error:#}");
    }
}

/// Fails if an action would leave a container unable to start.
pub async fn check(client: &Client, action: Action, apps: &[App]) -> Result<()> {
    if action != Action::Stop && apps.iter().any(App::has_docker_lifecycle) {
        client
            .send(op::ControlServices::new().dry_run(true), &action.of(target(ids(apps))))
            .await?;
    }
    Ok(())
}
