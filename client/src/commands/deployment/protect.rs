//! `compose protect` and `app protect`: replicates the volumes of services, so that they survive their node.

use super::compose_services::selector;
use super::files_image::Content;
use super::project_args::{DeployOptions, ProjectArgs, Selection, SourceArgs, Verb};
use super::project_source::Loaded;
use super::submit::Submitted;
use super::{facts, project};
use crate::api::Client;
use crate::commands::args::GlobalArgs;
use crate::commands::data::volumes;
use crate::commands::terminal::confirm;
use crate::commands::wait::{self, Until, WaitArgs};
use crate::commands::workloads::groups;
use crate::commands::workloads::names;
use crate::output::{note, print, print_json};
use crate::table::Table;
use anyhow::{Context, Result, bail, ensure};
use bramble_core::model::LocalPaths;
use bramble_core::remedy::Operation;
use bramble_core::units::format_size;
use bramble_protocol::native::{PauseLine, ProjectSelector, ProtectionPlan, Target};
use bramble_protocol::operations as op;
use clap::Args;
use futures_util::TryStreamExt;
use http_body_util::BodyExt;
use serde_json::json;
use std::io::{self, IsTerminal, stdin};
use std::path::Path;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio_util::io::StreamReader;

#[derive(Args, Debug)]
pub struct ProtectOptions {
    /// Print the plan, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation on a terminal
    #[arg(long)]
    yes: bool,
}

#[derive(Args, Debug)]
pub struct ProtectArgs {
    /// App ID (the leading slash is optional), or project
    #[arg(value_parser = crate::commands::args::name)]
    name: String,
    #[command(flatten)]
    options: ProtectOptions,
}

pub async fn app(
    client: &Client,
    global: &GlobalArgs,
    ProtectArgs { name, options }: ProtectArgs,
) -> Result<u8> {
    let apps = names::resolve(client, &name).await?;
    let prefix = format!("/{}/", bramble_compose::project_id(&name));
    let target = match &apps[..] {
        [] => groups::target([format!("/{}", name.trim_matches('/'))]),
        [first, ..] if first.id.starts_with(&prefix) => {
            Target::Project(Box::new(ProjectSelector { name: Some(name), ..<_>::default() }))
        }
        _ => groups::target(apps.into_iter().map(|app| app.id)),
    };
    run(client, global, target, None, &options).await
}

pub(super) async fn project(
    client: &Client,
    global: &GlobalArgs,
    source: SourceArgs,
    options: &ProtectOptions,
) -> Result<u8> {
    let target = Target::Project(Box::new(selector(client, &source, &[])?));
    run(client, global, target, Some(source), options).await
}

async fn run(
    client: &Client,
    global: &GlobalArgs,
    target: Target,
    source: Option<SourceArgs>,
    options: &ProtectOptions,
) -> Result<u8> {
    let plan = client.send(op::ProtectServices::new().dry_run(true), &target).await?.parse()?;
    let mut table = Table::new(&["DATA", "USED", "COPIES", "DISK PER COPY", "FAILOVER", "ACTION"]);
    let failover = if plan.is_automatic { "auto" } else { "manual" };
    for volume in &plan.volumes {
        let [used, disk] = [volume.used_bytes, volume.copy_bytes].map(format_size);
        let failover = if volume.is_automatic { "auto" } else { "manual" };
        let action = if volume.changes { "replicate" } else { "none" };
        table.row(vec![
            volume.name.clone(),
            used,
            volume.copies.to_string(),
            disk,
            failover.into(),
            action.into(),
        ]);
    }
    let loaded = match &plan.bound_node {
        Some(node) => Some(own_directory(client, &plan, node, source.as_ref()).await?),
        None => None,
    };
    for (path, is_written) in &plan.bound_paths {
        let bytes = Content::of_volume(Path::new(path))?.bytes;
        let (disk, action) = if *is_written {
            (volumes_disk(bytes), "copy into a volume")
        } else {
            (bytes, "send to all nodes")
        };
        table.row(vec![
            path.clone(),
            format_size(bytes),
            "2".into(),
            format_size(disk),
            failover.into(),
            action.into(),
        ]);
    }
    if !global.json && !(plan.volumes.is_empty() && plan.bound_paths.is_empty()) {
        table.print()?;
    }
    if loaded.is_some() {
        note!(
            "note: the project changes to copy mode, and its services and jobs stop while its bound paths are copied. Later changes to them, but no \
             deletions, reach the services with the next deployment"
        );
    }
    facts::print_notes(&plan.notes, &plan.warnings);
    let mut conversion = loaded.zip(source.map(conversion_check));
    if let Some((loaded, args)) = &mut conversion {
        Box::pin(project::deploy(client, Some(loaded), args, Until::Started)).await?;
        args.options.dry_run = false;
    }
    let changes =
        plan.restarts || conversion.is_some() || plan.volumes.iter().any(|volume| volume.changes);
    if changes && !options.dry_run {
        ensure!(
            options.yes || !stdin().is_terminal() || confirm("Continue?")?,
            "nothing was changed"
        );
        if let Some((loaded, args)) = &conversion {
            Box::pin(copy_bound_paths(client, loaded, args, &plan.group)).await?;
            note!(
                "note: the old directories are kept, and are not used: {}",
                Vec::from_iter(plan.bound_paths.keys().cloned()).join(", ")
            );
        }
        let applied = client.send(op::ProtectServices::new(), &target).await?.parse()?;
        for volume in &applied.volumes {
            volumes::wait_for_replication(client, &volume.id)
                .await
                .with_context(|| format!("volume {}", volume.name))?;
        }
        let apps = Vec::from_iter(applied.apps.iter().map(|id| id.as_str()));
        wait::wait_for_deployment(
            client,
            &applied.deployment_id,
            &applied.version,
            &apps,
            &WaitArgs::until(Until::Started),
        )
        .await?;
    }

    ensure!(
        !(plan.volumes.is_empty() && plan.bound_paths.is_empty() && plan.is_tied),
        "nothing was protected, because the services depend on their node"
    );
    let summary = match (changes, options.dry_run) {
        _ if global.json => return print_json(&json!(plan)).map(|()| 0),
        (true, true) => "Dry run: nothing was changed.\n",
        (false, _) => "There is nothing to replicate.\n",
        (true, false) => {
            "The replicas are being filled. `bramble node what-if` shows when a node can fail.\n"
        }
    };
    print(summary).map(|()| 0)
}

fn volumes_disk(bytes: u64) -> u64 {
    bramble_core::model::loop_file_bytes(bramble_core::model::starting_size(bytes))
}

/// Loads the project, if this is the directory whose paths are bound. Any other lacks the services' data.
async fn own_directory(
    client: &Client,
    plan: &ProtectionPlan,
    node: &str,
    source: Option<&SourceArgs>,
) -> Result<Loaded> {
    let elsewhere = || {
        format!(
            "the project binds paths on {node}. Run `{}` as root there, in the project's directory",
            Operation::ProtectProject
        )
    };
    ensure!(client.is_local(), elsewhere());
    let source = source.with_context(elsewhere)?;
    let loaded = Loaded::of_directory(source, &[])?.with_context(elsewhere)?;
    let own_paths =
        loaded.selector(client, source, &[])?.checkout.unwrap_or_default().absolute_paths;
    let has_paths = plan.bound_paths.keys().all(|path| own_paths.values().any(|own| own == path));
    ensure!(
        has_paths && client.call(op::GetLocalNode::new()).await?.parse()?.name == node,
        elsewhere()
    );
    ensure!(
        loaded.project.local_paths()? != Some(LocalPaths::Bind),
        "x-bramble.local_paths is bind, but bound paths cannot be replicated. Remove that key"
    );
    Ok(loaded)
}

fn conversion_check(source: SourceArgs) -> ProjectArgs {
    let options =
        DeployOptions { local_paths: Some(LocalPaths::Copy), dry_run: true, ..<_>::default() };
    let selection = Selection { command: Verb::Protect, ..<_>::default() };
    ProjectArgs { force: false, source, options, selection }
}

/// The services are paused, so that their files are consistent. They start again on their old paths if the copy fails.
async fn copy_bound_paths(
    client: &Client,
    loaded: &Loaded,
    args: &ProjectArgs,
    project: &str,
) -> Result<()> {
    let pause = client.download(op::PauseProject::new(project)).await?;
    let mut lines =
        BufReader::new(StreamReader::new(pause.into_data_stream().map_err(io::Error::other)))
            .lines();
    let first =
        lines.next_line().await?.context("the services did not stop. Nothing was changed")?;
    if let PauseLine::Failed(reason) = serde_json::from_str(&first)? {
        bail!("{reason}. Nothing was changed");
    }
    let deployed = project::deploy(client, Some(loaded), args, Until::Started).await;
    drop(lines);
    let response = deployed.context("failed to copy the bound paths")?;
    Submitted::of_up(&response).wait(client, &WaitArgs::until(Until::Started)).await
}
