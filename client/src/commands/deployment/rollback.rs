//! `rollback`: rolls an app or a project back to an earlier version.

use super::submit::Submitted;
use super::{dry_run, facts};
use crate::api::Client;
use crate::commands::args::GlobalArgs;
use crate::commands::wait::{self, WaitArgs};
use crate::output::note;
use anyhow::{Context, Result, bail, ensure};
use bramble_compose::project_id;
use bramble_core::remedy::Operation;
use bramble_protocol::native::RollbackTargetView;
use bramble_protocol::operations as op;
use clap::Args;
use serde_json::json;

#[derive(Args, Debug)]
pub struct RollbackArgs {
    /// App ID (the leading slash is optional), or project
    pub(crate) app: String,
    #[command(flatten)]
    options: RollbackOptions,
}

#[derive(Args, Debug)]
pub struct RollbackOptions {
    /// Version of the app, or revision of the project [default: the previous working one]
    version: Option<String>,
    /// Also roll back the images of a project's services with writable volumes, whose data may have been migrated
    #[arg(long)]
    allow_volumes: bool,
    /// Print what a project's rollback would change, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Override a deployment in progress, and a project's safety checks
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    wait: WaitArgs,
}

pub async fn run(
    client: &Client,
    global: &GlobalArgs,
    RollbackArgs { app, options: args }: RollbackArgs,
) -> Result<u8> {
    let name = app.trim_matches('/');
    if !name.contains('/')
        && client.app(name).await.is_err()
        && facts::projects(client).await?.projects.contains_key(&project_id(name))
    {
        return Box::pin(project(client, global, name, args)).await;
    }
    ensure!(
        !args.dry_run,
        "--dry-run applies only to a project. See `{}`",
        Operation::AppVersions { app: name.to_string() }
    );
    let target = match args.version {
        Some(version) => RollbackTargetView { version, image: None },
        None => rollback_target(client, &app).await?,
    };
    let update = json!({ "version": target.version });
    let response = client.update_app(&app, &update, args.force).await?;
    note!("{}", render(&app, &target));
    wait::report(client, global, &response, &[&app], &args.wait, &format!("rolling back {}", app))
        .await
}

pub(super) async fn project(
    client: &Client,
    global: &GlobalArgs,
    name: &str,
    args: RollbackOptions,
) -> Result<u8> {
    let revision = args.version.map(|text| text.parse()).transpose().ok().with_context(|| {
        format!(
            "expected the number of a revision from `{}`",
            Operation::ProjectHistory { project: name.to_string() }
        )
    })?;

    let request = op::RollBackProject::new(name)
        .revision(revision)
        .allow_volumes(args.allow_volumes)
        .unchecked(args.force)
        .force(args.force)
        .dry_run(args.dry_run);
    let response = client.call(request).await?;
    let plan = response.parse()?;
    facts::print_notes(&plan.notes, &plan.warnings);
    let submitted = Submitted::of_project(&plan);
    if args.dry_run {
        return dry_run::print_changes(client, global, &plan.changes, &response.json).await;
    }
    wait::report(
        client,
        global,
        &submitted.response,
        &submitted.pending(),
        &args.wait,
        &format!("rolling back {name}"),
    )
    .await
}

fn render(app: &str, target: &RollbackTargetView) -> String {
    let app = app.trim_matches('/');
    match &target.image {
        Some(image) => format!("rolling back {app} to {image} (version {})", target.version),
        None => format!("rolling back {app} to version {}", target.version),
    }
}

async fn rollback_target(client: &Client, app: &str) -> Result<RollbackTargetView> {
    match client.call(op::ExplainApp::new(app)).await?.parse()?.way_back {
        Some(target) => Ok(target),
        None => bail!("{app} has no earlier working version. Specify a version to roll back to"),
    }
}
