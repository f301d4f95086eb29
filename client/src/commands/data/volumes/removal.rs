//! Lists the data that a command deletes or abandons, before it does so.

use super::list::{table, used};
use super::operations::follow;
use crate::api::Client;
use crate::commands::args::GlobalArgs;
use crate::commands::terminal::confirm;
use crate::output::{note, print, print_json};
use crate::table::age;
use anyhow::{Context, Result, bail};
use bramble_protocol::native::{VolumeAction, VolumeState, VolumeView};
use bramble_protocol::operations as op;
use std::io::{IsTerminal, stdin};

/// Describes the newest complete copy on a connected node other than the owner.
fn spare_copy(volume: &VolumeView) -> Option<String> {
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
            "warning: this also deletes {copy}. To continue with it, run `bramble volume failover {name} --force`"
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

/// The volumes of a node that is about to be removed.
pub(crate) struct NodeVolumes {
    /// The volumes that can move without losing writes.
    movable: Vec<VolumeView>,
}

impl NodeVolumes {
    /// Prints what happens to each volume of a node, which is given by name or ID prefix. With `force`,
    /// no volume moves.
    pub async fn report(client: &Client, node: &str, force: bool) -> Result<Self> {
        let agents = client.call(op::ListAgents::new()).await?.parse()?;
        // The master refuses a name that several nodes have, and lists their IDs.
        if agents.iter().filter(|agent| agent.name == node).count() > 1 {
            return Ok(Self { movable: Vec::new() });
        }
        let agent = match client.call(op::GetAgent::new(node)).await {
            // A master without an agent, or a node that is already removed.
            Err(error) if error.status() == Some(http::StatusCode::NOT_FOUND) => {
                return Ok(Self { movable: Vec::new() });
            }
            found => found?.parse()?,
        };
        let name = agent.name.as_str();
        if name != node {
            note!("{node} is the ID of the node {name}");
        }
        // Paths and snapshots may be on the other node with that name.
        let is_unique = agents.iter().filter(|other| other.name == name).count() == 1;
        let mut volumes = client.call(op::ListVolumes::new()).await?.parse()?;
        for volume in volumes.iter().filter(|volume| volume.rejoined_host.is_none()) {
            let kept = volume.snapshots.iter().filter(|snapshot| snapshot.kind != "scheduled");
            let is_node =
                |host: &String| host == name && (is_unique || volume.agent_id == agent.id);
            for snapshot in kept.filter(|snapshot| snapshot.hosts.iter().all(is_node)) {
                note!(
                    "the {} snapshot {} of volume {} is only on {node}, and leaves with it",
                    snapshot.kind,
                    snapshot.id,
                    volume.display_name()
                );
            }
        }
        let mut items = client.data_items().await?.items;
        items.retain(|view| is_unique && view.item.path().is_some_and(|host| host.node == name));
        for view in items {
            note!(
                "the path {} leaves with the node. `bramble node replace` restores it on another",
                view.item
            );
        }
        volumes
            .retain(|volume| volume.agent_id == agent.id && (volume.app.is_some() || volume.named));
        let (mut movable, mut abandoned) = (Vec::new(), Vec::new());
        for volume in volumes {
            let (name, size) = (volume.display_name(), used(&volume));
            if let Some(host) = &volume.rejoined_host {
                note!("volume {name} continues with its data on the rejoined node {host}");
                continue;
            }
            match spare_copy(&volume) {
                None => abandoned.push(volume),
                // The size is known only while the node responds.
                Some(_) if volume.used_bytes.is_some() && !force => {
                    note!("volume {name} ({size}) moves to another node first");
                    movable.push(volume);
                }
                Some(copy) => note!("volume {name} continues with {copy}. Later writes are lost"),
            }
        }
        if !abandoned.is_empty() {
            note!(
                "These volumes are on {node}. Their data stays on its disk. Apps wait for a restore of those that \
                 have a backup, and otherwise restart on other nodes with empty volumes:\n{}",
                table(abandoned).render().trim_end()
            );
        }
        Ok(Self { movable })
    }

    pub async fn move_away(self, client: &Client) -> Result<()> {
        for volume in self.movable {
            // It may have moved with another volume.
            if client
                .call(op::GetVolume::new(&volume.id).usage(Some(false)))
                .await?
                .parse()?
                .agent_id
                != volume.agent_id
            {
                continue;
            }
            let moving = async {
                follow(
                    client,
                    client
                        .send(op::MoveVolume::new(&volume.id), &VolumeAction::default())
                        .await?
                        .parse()?,
                )
                .await
            };
            let name = volume.display_name();
            let moved = moving.await.with_context(|| {
                format!("the node was not removed, because {name} cannot move. To use its last copy instead, add --force")
            })?;
            note!("moved {name} to {}", moved.host);
        }
        Ok(())
    }
}
