//! The commands for the record that the cluster keeps of a project.

use super::compose_services::find;
use super::project_args::{SourceArgs, UpdateOptions};
use super::project_source;
use super::rollback::{self, RollbackOptions};
use super::updates::{self, UpdateArgs};
use crate::api::Client;
use crate::commands::args::GlobalArgs;

use crate::commands::data::volumes;
use crate::commands::terminal::unless_interrupted;

use crate::commands::workloads::groups::{self, Action};
use crate::output::{note, print_json};
use crate::table::Table;
use anyhow::{Context, Result, ensure};
use bramble_core::model::AppId;
use bramble_core::remedy::Operation;
use bramble_protocol::native::{
    FoundProject, ProjectPatch, ProjectSource, ProjectView, VolumeAction,
};
use bramble_protocol::operations as op;
use clap::Subcommand;
use std::path::{Component, Path, PathBuf};

#[derive(Subcommand, Debug)]
pub(super) enum RecordCommand {
    /// Update the services to the current images of their tags, and roll back if one fails
    Update(UpdateOptions),
    /// List the project's revisions
    History,
    /// Deploy an earlier revision
    Rollback(RollbackOptions),
    /// Write the files and variables that the cluster stores to a directory
    Save {
        directory: PathBuf,
        /// [default: the current one]
        #[arg(long, value_name = "N")]
        revision: Option<u64>,
        /// Overwrite files that differ
        #[arg(long)]
        force: bool,
    },
    /// Make another node the project's home, and move its volumes there
    Move {
        node: String,
        /// Also move the services that use host paths or devices, without those files. The project must be down
        #[arg(long)]
        unpin: bool,
    },
    /// Remove the record, files and secrets of a project that is down. Its volumes are kept
    Forget,
}

pub(super) async fn run(
    client: &Client,
    global: &GlobalArgs,
    source: &SourceArgs,
    command: RecordCommand,
) -> Result<u8> {
    let project = find(client, source, &[]).await?;
    let group = project.group.clone();
    let record = project.record.clone().with_context(|| format!("the cluster has no record of a project named {group}. `bramble compose up -d` creates one"));
    match command {
        RecordCommand::Update(options) => {
            return updates::update(client, global, UpdateArgs { names: vec![group], options })
                .await;
        }
        RecordCommand::Rollback(options) => {
            return rollback::project(client, global, &record?.spec.name, options).await;
        }
        RecordCommand::History => history(global, &record?)?,
        RecordCommand::Save { directory, revision, force } => {
            let name = record?.spec.name;
            save(&name, project_source::fetch(client, &name, revision).await?, &directory, force)?;
        }
        RecordCommand::Move { node, unpin } => {
            move_home(client, project, &record?, &node, unpin).await?
        }
        RecordCommand::Forget => {
            client.call(op::RemoveProject::new(&record?.spec.name)).await?;

            note!("removed the record of {group}");
        }
    }
    Ok(0)
}

fn history(global: &GlobalArgs, record: &ProjectView) -> Result<()> {
    if global.json {
        return print_json(&serde_json::to_value(&record.revisions)?);
    }
    let mut table = Table::new(&["REVISION", "TIME", "CAUSE", "USER", "STATUS"]);
    for (age, revision) in record.revisions.iter().rev().enumerate() {
        let status = if age == 0 {
            "current"
        } else if revision.rolled_back {
            "rolled back"
        } else {
            ""
        };
        table.row(vec![
            revision.number.to_string(),
            revision.at.clone(),
            format!("{:?}", revision.cause).to_lowercase(),
            revision.user.clone().unwrap_or("-".into()),
            status.into(),
        ]);
    }
    table.print()
}

/// Other users can change a stored source, so its paths never lead out of the directory.
fn destination(directory: &Path, name: &str) -> Result<PathBuf> {
    let mut path = directory.to_path_buf();
    let components = Path::new(name).components();
    let is_inside = |part: &Component<'_>| matches!(part, Component::Normal(part) if *part != "~");
    let outside = components
        .clone()
        .any(|part| !is_inside(&part))
        .then_some(Component::Normal("outside".as_ref()));
    for part in outside.into_iter().chain(components.filter(is_inside)) {
        path.push(part);
        ensure!(
            !path.is_symlink(),
            "{} is a symbolic link. Nothing was written. Choose an empty directory",
            path.display()
        );
    }
    Ok(path)
}

fn save(name: &str, mut source: ProjectSource, directory: &Path, force: bool) -> Result<()> {
    // These describe the host, not the project.
    source.variables.retain(|name, _| !["HOME", "PWD"].contains(&name.as_str()));
    for (variable, value) in &source.variables {
        let file = source
            .files
            .entry(source.env_files.last().map_or(".env", String::as_str).into())
            .or_default();
        let value = value.replace('\\', "\\\\").replace('"', "\\\"").replace('$', "$$");
        let separator = if file.is_empty() || file.ends_with('\n') { "" } else { "\n" };
        *file += &format!("{separator}{variable}=\"{value}\"\n");
    }
    let mut files = Vec::new();
    for (name, text) in &source.files {
        let path = destination(directory, name)?;
        if std::fs::read(&path).is_ok_and(|bytes| bytes == text.as_bytes()) {
            continue;
        }
        ensure!(
            force || !path.exists(),
            "{} exists and differs. Nothing was written. Choose another directory, or add --force",
            path.display()
        );
        files.push((path, text));
    }
    for (path, text) in files {
        let written = std::fs::create_dir_all(path.parent().unwrap_or(directory))
            .and_then(|()| crate::private_file::write(&path, text.as_bytes()));
        written.with_context(|| format!("failed to write {}", path.display()))?;
        note!("wrote {}", path.display());
    }
    missing_files(name, &source, directory).iter().for_each(|warning| note!("warning: {warning}"));
    let flags = [
        ("-f", &source.compose_files),
        ("--env-file", &source.env_files),
        ("--profile", &source.profiles),
    ];
    let flags = flags
        .into_iter()
        .flat_map(|(flag, values)| values.iter().flat_map(move |value| [flag, value]));
    note!(
        "note: only you can read the files. To deploy them, pass: {}",
        shlex::try_join(["-p", name].into_iter().chain(flags))?
    );
    Ok(())
}

/// Describes the local paths whose content is not part of the source.
fn missing_files(name: &str, source: &ProjectSource, directory: &Path) -> Vec<String> {
    let paths = source.local.paths.iter().flatten().map(|(path, _)| path.as_str());
    let unstored =
        paths.filter(|path| !source.files.contains_key(bramble_compose::source_path(path)));
    let is_at = |path: &str, absolute: &str| {
        directory.join(path).canonicalize().is_ok_and(|found| found == Path::new(absolute))
    };
    let (mut warnings, mut copied) = (Vec::new(), Vec::new());
    for path in unstored {
        match source.local.binding.as_ref().and_then(|binding| binding.paths.get(path)) {
            Some(absolute) if is_at(path, absolute) => {}
            Some(absolute) => warnings.push(format!(
                "{path} is bound to {absolute} on the service's node. A deployment from another directory \
                 does not use that data"
            )),
            None => copied.push(path),
        }
    }
    if !copied.is_empty() {
        warnings.push(format!(
            "the source does not include {}. Before you deploy from this directory, get them with `{}`",
            copied.join(", "),
            Operation::CopyFromProject { project: name.to_string() }
        ));
    }
    warnings
}

/// Each step can be repeated, so an interrupted move is completed by running it again.
async fn move_home(
    client: &Client,
    project: FoundProject,
    record: &ProjectView,
    node: &str,
    unpin: bool,
) -> Result<()> {
    let agent = client.call(op::GetAgent::new(node)).await?.parse()?;
    let home = &agent.name;
    ensure!(
        agent.reachable && agent.drain.is_none(),
        "{home} is unreachable or drained. Choose another node"
    );
    let mut pins = record.spec.services.values().map(|service| service.pin.as_ref());
    ensure!(
        unpin
            || record.spec.services.is_empty()
            || pins.any(|pin| pin.is_none_or(|pin| pin == home)),
        "no service can move, because all use the paths, devices or network of their node. Nothing was changed. \
         To take relative paths along, run `{}` first. To move without the files, see --unpin",
        Operation::ProtectProject
    );
    client
        .send(
            op::ChangeProject::new(&project.group),
            &ProjectPatch::Move { home: home.clone(), unpin },
        )
        .await?;
    let pin_of = |id: &String| {
        record.spec.services.get(&AppId::new(id))?.pin.as_ref().filter(|pin| !unpin && *pin != home)
    };
    for id in record.spec.services.keys().map(ToString::to_string) {
        pin_of(&id).inspect(|pin| {
            note!("note: {id} stays on {pin}, whose paths, devices or network it uses. See --unpin")
        });
    }
    let mut apps = project.services;
    let stays = |id: &String| {
        pin_of(id).is_some() || apps.iter().any(|app| app.id.as_str() == id && app.has_constraints)
    };
    let all = client.call(op::ListVolumes::new().usage(Some(false))).await?.parse()?;
    for volume in all.iter().filter(|volume| volume.scope.split('/').nth(1) == Some(&project.group))
    {
        let is_of_replica = !volume.named
            && apps
                .iter()
                .any(|app| Some(app.id.as_str()) == volume.app.as_deref() && app.instances > 1);
        // It may have moved with another volume.
        let current =
            client.call(op::GetVolume::new(&volume.id).usage(Some(false))).await?.parse()?;
        if !["", home].contains(&current.host.as_str())
            && !is_of_replica
            && !volume.users.iter().chain(&volume.app).any(stays)
        {
            note!("moving {} to {home}", volume.display_name());
            let action = VolumeAction { node: Some(agent.id.clone()), ..<_>::default() };
            volumes::follow(
                client,
                client.send(op::MoveVolume::new(&volume.id), &action).await?.parse()?,
            )
            .await?;
        }
    }
    let tasks = client.tasks().await?.parse()?.tasks;
    apps.retain(|app| {
        let id = app.id.to_string();
        let is_free = app.instances == 1
            && !app.has_constraints
            && pin_of(&id).is_none()
            && all.iter().all(|volume| !volume.users.contains(&id));
        is_free && tasks.iter().any(|task| task.app_id == id && task.slave_id != agent.id)
    });
    if !apps.is_empty() {
        let target = groups::target(apps.iter().map(|app| app.id.to_string()));
        unless_interrupted(groups::apply(client, Action::Restart, target, false)).await?;
    }
    note!("the home node of {} is {home}", record.spec.name);
    Ok(())
}

#[test]
fn a_bound_path_is_not_to_be_copied() {
    let source = serde_json::json!({"local": {
        "paths": {"./data": "directory", "./pw.txt": "file"},
        "binding": {"node": "pi-1", "paths": {"./data": "/srv/shop/data"}},
    }});
    let warnings =
        missing_files("shop", &serde_json::from_value(source).unwrap(), Path::new("/nowhere"));
    let [bound, copied] = &warnings[..] else { panic!("{warnings:?}") };
    assert!(bound.starts_with("./data is bound to /srv/shop/data "), "{bound}");
    assert!(copied.contains("does not include ./pw.txt. "), "{copied}");
}
