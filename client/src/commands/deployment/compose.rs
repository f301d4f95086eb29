//! `compose`: Docker Compose's commands, as a layer over those for apps.

pub use super::compose_args::ComposeArgs;
use super::compose_args::{ComposeCommand, UpArgs};
use super::compose_files::{self, InputFile};
use super::compose_run;
use super::definition::{self, Definition};
use super::project::{self, ProjectArgs, Selection, SourceArgs};
use super::{deploy, dry_run};
use crate::api::Client;
use crate::api::marathon::App;
use crate::commands::args::GlobalArgs;
use crate::commands::data::project_files::remove_unused_files;
use crate::commands::data::volumes;
use crate::commands::wait::{self, Until, WaitArgs};
use crate::commands::workloads::groups::{self, Action};
use crate::commands::workloads::logs::{self, LogOptions};
use crate::commands::workloads::{cp, exec, ps};
use crate::output::{note, print, print_json};
use crate::signals::ShutdownSignals;
use anyhow::{Context, Result, bail, ensure};
use bramble_compose::project_id;
use bramble_protocol::native::PullRequest;
use bramble_protocol::native::{PullPolicy, VolumeState, VolumeView};
use bramble_protocol::operations as op;
use serde_json::json;
use std::io::{IsTerminal, stdin, stdout};

/// The exit code after Ctrl-C.
const EXIT_INTERRUPTED: u8 = 128 + 2;

fn read_files(source: &SourceArgs) -> Result<Vec<InputFile>> {
    compose_files::select(None, &source.files)?.iter().map(|name| InputFile::read(name)).collect()
}

/// The deployed apps of a project.
struct Deployed {
    group: String,
    /// The apps that a command applies to.
    apps: Vec<App>,
    /// The apps of services that the file lacks, or whose profile is not active.
    others: Vec<(App, bool)>,
    /// The app IDs of the services that a command applies to, whether or not they are deployed.
    selected_ids: Vec<String>,
    /// The named volumes of those services. `None` without a file.
    volume_names: Option<Vec<String>>,
}

/// Returns the apps of `services`, or of all active services. With a project name, no file is needed.
async fn deployed(client: &Client, source: &SourceArgs, services: &[String]) -> Result<Deployed> {
    let (group, apps, file) = match (read_files(source), &source.project_name) {
        (Err(_), Some(name)) if source.files.files.is_empty() => {
            (project_id(name), client.apps().await?.parse()?.apps, None)
        }
        (files, _) => {
            let found = Box::pin(project::identify(client, &files?, source, services)).await?;
            (found.group, found.cluster.apps, Some((found.loaded, found.spelling)))
        }
    };
    let loaded = file.as_ref().map(|(loaded, _)| loaded);
    let name = |app: &App| app.id.strip_prefix(&format!("/{group}/")).map(str::to_string);
    let in_file = loaded.and_then(|loaded| {
        Some(loaded.model()["services"].as_object()?.keys().map(|key| project_id(key)).collect())
    });
    let known: Vec<String> = in_file.unwrap_or_else(|| apps.iter().filter_map(name).collect());
    if let Some(unknown) = services.iter().find(|service| !known.contains(&project_id(service))) {
        bail!("no such service: {unknown}");
    }
    let wanted = if services.is_empty() {
        known
    } else {
        services.iter().map(|service| project_id(service)).collect()
    };
    let members = apps.into_iter().filter_map(|app| Some((name(&app)?, app)));
    let (selected, others): (Vec<_>, Vec<_>) = members.partition(|(name, _)| wanted.contains(name));
    let is_orphan =
        |name: &str| services.is_empty() && loaded.is_some_and(|loaded| !loaded.is_inactive(name));
    let others = others.into_iter().map(|(name, app)| (app, is_orphan(&name))).collect();
    let selected_ids: Vec<String> = wanted.iter().map(|name| format!("/{group}/{name}")).collect();
    let named_ids = (!services.is_empty()).then_some(&selected_ids[..]);
    let volume_names = file
        .map(|(loaded, name)| bramble_compose::named_volumes(&loaded, &name, named_ids))
        .transpose()?;
    let apps = selected.into_iter().map(|(_, app)| app).collect();
    Ok(Deployed { group, apps, others, selected_ids, volume_names })
}

/// Returns the ID of a running task of a service.
async fn task_of(
    client: &Client,
    source: &SourceArgs,
    service: &str,
    index: usize,
) -> Result<String> {
    let mut tasks = Vec::new();
    for app in deployed(client, source, &[service.into()]).await?.apps {
        tasks = client.app_tasks(&app.id).await?.parse()?.tasks;
    }
    tasks.retain(|task| task.state == "TASK_RUNNING");
    tasks.sort_by(|a, b| a.id.cmp(&b.id));
    ensure!(!tasks.is_empty(), "service {service:?} is not running");
    let task = index.checked_sub(1).and_then(|index| tasks.get(index));
    task.map(|task| task.id.clone()).with_context(|| {
        format!("--index: service {service:?} has {} running task(s)", tasks.len())
    })
}

pub async fn run(
    client: &Client,
    global: &GlobalArgs,
    ComposeArgs { mut source, command, .. }: ComposeArgs,
) -> Result<u8> {
    source.files.search_parents();
    let (action, services) = match command {
        ComposeCommand::Ls { all } => return super::compose_list::run(client, global, all).await,
        ComposeCommand::Up(args) => return Box::pin(up(client, global, source, args)).await,
        ComposeCommand::Run(args) => {
            return Box::pin(compose_run::run(client, global, source, args)).await;
        }
        ComposeCommand::Down { volumes, remove_orphans, services } => {
            let services = services.selected().services;
            return Box::pin(down(client, &source, &services, volumes, remove_orphans)).await;
        }
        ComposeCommand::Ps { args, services } => {
            let Deployed { mut apps, others, .. } = deployed(client, &source, &args.names).await?;
            apps.extend(others.into_iter().filter(|_| args.names.is_empty()).map(|(app, _)| app));
            if services {
                let shown = apps.iter().filter(|app| args.all || app.tasks_running > 0);
                let names =
                    shown.filter_map(|app| Some(format!("{}\n", app.id.rsplit('/').next()?)));
                return print(&names.collect::<String>()).map(|()| 0);
            }
            return ps::list(client, global.json, &args, |id| apps.iter().any(|app| app.id == id))
                .await;
        }
        ComposeCommand::Logs { options, services, .. } => {
            let apps = deployed(client, &source, &services.services).await?.apps;
            let ids: Vec<String> = apps.into_iter().map(|app| app.id).collect();
            return logs::print_all(client, &ids, options).await;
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
            return config(&source, quiet, [services, volumes, images]).map(|()| 0);
        }
        ComposeCommand::Start(services) => (Action::Start, services),
        ComposeCommand::Stop(services) => (Action::Stop, services.selected()),
        ComposeCommand::Restart(services) => (Action::Restart, services.selected()),
    };
    let Deployed { group, apps, .. } = deployed(client, &source, &services.services).await?;
    ensure!(
        !apps.is_empty() || action != Action::Start,
        "project {group} has nothing to start. Run `bramble compose up -d`"
    );
    groups::apply(client, action, apps, true, &WaitArgs::until(Until::Started)).await.map(|()| 0)
}

async fn up(client: &Client, global: &GlobalArgs, source: SourceArgs, args: UpArgs) -> Result<u8> {
    let selection = Some(Selection {
        services: args.services.selected().services,
        without_dependencies: args.no_deps,
        ..<_>::default()
    });
    let mut project = ProjectArgs {
        force: args.force,
        source,
        options: args.options,
        selection,
        overrides_own_deployment: false,
    };
    let mut definition = definition::read(client, None, &mut project).await?;
    if args.no_recreate {
        keep_existing(client, &mut definition).await?;
    }
    for (service, count) in &args.scale {
        let suffix = format!("/{}", project_id(service));
        let app = definition.apps().into_iter().find(|(id, _)| id.ends_with(&suffix));
        app.with_context(|| format!("--scale: no such service: {service}"))?.1["instances"] =
            json!(count);
    }
    if project.options.dry_run {
        return dry_run::run(client, global, definition).await;
    }
    let before = if args.force_recreate { client.apps().await?.parse()?.apps } else { Vec::new() };
    let mut submitted = deploy::submit(client, definition, &project).await?;
    let (ids, result) = (submitted.ids.clone(), submitted.response.parse().unwrap_or_default());
    let wait = WaitArgs {
        timeout: args.wait_timeout,
        ..WaitArgs::until(if args.wait { Until::Healthy } else { Until::Started })
    };
    let own_apps = async || {
        let mut apps = client.apps().await?.parse()?.apps;
        apps.retain(|app| ids.contains(&app.id));
        anyhow::Ok(apps)
    };
    if args.force_recreate {
        let mut unchanged = own_apps().await?;
        unchanged
            .retain(|app| before.iter().any(|old| old.id == app.id && old.version == app.version));
        submitted.restarted.extend(unchanged.iter().map(|app| app.id.clone()));
        groups::apply(client, Action::Restart, unchanged, true, &wait).await?;
    }
    wait::wait_for_deployment(
        client,
        &wait::deployment_of(&result),
        &result.version,
        &submitted.pending(),
        &wait,
    )
    .await?;
    submitted.finish(client).await;
    if global.json {
        print_json(&submitted.response.json)?;
    }
    if args.detach || args.wait {
        return Ok(0);
    }
    let mut signals = ShutdownSignals::listen()?;
    let mut options = LogOptions::default();
    options.follow = true;
    tokio::select! {
        code = logs::print_all(client, &ids, options) => return code,
        () = signals.received() => note!("stopping"),
    }
    groups::apply(client, Action::Stop, own_apps().await?, true, &wait)
        .await
        .map(|()| EXIT_INTERRUPTED)
}

/// Replaces the services that exist by their deployed definitions.
async fn keep_existing(client: &Client, definition: &mut Definition) -> Result<()> {
    let existing = client.apps().await?.parse()?.apps;
    for (id, app) in definition.apps() {
        let Some(deployed) = existing.iter().find(|deployed| deployed.id == id) else { continue };
        *app = client.app_version(&id, &deployed.version).await?.json;
        // With a version, the request would be a rollback. Without a count, a stopped service starts.
        for key in ["version", "versionInfo", "instances"] {
            app.as_object_mut().map(|fields| fields.remove(key));
        }
    }
    Ok(())
}

/// Returns the IDs of the volumes that `down --volumes` applies to. The anonymous volumes of deployed
/// apps are not among them, because they are removed with their apps.
async fn selected_volumes(
    client: &Client,
    project: &Deployed,
    names_services: bool,
) -> Result<Vec<String>> {
    let is_selected = |volume: &VolumeView| {
        if !volume.named {
            let is_retained = |id: &String| {
                project.selected_ids.contains(id) && project.apps.iter().all(|app| app.id != *id)
            };
            return volume.state == VolumeState::Kept
                && volume.app.as_ref().is_some_and(is_retained);
        }
        let is_mounted = || volume.users.iter().any(|user| project.selected_ids.contains(user));
        volumes::is_of_project(volume, &project.group)
            && match &project.volume_names {
                Some(names) if !volumes::copies_local_path(volume) => {
                    names.iter().any(|name| name == volume.display_name())
                }
                _ => !names_services || is_mounted(),
            }
    };
    let all = client.call(op::ListVolumes::new().usage(Some(false))).await?.parse()?;
    Ok(all.into_iter().filter(is_selected).map(|volume| volume.id).collect())
}

async fn down(
    client: &Client,
    source: &SourceArgs,
    services: &[String],
    volumes: bool,
    remove_orphans: bool,
) -> Result<u8> {
    let project = deployed(client, source, services).await?;
    let volume_ids = if volumes {
        selected_volumes(client, &project, !services.is_empty()).await?
    } else {
        Vec::new()
    };
    let Deployed { group, mut apps, others, .. } = project;
    let mut is_whole = true;
    for (app, is_orphan) in others {
        if is_orphan && !remove_orphans {
            note!(
                "note: {} is not in the file and keeps running. Remove it with --remove-orphans",
                app.id
            );
        }
        is_whole &= is_orphan && remove_orphans;
        apps.extend((is_orphan && remove_orphans).then_some(app));
    }
    let (wait, ids) = (
        WaitArgs::until(Until::Settled),
        apps.iter().map(|app| app.id.clone()).collect::<Vec<_>>(),
    );
    if apps.iter().any(|app| !app.dependencies.is_empty()) {
        groups::apply(client, Action::Stop, apps, true, &wait).await?;
    }
    // Wiping the group would also delete the retained volumes of services that are not selected.
    let mut removals = Vec::new();
    let records = if volumes {
        client.call(op::ListVolumes::new().usage(Some(false))).await?.parse()?
    } else {
        Vec::new()
    };
    for id in ids.iter().filter(|_| volumes || !is_whole) {
        removals.push(client.remove_app(id, volumes).await?.parse()?);
        for volume in
            records.iter().filter(|volume| !volume.named && volume.app.as_ref() == Some(id))
        {
            note!("deleting the volume {}", volumes::name_in_backups(volume));
        }
    }
    for removal in removals {
        wait::wait_for_deployment(client, &removal.deployment_id, &removal.version, &[], &wait)
            .await?;
    }
    if is_whole && client.group(&group).await.is_ok() {
        let removal = client.remove_group(&group, false).await?.parse()?;
        wait::wait_for_deployment(client, &removal.deployment_id, &removal.version, &[], &wait)
            .await?;
    }
    if volumes {
        volumes::remove_unused(client, |volume| volume_ids.contains(&volume.id)).await?;
    }
    if is_whole {
        remove_unused_files(client, &group, "").await;
    }
    if is_whole && client.is_local() {
        // A node without an agent, or of an earlier version, has no binds.
        let _nothing_bound = client.send(op::BindPaths::new(&group), &<_>::default()).await;
    }
    Ok(0)
}

/// Returns whether all images were found.
async fn pull(
    client: &Client,
    source: &SourceArgs,
    services: &[String],
    quiet: bool,
) -> Result<bool> {
    exec::require_support(client, "pull needs").await?;
    let model = compose_files::load(
        &read_files(source)?,
        &source.files,
        (source.project_name.as_deref(), services),
    )?
    .0
    .model();
    if let Some(unknown) = services.iter().find(|service| model["services"][service].is_null()) {
        bail!("no such service: {unknown}");
    }
    let all = model["services"].as_object().into_iter().flatten();
    let pulled = all.filter(|(name, service)| {
        (services.is_empty() || services.contains(name)) && service["build"].is_null()
    });
    let images: std::collections::BTreeSet<String> =
        pulled.filter_map(|(_, service)| Some(service["image"].as_str()?.into())).collect();
    let resolved = client
        .send(
            op::ResolveImages::new(),
            &PullRequest {
                images: images.into_iter().collect(),
                policy: PullPolicy::Always,
                dry_run: false,
            },
        )
        .await?
        .parse()?;
    for found in &resolved {
        match &found.error {
            Some(error) => note!("bramble: failed to pull {}: {error}", found.image),
            None if quiet => {}
            None => note!("{}: {}", found.image, found.digest.as_deref().unwrap_or("loaded")),
        }
    }
    Ok(resolved.iter().all(|found| found.error.is_none()))
}

fn config(source: &SourceArgs, quiet: bool, [services, volumes, images]: [bool; 3]) -> Result<()> {
    let (loaded, directory) = compose_files::load(
        &read_files(source)?,
        &source.files,
        (source.project_name.as_deref(), &[]),
    )?;
    let name = source
        .project_name
        .as_deref()
        .or(loaded.name())
        .or(directory.file_name().and_then(|name| name.to_str()))
        .unwrap_or_default();
    let (apps, mut model) = (bramble_compose::services(&loaded, name)?, loaded.model());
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
        () if images => print(
            &apps
                .iter()
                .filter_map(|app| app["container"]["docker"]["image"].as_str())
                .map(|image| image.to_string() + "\n")
                .collect::<String>(),
        ),
        () => print_json(&model),
    }
}
