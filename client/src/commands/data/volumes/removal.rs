//! `volume rm` and `volume prune`, which list the data that they delete.

use super::list::used;
use crate::api::Client;
use crate::commands::args::GlobalArgs;
use crate::commands::terminal::confirm;
use crate::output::{note, print, print_json};
use crate::table::age;
use anyhow::{Result, bail};
use bramble_core::remedy::Operation;
use bramble_protocol::native::{VolumeState, VolumeView};
use bramble_protocol::operations as op;
use std::io::{IsTerminal, stdin};

/// Describes the newest complete copy on a connected node other than the owner.
pub(super) fn spare_copy(volume: &VolumeView) -> Option<String> {
    let ages =
        volume.replicas.iter().filter_map(|replica| Some((replica.age_seconds?, &replica.host)));
    let replica = ages
        .min()
        .map(|(seconds, host)| format!("the copy on {host}, which is {} old", age(seconds)));
    replica.or_else(|| {
        let mut copies =
            volume.snapshots.iter().rev().filter(|snapshot| snapshot.kind == "scheduled");
        copies.find_map(|snapshot| {
            let host = snapshot.hosts.iter().find(|host| **host != volume.host)?;
            Some(format!("the copy on {host} from {}", snapshot.taken_at))
        })
    })
}

/// `volume rm`.
pub(super) async fn remove(
    client: &Client,
    global: &GlobalArgs,
    name: &str,
    force: bool,
    yes: bool,
) -> Result<u8> {
    let found = if force {
        client
            .call(op::GetVolume::new(name).usage(Some(true)))
            .await
            .ok()
            .and_then(|found| found.parse().ok())
    } else {
        None
    };
    if let Some(copy) =
        found.filter(|volume| !volume.users.is_empty()).as_ref().and_then(spare_copy)
    {
        note!(
            "warning: this also deletes {copy}. To continue with it, run `{}`",
            Operation::FailOver { volume: name.to_string(), node: None, force: true }
        );
        if !yes && stdin().is_terminal() && !confirm("Delete all copies?")? {
            bail!("nothing was removed");
        }
    }
    let Some(volume) =
        global.print_or_parse(client.call(op::RemoveVolume::new(name).force(force)).await?)?
    else {
        return Ok(0);
    };
    let place = if volume.host.is_empty() {
        String::new()
    } else {
        format!(" ({} on {})", used(&volume), volume.host)
    };
    print(&format!("removing {name}{place}; its agent will delete the data\n")).map(|()| 0)
}

/// `volume prune`. It keeps orphaned data and the files of local paths, which may have no other copy.
pub(super) async fn prune(
    client: &Client,
    global: &GlobalArgs,
    all: bool,
    yes: bool,
) -> Result<u8> {
    let mut volumes = client.call(op::ListVolumes::new()).await?.parse()?;
    volumes.retain(|volume| {
        let is_unused = volume.named && volume.users.is_empty() && !volume.copies_local_path();
        volume.state == VolumeState::Kept && (volume.kept_until.is_some() || (all && is_unused))
    });
    if volumes.is_empty() {
        note!("no volumes to remove");
    } else if !yes {
        for volume in &volumes {
            note!("{} ({})", volume.display_name(), used(volume));
        }
        if !stdin().is_terminal() {
            bail!("nothing was removed. Add --yes to delete these volumes and their data");
        }
        if !confirm("Delete these volumes and their data?")? {
            bail!("nothing was removed");
        }
    }
    for volume in &volumes {
        match client.call(op::RemoveVolume::new(&volume.id)).await {
            // The volumes of one instance are removed together.
            Err(error) if error.status() == Some(http::StatusCode::NOT_FOUND) => {}
            removed => drop(removed?),
        }
        if !global.json {
            print(&format!("removed {} ({})\n", volume.display_name(), used(volume)))?;
        }
    }
    if global.json {
        print_json(&serde_json::to_value(volumes)?)?;
    }
    Ok(0)
}
