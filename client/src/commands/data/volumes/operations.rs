//! Starts volume operations and follows their progress.

use super::list::used;
use crate::api::{Client, with_retries};
use crate::commands::args::GlobalArgs;
use crate::commands::data::upload::progress_bar;
use crate::output::{note, print, print_json};
use crate::table::age;
use anyhow::{Result, bail};
use bramble_core::model::LABEL_PROJECT;
use bramble_core::remedy::Operation;
use bramble_protocol::native::{VolumeAction, VolumeView};
use bramble_protocol::operations as op;
use std::time::Duration;

pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Prints `message`, or the volume as JSON.
pub(super) async fn finish(
    client: &Client,
    global: &GlobalArgs,
    name: &str,
    message: &str,
) -> Result<u8> {
    if global.json {
        print_json(&client.call(op::GetVolume::new(name).usage(Some(false))).await?.json)
            .map(|()| 0)
    } else {
        print(message).map(|()| 0)
    }
}

/// Shows the progress of a volume's operation until it ends. Ctrl-C cancels the operation.
pub(crate) async fn follow(client: &Client, mut volume: VolumeView) -> Result<VolumeView> {
    let Some(id) = volume.operation.as_ref().map(|operation| operation.id) else {
        return Ok(volume);
    };
    let (mut bar, mut interrupted) = (progress_bar(None), std::pin::pin!(tokio::signal::ctrl_c()));
    while let Some(operation) = volume.operation.as_ref().filter(|operation| operation.id == id) {
        if operation.total_bytes > 0 && bar.length().is_none() {
            bar.finish_and_clear();
            bar = progress_bar(Some(operation.total_bytes));
        }
        bar.set_position(operation.copied_bytes);
        let phase = if operation.tasks_stopped { "apps are stopped" } else { "apps keep running" };
        bar.set_message(format!("{}, {phase}", operation.kind));
        tokio::select! {
            () = tokio::time::sleep(POLL_INTERVAL) => {}
            _ = &mut interrupted => {
                bar.finish_and_clear();
                client.call(op::CancelVolumeOperation::new(&volume.id)).await?;
                bail!("the {} was cancelled, and the volume is unchanged", operation.kind);
            }
        }
        volume = with_retries(|| client.call(op::GetVolume::new(&volume.id).usage(Some(false))))
            .await?
            .parse()?;
    }
    bar.finish_and_clear();
    match volume.last_failure.as_ref().filter(|failure| failure.operation == id) {
        Some(failure) => bail!("{}", failure.message),
        None => Ok(volume),
    }
}

/// Waits until a plain volume for which replication was enabled has been converted.
///
/// # Errors
/// The conversion failed.
pub(crate) async fn wait_for_replication(client: &Client, name: &str) -> Result<VolumeView> {
    let volume = client.call(op::GetVolume::new(name).usage(Some(false))).await?.parse()?;
    match (&volume.operation, &volume.last_failure) {
        (Some(operation), _) if operation.kind == "conversion" => {
            note!("converting {name} for replication; its apps stop while the data is copied");
            follow(client, volume).await
        }
        _ => Ok(volume),
    }
}

pub(super) async fn move_to(
    client: &Client,
    global: &GlobalArgs,
    name: &str,
    node: Option<String>,
) -> Result<u8> {
    let action = VolumeAction { node, ..VolumeAction::default() };
    let volume =
        follow(client, client.send(op::MoveVolume::new(name), &action).await?.parse()?).await?;
    finish(client, global, name, &format!("moved {name} to {}\n", volume.host)).await
}

pub(super) async fn fail_over(
    client: &Client,
    global: &GlobalArgs,
    name: &str,
    action: &VolumeAction,
) -> Result<u8> {
    let before = client.call(op::GetVolume::new(name).usage(Some(false))).await?.parse()?;
    for replica in &before.replicas {
        if let Some(seconds) = replica.age_seconds {
            note!("the copy on {} is {} old ({})", replica.host, age(seconds), replica.state);
        }
    }
    let response = client.send(op::FailOverVolume::new(name), action).await;
    let after = response
        .inspect_err(|error| {
            if error.status() == Some(http::StatusCode::CONFLICT) {
                note!(
                    "note: --node NODE chooses the copy, and --force confirms that the owner is off"
                );
            }
        })?
        .parse()?;
    // An owner that went back in time can be told to keep the volume.
    if after.host != before.host {
        note_remains(client, name, &before.host, &after).await?;
    }
    finish(client, global, name, &format!("failed over {name} to {}\n", after.host)).await
}

/// Describes the data that a failover has left on the previous owner.
async fn note_remains(
    client: &Client,
    name: &str,
    previous: &str,
    after: &VolumeView,
) -> Result<()> {
    if after.replicas.iter().any(|replica| replica.host == previous && !replica.reachable) {
        note!("warning: {previous} may still be writing until it reconnects or is switched off");
    }
    note!(
        "note: the data of {previous} stays there, as a diverged snapshot. See `{}`",
        Operation::ListSnapshots { volume: name.to_string() }
    );
    let volumes = client.call(op::ListVolumes::new().usage(Some(false))).await?.parse()?;
    let shares_user =
        |other: &VolumeView| other.users.iter().any(|user| after.users.contains(user));
    for other in
        volumes.iter().filter(|other| other.named && other.host == previous && shares_user(other))
    {
        let other = other.display_name();
        note!(
            "warning: {other} is used by the same apps and has no copy on {}, so they stay pending. \
             Move it, fail it over, or discard it with `{}`",
            after.host,
            Operation::RemoveVolume { volume: Some(other.to_string()), force: true }
        );
    }
    Ok(())
}

pub(super) async fn roll_back(
    client: &Client,
    global: &GlobalArgs,
    name: &str,
    snapshot: String,
) -> Result<u8> {
    let message = format!("rolled {name} back to snapshot {snapshot}\n");
    let action = VolumeAction { snapshot: Some(snapshot), ..VolumeAction::default() };
    replace_data(client, client.send(op::RollBackVolume::new(name), &action).await?.parse()?)
        .await?;
    finish(client, global, name, &message).await
}

/// Follows a rollback, and tells the user where the replaced data is.
pub(super) async fn replace_data(client: &Client, before: VolumeView) -> Result<()> {
    let after = follow(client, before.clone()).await?;
    let mut replaced = after.snapshots.iter().filter(|snapshot| snapshot.kind == "replaced");
    if let Some(snapshot) = replaced.rfind(|snapshot| !before.snapshots.contains(snapshot)) {
        let (name, id) = (after.name.as_deref().unwrap_or_default(), &snapshot.id);
        note!(
            "note: the previous data is kept as snapshot {id}. Restore it with `{}`, or free its space with `{}`",
            Operation::RollBackVolume { volume: name.into(), snapshot: id.to_string() },
            Operation::remove_snapshot(name, id)
        );
    }
    Ok(())
}

/// Returns whether a volume is a named volume that the Compose project in `group` has created.
pub(crate) fn is_of_project(volume: &VolumeView, group: &str) -> bool {
    volume.named
        && volume.scope == format!("/{}", group.trim_matches('/'))
        && volume.labels.contains_key(LABEL_PROJECT)
}

/// Returns the name by which a volume can be restored once it is deleted.
pub(crate) fn name_in_backups(volume: &VolumeView) -> &str {
    volume.name.as_deref().unwrap_or(&volume.id)
}

/// Removes the selected volumes, unless they are in use or have the files of a local path.
pub(crate) async fn remove_unused(
    client: &Client,
    is_selected: impl Fn(&VolumeView) -> bool,
) -> Result<()> {
    let volumes = client.call(op::ListVolumes::new().usage(Some(false))).await?.parse()?;
    for volume in volumes.iter().filter(|volume| is_selected(volume)) {
        match volume.users.first().filter(|_| volume.named) {
            None if volume.copies_local_path() => {
                let name = volume.display_name();
                note!(
                    "note: keeping the volume {name}, which has the files of a local path. Delete it with `{}`",
                    Operation::remove_volume(name)
                )
            }
            Some(user) => {
                note!("note: keeping the volume {}, which {user} uses", volume.display_name())
            }
            None => {
                let removed = client.call(op::RemoveVolume::new(&volume.id)).await?.parse()?;
                note!("deleting the volume {} ({})", name_in_backups(volume), used(&removed));
            }
        }
    }
    Ok(())
}
