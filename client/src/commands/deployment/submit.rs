//! Starts a deployment of apps, and reports what it leaves behind.

use super::definition::Definition;

use crate::api::ApiResponse;
use crate::api::Client;
use crate::api::marathon::DeploymentResult;

use crate::commands::wait::{self, WaitArgs};
use crate::output::note;
use anyhow::{Result, bail};
use bramble_core::model::PROVIDER_NAMED;
use bramble_core::remedy::Operation;
use bramble_protocol::native::{
    PlannedAction, ProgressState, ProjectPlan, UpResponse, UpdateState, UpdateView,
};
use bramble_protocol::operations as op;
use bramble_protocol::rest::parse::Kind;
use http::StatusCode;
use serde_json::{Value, json};

/// A deployment that has started.
pub(super) struct Submitted {
    pub response: ApiResponse<DeploymentResult>,
    /// The apps to wait for.
    pub pending: Vec<String>,
    /// A line for each service of a project.
    pub summary: String,
    /// Whether the problems of its volumes have yet to be reported.
    has_volumes: bool,
    is_project: bool,
    /// Whether the response has shown that there is nothing to wait for.
    pub is_done: bool,
}

pub(super) async fn submit(
    client: &Client,
    definition: &mut Definition,
    force: bool,
) -> Result<Submitted> {
    // Try POST first, because only POST distinguishes a create from an update without a race.
    let created = match &definition {
        Definition::One { kind: Kind::App, body, .. } => match client.create_app(body).await {
            Err(error) if error.status() == Some(StatusCode::CONFLICT) => None,
            created => Some(created?),
        },
        _ => None,
    };
    let response = match created {
        Some(response) => response,
        None => {
            definition.preserve_instance_counts(client).await?;
            replace(client, definition, force).await?
        }
    };
    let apps = definition.apps();
    let has_volumes = apps.iter().any(|(_, app)| !written_volumes(app).is_empty());
    Ok(Submitted {
        response,
        pending: apps.into_iter().map(|(id, _)| id).collect(),
        summary: String::new(),
        has_volumes,
        is_project: false,
        is_done: false,
    })
}

impl Submitted {
    pub fn of_up(UpResponse { plan, progress, .. }: &UpResponse) -> Self {
        let is_done = progress.state == ProgressState::Succeeded && progress.warnings.is_empty();
        Self { is_done, ..Self::of_project(plan) }
    }

    pub fn of_project(plan: &ProjectPlan) -> Self {
        let kept = plan
            .changes
            .iter()
            .filter(|change| change.action != PlannedAction::Remove && !change.is_job);
        let lines = plan.changes.iter().map(|change| {
            let effect = match change.action {
                PlannedAction::Create if change.is_job => "scheduled",
                PlannedAction::Create => "created",
                PlannedAction::Restart => "recreated",
                PlannedAction::Update => "updated",
                PlannedAction::Scale if change.instances_before == 0 => "started",
                PlannedAction::Scale => "scaled",
                PlannedAction::Remove => "removed",
                PlannedAction::Unchanged => "up to date",
            };
            format!("{}: {effect}\n", change.id)
        });
        Self {
            response: ApiResponse::lenient(
                <_>::default(),
                json!({"version": plan.version, "deploymentId": plan.deployment_id}),
            ),
            pending: kept.map(|change| change.id.clone()).collect(),
            summary: lines.collect(),
            has_volumes: false,
            is_project: true,
            is_done: false,
        }
    }

    pub fn pending(&self) -> Vec<&str> {
        self.pending.iter().map(String::as_str).collect()
    }

    pub async fn wait(&self, client: &Client, wait: &WaitArgs) -> Result<()> {
        if self.is_done {
            return Ok(());
        }
        let result = self.response.parse().unwrap_or_default();
        wait::wait_for_deployment(
            client,
            &wait::deployment_of(&result),
            &result.version,
            &self.pending(),
            wait,
        )
        .await
    }

    /// Adds the fields of a project's only app, which scripts read from `--json`.
    pub async fn describe_single_app(&mut self, client: &Client) -> Result<()> {
        if let ([id], true, Some(fields)) =
            (&self.pending[..], self.is_project, self.response.json.as_object_mut())
            && let Value::Object(app) = client.app(id).await?.json["app"].take()
        {
            for (name, value) in app {
                fields.entry(name).or_insert(value);
            }
        }
        Ok(())
    }

    /// Reports the problems of the apps' volumes.
    pub async fn finish(&self, client: &Client) {
        if self.has_volumes {
            warn_about_volumes(client, &self.pending()).await;
        }
    }
}

/// Returns a further line for the error of an update, which says what has become of an app.
pub(super) fn aftermath(id: &str, update: &UpdateView) -> String {
    let data = match update.restore_commands.join("; ") {
        _ if !update.may_migrate_data => String::new(),
        commands if commands.is_empty() => {
            ". If the data must return too, restore it from a backup".into()
        }
        commands => format!(". If the data must return too, run `{commands}`"),
    };
    match update.state {
        UpdateState::RolledBack => format!("\n{id} was rolled back to its previous image{data}"),
        UpdateState::Failed => format!(
            "\n{id} was not rolled back, because it may have migrated its data. To return to the old image, run \
             `{}`{data}",
            Operation::RollBackApp {
                app: id.to_string(),
                version: Some(update.previous_version.clone()),
                force: true
            }
        ),
        _ => String::new(),
    }
}

/// Prints the problems of the apps' volumes, such as an automatic failover that is not possible.
async fn warn_about_volumes(client: &Client, apps: &[&str]) {
    // The deployment has succeeded, so an error here must not fail the command.
    let volumes = client
        .call(op::ListVolumes::new().usage(Some(false)))
        .await
        .ok()
        .and_then(|response| response.parse().ok());
    let is_deployed =
        |user: &String| apps.iter().any(|app| app.trim_matches('/') == user.trim_matches('/'));
    for volume in volumes.iter().flatten().filter(|volume| volume.users.iter().any(is_deployed)) {
        for problem in &volume.problems {
            note!("warning: volume {}: {problem}", volume.display_name());
        }
    }
}

/// Replaces the deployed definition with the file's. Keys that are not in the file are removed.
async fn replace(
    client: &Client,
    definition: &Definition,
    force: bool,
) -> Result<ApiResponse<DeploymentResult>> {
    Ok(match definition {
        Definition::One { kind: Kind::App, id, body } => {
            client.replace_app(id, body, force).await?
        }
        Definition::One { kind: Kind::Group, body, .. } => {
            client.replace_group(body, force).await?
        }
        Definition::Apps(apps) => client.replace_apps(apps, force).await?,
        Definition::One { kind: Kind::Pod, .. } | Definition::Jobs(_) => {
            bail!("expected an app, group or array of apps")
        }
    })
}

/// Returns the named volumes that an app's JSON mounts writable.
fn written_volumes(app: &Value) -> Vec<&str> {
    let mounts = app["container"]["volumes"].as_array().into_iter().flatten();
    let is_named = |mount: &&Value| {
        mount["external"]["provider"].as_str().is_none_or(|provider| provider == PROVIDER_NAMED)
    };
    let written = mounts.filter(is_named).filter(|mount| mount["mode"] != "RO");
    written.filter_map(|mount| mount["external"]["name"].as_str()).collect()
}
