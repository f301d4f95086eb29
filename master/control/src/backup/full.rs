//! Takes a full backup: runs the apps' backup commands, and passes each image, volume and host
//! directory to a destination.

use super::exec::exec;
use crate::backup::FullBackupError;
use crate::leader::backup_activity::ActivityGuard;
use crate::leader::{Directory, DirectorySource, Leader};
use crate::streams::AgentStream;
use bramble_core::backup::{BackupPlan, CopyMethod, DirectorySet, Hook, VolumeSet};
use bramble_core::model::{AgentId, State};
use bramble_protocol::backup::{BackupItem, ItemKind};
use bramble_protocol::message::{ImageSummary, StreamRequest};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

const HOOK_TIMEOUT: Duration = Duration::from_secs(60 * 60);

/// Where a backup is stored.
// Callers know the implementation, so they can see that its futures are `Send`.
#[allow(async_fn_in_trait)]
pub trait Destination {
    /// Reports the current step.
    async fn progress(&mut self, step: &str) -> Result<(), FullBackupError>;
    /// Saves the tar archive that an agent sends.
    async fn save_archive(
        &mut self,
        item: BackupItem,
        archive: AgentStream,
    ) -> Result<(), FullBackupError>;
    async fn save_directory(
        &mut self,
        item: BackupItem,
        directory: &Directory,
    ) -> Result<(), FullBackupError>;
}

/// The agents that have each loaded image, by name and digest.
pub type LoadedImages = BTreeMap<(String, String), Vec<AgentId>>;

pub struct FullBackup<'a, D> {
    pub leader: &'a Leader,
    pub activity: &'a ActivityGuard<'a>,
    pub destination: &'a mut D,
}

/// Asks the connected agents for their images, and returns those that no registry has.
pub async fn loaded_images(leader: &Leader) -> Result<LoadedImages, FullBackupError> {
    let mut images = LoadedImages::new();
    for agent_id in leader.streams.connected() {
        let listing = leader.open(&agent_id, StreamRequest::ListImages).await?.read_response();
        let listing: Vec<ImageSummary> = listing.await?;
        for ImageSummary { reference, digest, .. } in listing {
            images.entry((reference, digest)).or_default().push(agent_id.clone());
        }
    }
    Ok(images)
}

impl<D: Destination> FullBackup<'_, D> {
    /// Copies everything in a plan, and returns what the backup does not contain.
    pub async fn run(&mut self, plan: &BackupPlan) -> Result<Vec<String>, FullBackupError> {
        let connected = self.leader.streams.connected();
        let mut images = loaded_images(self.leader).await?;
        let mut omitted = self.leader.store.read(|state| {
            images.retain(|(name, digest), _| state.image_digests(name).contains(digest));
            lost_images(state, &connected, &images)
        })?;
        for hook in &plan.hooks {
            self.step(format!("running the backup command of {}", hook.app)).await?;
            let ran = tokio::time::timeout(HOOK_TIMEOUT, run_hook(self.leader, hook)).await;
            ran.unwrap_or_else(|_| {
                Err(FullBackupError::TimedOut { timeout: HOOK_TIMEOUT, stderr: <_>::default() })
            })
            .map_err(|error| error.context(format!("the backup command of {} failed", hook.app)))?;
        }
        for ((name, digest), holders) in images {
            let saved = self.save_image(&name, digest, &holders).await;
            saved.map_err(|error| error.context(format!("failed to back up the image {name}")))?;
        }
        for set in &plan.volumes {
            self.save_volumes(set).await?;
        }
        for set in &plan.host_directories {
            self.save_host_directories(set).await?;
        }
        omitted.extend(plan.omitted.iter().cloned());
        Ok(omitted)
    }

    async fn step(&mut self, step: String) -> Result<(), FullBackupError> {
        self.destination.progress(&step).await?;
        self.activity.update(|running| running.progress = step);
        Ok(())
    }

    async fn save_image(
        &mut self,
        name: &str,
        digest: String,
        holders: &[AgentId],
    ) -> Result<(), FullBackupError> {
        self.step(format!("copying the image {name}")).await?;
        let mut failure =
            FullBackupError::ImageUnavailable { image: name.into(), nodes: Vec::new() };
        for holder in holders {
            match self
                .leader
                .open(holder, StreamRequest::SaveImage { reference: name.into() })
                .await
            {
                Ok(archive) => {
                    let item =
                        BackupItem::new(ItemKind::Image, name, &self.leader.agent_name(holder));
                    return self
                        .destination
                        .save_archive(BackupItem { digest: Some(digest), ..item }, archive)
                        .await;
                }
                Err(error) => failure = error.into(),
            }
        }
        Err(failure)
    }

    async fn save_directory(
        &mut self,
        item: BackupItem,
        method: CopyMethod,
        agent_id: &AgentId,
        source: DirectorySource,
    ) -> Result<(), FullBackupError> {
        let (what, node) = (item.to_string(), item.node.clone());
        self.step(format!("copying {what}")).await?;
        let directory = Directory { agent_id: agent_id.clone(), source };
        let saved = self
            .destination
            .save_directory(BackupItem { method: Some(method), ..item }, &directory)
            .await;
        saved.map_err(|error| error.context(format!("failed to back up {what} from {node}")))
    }

    async fn save_host_directories(&mut self, set: &DirectorySet) -> Result<(), FullBackupError> {
        let apps = set.paused.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
        let (leader, mut pause) = (self.leader, None);
        if !set.paused.is_empty() {
            self.step(format!("stopping {apps}")).await?;
            let paused = leader.pause_apps(&set.paused).await;
            pause = Some(paused.map_err(|error| error.context(format!("cannot pause {apps}")))?);
        }
        let method = if pause.is_some() { CopyMethod::Paused } else { CopyMethod::Live };
        for host in &set.directories {
            let item = BackupItem::new(ItemKind::HostDirectory, &host.path, &host.node);
            let source = DirectorySource::Host(host.path.clone());
            self.save_directory(item, method, &set.agent_id, source).await?;
        }
        let Some(pause) = pause else { return Ok(()) };
        if pause.end().await { Ok(()) } else { Err(FullBackupError::Resumed { apps }) }
    }

    async fn save_volumes(&mut self, set: &VolumeSet) -> Result<(), FullBackupError> {
        let first = set.volumes.first().filter(|volume| volume.method == CopyMethod::Paused);
        let mut pause = None;
        if let Some(first) = first {
            self.step(format!("stopping the apps of the volume {}", first.name)).await?;
            let paused = self.leader.pause(&first.id).await;
            pause = Some((
                first,
                paused.map_err(|error| {
                    error.context(format!("cannot pause the apps of the volume {}", first.name))
                })?,
            ));
        }
        for volume in &set.volumes {
            // The volume may have moved since the backup began.
            let owner = self.leader.store.read(|state| state.volumes.get(&volume.id)?.node.clone());
            let owner = owner.unwrap_or_else(|| set.agent_id.clone());
            let item =
                BackupItem::new(ItemKind::Volume, &volume.name, &self.leader.agent_name(&owner));
            self.save_directory(
                item,
                volume.method,
                &owner,
                DirectorySource::Volume(volume.id.clone()),
            )
            .await?;
        }
        let Some((first, pause)) = pause else { return Ok(()) };
        if pause.end().await {
            Ok(())
        } else {
            Err(FullBackupError::Resumed { apps: format!("the apps of the volume {}", first.name) })
        }
    }
}

/// Describes the loaded images that apps or jobs name, and that no connected agent has.
fn lost_images(
    state: &State,
    connected: &[AgentId],
    found: &LoadedImages,
) -> Result<Vec<String>, FullBackupError> {
    let absent = state.agents.values().filter(|agent| !connected.contains(&agent.id));
    let absent: Vec<String> = absent.map(|agent| agent.name.clone()).collect();
    let of_apps = state.apps.values().flat_map(|record| record.app.images());
    let used: BTreeSet<String> = of_apps.chain(state.image_users().into_keys()).collect();
    let is_lost = |name: &String| {
        state.image_names.contains_key(name) && found.keys().all(|(other, _)| other != name)
    };
    let lost = used.into_iter().filter(is_lost).map(|name| {
        if absent.is_empty() {
            return Ok(format!("the image {name}, which no node has"));
        }
        Err(FullBackupError::ImageUnavailable { image: name, nodes: absent.clone() })
    });
    lost.collect()
}

async fn run_hook(leader: &Leader, hook: &Hook) -> Result<(), FullBackupError> {
    let command = vec!["/bin/sh".into(), "-c".into(), hook.command.clone()];
    let (mut input, mut output) = exec(leader, &hook.agent_id, &hook.task_id, command).await?;
    input.close().await;
    while output.next().await?.is_some() {}
    Ok(())
}
