//! The grammar of the command line: `bramble NOUN VERB`, with Docker's shortcuts for everyday commands.

pub mod completion;
mod docker;
mod docker_compose;
pub mod spellings;

use crate::help;
use clap::{ArgMatches, Command};

/// Gives all commands the same alternative names and short flags.
pub fn with_conventions(command: Command) -> Command {
    let is_removal = command.get_name() == "rm";
    let command = match command.get_name() {
        "ls" => command.alias("list"),
        "rm" => command.alias("remove"),
        _ => command,
    };
    let command = command.mut_args(|arg| match arg.get_long() {
        Some("yes") => arg.short('y'),
        Some("force") if is_removal => arg.short('f'),
        _ => arg,
    });
    command.mut_subcommands(with_conventions)
}

/// Parses this process's arguments. Exits after a usage error, the help or a shell's request for completions.
pub fn parse(root: fn() -> Command) -> ArgMatches {
    completion::serve(root);
    let root = root();
    let arguments = spellings::to_current(std::env::args_os().collect());
    let root = root.mut_subcommands(|command| {
        if command.get_name() == "compose" { docker_compose::extend(command) } else { command }
    });
    let parsed =
        help::with_groups(spellings::with_suggestions(root)).try_get_matches_from(&arguments);
    let matches = parsed.unwrap_or_else(|error| match docker::refusal(&error, &arguments) {
        Some(message) => clap::Error::raw(error.kind(), message).exit(),
        None => error.exit(),
    });
    if let Some(message) = docker_compose::refusal(&matches) {
        clap::Error::raw(clap::error::ErrorKind::UnknownArgument, message).exit();
    }
    matches
}
