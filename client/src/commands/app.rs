//! The verbs of `bramble app`, `bramble pod` and `bramble job`.

use super::args::{Names, for_each};
use super::listings::{self, Kind};
use super::workloads::groups::Action;
use super::workloads::not_found_hints::explained;
use super::{batch, deployment, diagnostics, workloads};
use crate::api::Client;
use crate::commands::args::GlobalArgs;
use anyhow::Result;
use clap::Subcommand;

#[derive(Subcommand, Debug)]
pub enum AppCommand {
    /// List apps and pods
    Ls,
    /// Print the JSON of apps
    Inspect(Names),
    /// Create or update apps from a file, like `bramble deploy`
    Create(Box<deployment::deploy::DeployArgs>),
    #[command(flatten)]
    Shortcut(AppShortcut),
    /// List the apps whose image tag has moved
    ///
    /// Queries the registries, and changes nothing.
    Outdated(deployment::updates::OutdatedArgs),
    /// Update apps to the current image of their tag
    ///
    /// Takes snapshots of replicated volumes, and updates apps in the order of their dependencies. An image
    /// that does not become healthy is rolled back, unless the app has writable volumes.
    #[command(
        after_help = "Examples:\n  bramble app update shop\n  bramble app update shop/db --rollback"
    )]
    Update(deployment::updates::UpdateArgs),
    /// Roll back an app or a project to an earlier version
    Rollback(deployment::rollback::RollbackArgs),
    /// Replicate the volumes of an app or a project, so that it survives the loss of its node
    ///
    /// Prints the disk space and the pause, and asks on a terminal. Failover is automatic with three voters.
    Protect(deployment::protect::ProtectArgs),
    /// List an app's versions
    Versions(workloads::versions::VersionsArgs),
    /// Show an app's change history
    History(workloads::history::HistoryArgs),
}

// These are also top-level commands, as in Docker.
#[derive(Subcommand, Debug)]
pub enum AppShortcut {
    /// Remove an app, pod or group
    ///
    /// Persistent volume data is retained for 7 days.
    Rm(workloads::apps::RemoveArgs),
    /// Set the instance count of an app or pod
    #[command(after_help = "Examples:\n  bramble scale web=3 --wait")]
    Scale(workloads::apps::ScaleArgs),
    /// Stop an app, pod or project by scaling it to 0
    Stop(workloads::apps::AppArgs),
    /// Start a stopped app, pod or project with its previous instance count
    Start(workloads::apps::AppArgs),
    /// Restart the tasks of an app or project
    Restart(workloads::apps::AppArgs),
    /// Explain why an app or job is not running
    ///
    /// Also shows what would have to change for it to be scheduled.
    #[command(after_help = "Examples:\n  bramble why web\n  bramble why nightly")]
    Why(diagnostics::why::WhyArgs),
}

#[derive(Subcommand, Debug)]
pub enum PodCommand {
    /// List pods
    Ls,
    /// Print the JSON of pods
    Inspect(Names),
    /// Create or update a pod from a file, like `bramble deploy`
    Create(Box<deployment::deploy::DeployArgs>),
    /// Remove pods
    #[command(mut_arg("group", |arg| arg.hide(true)))]
    Rm(workloads::apps::RemoveArgs),
}

#[derive(Subcommand, Debug)]
pub enum JobCommand {
    /// List jobs
    ///
    /// Jobs run on a schedule, after other jobs, or on demand.
    Ls(batch::jobs::JobsArgs),
    /// Print the JSON of jobs, with their runs
    Inspect(Names),
    /// Create or update jobs from a file, like `bramble deploy`
    Create(Box<deployment::deploy::DeployArgs>),
    #[command(flatten)]
    Action(batch::jobs::JobAction),
}

pub async fn app(client: &Client, global: &GlobalArgs, command: AppCommand) -> Result<u8> {
    match command {
        AppCommand::Ls => workloads::apps::list(client, global).await,
        AppCommand::Inspect(args) => listings::inspect(client, Kind::App, &args).await,
        AppCommand::Create(args) => {
            Box::pin(deployment::deploy::run(client, global, *args, Some(Kind::App))).await
        }
        AppCommand::Shortcut(command) => Box::pin(shortcut(client, global, command)).await,
        AppCommand::Outdated(args) => deployment::updates::outdated(client, global, args).await,
        AppCommand::Update(args) => deployment::updates::update(client, global, args).await,
        AppCommand::Protect(args) => Box::pin(deployment::protect::app(client, global, args)).await,
        AppCommand::Rollback(args) => {
            explained(
                client,
                &args.app.clone(),
                deployment::rollback::run(client, global, args).await,
            )
            .await
        }
        AppCommand::Versions(args) => {
            explained(
                client,
                &args.app.clone(),
                workloads::versions::run(client, global, args).await,
            )
            .await
        }
        AppCommand::History(args) => {
            explained(
                client,
                &args.app.clone(),
                workloads::history::run(client, global, args).await,
            )
            .await
        }
    }
}

pub async fn shortcut(client: &Client, global: &GlobalArgs, command: AppShortcut) -> Result<u8> {
    let (action, args) = match command {
        AppShortcut::Stop(args) => (Action::Stop, args),
        AppShortcut::Start(args) => (Action::Start, args),
        AppShortcut::Restart(args) => (Action::Restart, args),
        AppShortcut::Scale(args) => {
            let name = args.app().to_string();
            return explained(client, &name, workloads::apps::scale(client, global, args).await)
                .await;
        }
        AppShortcut::Why(args) => {
            return explained(
                client,
                &args.app.clone(),
                diagnostics::why::run(client, global, args).await,
            )
            .await;
        }
        AppShortcut::Rm(args) => {
            let remove = async |name: &str| {
                explained(client, name, workloads::apps::remove(client, global, name, &args).await)
                    .await
            };
            return for_each(&args.apps.names, remove).await;
        }
    };
    let control = async |name: &str| {
        explained(client, name, workloads::apps::control(client, global, action, name, &args).await)
            .await
    };
    for_each(&args.names, control).await
}

pub async fn pod(client: &Client, global: &GlobalArgs, command: PodCommand) -> Result<u8> {
    match command {
        PodCommand::Ls => workloads::pods::list(client, global).await,
        PodCommand::Inspect(args) => listings::inspect(client, Kind::Pod, &args).await,
        PodCommand::Create(args) => {
            Box::pin(deployment::deploy::run(client, global, *args, Some(Kind::Pod))).await
        }
        PodCommand::Rm(args) => {
            let remove = async |name: &str| {
                // `remove` would also accept an app.
                client.pod(name).await?;
                workloads::apps::remove(client, global, name, &args).await
            };
            for_each(&args.apps.names, remove).await
        }
    }
}

pub async fn job(client: &Client, global: &GlobalArgs, command: JobCommand) -> Result<u8> {
    match command {
        JobCommand::Ls(args) => batch::jobs::list(client, global, args).await,
        JobCommand::Inspect(args) => listings::inspect(client, Kind::Job, &args).await,
        JobCommand::Create(args) => {
            Box::pin(deployment::deploy::run(client, global, *args, Some(Kind::Job))).await
        }
        JobCommand::Action(action) => batch::jobs::run(client, global, action).await,
    }
}
