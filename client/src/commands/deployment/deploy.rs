//! `deploy`: creates or updates apps, and optionally waits until they are running or have failed.

use super::definition::{self, Definition};
use super::project::ProjectArgs;
use super::resources::written_volumes;
use super::{dry_run, updates};
use crate::api::marathon::DeploymentResult;
use crate::api::{ApiResponse, Client, ClientError};
use crate::commands::args::GlobalArgs;
use crate::commands::batch::job_files;
use crate::commands::data::project_files::{SEEDS, remove_unused_files};
use crate::commands::listings::Kind as Noun;
use crate::commands::wait::{self, Until, WaitArgs};
use crate::commands::workloads::groups::{self, Action};
use crate::commands::workloads::pods;
use crate::output::note;
use anyhow::{Result, bail};
use bramble_core::model::{LABEL_LIFECYCLE, LABEL_PROJECT};
use bramble_protocol::operations as op;
use bramble_protocol::rest::parse::Kind;
use bramble_protocol::timestamp;
use clap::Args;
use http::StatusCode;

#[derive(Args, Debug)]
pub struct DeployArgs {
    /// Marathon JSON (app, pod, group or array of apps), Chronos JSON, a Compose file or `docker
    /// run` commands. Use `-` for standard input [default: compose.yaml]
    #[arg(conflicts_with = "files")]
    file: Option<String>,
    #[command(flatten)]
    project: ProjectArgs,
    #[command(flatten)]
    wait: WaitArgs,
}

/// With a noun, only a definition of that kind is accepted.
pub async fn run(
    client: &Client,
    global: &GlobalArgs,
    mut args: DeployArgs,
    noun: Option<Noun>,
) -> Result<u8> {
    let definition = definition::read(client, args.file.as_deref(), &mut args.project).await?;
    let defined = match &definition {
        Definition::One { kind: Kind::Pod, .. } => Noun::Pod,
        Definition::Jobs(_) => Noun::Job,
        _ => Noun::App,
    };
    anyhow::ensure!(
        noun.is_none_or(|noun| noun == defined),
        "the file defines {}s. Use `bramble deploy` for it",
        defined.noun()
    );
    if args.project.options.dry_run {
        return dry_run::run(client, global, definition).await;
    }
    match &definition {
        Definition::One { kind: Kind::Pod, id, body } => {
            pods::deploy(client, global, (id, body), args.project.force, &args.wait).await
        }
        Definition::Jobs(jobs) => job_files::deploy(client, global, jobs).await,
        _ => {
            let submitted = submit(client, definition, &args.project).await?;
            let code = wait::report(
                client,
                global,
                &submitted.response,
                &submitted.pending(),
                &args.wait,
                &[&["deploying"], &submitted.pending()[..]].concat().join(" "),
            )
            .await?;
            submitted.finish(client).await;
            Ok(code)
        }
    }
}

/// A deployment that has started.
pub(super) struct Submitted {
    pub response: ApiResponse<DeploymentResult>,
    pub ids: Vec<String>,
    /// Those of `ids` that a later deployment has restarted.
    pub restarted: Vec<String>,
    writes_volumes: bool,
    /// The group of a Compose project, without its leading slash.
    group: Option<String>,
}

/// Deploys apps. The services of a project also get the images that were pulled and the secrets that
/// were changed since they were deployed.
pub(super) async fn submit(
    client: &Client,
    mut definition: Definition,
    args: &ProjectArgs,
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
            let is_locked = |error: &anyhow::Error| {
                error.downcast_ref::<ClientError>().and_then(ClientError::status)
                    == Some(StatusCode::CONFLICT)
            };
            // Forcing a deployment that changes nothing would only cancel the one in progress.
            match replace(client, &definition, args.force).await {
                Err(error) if args.overrides_own_deployment && is_locked(&error) => {
                    replace(client, &definition, true).await?
                }
                response => response?,
            }
        }
    };
    let apps = definition.apps();
    let service = apps.iter().find(|(_, app)| {
        app["labels"][LABEL_PROJECT].is_string() && app["labels"][LABEL_LIFECYCLE].is_string()
    });
    let group = service.and_then(|(id, _)| id.split('/').nth(1)).map(str::to_string);
    let writes_volumes = apps.iter().any(|(_, app)| !written_volumes(app).is_empty());
    let has_secrets = apps.iter().any(|(_, app)| app["secrets"].is_object());
    let ids: Vec<String> = apps.into_iter().map(|(id, _)| id).collect();
    let mut restarted = match group {
        Some(_) => {
            let (own, force) =
                (response.parse().unwrap_or_default(), args.overrides_own_deployment);
            Box::pin(updates::update_unchanged(
                client,
                (&ids, &own),
                args.selection.is_some(),
                force,
            ))
            .await?
        }
        None => Vec::new(),
    };
    if group.is_some() && has_secrets {
        restarted.extend(
            Box::pin(restart_for_secrets(client, &ids, args.overrides_own_deployment)).await?,
        );
    }
    Ok(Submitted { response, ids, restarted, writes_volumes, group })
}

/// Restarts those of the apps whose tasks have an earlier value of a secret, and returns them.
async fn restart_for_secrets(client: &Client, ids: &[String], force: bool) -> Result<Vec<String>> {
    let (secrets, mut stale) =
        (client.call(op::ListSecrets::new()).await?.parse()?.secrets, Vec::new());
    for id in ids {
        let own = secrets.iter().filter(|secret| secret.apps.contains(id));
        let Some(changed) = own.filter_map(|secret| timestamp::parse(&secret.changed_at)).max()
        else {
            continue;
        };
        stale.extend(client.app(id).await?.parse()?.app.filter(|app| {
            let current = app.tasks.iter().filter(|task| wait::is_current(app, task));
            app.instances > 0
                && current
                    .filter_map(|task| timestamp::parse(&task.started_at))
                    .any(|at| at < changed)
        }));
    }
    let restarted = stale.iter().map(|app| app.id.clone()).collect();
    groups::apply(client, Action::Restart, stale, force, &WaitArgs::until(Until::Started)).await?;
    Ok(restarted)
}

impl Submitted {
    /// Returns the apps to wait for.
    pub fn pending(&self) -> Vec<&str> {
        self.ids.iter().filter(|id| !self.restarted.contains(id)).map(String::as_str).collect()
    }

    /// Reports the problems of the apps' volumes, and frees the space of their initial files.
    pub async fn finish(&self, client: &Client) {
        if self.writes_volumes {
            warn_about_volumes(client, &self.pending()).await;
        }
        if let Some(group) = self.group.as_ref().filter(|_| self.writes_volumes) {
            remove_unused_files(client, group, SEEDS).await;
        }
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
