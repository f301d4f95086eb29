//! Resolves image tags at their registries, and prepares an app's update to a new digest.

use crate::leader::{Leader, LeaderError};
use bramble_compose::missing_image_volumes;
use bramble_core::command::{AppChange, Command};
use bramble_core::deploy::{ImagePull, image_pulls};
use bramble_core::model::{
    AgentId, App, AppId, DeploymentId, ImageUpdate, ImageUpdates, Snapshot, SnapshotId, State,
    UPDATE_ROLLBACK_MS, UpdateWatch, VolumeFormat, VolumeId, pinned_reference, qualified_name,
};
use bramble_core::remedy::Operation;
use bramble_protocol::message::StreamRequest;
use bramble_protocol::native::{PullPolicy, PullRequest, ResolvedImage};
use bramble_protocol::volume::VolumeRequest;
use futures_util::StreamExt;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use thiserror::Error;

const CONCURRENT_IMAGES_MAX: usize = 8;
/// Nodes may differ in their registry credentials and in the images that were loaded onto them.
const AGENTS_PER_IMAGE_MAX: usize = 3;
/// How long all agents together may take for one image.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Debug, Error)]
pub enum UpdateError {
    #[error(transparent)]
    Leader(#[from] LeaderError),
    #[error("cannot take a snapshot of {volume}, so {app} was not updated: {cause}")]
    Snapshot { app: AppId, volume: String, cause: LeaderError },
    /// A node could not resolve a tag.
    #[error("{0}")]
    Lookup(String),
    #[error("the app was changed during the update")]
    AppChanged,
    #[error(
        "the new image of {app} has a new volume at {path}, which an update cannot add. Nothing was \
         updated. Deploy the app again, as with `bramble compose up -d`"
    )]
    NewVolume { app: AppId, path: String },
    #[error(
        "{app} could not start again, because {node} is drained. Nothing was updated. Run `{}` first",
        Operation::Undrain { node: node.clone() }
    )]
    Drained { app: AppId, node: String },
}

impl UpdateError {
    /// Whether the same update can succeed later, without a change by the user.
    pub fn is_retryable(&self) -> bool {
        match self {
            Self::Leader(cause) | Self::Snapshot { cause, .. } => cause.is_retryable(),
            Self::AppChanged => true,
            Self::Lookup(_) | Self::NewVolume { .. } | Self::Drained { .. } => false,
        }
    }
}

/// Resolves images, and records their digests unless it is a dry run.
pub async fn resolve_all(
    leader: &Leader,
    PullRequest { images, policy, dry_run }: PullRequest,
) -> Result<Vec<ResolvedImage>, UpdateError> {
    let lookups: Vec<_> = images.into_iter().map(|image| resolve(leader, image, policy)).collect();
    let resolved: Vec<ResolvedImage> =
        futures_util::stream::iter(lookups).buffered(CONCURRENT_IMAGES_MAX).collect().await;
    let digests: BTreeMap<String, String> = leader.store.read(|state| {
        let tags = resolved.iter().filter(|found| !found.image.contains('@') && !dry_run);
        let changed = tags.filter(|found| {
            let digest = found.digest.as_deref();
            match policy {
                PullPolicy::Missing => state.pulled_digest(&found.image) != digest,
                PullPolicy::Always => {
                    [state.pulled_digest(&found.image), state.newest_digest(&found.image)]
                        != [digest; 2]
                }
                PullPolicy::Check => state.newest_digest(&found.image) != digest,
            }
        });
        changed
            .filter_map(|found| Some((qualified_name(&found.image), found.digest.clone()?)))
            .collect()
    });
    if !digests.is_empty() {
        let command = match policy {
            PullPolicy::Check => Command::RecordChecks { digests },
            PullPolicy::Missing | PullPolicy::Always => Command::RecordTags { digests },
        };
        leader.commit(command).await?;
    }
    // A lookup that works ends the alert of a scheduled one that has failed.
    let is_found = |name: String| {
        resolved.iter().any(|found| found.error.is_none() && qualified_name(&found.image) == name)
    };
    let recovered: Vec<AppId> = leader.store.read(|state| {
        let failed = state.apps.values().filter(|record| record.updates.error.is_some());
        let found = failed.filter(|record| record.app.tagged_images().all(is_found));
        found.map(|record| record.app.id.clone()).collect()
    });
    for id in recovered.iter().filter(|_| policy != PullPolicy::Missing && !dry_run) {
        record(leader, id, ImageUpdates::default()).await?;
    }
    Ok(resolved)
}

async fn resolve(leader: &Leader, image: String, policy: PullPolicy) -> ResolvedImage {
    let connected = leader.streams.trusted();
    let (mut agents, known, is_loaded) = leader.store.read(|state| {
        let is_loaded = !state.image_digests(&image).is_empty();
        let pulled = if is_loaded { None } else { state.pulled_digest(&image) };
        (
            likely_holders(state, &image, connected),
            pulled.map(|digest| pinned_reference(&image, digest)),
            is_loaded,
        )
    });
    // Without a registry, only a node that has the image can describe it.
    let name = qualified_name(&image);
    agents.sort_by_cached_key(|id| !leader.leader_state.images.is_on(id, &name));
    let refresh = policy != PullPolicy::Missing && !is_loaded;
    let reference = known.clone().filter(|_| !refresh).unwrap_or_else(|| image.clone());
    let login =
        leader.store.read(|state| leader.vault.registry_login(state, login_secret(state, &image)));
    let request = StreamRequest::InspectImage { reference, refresh, login: login.clone() };
    let failed = |error: String| ResolvedImage { error: Some(error), ..ResolvedImage::default() };
    let mut found = failed("no connected node can look up images".into());
    let ask = async {
        for agent in agents.iter().take(AGENTS_PER_IMAGE_MAX) {
            found = inspect(leader, agent, request.clone())
                .await
                .unwrap_or_else(|error| failed(error.to_string()));
            if found.error.is_some() {
                continue;
            }
            let Some(digest) = &found.digest else { break };
            leader.leader_state.images.record_lookup(digest, agent);
            let is_used = || leader.store.read(|state| is_in_use(state, &image));
            if let Some(reference) = known.filter(|known| !known.ends_with(digest) && is_used())
                && let Ok(old) = inspect(
                    leader,
                    agent,
                    StreamRequest::InspectImage { reference, refresh: false, login },
                )
                .await
                && let Some(change) = architecture_change(&image, &old, &found)
            {
                found = failed(change);
            }
            break;
        }
    };
    if tokio::time::timeout(RESOLVE_TIMEOUT, ask).await.is_err() {
        found = failed(format!(
            "the registry did not respond within {} seconds",
            RESOLVE_TIMEOUT.as_secs()
        ));
    }
    ResolvedImage { image, digest: found.digest.take().filter(|_| !is_loaded), ..found }
}

async fn inspect(
    leader: &Leader,
    agent: &AgentId,
    request: StreamRequest,
) -> Result<ResolvedImage, LeaderError> {
    Ok(leader.open(agent, request).await?.read_response().await?)
}

fn is_in_use(state: &State, image: &str) -> bool {
    let name = qualified_name(image);
    let of_projects = state.projects.values().filter_map(|record| record.revisions.last());
    of_projects.flat_map(|revision| revision.images.values()).any(|pinned| pinned.name == name)
        || state.apps.values().any(|record| record.app.images().any(|used| used == name))
}

/// Publishers push an index before all its platforms are built, and a node then falls back to 32 bits.
fn architecture_change(image: &str, old: &ResolvedImage, new: &ResolvedImage) -> Option<String> {
    let (before, after, digest) =
        (old.platform.as_ref()?, new.platform.as_ref()?, new.digest.as_ref()?);
    (before.split('/').nth(1) != after.split('/').nth(1)).then(|| {
format!("the new version of {image} is for {after}, but the current one is for {before}. Try again when \
             its publisher has built it, or change the architecture by naming {image}@{digest}")
})
}

/// Returns the secret with which a deployed app pulls an image.
fn login_secret(state: &State, image: &str) -> Option<String> {
    let name = qualified_name(image);
    let users = state.apps.values().filter(|record| record.app.images().any(|used| used == name));
    let is_same = |pull: &ImagePull| {
        pull.reference.split('@').next().is_some_and(|tag| qualified_name(tag) == name)
    };
    users
        .flat_map(|record| image_pulls(state, &record.app))
        .filter(is_same)
        .find_map(|pull| pull.login_secret)
}

/// Sorts the agents, first those that run this image.
fn likely_holders(state: &State, image: &str, mut agents: Vec<AgentId>) -> Vec<AgentId> {
    let name = qualified_name(image);
    let users = state.apps.values().filter(|record| record.app.images().any(|used| used == name));
    let tasks =
        users.flat_map(|record| state.instances_of(&record.app.id)).filter_map(|i| i.task.as_ref());
    let running: Vec<&AgentId> = tasks.map(|task| &task.agent_id).collect();
    agents.sort_by_cached_key(|id| !running.contains(&id));
    agents
}

/// Looks up the tags of apps at their registries.
pub async fn pull(leader: &Leader, apps: &[Arc<App>]) -> Result<(), UpdateError> {
    let images = BTreeSet::from_iter(apps.iter().flat_map(|app| app.tagged_images()));
    let request = PullRequest {
        images: images.into_iter().collect(),
        policy: PullPolicy::Always,
        dry_run: false,
    };
    let error = resolve_all(leader, request).await?.into_iter().find_map(|image| image.error);
    error.map_or(Ok(()), |error| Err(UpdateError::Lookup(error)))
}

/// Fails if an update would leave an app stopped, or would lose its data.
pub async fn check_update(leader: &Leader, app: &App) -> Result<(), UpdateError> {
    if let Some(node) = leader.store.read(|state| state.stranded_on(app)) {
        return Err(UpdateError::Drained { app: app.id.clone(), node });
    }
    check_volumes(leader, app).await
}

/// Fails if an app's last pulled image would start without a volume that a deployment would add.
/// An update cannot add it, because the previous version could then not be restored.
async fn check_volumes(leader: &Leader, app: &App) -> Result<(), UpdateError> {
    let Some(image) = app.tagged_images().next().filter(|_| app.policy().has_docker_lifecycle())
    else {
        return Ok(());
    };
    let definition = app.into();
    let new = resolve(leader, image.clone(), PullPolicy::Missing).await;
    if let Some(error) = new.error {
        return Err(UpdateError::Lookup(error));
    }
    let mut missing = missing_image_volumes(&definition, &new.volumes);
    let running = leader.store.read(|state| {
        state.recorded_digest(app, &image).map(|_| state.reference_to_run(app, &image))
    });
    // A definition that was written as JSON may omit volumes on purpose.
    if let Some(running) = running.filter(|_| !missing.is_empty()) {
        let old = resolve(leader, running, PullPolicy::Missing).await;
        let omitted = missing_image_volumes(&definition, &old.volumes);
        missing.retain(|path| !omitted.contains(path));
    }
    match missing.pop().filter(|_| new.digest.is_some() || app.policy().project().is_some()) {
        Some(path) => Err(UpdateError::NewVolume { app: app.id.clone(), path }),
        None => Ok(()),
    }
}

/// Returns the watch for a new deployment, with the default settings.
pub fn new_watch(leader: &Leader) -> UpdateWatch {
    UpdateWatch {
        deployment_id: DeploymentId::new(uuid::Uuid::new_v4().to_string()),
        started_at: leader.store.now(),
        timeout_ms: UPDATE_ROLLBACK_MS,
        always_rolls_back: false,
        outcome: None,
    }
}

/// Snapshots the replicated volumes of an app and its project, records the update, and returns the change that starts it.
/// `updated` is the current version with other digests.
pub async fn prepare(
    leader: &Leader,
    updated: App,
    watch: Option<&UpdateWatch>,
) -> Result<(AppChange, ImageUpdate), UpdateError> {
    let (volumes, earlier) = leader.store.read(|state| {
        let earlier = state.apps.get(&updated.id).and_then(|record| {
            // The snapshots of an update that has not worked yet have the only data that is known to be good.
            record.updates.last.clone().map(|last| (last, record.unproven_update().is_some()))
        });
        (replicated_volumes(state, &updated), earlier)
    });
    let (mut snapshots, mut expired) = match earlier {
        Some((last, true)) => (last.snapshots, BTreeMap::new()),
        Some((last, false)) => (BTreeMap::new(), last.snapshots),
        None => Default::default(),
    };
    for (name, id, owner) in volumes {
        if snapshots.contains_key(&name) {
            continue;
        }
        let taken = request(leader, (&id, &owner), VolumeRequest::TakeSnapshot).await;
        let taken = taken.map_err(|cause| UpdateError::Snapshot {
            app: updated.id.clone(),
            volume: name.clone(),
            cause,
        })?;
        if let Some(old) = expired.remove(&name) {
            let _removed_by_the_user =
                request(leader, (&id, &owner), VolumeRequest::RemoveSnapshot(old)).await;
        }
        snapshots.extend(taken.map(|snapshot| -> (String, SnapshotId) { (name, snapshot.id) }));
    }
    let update = ImageUpdate {
        previous: updated.version,
        digests: updated.image_digests.clone(),
        snapshots,
        watch: watch.cloned(),
    };
    record(leader, &updated.id, ImageUpdates { last: Some(update.clone()), ..<_>::default() })
        .await?;
    Ok((AppChange::Update(updated), update))
}

pub async fn record(leader: &Leader, id: &AppId, updates: ImageUpdates) -> Result<(), UpdateError> {
    leader.commit(Command::RecordUpdates { app_id: id.clone(), updates }).await?;
    Ok(())
}

/// Returns the name, ID and owner of each volume with snapshots that the app or another service of its project writes.
/// A migration changes the database of another service.
fn replicated_volumes(state: &State, app: &App) -> Vec<(String, VolumeId, AgentId)> {
    let services = state.project_of(&app.id).into_iter().flat_map(|it| it.spec.services.keys());
    let services = services.filter(|id| **id != app.id).filter_map(|id| state.apps.get(id));
    let mut others =
        Vec::from_iter(services.flat_map(|record| written_volumes(state, &record.app)));
    others.retain(|(_, _, owner)| state.is_reachable(owner));
    others.into_iter().chain(written_volumes(state, app)).collect()
}

fn written_volumes(state: &State, app: &App) -> Vec<(String, VolumeId, AgentId)> {
    let named = app.written_volumes().filter_map(|name| state.volume_named(name));
    let persistent =
        state.volumes.iter().filter(|(_, volume)| volume.instance_of.as_ref() == Some(&app.id));
    let all = named.chain(persistent).filter(|(_, volume)| {
        volume.format == VolumeFormat::Btrfs && volume.state.is_provisioned()
    });
    all.filter_map(|(id, volume)| {
        let name = if volume.instance_of.is_some() { id.to_string() } else { volume.name.clone() };
        Some((name, id.clone(), volume.node.clone()?))
    })
    .collect()
}

async fn request(
    leader: &Leader,
    (id, owner): (&VolumeId, &AgentId),
    request: VolumeRequest,
) -> Result<Option<Snapshot>, LeaderError> {
    let mut stream = leader.open(owner, StreamRequest::Volume { id: id.clone(), request }).await?;
    Ok(stream.outcome().await?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_another_architecture_is_a_change() {
        let image = |platform: &str| ResolvedImage {
            digest: Some("sha256:1".into()),
            platform: Some(platform.into()),
            ..<_>::default()
        };
        let changes = |old, new| architecture_change("app", &image(old), &image(new)).is_some();
        assert!(changes("linux/amd64", "linux/386") && changes("linux/arm64", "linux/arm/v7"));
        assert!(!changes("linux/arm/v6", "linux/arm/v7"));
    }
}
