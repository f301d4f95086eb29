//! `compose`: Docker Compose's commands, as a layer over those for apps.

pub use super::compose_args::ComposeArgs;
use super::compose_args::{ComposeCommand, CreateArgs, UpArgs};
use super::compose_down::{self, down};
use super::compose_images::{self, pull};
use super::compose_services::{app_ids, selector, task_of};
use super::project_args::{ProjectArgs, Selection, SourceArgs, Verb};
use super::project_source::Loaded;
use super::submit::Submitted;
use super::{compose_containers, compose_list, compose_record, compose_run, project, protect};
use crate::api::Client;
use crate::commands::args::GlobalArgs;
use crate::commands::wait::{Until, WaitArgs};
use crate::commands::workloads::groups::{self, Action};
use crate::commands::workloads::logs::{self, LogOptions};
use crate::commands::workloads::{cp, exec};
use crate::output::{note, print, print_json};
use crate::signals::ShutdownSignals;
use anyhow::{Context, Result};
use bramble_protocol::native::{ControlAction, Recreate, Target};
use serde_json::json;
use std::io::{IsTerminal, stdin, stdout};

/// The exit code after Ctrl-C.
const EXIT_INTERRUPTED: u8 = 128 + 2;

pub async fn run(
    client: &Client,
    global: &GlobalArgs,
    ComposeArgs { mut source, command, .. }: ComposeArgs,
) -> Result<u8> {
    source.files.search_parents();
    let (action, services) = match command {
        ComposeCommand::Ls { all, quiet, format } => {
            return compose_list::run(
                client,
                global.json || format.as_deref() == Some("json"),
                all,
                quiet,
            )
            .await;
        }
        ComposeCommand::Up(args) => return Box::pin(up(client, global, source, args)).await,
        ComposeCommand::Run(args) => {
            return Box::pin(compose_run::run(client, global, source, args)).await;
        }
        ComposeCommand::Down { volumes, remove_orphans, services } => {
            let services = services.selected().services;
            return Box::pin(down(
                client,
                &source,
                &services,
                ControlAction::Down { volumes, remove_orphans },
            ))
            .await;
        }
        ComposeCommand::Protect(options) => {
            return Box::pin(protect::project(client, global, source, &options)).await;
        }
        ComposeCommand::Ps { args, services } => {
            return Box::pin(compose_containers::ps(client, global, &source, args, services)).await;
        }
        ComposeCommand::Images(args) => {
            return compose_containers::images(client, global, &source, &args.services).await;
        }
        ComposeCommand::Port(args) => return compose_containers::port(client, &source, args).await,
        ComposeCommand::Rm(args) => {
            return Box::pin(compose_down::remove(client, &source, args)).await;
        }
        ComposeCommand::Build(args) => {
            return Box::pin(compose_images::build(client, &source, args)).await;
        }
        ComposeCommand::Record(command) => {
            return Box::pin(compose_record::run(client, global, &source, command)).await;
        }
        ComposeCommand::Create(args) => {
            return Box::pin(create(
                client,
                global,
                source,
                args,
                Verb::Create,
                WaitArgs::until(Until::Started),
            ))
            .await
            .map(|_| 0);
        }
        ComposeCommand::Version { short } => {
            return print(&format!(
                "{}{}\n",
                if short { "" } else { "bramble compose version " },
                env!("CARGO_PKG_VERSION")
            ))
            .map(|()| 0);
        }
        ComposeCommand::Logs { options, services, .. } => {
            let ids = app_ids(client, &source, &services.services).await?;
            return logs::print_history(client, &ids, options).await;
        }
        ComposeCommand::Exec(args) => {
            let task = task_of(client, &source, &args.service, args.index).await?;
            let tty = !args.options.no_tty && stdin().is_terminal() && stdout().is_terminal();
            return exec::command(client, &task, &args.command, &args.options, tty).await;
        }
        ComposeCommand::Cp(args) => {
            return Box::pin(cp::copy(client, &args, async |service| {
                task_of(client, &source, service, 1).await
            }))
            .await;
        }
        ComposeCommand::Pull { quiet, ignore_pull_failures, services } => {
            return Ok(u8::from(
                !pull(client, &source, &services.services, quiet).await? && !ignore_pull_failures,
            ));
        }
        ComposeCommand::Config { quiet, services, volumes, images, .. } => {
            return config(client, &source, quiet, [services, volumes, images]).await.map(|()| 0);
        }
        ComposeCommand::Start(services) => (Action::Start, services),
        ComposeCommand::Stop(services) => (Action::Stop, services.selected()),
        ComposeCommand::Restart(services) => (Action::Restart, services.selected()),
    };
    let target = Target::Project(Box::new(selector(client, &source, &services.services)?));
    groups::apply(client, action, target, false).await.map(|()| 0)
}

/// Deploys the services, and returns their IDs.
async fn create(
    client: &Client,
    global: &GlobalArgs,
    source: SourceArgs,
    args: CreateArgs,
    command: Verb,
    wait: WaitArgs,
) -> Result<Vec<String>> {
    let recreate = if args.force_recreate {
        Recreate::All
    } else if args.no_recreate {
        Recreate::None
    } else {
        Recreate::Changed
    };
    let selection = Selection {
        command,
        services: args.services.selected().services,
        without_dependencies: args.no_deps,
        scale: args.scale,
        recreate,
    };
    let loaded = Loaded::of_directory(&source, &selection.services)?;
    let project = ProjectArgs { force: args.force, source, options: args.options, selection };
    let response = project::deploy(client, loaded.as_ref(), &project, wait.until).await?;
    if project.options.dry_run {
        return project::show(client, global, response).await.map(|_| Vec::new());
    }
    let mut submitted = Submitted::of_up(&response);
    submitted.wait(client, &wait).await?;
    if global.json {
        submitted.describe_single_app(client).await?;
        print_json(&submitted.response.json)?;
    } else {
        print(&submitted.summary)?;
    }
    Ok(submitted.pending)
}

async fn up(client: &Client, global: &GlobalArgs, source: SourceArgs, args: UpArgs) -> Result<u8> {
    let wait = WaitArgs {
        timeout: args.wait_timeout,
        ..WaitArgs::until(if args.wait { Until::Healthy } else { Until::Started })
    };
    let command = if args.no_start { Verb::Create } else { Verb::Up };
    let ids = create(client, global, source, args.create, command, wait).await?;
    if args.detach || args.wait || args.no_start || ids.is_empty() {
        return Ok(0);
    }
    let mut signals = ShutdownSignals::listen()?;
    let mut options = LogOptions::default();
    options.follow = true;
    tokio::select! {
        code = logs::print_current(client, &ids, options) => return code,
        () = signals.received() => note!("stopping"),
    }
    groups::apply(client, Action::Stop, groups::target(ids), true).await.map(|()| EXIT_INTERRUPTED)
}

async fn config(
    client: &Client,
    source: &SourceArgs,
    quiet: bool,
    [services, volumes, images]: [bool; 3],
) -> Result<()> {
    let opened = Loaded::open(client, source, &[]).await?;
    let loaded = &opened.project;
    loaded
        .validate()
        .context(opened.title.clone())?
        .iter()
        .for_each(|text| note!("warning: {text}"));
    let name = source
        .project_name
        .as_deref()
        .or(loaded.name())
        .or(opened.directory().and_then(|path| path.file_name()?.to_str()))
        .unwrap_or_default();
    let (apps, mut model) = (bramble_compose::services(loaded, name)?, loaded.model());
    model["name"] = json!(name);
    let keys = |section: &str| {
        model[section]
            .as_object()
            .into_iter()
            .flatten()
            .map(|(key, _)| format!("{key}\n"))
            .collect::<String>()
    };
    match () {
        () if quiet => Ok(()),
        () if services => print(&keys("services")),
        () if volumes => print(&keys("volumes")),
        () if images => {
            print(&apps.iter().map(|app| format!("{}\n", app.image())).collect::<String>())
        }
        () => print_json(&model),
    }
}
