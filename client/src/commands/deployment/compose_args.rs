//! The subcommands and flags of `compose`.

use super::compose_run::{self, RunArgs};
use super::project_args::{DeployOptions, SourceArgs};
use crate::commands::args::seconds;
use crate::commands::workloads::logs::LogOptions;
use crate::commands::workloads::{cp, exec, ps};
use crate::output::note;
use clap::{Args, Subcommand};

#[derive(Args, Debug)]
pub struct ComposeArgs {
    #[command(flatten)]
    pub(super) source: SourceArgs,
    /// Accepted for compatibility with Docker
    #[arg(long, value_name = "MODE", hide = true)]
    progress: Option<String>,
    /// Accepted for compatibility with Docker
    #[arg(long, value_name = "WHEN", hide = true)]
    ansi: Option<String>,
    #[command(subcommand)]
    pub(super) command: ComposeCommand,
}

#[derive(Subcommand, Debug)]
pub(super) enum ComposeCommand {
    /// Create, update and start services
    Up(UpArgs),
    /// Create and update services, without starting new or stopped ones
    Create(CreateArgs),
    /// Remove stopped services
    Rm(super::compose_down::RemoveArgs),
    /// Build the images of services, and load them into the cluster
    Build(super::compose_images::ComposeBuildArgs),
    /// Stop and remove services
    Down {
        /// Also delete the project's named and anonymous volumes. The files of local paths are kept
        #[arg(short, long)]
        volumes: bool,
        /// Also remove the project's apps that are not in the Compose file
        #[arg(long)]
        remove_orphans: bool,
        #[command(flatten)]
        services: Stopping,
    },
    /// List the tasks of services
    Ps {
        #[command(flatten)]
        args: ps::PsArgs,
        /// Print only the names of the services
        #[arg(long)]
        services: bool,
    },
    /// List projects
    Ls {
        /// Also list projects whose services are all stopped or removed
        #[arg(short, long)]
        all: bool,
        /// Print only the names
        #[arg(short, long)]
        quiet: bool,
        /// Output format
        #[arg(long, value_parser = ["table", "json"])]
        format: Option<String>,
    },
    /// List the images of the services' containers
    Images(Services),
    /// Print the address at which a service's port is published
    Port(super::compose_containers::PortArgs),
    /// Print the logs of services
    Logs {
        #[command(flatten)]
        options: LogOptions,
        /// Accepted for compatibility with Docker; the output has no colours
        #[arg(long)]
        no_color: bool,
        #[command(flatten)]
        services: Services,
    },
    /// Start stopped services
    Start(Services),
    /// Stop services without removing them
    Stop(Stopping),
    /// Restart services
    Restart(Stopping),
    /// Look up the tags of services, so that the next `up` updates them
    Pull {
        /// Print only errors
        #[arg(short, long)]
        quiet: bool,
        /// Exit with 0 even if an image cannot be pulled
        #[arg(long)]
        ignore_pull_failures: bool,
        #[command(flatten)]
        services: Services,
    },
    /// Replicate the project's volumes and local paths, so that it survives the loss of its node
    ///
    /// Prints the disk space and the pause, and asks on a terminal. Failover is automatic with three voters.
    Protect(super::protect::ProtectOptions),
    /// Run a command in a running service
    Exec(ExecArgs),
    /// Run a one-off command with the configuration of a service
    Run(RunArgs),
    /// Copy files between this host and a service
    Cp(cp::CpArgs),
    /// Print the merged Compose file as JSON, without the keys that have no effect
    Config {
        /// Only validate the file
        #[arg(short, long)]
        quiet: bool,
        /// Print the names of the services
        #[arg(long)]
        services: bool,
        /// Print the names of the volumes
        #[arg(long)]
        volumes: bool,
        /// Print the images
        #[arg(long)]
        images: bool,
        /// Accepted for compatibility with Docker; JSON is valid YAML too
        #[arg(long, value_parser = ["json", "yaml"])]
        format: Option<String>,
    },
    #[command(flatten)]
    Record(super::compose_record::RecordCommand),
    /// Show the version of the client
    Version {
        /// Print only the number
        #[arg(long)]
        short: bool,
    },
}

#[derive(Args, Debug)]
pub(super) struct Services {
    /// [default: all services]
    #[arg(value_name = "SERVICE")]
    pub(super) services: Vec<String>,
}

/// The services of a command that stops containers.
#[derive(Args, Debug)]
pub(super) struct Stopping {
    /// Accepted for compatibility with Docker; set `stop_grace_period` instead
    #[arg(short, long, value_name = "DURATION", value_parser = seconds::<u32>)]
    timeout: Option<u32>,
    #[command(flatten)]
    pub(super) services: Services,
}

impl Stopping {
    pub(super) fn selected(self) -> Services {
        if self.timeout.is_some() {
            note!(
                "warning: --timeout has no effect. Each service gets its stop_grace_period, by default 10 seconds"
            );
        }
        self.services
    }
}

#[derive(Args, Debug)]
pub(super) struct UpArgs {
    /// Return once the services have started, instead of following their logs
    #[arg(short, long)]
    pub(super) detach: bool,
    /// Like --detach, but wait until the services are healthy
    #[arg(long)]
    pub(super) wait: bool,
    /// Maximum time to wait
    #[arg(long, value_name = "DURATION", value_parser = seconds::<u64>, default_value_t = 300)]
    pub(super) wait_timeout: u64,
    /// Do not start new or stopped services, like `compose create`
    #[arg(long, conflicts_with = "wait")]
    pub(super) no_start: bool,
    #[command(flatten)]
    pub(super) create: CreateArgs,
}

#[derive(Args, Debug)]
pub(super) struct CreateArgs {
    /// Start the services from their images even if they have not changed, which discards files outside volumes
    #[arg(long)]
    pub(super) force_recreate: bool,
    /// Leave the services that exist as they are, and only start them
    #[arg(long, conflicts_with = "force_recreate")]
    pub(super) no_recreate: bool,
    /// Accepted for compatibility with Docker
    #[arg(long, hide = true)]
    quiet_pull: bool,
    /// Do not start the services that the named ones depend on
    #[arg(long)]
    pub(super) no_deps: bool,
    /// Set a service's number of instances (repeatable)
    #[arg(long, value_name = "SERVICE=N", value_parser = parse_scale)]
    pub(super) scale: Vec<(String, u32)>,
    /// Override a deployment in progress, and the safety checks
    #[arg(long)]
    pub(super) force: bool,
    #[command(flatten)]
    pub(super) options: DeployOptions,
    #[command(flatten)]
    pub(super) services: Stopping,
}

#[derive(Args, Debug)]
pub(super) struct ExecArgs {
    #[command(flatten)]
    pub(super) options: exec::ExecOptions,
    #[command(flatten)]
    defaults: compose_run::DefaultFlags,
    /// The replica to use, counted from 1
    #[arg(long, value_name = "N", default_value_t = 1)]
    pub(super) index: usize,
    pub(super) service: String,
    /// The command and its arguments
    #[arg(
        required = true,
        trailing_var_arg = true,
        allow_hyphen_values = true,
        value_name = "CMD"
    )]
    pub(super) command: Vec<String>,
}

fn parse_scale(text: &str) -> Result<(String, u32), &'static str> {
    let parsed = text
        .rsplit_once('=')
        .and_then(|(service, count)| Some((service.into(), count.parse().ok()?)));
    parsed.ok_or("expected SERVICE=N, for example web=3")
}
