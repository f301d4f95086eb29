//! Docker input formats: Compose files for `deploy`, and `docker run` arguments for `run`.

use super::facts::{self, Needs};

use crate::api::Client;
use crate::api::marathon::Task;
use crate::commands::args::GlobalArgs;
use crate::commands::batch::runs::{self, RunInput};

use crate::commands::wait::{self, WaitArgs};
use crate::output::{note, print};
use anyhow::{Context, Result, bail, ensure};
use bramble_compose::{Cluster, Input, Options, ParsedRunArgs, Request};
use bramble_core::model::LABEL_CONTAINER_NAME;
use bramble_core::remedy::Operation;
use bramble_protocol::native::PlanRequest;
use bramble_protocol::operations as op;
use clap::Args;
use http::StatusCode;
use serde_json::Value;
use std::io::{IsTerminal, stdin};
use std::path::Path;

/// The names of the option that selects a network.
const NETWORK: [&str; 2] = ["net", "network"];

#[derive(Args, Clone, Debug)]
pub struct RunArgs {
    /// `docker run` arguments: options, image and command
    #[arg(
        required = true,
        trailing_var_arg = true,
        allow_hyphen_values = true,
        value_name = "ARGS"
    )]
    arguments: Vec<String>,
}

/// Returns whether a file is a Compose file or contains `docker run` commands, based on its
/// extension or, failing that, its content.
pub fn is_docker_format(file: &str, content: &str) -> bool {
    let is_yaml = Path::new(file)
        .extension()
        .is_some_and(|extension| extension == "yaml" || extension == "yml");
    let first = content.trim_start();
    let is_compose =
        || first.lines().any(|line| ["services:", "include:"].contains(&line.trim_end()));
    is_yaml
        || (!first.starts_with(['{', '['])
            && (bramble_compose::looks_like_run(content) || is_compose()))
}

/// Translates a file with `docker run` commands.
pub async fn read(client: &Client, text: &str, dry_run: bool) -> Result<Value> {
    definition(client, Input::RunLines(text), facts::cluster(client, Needs::ALL).await?, dry_run)
        .await
}

/// Plans `docker run` arguments, prints the differences from Docker, and prepares the volumes.
async fn definition(
    client: &Client,
    input: Input<'_>,
    mut cluster: Cluster,
    dry_run: bool,
) -> Result<Value> {
    let options = &Options {
        own_node: facts::own_node(client, &cluster).await?,
        tolerates_unknown_images: dry_run,
        ..Options::default()
    };
    let request = Request { input, identity: None, options };
    let draft = facts::plan(request, &cluster)?;
    let plan = facts::complete(client, request, &mut cluster, &draft, dry_run).await?;
    let volumes = plan.resources.volumes.iter();
    let volumes = Vec::from_iter(
        volumes.filter_map(|(name, it)| Some((name, it.from.as_ref()?, it.request(name, None)?))),
    );
    if !volumes.is_empty() && !matches!(input, Input::OneOff(_)) {
        client
            .send(op::PlanDeployment::new(), &PlanRequest::Apps(serde_json::json!(plan.apps)))
            .await?;
        for (name, from, settings) in volumes {
            note!("note: the volume {name} takes over the data of {from}");
            if !dry_run {
                client
                    .send(op::CreateVolume::new(), &settings)
                    .await
                    .with_context(|| format!("volume {name}"))?;
            }
        }
    }
    Ok(plan.definition())
}

/// Returns the value of the last of these options.
fn option<'a>(options: &'a [(String, String)], names: &[&str]) -> Option<&'a str> {
    let found = options.iter().rfind(|(name, _)| names.contains(&name.as_str()));
    found.map(|(_, value)| value.as_str())
}

/// Implements `bramble run IMAGE`, which starts a one-off run, or creates an app with `-d`.
pub async fn run(client: &Client, global: &GlobalArgs, args: RunArgs) -> Result<u8> {
    let variable = |name: &str| std::env::var(name).ok();
    let ParsedRunArgs { options, words: arguments } =
        match bramble_compose::split_run(&args.arguments, &variable, &|path| std::fs::read(path)) {
            Ok(read) => read,
            Err(error) => {
                note!("bramble: {error:#}");
                return Ok(runs::EXIT_NO_RUN);
            }
        };
    let has = |name: &str| options.iter().any(|(option, value)| option == name && value == "true");
    if !has("detach") {
        return Box::pin(run_once(client, global, (&arguments, &options), has("rm")))
            .await
            .or_else(|error| {
                // Use `EXIT_NO_RUN`, because any other code could be mistaken for the command's exit
                // code.
                note!("bramble: {error:#}");
                Ok(runs::EXIT_NO_RUN)
            });
    }
    let cluster = facts::cluster(client, Needs { placement: false, ..Needs::ALL }).await?;
    let app = Box::pin(definition(client, Input::RunArgs(&arguments), cluster, false)).await?;
    let id = app["id"].as_str().unwrap_or_default();
    let response = match client.create_app(&app).await {
        Err(error) if error.status() == Some(StatusCode::CONFLICT) => {
            bail!(
                "app {id} already exists. Use --name NAME, or remove it with `{}`",
                Operation::Remove { app: id.to_string(), group: false }
            )
        }
        response => response?,
    };
    let wait = WaitArgs::until(<_>::default());
    let code =
        wait::report(client, global, &response, &[id], &wait, &format!("deploying {id}")).await?;
    if !global.json {
        for Task { host, ports, .. } in client.app(id).await?.parse()?.app.unwrap_or_default().tasks
        {
            let addresses = Vec::from_iter(ports.iter().map(|port| format!("{host}:{port}")));
            let location = if addresses.is_empty() { host } else { addresses.join(" ") };
            print(&format!("{id} is running on {location}\n"))?;
        }
    }
    Ok(code)
}

/// Runs a command to completion and returns its exit code.
async fn run_once(
    client: &Client,
    global: &GlobalArgs,
    (arguments, options): (&[String], &[(String, String)]),
    remove: bool,
) -> Result<u8> {
    // Add `-d`, because the notes on differences between apps and containers do not apply here.
    let arguments: Vec<String> = ["-d".to_string()].iter().chain(arguments).cloned().collect();
    let has_network = option(options, &NETWORK).is_some();
    let publishes = option(options, &["publish"]).is_some();
    let joins_container =
        option(options, &NETWORK).is_some_and(|mode| mode.starts_with("container:"));
    let needs = Needs {
        apps: publishes || joins_container || option(options, &["link"]).is_some(),
        networks: has_network || publishes,
        volumes: option(options, &["volume", "mount"]).is_some(),
        placement: false,
    };
    let mut cluster = facts::cluster(client, needs).await?;
    // A run has no earlier persistent volumes.
    cluster.storage.volumes.retain(|volume| volume.name.is_some());
    let is_interactive = option(options, &["interactive"]) == Some("true");
    let mut app = definition(client, Input::OneOff(&arguments), cluster, false).await?;
    if let Some(name) = option(options, &["name"]) {
        app["labels"][LABEL_CONTAINER_NAME] = name.into();
    }
    follow_run(client, global, (&app, None), is_interactive, remove).await
}

/// Starts a one-off run of a definition, and returns its exit code.
pub(super) async fn follow_run(
    client: &Client,
    global: &GlobalArgs,
    (app, project): (&Value, Option<&str>),
    is_interactive: bool,
    remove: bool,
) -> Result<u8> {
    let has_terminal = app["tty"] == true;
    ensure!(
        !(is_interactive && has_terminal) || stdin().is_terminal(),
        "the input device is not a TTY: remove -t"
    );
    let mut run =
        runs::start(global, client.send_definition(op::RunOnce::new().project(project), app))
            .await?;
    run.input =
        is_interactive.then_some(if has_terminal { RunInput::Terminal } else { RunInput::Pipe });
    let code = run.follow(client).await;
    if remove {
        client.call(op::RemoveJob::new(&run.started.job)).await?;
    }
    code
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn distinguishes_docker_files_from_marathon_json() {
        for (file, content, is_docker) in [
            ("compose.yaml", "services: {}", true),
            ("x.yml", "{\"services\": {}}", true),
            ("app.json", "{\"id\": \"a\"}", false),
            ("-", "sudo docker run -d nginx", true),
            ("-", "[{\"id\": \"a\"}]", false),
            ("-", "name: shop\nservices:\n  a: {image: x}", true),
        ] {
            assert_eq!(is_docker_format(file, content), is_docker, "{file} {content}");
        }
    }
}
