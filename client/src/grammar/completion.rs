//! Shell completion. The shell's script runs this program, which asks the cluster for names.

use super::spellings::SPELLINGS;
use crate::commands::{GlobalArgs, Kind};
use crate::output;
use crate::program::block_on;
use anyhow::{Context, Result};
use bramble_protocol::settings;
use clap::{Args, Command, ValueEnum};
use clap_complete::env::Shells;
use clap_complete::{
    ArgValueCandidates, ArgValueCompleter, CompleteEnv, CompletionCandidate, Shell,
};
use std::ffi::OsStr;
use std::time::Duration;

/// The script sets this variable to the shell's name.
const VARIABLE: &str = "BRAMBLE_COMPLETE";
/// The shell is blocked while it waits for names.
const TIMEOUT: Duration = Duration::from_secs(2);
/// zsh runs a file from `fpath` at the first Tab, which must already complete.
const ZSH_AUTOLOAD: &str =
    "[[ $funcstack[1] != _bramble ]] || _clap_dynamic_completer_bramble \"$@\"\n";
/// The top-level commands whose first argument is an app.
const APP_COMMANDS: [&str; 11] =
    ["ps", "logs", "exec", "inspect", "scale", "stop", "start", "restart", "rm", "why", "events"];

/// Generate a shell completion script
#[derive(Args, Debug)]
#[command(
    after_help = "Examples:\n  bramble completion bash | sudo tee /etc/bash_completion.d/bramble\n  \
        bramble completion zsh > ~/.zfunc/_bramble\n  bramble completion fish > \
        ~/.config/fish/completions/bramble.fish"
)]
pub struct CompletionArgs {
    shell: Shell,
}

pub fn print_script(args: CompletionArgs) -> Result<u8> {
    let shells = Shells::builtins();
    let shell = shells.completer(&args.shell.to_string()).context("unsupported shell")?;
    let mut script = Vec::new();
    shell.write_registration(VARIABLE, "bramble", "bramble", "bramble", &mut script)?;
    if args.shell == Shell::Zsh {
        script.extend(ZSH_AUTOLOAD.bytes());
    }
    output::write(&script).map(|_| 0)
}

/// Prints the completions and exits, if a shell has started this process for them.
pub(super) fn serve(root: fn() -> Command) {
    let with_names = |command: Command| {
        let name = command.get_name();
        let kind = if APP_COMMANDS.contains(&name) {
            Some(Kind::App)
        } else {
            Kind::from_str(name, false).ok()
        };
        if name == "settings" {
            return command.mut_arg("changes", |arg| arg.add(ArgValueCandidates::new(assignments)));
        }
        completing(command, kind)
    };
    CompleteEnv::with_factory(|| with_other_spellings(root().mut_subcommands(with_names)))
        .var(VARIABLE)
        .complete();
}

fn assignments() -> Vec<CompletionCandidate> {
    settings::of_cluster()
        .map(|setting| CompletionCandidate::new(format!("{}=", setting.name)))
        .collect()
}

/// Adds hidden copies of commands under their other spellings.
fn with_other_spellings(root: Command) -> Command {
    let copies = Vec::from_iter(SPELLINGS.iter().filter_map(|(other, current)| {
        let command =
            current.split(' ').try_fold(&root, |parent, word| parent.find_subcommand(word))?;
        Some(command.clone().name(other).alias(None).hide(true))
    }));
    root.subcommands(copies)
}

/// Completes the first argument with names of this kind, and all arguments that are nodes.
fn completing(command: Command, kind: Option<Kind>) -> Command {
    let mut first = kind.filter(|_| !matches!(command.get_name(), "create" | "load"));
    let command = command.mut_args(|arg| {
        let own = if arg.is_positional() { first.take() } else { None };
        let is_node = matches!(arg.get_id().as_str(), "node" | "agent" | "repository_node");
        match is_node.then_some(Kind::Node).or(own) {
            Some(kind) => arg.add(ArgValueCompleter::new(move |typed: &OsStr| {
                names(kind, &typed.to_string_lossy())
            })),
            None => arg,
        }
    });
    command.mut_subcommands(|verb| completing(verb, kind))
}

fn names(kind: Kind, typed: &str) -> Vec<CompletionCandidate> {
    let mut names = Vec::new();
    // A failure completes nothing.
    let _unreachable = block_on(async {
        let global =
            GlobalArgs { url: std::env::var("BRAMBLE_URL").ok(), run_dir: None, json: false };
        names = tokio::time::timeout(TIMEOUT, kind.names(&global.client()?)).await?;
        Ok(0)
    });
    let slash = if typed.starts_with('/') { "/" } else { "" };
    // Shells insert a completion without quoting it, and other users have chosen these names.
    let is_plain =
        |name: &String| name.chars().all(|c| c.is_ascii_alphanumeric() || "-_./:@#".contains(c));
    let names = names.into_iter().map(|name| format!("{slash}{name}")).filter(is_plain);
    names.filter(|name| name.starts_with(typed)).map(CompletionCandidate::new).collect()
}
