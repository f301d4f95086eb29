//! `deploy`: creates or updates apps, and optionally waits until they are running or have failed.

use super::definition::{self, Definition};
use super::project_args::ProjectArgs;
use super::project_source::{self, Loaded};
use super::submit::{Submitted, submit};
use super::{docker, dry_run, project};
use crate::api::Client;
use crate::commands::args::GlobalArgs;
use crate::commands::batch::job_files;
use crate::commands::listings::Kind as Noun;
use crate::commands::wait::{self, WaitArgs};
use crate::commands::workloads::pods;
use anyhow::{Context, Result, bail, ensure};
use bramble_protocol::rest::parse::Kind;
use clap::Args;

#[derive(Args, Debug)]
pub struct DeployArgs {
    /// Marathon JSON (app, pod, group or array of apps), Chronos JSON, a Compose file or `docker
    /// run` commands. Use `-` for standard input [default: compose.yaml]
    #[arg(conflicts_with = "files")]
    file: Option<String>,
    #[command(flatten)]
    project: ProjectArgs,
    #[command(flatten)]
    wait: WaitArgs,
}

/// With a noun, only a definition of that kind is accepted.
pub async fn run(
    client: &Client,
    global: &GlobalArgs,
    args: DeployArgs,
    noun: Option<Noun>,
) -> Result<u8> {
    let ProjectArgs { source, options, force, .. } = &args.project;
    let accept = |defined: Noun| {
        ensure!(
            noun.is_none_or(|noun| noun == defined),
            "the file defines {}s. Use `bramble deploy` for it",
            defined.noun()
        );
        Ok(())
    };
    // A job that runs in the wrong directory must fail, whatever its environment has.
    if project_source::stored_name(args.file.as_deref(), source).is_some()
        && source.project_name.is_some()
    {
        accept(Noun::App)?;
        return deploy_project(client, global, None, &args).await;
    }
    let files = project_source::read_files(args.file.as_deref(), source)?;
    let (mut definition, file) = match &files[..] {
        [file] if file.text.trim().is_empty() => bail!("{} is empty", file.source()),
        [file] if !docker::is_docker_format(&file.name, &file.text) => {
            (definition::read(file)?, file)
        }
        [file] if bramble_compose::looks_like_run(&file.text) => {
            let translated = Box::pin(docker::read(client, &file.text, options.dry_run)).await;
            (definition::classify(translated.context(file.source().to_string())?)?, file)
        }
        _ => {
            accept(Noun::App)?;
            return deploy_project(
                client,
                global,
                Some(Loaded::of_files(&files, source, &[])?),
                &args,
            )
            .await;
        }
    };
    definition.warn(file.source());
    accept(match &definition {
        Definition::One { kind: Kind::Pod, .. } => Noun::Pod,
        Definition::Jobs(_) => Noun::Job,
        _ => Noun::App,
    })?;
    match &definition {
        _ if options.dry_run => dry_run::run(client, global, definition).await,
        Definition::One { kind: Kind::Pod, id, body } => {
            pods::deploy(client, global, (id, body), *force, &args.wait).await
        }
        Definition::Jobs(jobs) => job_files::deploy(client, global, jobs).await,
        _ => {
            report(client, global, submit(client, &mut definition, *force).await?, &args.wait).await
        }
    }
}

async fn deploy_project(
    client: &Client,
    global: &GlobalArgs,
    loaded: Option<Loaded>,
    args: &DeployArgs,
) -> Result<u8> {
    let response = project::deploy(client, loaded.as_ref(), &args.project, args.wait.until).await?;
    if args.project.options.dry_run {
        return project::show(client, global, response).await;
    }
    report(client, global, Submitted::of_up(&response), &args.wait).await
}

async fn report(
    client: &Client,
    global: &GlobalArgs,
    mut submitted: Submitted,
    wait: &WaitArgs,
) -> Result<u8> {
    if global.json {
        submitted.describe_single_app(client).await?;
    }
    let apps = if submitted.pending.is_empty() {
        "the project".into()
    } else {
        submitted.pending.join(" ")
    };
    let change = format!("deploying {apps}");
    let code = if submitted.is_done && wait.wait {
        wait::print_outcome(global, &submitted.response, &format!("{change}: done"))?
    } else {
        wait::report(client, global, &submitted.response, &submitted.pending(), wait, &change)
            .await?
    };
    submitted.finish(client).await;
    Ok(code)
}
