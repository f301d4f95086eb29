//! Entry point of the binary: node commands (`up`, `agent`), hidden executors and client commands.

// All printing must go through `output`, which escapes control characters.
#![deny(clippy::print_stdout, clippy::print_stderr)]

mod cluster;
mod config;
mod node;
mod priority;
mod traffic;

use anyhow::{Context, Result, ensure};
use bramble_client::commands::{self, ClientCommand, GlobalArgs, restore};
use bramble_client::grammar::{
    self,
    completion::{self, CompletionArgs},
};
use bramble_client::help;
use bramble_client::output::{print, print_json};
use bramble_client::program::{self, VERSION, block_on};
use bramble_core::model::NodeRole;
use clap::parser::ValueSource;
use clap::{Args, CommandFactory, FromArgMatches, Parser, Subcommand};
use config::NodeArgs;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

/// Container orchestrator for Raspberry Pi and small x86 clusters
#[derive(Parser, Debug)]
#[command(name = "bramble", version = VERSION, max_term_width = 100)]
#[command(after_help = help::EXIT_CODES)]
struct Cli {
    #[command(flatten)]
    common: GlobalArgs,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand, Debug)]
enum Command {
    /// Start a node (master and agent)
    ///
    /// Joins an existing cluster with --token, or bootstraps the cluster from a file with
    /// --founding. With neither flag, the first start creates a new cluster.
    Up(NodeArgs),
    /// Start a master-only node that runs no tasks
    Master(NodeArgs),
    /// Start an agent-only node that joins an existing cluster
    Agent(NodeArgs),
    /// Prepare a cluster before starting its nodes
    #[command(subcommand)]
    Cluster(cluster::ClusterCommand),
    /// Stop this node and its apps
    #[command(mut_args(config::hide_runtime_flags))]
    Down(NodeArgs),
    /// Reset this node's identity, e.g. after cloning its disk
    ///
    /// Images and volumes are preserved.
    #[command(mut_args(config::hide_runtime_flags))]
    ResetIdentity(node::ResetArgs),
    /// Restore the cluster or one volume from a backup
    ///
    /// With --all, restores a full backup into a new cluster that is running. With --volume, restores
    /// one volume. Both work from any host that is logged in.
    ///
    /// Otherwise, restores only the state. Run this on an empty node or on a master with a corrupt
    /// log. A master with a corrupt log
    /// keeps its identity, tasks and volumes, and does not need PATH.
    ///
    /// The node becomes the only master, with the apps, secrets and settings from the backup. The
    /// other masters must run `bramble reset-identity`, which keeps their volumes, before they rejoin.
    ///
    /// Agents reconnect automatically, unless the keys were rotated after the backup was taken, as
    /// by the removal of a master. In that case, run `bramble reset-identity` on each agent and rejoin it
    /// with the token.
    #[command(mut_args(config::hide_runtime_flags))]
    Restore(Box<NodeRestoreArgs>),
    /// Make this node the only master after permanent loss of quorum
    ///
    /// Changes that were not replicated to this node are lost. The other masters must run `bramble
    /// reset-identity`, which keeps their volumes, before they rejoin. If this node is running, it is
    /// stopped first; its apps keep running.
    #[command(mut_args(config::hide_runtime_flags))]
    Recover(RecoverArgs),
    /// Stop this node and remove its containers and data
    ///
    /// Removes containers, cgroups, the bridge and its nftables table, the run and data directories
    /// (log, keys, images, volumes), and the unit in /etc/systemd/system. The binary is not
    /// removed.
    #[command(mut_args(config::hide_runtime_flags))]
    Uninstall(UninstallArgs),
    /// Check the kernel for required features
    ///
    /// Runs an empty container, and creates a bridge, nftables rules and mounts in temporary
    /// namespaces. Requires root.
    #[command(mut_args(config::hide_runtime_flags))]
    CheckKernel(NodeArgs),
    /// Show HTTP requests proxied by this node
    Traffic(traffic::TrafficArgs),
    /// Stop the node and its containers at host shutdown
    ///
    /// Used by bramble-shutdown.service.
    #[command(hide = true)]
    StopForShutdown(NodeArgs),
    Completion(CompletionArgs),
    /// List all commands, the global options and the exit codes
    #[command(name = "commands")]
    List,
    /// Generate man pages in a directory
    #[command(hide = true)]
    Manual {
        directory: PathBuf,
    },
    #[command(flatten)]
    Client(ClientCommand),
}

#[derive(Args, Debug)]
struct NodeRestoreArgs {
    #[command(flatten)]
    backup: restore::RestoreArgs,
    #[command(flatten)]
    node: NodeArgs,
}

#[derive(Args, Debug)]
struct RecoverArgs {
    /// Confirm that no other master will run again with its current data
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    node: NodeArgs,
}

#[derive(Args, Debug)]
struct UninstallArgs {
    /// Do not prompt for confirmation
    #[arg(long)]
    yes: bool,
    /// Keep the data directory, so `bramble up` restarts the same node
    #[arg(long)]
    keep_data: bool,
    /// Also delete the node's volumes
    #[arg(long, conflicts_with = "keep_data")]
    delete_volumes: bool,
    #[command(flatten)]
    node: NodeArgs,
}

fn root() -> clap::Command {
    grammar::with_conventions(Cli::command())
}

fn main() -> ExitCode {
    // Release builds have no unwind tables, so capturing a backtrace for an error would abort
    // whenever RUST_BACKTRACE is set.
    // SAFETY: no other thread exists yet.
    #[allow(unsafe_code)]
    unsafe {
        std::env::set_var("RUST_LIB_BACKTRACE", "0");
    }
    #[cfg(panic = "unwind")]
    abort_on_panic();
    let arguments: Vec<OsString> = std::env::args_os().collect();
    // Dispatch to the executor first: it must not have a second thread, an async runtime or a large
    // heap when it clones its container.
    if let [_, subcommand, directory] = arguments.as_slice() {
        let directory = Path::new(directory);
        if subcommand != "gateway" {
            priority::lower();
        }
        match subcommand.to_str() {
            Some("executor") => return exit(bramble_agent::executor::main(directory)),
            Some("exec-in") => return exit(bramble_agent::executor::exec_main(directory)),
            Some("gateway") => return exit(bramble_gateway::main(directory)),
            Some("bind-dev") => return exit(bramble_agent::executor::devices_main(directory)),
            _ => {}
        }
    }
    bramble_storage::restart_on_unreadable_store();
    let matches = grammar::parse(root);
    let cli = Cli::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
    let stops_node = matches!(
        cli.command,
        Command::Down(_) | Command::ResetIdentity(_) | Command::Recover(_) | Command::Uninstall(_)
    );
    if stops_node && matches.value_source("url") == Some(ValueSource::CommandLine) {
        return program::exit_code(Err(anyhow::anyhow!(
            "this command acts only on the host on which it runs. Run it on that node, without --url"
        )));
    }
    program::exit_code(run(cli))
}

/// Makes a debug build behave like a release. Otherwise, a node would keep running without the async
/// task that panicked.
#[cfg(panic = "unwind")]
fn abort_on_panic() {
    let report = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        report(panic);
        std::process::abort();
    }));
}

fn exit(code: i32) -> ExitCode {
    ExitCode::from(u8::try_from(code).unwrap_or(1))
}

fn run(cli: Cli) -> Result<u8> {
    let Cli { common: global, command } = cli;
    match command {
        Command::Up(args) => serve(&args, &global, NodeRole::Full),
        Command::Master(args) => serve(&args, &global, NodeRole::Master),
        Command::Agent(args) => serve(&args, &global, NodeRole::Agent),
        Command::Cluster(subcommand) => cluster::run(subcommand, global.json),
        Command::Down(args) => {
            let Some(config) = node_config(&args, &global)? else { return Ok(0) };
            config.mention_trial_node("down")?;
            block_on(node::down(config))
        }
        Command::ResetIdentity(args) => {
            let Some(config) = node_config(&args.node, &global)? else { return Ok(0) };
            block_on(node::reset_identity(config, args.yes))
        }
        Command::Restore(args) if args.backup.uses_api() => {
            block_on(restore::run(&global, args.backup))
        }
        Command::Restore(args) => {
            let Some(config) = node_config(&args.node, &global)? else { return Ok(0) };
            ensure!(
                config.isolation.has_containers(),
                "a cluster cannot be restored onto a trial node. Omit --isolation none"
            );
            block_on(node::restore(config, args.backup, global.json))
        }
        Command::Recover(args) => {
            let Some(config) = node_config(&args.node, &global)? else { return Ok(0) };
            block_on(node::recover(config, args.yes, global.json))
        }
        Command::Uninstall(args) => {
            let Some(config) = node_config(&args.node, &global)? else { return Ok(0) };
            config.mention_trial_node("uninstall")?;
            let options = node::UninstallOptions {
                yes: args.yes,
                keep_data: args.keep_data,
                delete_volumes: args.delete_volumes,
            };
            block_on(node::uninstall(config, options, global.json))
        }
        Command::CheckKernel(args) => {
            let Some(config) = node_config(&args, &global)? else { return Ok(0) };
            node::check_kernel(&config, global.json)
        }
        Command::StopForShutdown(args) => {
            let Some(config) = node_config(&args, &global)? else { return Ok(0) };
            block_on(node::stop_for_shutdown(config))
        }
        Command::Traffic(args) => block_on(traffic::run(&global, args)),
        Command::Completion(args) => completion::print_script(args),
        Command::List => help::print_all(root()),
        Command::Manual { directory } => {
            clap_mangen::generate_to(root(), &directory)
                .with_context(|| format!("failed to write man pages to {}", directory.display()))?;
            Ok(0)
        }
        Command::Client(subcommand) => block_on(commands::run(&global, subcommand)),
    }
}

fn serve(args: &NodeArgs, global: &GlobalArgs, role: NodeRole) -> Result<u8> {
    let Some(config) = node_config(args, global)? else { return Ok(0) };
    ensure!(
        config.isolation.has_containers() || role == NodeRole::Full,
        "--isolation none runs a single node. Start it with `bramble up`"
    );
    node::serve(|levels| node::run(config, role, levels))
}

/// Resolves the node's settings. With `--print-config`, prints them and returns `None`.
fn node_config(args: &NodeArgs, global: &GlobalArgs) -> Result<Option<config::NodeConfig>> {
    let settings = config::Settings::resolve(args, global.run_dir.as_deref())?;
    if args.print_config {
        if global.json {
            print_json(&settings.json())?;
        } else {
            print(&settings.render())?;
        }
        // Validate after printing, because an invalid value is easiest to spot in the list.
        return settings.node().map(|_| None);
    }
    let config = settings.node()?;
    node::check_isolation(&config)?;
    Ok(Some(config))
}

#[cfg(test)]
mod grammar_tests;
#[cfg(test)]
mod help_tests;
