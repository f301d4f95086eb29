//! Lists the data of a node that is about to be removed, and moves its replicated volumes away.

use super::list::{table, used};
use super::operations::{POLL_INTERVAL, follow};
use super::removal::spare_copy;
use crate::api::{Client, with_retries};
use crate::commands::terminal::unless_interrupted;
use crate::output::note;
use anyhow::{Context, Result, bail};
use bramble_protocol::native::{Comparison, ReplicaView, VolumeAction, VolumeView};
use bramble_protocol::operations as op;

/// The volumes of a node that is about to be removed.
#[derive(Default)]
pub(crate) struct NodeVolumes {
    /// The agent whose comparisons must finish before its removal.
    awaited: Option<String>,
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
            return Ok(Self::default());
        }
        let agent = match client.call(op::GetAgent::new(node)).await {
            // A master without an agent, or a node that is already removed.
            Err(error) if error.status() == Some(http::StatusCode::NOT_FOUND) => {
                return Ok(Self::default());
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
            let advice = if view.has_backup {
                "`bramble node replace` restores its last backup on another"
            } else {
                "It has no backup, so copy its files first"
            };
            note!("the path {} leaves with the node. {advice}", view.item);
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
                "These volumes are on {node}. Their data stays on its disk. Their apps wait until you restore it \
                 or give it up; `bramble doctor` has the commands:\n{}",
                table(abandoned).render().trim_end()
            );
        }
        Ok(Self { awaited: (!force).then_some(agent.id), movable })
    }

    /// Moves the volumes, and waits until the node has compared each moved copy with its original.
    pub async fn move_away(self, client: &Client) -> Result<()> {
        for volume in &self.movable {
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
                format!(
                    "the node was not removed, because {name} cannot move (a removal with --force, or of an unreachable \
                     node, loses the writes since the last copy)"
                )
            })?;
            note!("moved {name} to {}", moved.host);
        }
        let Some(agent_id) = &self.awaited else { return Ok(()) };
        for volume in client.call(op::ListVolumes::new()).await?.parse()? {
            let has_moved = self.movable.iter().any(|moved| moved.id == volume.id);
            let comparison = replica_on(&volume, agent_id).map(|replica| replica.comparison);
            if has_moved && comparison == Some(Comparison::Unsupported) {
                bail!(
                    "the node was not removed, because {} has moved, but its copy cannot be compared with the \
                     original during an upgrade. Check the data, and then repeat this command",
                    volume.display_name()
                );
            }
            if has_moved || comparison == Some(Comparison::Running) {
                let comparison = unless_interrupted(await_comparison(client, &volume, agent_id));
                comparison.await.context("the node was not removed")?;
            }
        }
        Ok(())
    }
}

fn replica_on<'a>(volume: &'a VolumeView, agent_id: &str) -> Option<&'a ReplicaView> {
    volume.replicas.iter().find(|replica| replica.agent_id == agent_id)
}

/// Waits until the source of a move reports a result, or has deleted its original.
async fn await_comparison(client: &Client, volume: &VolumeView, agent_id: &str) -> Result<()> {
    let name = volume.display_name();
    note!("comparing the moved copy of {name} with its original, at about 4 MB/s");
    loop {
        let get = || client.call(op::GetVolume::new(&volume.id).usage(Some(false)));
        let volume = with_retries(get).await?.parse()?;
        match replica_on(&volume, agent_id) {
            None | Some(ReplicaView { comparison: Comparison::Idle, .. }) => return Ok(()),
            Some(ReplicaView { comparison: Comparison::Unsupported, .. }) => {
                bail!("a node with an earlier release cannot compare {name}")
            }
            Some(ReplicaView { reachable: false, host, .. }) => bail!(
                "{host} became unreachable before it had compared {name}. Try again when it is reachable"
            ),
            Some(_) => tokio::time::sleep(POLL_INTERVAL).await,
        }
    }
}
