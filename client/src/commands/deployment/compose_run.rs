//! `compose run`: a one-off run with the configuration of a service.

use super::build::BuildArgs;
use super::project_args::{DeployOptions, ProjectArgs, Selection, SourceArgs, Verb};
use super::project_source::Loaded;
use super::submit::Submitted;
use super::{docker, project};
use crate::api::Client;
use crate::commands::args::GlobalArgs;
use crate::commands::wait::{Until, WaitArgs};
use crate::commands::workloads::exec::ExecOptions;
use anyhow::{Context, Result};

use clap::Args;
use serde_json::{Value, json};
use std::io::{IsTerminal, stdin, stdout};

#[derive(Args, Debug)]
pub struct DefaultFlags {
    /// Accepted for compatibility with Docker; standard input is always attached
    #[arg(short, long)]
    interactive: bool,
    /// Accepted for compatibility with Docker; a terminal gets a pseudo-terminal unless -T is set
    #[arg(short, long)]
    tty: bool,
}

#[derive(Args, Debug)]
pub struct RunArgs {
    /// Remove the run's record and logs when it has exited
    #[arg(long)]
    rm: bool,
    /// Do not start the services that this one depends on
    #[arg(long)]
    no_deps: bool,
    /// Build the images first
    #[arg(long)]
    build: bool,
    /// Remove the project's apps that are not in the Compose file
    #[arg(long)]
    remove_orphans: bool,
    /// Replace the entrypoint, which is split as in a shell
    #[arg(long, value_name = "COMMAND")]
    entrypoint: Option<String>,
    #[command(flatten)]
    options: ExecOptions,
    #[command(flatten)]
    defaults: DefaultFlags,
    service: String,
    /// The command and its arguments [default: the service's command]
    #[arg(trailing_var_arg = true, allow_hyphen_values = true, value_name = "CMD")]
    command: Vec<String>,
}

pub async fn run(
    client: &Client,
    global: &GlobalArgs,
    source: SourceArgs,
    args: RunArgs,
) -> Result<u8> {
    let entrypoint = args
        .entrypoint
        .as_deref()
        .map(|line| shlex::split(line).context("--entrypoint has an unclosed quote"))
        .transpose()?;
    let selection = Selection {
        command: Verb::Run,
        services: vec![args.service.clone()],
        without_dependencies: args.no_deps,
        ..<_>::default()
    };
    let loaded = Loaded::of_directory(&source, &selection.services)?;
    let options = DeployOptions {
        build: BuildArgs { build: args.build, no_build: false },
        remove_orphans: args.remove_orphans,
        ..<_>::default()
    };
    let project = ProjectArgs { source, selection, options, force: false };
    let response = project::deploy(client, loaded.as_ref(), &project, Until::Depended).await?;
    Submitted::of_up(&response).wait(client, &WaitArgs::until(Until::Depended)).await?;
    let mut app = response.definition;
    convert(&mut app, &args, entrypoint.as_deref(), response.entrypoint_arguments);
    app["tty"] = json!(!args.options.no_tty && stdin().is_terminal() && stdout().is_terminal());
    docker::follow_run(client, global, (&app, Some(&response.group)), true, args.rm).await
}

/// Applies the command line to the definition of a run. The first
/// `entrypoint_arguments` of the app's arguments belong to its entrypoint.
fn convert(
    app: &mut Value,
    args: &RunArgs,
    entrypoint: Option<&[String]>,
    entrypoint_arguments: usize,
) {
    let mut entrypoint = entrypoint.map(|words| words.iter().map(String::as_str));
    let program = entrypoint.as_mut().map(|words| words.next().unwrap_or_default());
    if !args.command.is_empty() || entrypoint.is_some() {
        let mut all = app["args"].as_array().cloned().unwrap_or_default();
        all.truncate(if entrypoint.is_some() { 0 } else { entrypoint_arguments });
        all.extend(
            entrypoint
                .into_iter()
                .flatten()
                .chain(args.command.iter().map(String::as_str))
                .map(Value::from),
        );
        app["args"] = all.into();
    }
    let replaced = [
        ("entrypoint", program),
        ("user", args.options.user.as_deref()),
        ("workdir", args.options.workdir.as_deref()),
        ("interactive", Some("true")),
    ];
    let mut parameters =
        app["container"]["docker"]["parameters"].as_array().cloned().unwrap_or_default();
    for (key, value) in replaced.into_iter().filter(|(_, value)| value.is_some()) {
        parameters.retain(|parameter| parameter["key"] != key);
        parameters.push(json!({ "key": key, "value": value }));
    }
    app["container"]["docker"]["parameters"] = parameters.into();
    args.options.variables().for_each(|(name, value)| app["env"][name] = value.into());
}
