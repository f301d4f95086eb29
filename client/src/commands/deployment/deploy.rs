//! `deploy`: creates or updates apps, and optionally waits until they are running or have failed.

use super::definition::{self, Definition};
use super::dry_run;
use super::project::ProjectArgs;
use super::resources::written_volumes;
use crate::api::marathon::DeploymentResult;
use crate::api::{ApiResponse, Client};
use crate::commands::args::GlobalArgs;
use crate::commands::batch::job_files;
use crate::commands::wait::{self, WaitArgs};
use crate::commands::workloads::pods;
use crate::output::note;
use anyhow::{Result, bail};
use bramble_protocol::rest::parse::Kind;
use clap::Args;
use http::StatusCode;

#[derive(Args, Debug)]
pub struct DeployArgs {
    /// Marathon JSON (app, pod, group or array of apps), Chronos JSON, a Compose file or `docker
    /// run` commands. Use `-` for standard input [default: compose.yaml]
    file: Option<String>,
    #[command(flatten)]
    project: ProjectArgs,
    #[command(flatten)]
    wait: WaitArgs,
}

pub async fn run(client: &Client, global: &GlobalArgs, args: DeployArgs) -> Result<u8> {
    let mut definition = definition::read(client, args.file.as_deref(), &args.project).await?;
    if args.project.dry_run {
        return dry_run::run(client, global, definition).await;
    }
    let force = args.project.force;
    let created = match &definition {
        Definition::One { kind: Kind::Pod, id, body } => {
            return pods::deploy(client, global, (id, body), force, &args.wait).await;
        }
        Definition::Jobs(jobs) => return job_files::deploy(client, global, jobs).await,
        // Try POST first, because only POST distinguishes a create from an update without a race.
        Definition::One { kind: Kind::App, body, .. } => match client.create_app(body).await {
            Err(error) if error.status() == Some(StatusCode::CONFLICT) => None,
            created => Some(created?),
        },
        Definition::One { kind: Kind::Group, .. } | Definition::Apps(_) => None,
    };
    let response = match created {
        Some(response) => response,
        None => {
            definition.preserve_instance_counts(client).await?;
            replace(client, &definition, force).await?
        }
    };
    let ids: Vec<String> = definition.apps().into_iter().map(|(id, _)| id).collect();
    let ids: Vec<&str> = ids.iter().map(String::as_str).collect();
    let code = wait::report(client, global, &response, &ids, &args.wait).await?;
    if definition.apps().iter().any(|(_, app)| !written_volumes(app).is_empty()) {
        warn_about_volumes(client, &ids).await;
    }
    Ok(code)
}

/// Prints the problems of the apps' volumes, such as an automatic failover that is not possible.
async fn warn_about_volumes(client: &Client, apps: &[&str]) {
    // The deployment has succeeded, so an error here must not fail the command.
    let volumes = client.volume_records().await.ok().and_then(|response| response.parse().ok());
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
