//! Entry point of the client-only binary, which is released for macOS and Windows.

use anyhow::{Context, Result, anyhow, bail};
use bramble_client::commands::restore::{self, RestoreArgs};
use bramble_client::commands::{self, ClientCommand, GlobalArgs};
use bramble_client::grammar::{
    self,
    completion::{self, CompletionArgs},
};
use bramble_client::help::{self, NODE_COMMANDS};
use bramble_client::program::{self, VERSION, block_on};
use clap::{Arg, CommandFactory, FromArgMatches, Parser, Subcommand};
use std::process::ExitCode;

/// The stack size of a main thread on Linux and macOS. Windows provides only 1 MiB.
const STACK_BYTES: usize = 8 << 20;

/// Client for bramble, the container orchestrator for Raspberry Pi and small x86 clusters
#[derive(Parser, Debug)]
#[command(name = "bramble", bin_name = "bramble", version = VERSION, max_term_width = 100)]
#[command(after_help = help::EXIT_CODES)]
struct Cli {
    #[command(flatten)]
    common: GlobalArgs,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand, Debug)]
enum Command {
    /// Restore a cluster or one volume from a full backup
    Restore(Box<RestoreArgs>),
    Completion(CompletionArgs),
    /// List all commands, the global options and the exit codes
    #[command(name = "commands")]
    List,
    #[command(flatten)]
    Client(Box<ClientCommand>),
}

fn main() -> ExitCode {
    let thread = std::thread::Builder::new().stack_size(STACK_BYTES).spawn(run);
    let result = thread.context("failed to start a thread");
    program::exit_code(result.and_then(|thread| thread.join().map_err(|_| anyhow!("crashed"))?))
}

/// Returns a hidden command that accepts any arguments.
fn placeholder(name: &'static str) -> clap::Command {
    let arguments = Arg::new("arguments").num_args(0..).allow_hyphen_values(true);
    clap::Command::new(name).hide(true).disable_help_flag(true).arg(arguments)
}

fn root() -> clap::Command {
    grammar::with_conventions(Cli::command()).subcommands(NODE_COMMANDS.map(placeholder))
}

fn run() -> Result<u8> {
    let matches = grammar::parse(root);
    if let Some(name) = matches.subcommand_name().filter(|name| NODE_COMMANDS.contains(name)) {
        bail!(
            "`bramble {name}` runs on a node, which needs Linux. This program is the client: use \
             `bramble login` to manage a cluster"
        );
    }
    let cli = Cli::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
    match cli.command {
        Command::Restore(args) if args.uses_api() => block_on(restore::run(&cli.common, *args)),
        Command::Restore(_) => {
            bail!("without --all or --volume, `bramble restore` runs on a node, which needs Linux")
        }
        Command::Completion(args) => completion::print_script(args),
        Command::List => help::print_all(root()),
        Command::Client(command) => block_on(commands::run(&cli.common, *command)),
    }
}
