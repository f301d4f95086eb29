//! `compose run`: a one-off run with the configuration of a service.

use super::build::BuildArgs;
use super::project_args::{DeployOptions, ProjectArgs, Selection, SourceArgs, Verb};
use super::project_source::Loaded;
use super::{docker, project};
use crate::api::Client;
use crate::commands::args::GlobalArgs;
use crate::commands::wait::{Until, WaitArgs};
use crate::commands::workloads::exec::ExecOptions;
use anyhow::{Context, Result};
use bramble_core::model::{
    LABEL_DEVICES, LABEL_LIFECYCLE, LABEL_NETWORK_OF, LABEL_OMIT_ENV, LABEL_SECRET_FILES,
    NETWORK_LABEL_ALIASES,
};
use clap::Args;
use serde_json::{Value, json};
use std::io::{IsTerminal, stdin, stdout};

/// The labels that describe the container. The others concern a long-running app.
const KEPT_LABELS: [&str; 5] =
    [LABEL_DEVICES, LABEL_LIFECYCLE, LABEL_NETWORK_OF, LABEL_OMIT_ENV, LABEL_SECRET_FILES];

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
    let loaded = Loaded::open(client, &source, &selection.services).await?;
    let options = DeployOptions {
        build: BuildArgs { build: args.build, no_build: false },
        remove_orphans: args.remove_orphans,
        ..<_>::default()
    };
    let project = ProjectArgs { source, selection, options, force: false };
    let mut planned = project::plan(client, loaded, &project).await?;
    let mut app = planned
        .plan
        .take_for_run(&planned.identity.app_id(&args.service), &planned.cluster)
        .context("no such service")?;
    let submitted = Box::pin(planned.execute()).await?;
    submitted.wait(client, &WaitArgs::until(Until::Depended)).await?;
    convert(
        &mut app,
        &args,
        entrypoint.as_deref(),
        planned.loaded.project.entrypoint_arguments(&args.service),
    );
    app["tty"] = json!(!args.options.no_tty && stdin().is_terminal() && stdout().is_terminal());
    docker::follow_run(client, global, &app, true, args.rm).await
}

/// Turns a service's app into a run, which publishes no port and has no name on its networks. The first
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
    if let Some(volumes) = app["container"].get_mut("volumes").and_then(Value::as_array_mut) {
        volumes.retain(|volume| volume["persistent"].is_null());
    }
    app["container"].as_object_mut().map(|container| container.remove("portMappings"));
    for labels in app["networks"]
        .as_array_mut()
        .into_iter()
        .flatten()
        .filter_map(|network| network.get_mut("labels")?.as_object_mut())
    {
        labels.remove(NETWORK_LABEL_ALIASES);
    }
    app["labels"]
        .as_object_mut()
        .into_iter()
        .for_each(|labels| labels.retain(|name, _| KEPT_LABELS.contains(&name.as_str())));
    if let Some(fields) = app.as_object_mut() {
        let unwanted = [
            "dependencies",
            "healthChecks",
            "instances",
            "portDefinitions",
            "requirePorts",
            "upgradeStrategy",
        ];
        fields.retain(|name, value| !unwanted.contains(&name.as_str()) && *value != json!([]));
    }
}
