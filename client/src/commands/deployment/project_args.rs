//! The flags that select and deploy a Compose project.

use super::build::BuildArgs;
use super::compose_files::FileArgs;
use crate::commands::args::seconds;
use bramble_core::model::LocalPaths;
use bramble_protocol::native::Recreate;
use clap::{Args, ValueEnum};

/// The flags that select a project.
#[derive(Args, Debug, Default)]
pub struct SourceArgs {
    #[command(flatten)]
    pub files: FileArgs,
    /// Compose project name [default: COMPOSE_PROJECT_NAME, `name` in the file, or its directory]
    #[arg(short, long, value_name = "NAME")]
    pub project_name: Option<String>,
}

/// The flags that say how a project is deployed.
#[derive(Args, Debug, Default)]
pub struct DeployOptions {
    /// Print what would be created, changed, restarted and removed, and change nothing
    #[arg(long)]
    pub dry_run: bool,
    /// Remove the project's apps that are not in the Compose file; their named volumes are kept
    #[arg(long)]
    pub remove_orphans: bool,
    /// Mount a project's local paths from this node (`bind`), or send their files (`copy`) [default: the
    /// project's mode; for a new project, `bind` with `compose up` as root on a node]
    #[arg(long, value_name = "MODE")]
    pub local_paths: Option<LocalPaths>,
    /// Apply local changes and deletions even if they replace the app's files
    #[arg(long)]
    pub overwrite_files: bool,
    /// With `always`, look up the tags of a project's images, and update the services whose tag has moved
    #[arg(long, value_name = "POLICY", value_enum)]
    pub pull: Option<Pull>,
    /// Discard edits that were made in the web UI, without asking
    #[arg(long)]
    pub yes: bool,
    #[command(flatten)]
    pub build: BuildArgs,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Pull {
    Always,
    #[value(alias = "policy")]
    Missing,
    Never,
}

#[derive(Args, Debug, Default)]
pub struct ProjectArgs {
    /// Override a deployment in progress, and a project's safety checks
    #[arg(long)]
    pub force: bool,
    #[command(flatten)]
    pub source: SourceArgs,
    #[command(flatten)]
    pub options: DeployOptions,
    #[arg(skip)]
    pub selection: Selection,
}

/// The choices that only `bramble compose` offers.
#[derive(Debug, Default)]
pub struct Selection {
    pub command: Verb,
    /// All services if empty.
    pub services: Vec<String>,
    pub without_dependencies: bool,
    pub scale: Vec<(String, u32)>,
    pub recreate: Recreate,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Verb {
    #[default]
    Deploy,
    Up,
    Create,
    Run,
    Protect,
}

#[derive(Args, Debug)]
pub struct UpdateOptions {
    /// Roll a failing image back even if the app has writable volumes, whose data it may have migrated
    #[arg(long)]
    pub rollback: bool,
    /// Override a deployment in progress
    #[arg(long)]
    pub force: bool,
    /// Maximum time for each app to become healthy
    #[arg(long, value_name = "DURATION", value_parser = seconds::<u64>, default_value_t = 300)]
    pub timeout: u64,
}
