//! Takes a full backup: runs the apps' backup commands, and passes each image, volume and host
//! directory to a destination. A failure affects only its own items.

use super::exec::exec;
use super::inspect_path;
use crate::backup::FullBackupError;
use crate::leader::backup_activity::ActivityGuard;
use crate::leader::{Directory, DirectorySource, Leader, LeaderError};
use crate::streams::AgentStream;
use bramble_core::backup::{BackupPlan, CopySet, Hook, PauseTarget, PlannedItem};
use bramble_core::command::{BackupChange, Command};
use bramble_core::deploy::{Holdings, ImagePull};
use bramble_core::model::{AgentId, BackupOptions, DataItem, State, Time, qualified_name};
use bramble_protocol::backup::{BackupContents, BackupItem, ItemFailure, ItemKind, RetainedItem};
use bramble_protocol::message::{ImageSummary, StreamRequest};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

const HOOK_TIMEOUT: Duration = Duration::from_secs(60 * 60);

/// An item, and where its files are.
pub type Part = (BackupItem, Directory);

/// Where a backup is stored.
// Callers know the implementation, so they can see that its futures are `Send`.
#[allow(async_fn_in_trait)]
pub trait Destination {
    /// Reports the current step.
    async fn progress(&mut self, step: &str) -> Result<(), FullBackupError>;
    /// Does as much as possible for the parts of one node while their apps still run.
    async fn prepare(&mut self, _parts: &[Part]) -> Result<(), FullBackupError> {
        Ok(())
    }
    /// Makes local copies if the destination needs an app that has just stopped. Returns whether it has.
    async fn detach(&mut self, _parts: &[Part]) -> Result<bool, FullBackupError> {
        Ok(false)
    }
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
    pub failures: Vec<ItemFailure>,
}

/// Asks the connected agents for their images, and returns those that no registry has.
pub async fn loaded_images(leader: &Leader) -> LoadedImages {
    let mut images = LoadedImages::new();
    for agent_id in leader.streams.connected() {
        let listing = async {
            leader.open(&agent_id, StreamRequest::ListImages).await.ok()?.read_response().await.ok()
        };
        // An image that only this agent has is reported as missing.
        let listing: Vec<ImageSummary> = listing.await.unwrap_or_default();
        for ImageSummary { reference, digest, .. } in listing {
            images.entry((reference, digest)).or_default().push(agent_id.clone());
        }
    }
    images
}

impl<D: Destination> FullBackup<'_, D> {
    /// Copies everything in a plan, and returns the contents without the items, which the destination has.
    pub async fn run(
        mut self,
        plan: &BackupPlan,
        options: &BackupOptions,
        started_at: Time,
    ) -> Result<BackupContents, FullBackupError> {
        for (planned, error) in &plan.unavailable {
            self.fail_item(item_of(planned), error.clone().into())?;
        }
        let mut sets: Vec<&CopySet> = plan.sets.iter().collect();
        for hook in &plan.hooks {
            self.step(format!("running the backup command of {}", hook.app)).await?;
            let ran = tokio::time::timeout(HOOK_TIMEOUT, run_hook(self.leader, hook)).await;
            let timed_out =
                FullBackupError::TimedOut { timeout: HOOK_TIMEOUT, stderr: <_>::default() };
            let Err(error) = ran.unwrap_or(Err(timed_out)) else { continue };
            // The data may hold half a dump.
            let spoiled = sets.extract_if(.., |set| {
                set.agent_id == hook.agent_id && set.apps.contains(&hook.app)
            });
            let items = spoiled.flat_map(|set| &set.items).map(item_of).collect();
            self.fail(items, error.context(format!("the backup command of {} failed", hook.app)))?;
        }
        let mut omitted = self.save_images().await?;
        for set in sets {
            if let Err(error) = self.save_set(set).await {
                let items: Vec<BackupItem> = set.items.iter().map(item_of).collect();
                let names = items.iter().map(ToString::to_string).collect::<Vec<_>>().join(" and ");
                self.fail(items, error.context(format!("failed to back up {names}")))?;
            }
        }
        omitted.extend(plan.omitted.iter().cloned().chain(self.leader.omitted_subvolumes()));
        let retained = self.leader.store.read(|state| retained_items(state, options));
        Ok(BackupContents {
            started_at,
            omitted,
            failures: self.failures,
            retained,
            ..<_>::default()
        })
    }

    /// Records a failure, or returns it if the backup cannot continue.
    fn fail(
        &mut self,
        items: Vec<BackupItem>,
        error: FullBackupError,
    ) -> Result<(), FullBackupError> {
        if matches!(error.root_cause(), FullBackupError::ClientStalled) {
            return Err(error);
        }
        self.failures.push(ItemFailure { items, message: error.to_string() });
        Ok(())
    }

    fn fail_item(
        &mut self,
        item: BackupItem,
        error: FullBackupError,
    ) -> Result<(), FullBackupError> {
        let error = error.context(format!("failed to back up {item}"));
        self.fail(vec![item], error)
    }

    /// Describes the images that no node has any more.
    async fn save_images(&mut self) -> Result<Vec<String>, FullBackupError> {
        let (connected, mut images) =
            (self.leader.streams.connected(), loaded_images(self.leader).await);
        let holdings = self.leader.leader_state.images.holdings();
        let lost = self.leader.store.read(|state| {
            let replaced = replaced_images_in_use(state);
            images.retain(|(name, digest), _| {
                state.image_digests(name).contains(digest) || replaced.contains(name)
            });
            lost_images(state, (&connected, &holdings), &images)
        });
        let mut omitted = Vec::new();
        for (image, nodes) in lost {
            if nodes.is_empty() {
                omitted.push(format!("the image {image}, which no node has"));
            } else {
                self.fail(
                    vec![BackupItem::new(ItemKind::Image, &image, "")],
                    FullBackupError::ImageUnavailable { image, nodes },
                )?;
            }
        }
        for ((name, digest), holders) in images {
            if let Err(error) = self.save_image(&name, digest, &holders).await {
                self.fail_item(BackupItem::new(ItemKind::Image, &name, ""), error)?;
            }
        }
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

    async fn save_set(&mut self, set: &CopySet) -> Result<(), FullBackupError> {
        let (leader, mut parts) = (self.leader, Vec::new());
        for planned in &set.items {
            parts.extend(locate(leader, planned, &set.agent_id).await?);
        }
        let Some(target) = set.pause.as_ref().filter(|_| !parts.is_empty()) else {
            return self.save_parts(&parts).await;
        };
        // A node that has just died is still reachable in the state, and would never confirm the pause.
        let owner = &parts[0].1.agent_id;
        if !leader.streams.connected().contains(owner) {
            return Err(LeaderError::NotConnected { node: leader.agent_name(owner) }.into());
        }
        let apps = format!("the apps of {}", parts[0].0);
        self.step(format!("preparing to copy {}", parts[0].0)).await?;
        self.destination.prepare(&parts).await?;
        self.step(format!("stopping {apps}")).await?;
        let pause = match target {
            PauseTarget::Volume(id) => leader.pause(id).await,
            PauseTarget::Apps(ids) => leader.pause_apps(ids).await,
        };
        let pause = pause.map_err(|error| error.context(format!("cannot pause {apps}")))?;
        let copy = async {
            let is_detached = self.destination.detach(&parts).await?;
            if !is_detached {
                self.save_parts(&parts).await?;
            }
            Ok(is_detached)
        };
        let limit = if set.apps.is_empty() {
            Duration::MAX
        } else {
            Duration::from_millis(set.pause_limit_ms)
        };
        let copied = tokio::time::timeout(limit, copy)
            .await
            .unwrap_or(Err(FullBackupError::PauseTooLong(limit)));
        match (pause.end().await, copied?) {
            (false, _) => Err(FullBackupError::Resumed { apps }),
            (true, true) => self.save_parts(&parts).await,
            (true, false) => Ok(()),
        }
    }

    async fn save_parts(&mut self, parts: &[Part]) -> Result<(), FullBackupError> {
        for (item, directory) in parts {
            self.step(format!("copying {item}")).await?;
            if let Err(error) =
                Box::pin(self.destination.save_directory(item.clone(), directory)).await
            {
                self.fail_item(item.clone(), error)?;
            }
        }
        Ok(())
    }
}

fn item_of(planned: &PlannedItem) -> BackupItem {
    let item = match &planned.item {
        DataItem::Volume(name) => BackupItem::new(ItemKind::Volume, name, &planned.node),
        DataItem::Path(directory) => {
            BackupItem::new(ItemKind::HostDirectory, &directory.path, &planned.node)
        }
    };
    BackupItem {
        method: Some(planned.method),
        project: planned.project.as_ref().map(ToString::to_string),
        ..item
    }
}

/// Finds an item's files. A volume may have been moved or deleted since the backup began.
async fn locate(
    leader: &Leader,
    planned: &PlannedItem,
    agent_id: &AgentId,
) -> Result<Option<Part>, FullBackupError> {
    let mut item = item_of(planned);
    if leader.store.read(|state| state.item_record(&planned.item).state.awaits_restore()) {
        return Err(bramble_core::backup::ItemError::AwaitsRestore.into());
    }
    if item.kind == ItemKind::Volume {
        return Ok(leader.store.read(|state| {
            let (id, volume) = state.volume_named(&item.name)?;
            let directory = Directory {
                agent_id: volume.node.clone()?,
                source: DirectorySource::Volume(id.clone()),
            };
            Some((BackupItem { node: state.agent_name(&directory.agent_id), ..item }, directory))
        }));
    }
    item.grants = inspect_path(leader, agent_id, &item.name, false).await?.grants;
    let source = DirectorySource::Host(item.name.clone());
    Ok(Some((item, Directory { agent_id: agent_id.clone(), source })))
}

pub(super) fn retained_items(state: &State, options: &BackupOptions) -> Vec<RetainedItem> {
    state
        .data_items(options)
        .into_iter()
        .map(|item| RetainedItem { former: state.former_items(&item), item })
        .collect()
}

/// Records that a backup has these items.
pub async fn record_saved(
    leader: &Leader,
    (started_at, directory): (Time, Option<String>),
    options: BackupOptions,
    items: &[BackupItem],
) -> Result<(), FullBackupError> {
    let items =
        items.iter().filter_map(|item| Some((item.data_item()?, item.grants.clone()))).collect();
    let host_items = leader.store.read(State::host_items);
    let saved = BackupChange::Saved { started_at, directory, options, items, host_items };
    leader.commit(Command::ChangeBackups(saved)).await?;
    Ok(())
}

impl Leader {
    /// Describes the btrfs subvolumes in volumes, which snapshots leave out.
    pub fn omitted_subvolumes(&self) -> Vec<String> {
        self.store.read(|state| {
            self.leader_state.volumes.read(|reports| {
                let nested = state.volumes.iter().filter(|(id, volume)| {
                    volume.owner_report(reports, id).is_some_and(|report| report.has_subvolumes)
                });
                nested
                    .map(|(_, volume)| {
                        format!("the btrfs subvolumes in the volume {}", volume.name)
                    })
                    .collect()
            })
        })
    }
}

/// Returns the loaded images that have lost their names, but that apps still run.
fn replaced_images_in_use(state: &State) -> BTreeSet<String> {
    let apps = state.apps.values().map(|record| &*record.app);
    let used = apps.flat_map(|app| {
        app.tagged_images().map(move |name| qualified_name(&state.reference_to_run(app, &name)))
    });
    &BTreeSet::from_iter(used) & &state.replaced_images()
}

/// Returns the loaded images that apps or jobs name and that no agent has listed, with the nodes that may have them.
fn lost_images(
    state: &State,
    (connected, holdings): (&[AgentId], &Holdings),
    found: &LoadedImages,
) -> Vec<(String, Vec<String>)> {
    let of_apps = state.apps.values().flat_map(|record| record.app.images());
    let used: BTreeSet<String> = of_apps.chain(state.image_users().into_keys()).collect();
    let is_lost = |name: &String| {
        state.image_names.contains_key(name) && found.keys().all(|(other, _)| other != name)
    };
    let with_nodes = |name: String| {
        let holders = holdings.of(&ImagePull::loaded(state, &name)).agents;
        let silent = state
            .agents
            .values()
            .filter(|agent| !connected.contains(&agent.id) || holders.contains(&agent.id));
        (name, silent.map(|agent| agent.name.clone()).collect())
    };
    used.into_iter().filter(is_lost).map(with_nodes).collect()
}

async fn run_hook(leader: &Leader, hook: &Hook) -> Result<(), FullBackupError> {
    let command = vec!["/bin/sh".into(), "-c".into(), hook.command.clone()];
    let (mut input, mut output) = exec(leader, &hook.agent_id, &hook.task_id, command).await?;
    input.close().await;
    while output.next().await?.is_some() {}
    Ok(())
}
