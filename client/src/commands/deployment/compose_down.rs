//! `compose down` and `compose rm`.

use super::compose_services::{Deployed, deployed};
use super::project_args::SourceArgs;
use crate::api::Client;
use crate::commands::data::project_files::remove_unused_files;
use crate::commands::data::volumes;
use crate::commands::stranded;
use crate::commands::terminal::confirm;
use crate::commands::wait::{self, Until, WaitArgs};
use crate::commands::workloads::groups::{self, Action};
use crate::output::note;
use anyhow::{Result, ensure};
use bramble_core::model::LocalPaths;
use bramble_protocol::native::{ProjectPatch, VolumeState, VolumeView};
use bramble_protocol::operations as op;
use clap::Args;
use std::io::{IsTerminal, stdin};

const REPEAT: &str = "Repeat the command when the node has returned";

#[derive(Args, Debug)]
pub(super) struct RemoveArgs {
    /// Do not ask for confirmation
    #[arg(long)]
    force: bool,
    /// Also remove services that are running
    #[arg(short, long)]
    stop: bool,
    /// Also delete the anonymous volumes of the services
    #[arg(short, long)]
    volumes: bool,
    /// [default: all services]
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
}

pub(super) async fn remove(client: &Client, source: &SourceArgs, args: RemoveArgs) -> Result<u8> {
    let containers = client.call(op::ListContainers::new()).await?.parse()?;
    let mut apps = deployed(client, source, &args.services).await?.apps;
    apps.retain(|app| {
        let mut own = containers.iter().filter(|container| container.app == app.id).peekable();
        let has_exited = (app.instances == 0 || own.peek().is_some())
            && own.all(|container| container.state == "exited");
        args.stop
            || (has_exited && !app.labels.contains_key(bramble_core::model::LABEL_AUTOSCALE_IDLE))
    });
    let ids = Vec::from_iter(apps.into_iter().map(|app| app.id));
    if ids.is_empty() {
        note!("no stopped services");
    } else {
        let question = format!("Remove {}?", ids.join(", "));
        ensure!(
            args.force || (stdin().is_terminal() && confirm(&question)?),
            "nothing was removed. Add --force to skip the question"
        );
    }
    for id in ids {
        let removal = client.remove_app(&id, args.volumes).await?.parse()?;
        wait::wait_for_deployment(
            client,
            &removal.deployment_id,
            &removal.version,
            &[],
            &WaitArgs::until(Until::Stopped),
        )
        .await?;
        stranded::warn(client, &[&id]).await?;
        note!("removed {id}");
    }
    Ok(0)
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
                Some(names) if !volume.copies_local_path() => {
                    names.iter().any(|name| name == volume.display_name())
                }
                _ => !names_services || is_mounted(),
            }
    };
    let all = client.call(op::ListVolumes::new().usage(Some(false))).await?.parse()?;
    Ok(all.into_iter().filter(is_selected).map(|volume| volume.id).collect())
}

pub(super) async fn down(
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
    let Deployed { group, mut apps, others, record, has_originals, selected_ids, .. } = project;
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
    let wait = WaitArgs::until(Until::Stopped);
    let ids = Vec::from_iter(apps.iter().map(|app| app.id.clone()));
    // An earlier `down` may have removed apps whose tasks have not stopped yet.
    let watched = [&ids[..], &selected_ids].concat();
    ensure!(
        !volumes || !stranded::warn(client, &watched).await?,
        "nothing was removed, because volumes cannot be deleted before their services have stopped. {REPEAT}"
    );
    // Removing the group would lock all of its services until the node returns.
    is_whole &= stranded::of_apps(client, &watched).await?.is_empty();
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
    if stranded::warn(client, &watched).await? {
        ensure!(!volumes, "volumes cannot be deleted before their services have stopped. {REPEAT}");
        return Ok(0);
    }
    if volumes {
        volumes::remove_unused(client, |volume| volume_ids.contains(&volume.id)).await?;
    }
    // The stored source needs the files and secrets for the next `up`, and they may be the only copies.
    let removes_copies = volumes && has_originals;
    if is_whole && removes_copies && record.is_some() {
        client.send(op::ChangeProject::new(&group), &ProjectPatch::RemoveSecrets {}).await?;
    }
    if is_whole && (removes_copies || record.is_none()) {
        remove_unused_files(client, &group, "").await;
    }
    if is_whole && client.is_local() {
        // A node without an agent has no binds.
        let _nothing_bound = client.send(op::BindPaths::new(&group), &<_>::default()).await;
        if let Some(spec) =
            record.map(|record| record.spec).filter(|spec| spec.local_paths == LocalPaths::Bind)
        {
            let own = Some(client.call(op::GetLocalNode::new()).await?.parse()?.name);
            if spec.home == own || spec.services.values().any(|service| service.pin == own) {
                client.send(op::ChangeProject::new(&group), &ProjectPatch::Unbind {}).await?;
            }
        }
    }
    Ok(0)
}
