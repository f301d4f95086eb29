//! The cluster-wide mapping from image names to digests.

use super::{App, SnapshotId, State, Time, Volume, VolumeMode};
use crate::replay;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of image names retained. The oldest are evicted first.
pub const IMAGE_NAMES_MAX: u32 = 2000;

/// The image that was last loaded or pulled under a name. A node that was offline may have an older image
/// with that name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImageName {
    /// One digest per platform.
    pub digests: BTreeSet<String>,
    pub since: Time,
    /// Whether a user who is not an administrator has loaded it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub by_operator: bool,
    /// Oldest first, ending with the current image. Without a history, every task starts with the current image.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub history: Vec<super::LoadedImage>,
}

/// How long an updated image may take to become healthy before it is rolled back, in milliseconds.
pub const UPDATE_ROLLBACK_MS: u64 = 300_000;

/// The state of an app's image updates.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImageUpdates {
    /// The date up to which the schedule has been handled.
    pub handled_until: Option<Time>,
    pub last: Option<ImageUpdate>,
    /// Why the last scheduled update could not start.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImageUpdate {
    /// The version before the update.
    pub previous: Time,
    /// The `image_digests` of the new version.
    pub digests: BTreeMap<String, String>,
    /// The snapshots from before the update, by volume name. The next update deletes them.
    pub snapshots: BTreeMap<String, SnapshotId>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub watch: Option<UpdateWatch>,
}

/// The leader's observation of apps that are updated together.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UpdateWatch {
    pub deployment_id: super::DeploymentId,
    pub started_at: Time,
    /// The time that each app has to become ready.
    pub timeout_ms: u64,
    /// Whether a failure also rolls back apps that may have migrated their data.
    pub always_rolls_back: bool,
    pub outcome: Option<UpdateOutcome>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum UpdateOutcome {
    Succeeded,
    /// Another change has replaced the update.
    Superseded,
    /// `app` may be another app of the same update.
    Failed {
        app: super::AppId,
        failure: UpdateFailure,
        is_rolled_back: bool,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum UpdateFailure {
    #[error("a task failed: {0}")]
    Exited(String),
    #[error("its health check fails")]
    Unhealthy,
    #[error("it did not become ready in time")]
    TimedOut,
}

impl ImageUpdates {
    /// Returns the last update, unless its outcome is known.
    pub fn watched(&self) -> Option<(&ImageUpdate, &UpdateWatch)> {
        let update = self.last.as_ref()?;
        Some((update, update.watch.as_ref().filter(|watch| watch.outcome.is_none())?))
    }

    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

impl App {
    /// Whether a new image may have migrated data, so that the old one might not work with it.
    pub fn may_migrate_data(&self) -> bool {
        let mut volumes = self.container.iter().flat_map(|container| &container.volumes);
        self.is_resident()
            || self.writes_shared_data()
            || volumes
                .any(|volume| matches!(volume, Volume::Host { mode: VolumeMode::ReadWrite, .. }))
    }
}

impl State {
    /// Returns an app with the digests that were pulled last, if it has others.
    pub fn updated_app(&self, app: &App) -> Option<App> {
        let newer = |image: String| {
            let pulled = self.pulled_digest(&image)?.to_string();
            // The tasks of earlier versions did not report their digest.
            let recorded = self.recorded_digest(app, &image);
            recorded
                .map_or(self.follows(replay::PROJECTS), |digest| digest != pulled)
                .then_some((image, pulled))
        };
        let newer: Vec<_> = app.tagged_images().filter_map(newer).collect();
        let mut updated = (!newer.is_empty()).then(|| app.clone())?;
        updated.image_digests.extend(newer);
        Some(updated)
    }

    /// Returns the deadline for a change that only updates images, if it can be undone safely. From
    /// [`replay::PROJECTS`] on, an [`UpdateWatch`] takes its place.
    pub(crate) fn update_rollback_ms(&self, old: &App, new: &App) -> Option<u64> {
        let is_update = self.updated_app(old).is_some_and(|updated| updated.has_config_of(new));
        (is_update && !new.may_migrate_data() && !self.follows(replay::PROJECTS))
            .then_some(UPDATE_ROLLBACK_MS)
    }
}

/// Expands an image name with Docker's defaults: `nginx` becomes `docker.io/library/nginx:latest`.
pub fn qualified_name(reference: &str) -> String {
    let (name, version) = match reference.split_once('@') {
        // With a digest, the tag has no effect.
        Some((name, digest)) => (without_tag(name).0, format!("@{digest}")),
        None => {
            let (name, tag) = without_tag(reference);
            (name, format!(":{}", tag.unwrap_or("latest")))
        }
    };
    let (registry, path) = match name.split_once('/') {
        Some((first, rest)) if first.contains(['.', ':']) || first == "localhost" => (first, rest),
        _ => ("docker.io", name),
    };
    let official = if registry == "docker.io" && !path.contains('/') { "library/" } else { "" };
    format!("{registry}/{official}{path}{version}")
}

/// Splits off the tag. A colon after the last slash starts a tag; an earlier colon starts a port.
fn without_tag(name: &str) -> (&str, Option<&str>) {
    match name.rsplit_once(':') {
        Some((name, tag)) if !tag.contains('/') => (name, Some(tag)),
        _ => (name, None),
    }
}

impl App {
    /// Returns the fully qualified image names of the app, its files and a pod's containers.
    pub fn images(&self) -> impl Iterator<Item = String> {
        let docker = self.container.iter().filter_map(|container| container.docker.as_ref());
        let pod_images = self.pod.iter().flat_map(|pod| &pod.containers);
        let pod_images =
            pod_images.filter_map(|container| Some(container.image.as_ref()?.id.as_str()));
        let images = docker.map(|docker| docker.image.as_str()).chain(pod_images);
        images.chain(self.files_images()).map(qualified_name)
    }
}

/// Returns the reference that selects `digest` in the repository of an image, and keeps its tag.
pub fn pinned_reference(reference: &str, digest: &str) -> String {
    format!("{}@{digest}", qualified_name(reference))
}

impl App {
    /// Returns the qualified names of the images whose digest a version records: those with a tag that
    /// is not resolved at every start.
    pub fn tagged_images(&self) -> impl Iterator<Item = String> {
        let docker = self.container.iter().filter_map(|container| container.docker.as_ref());
        let in_pod = self
            .pod
            .iter()
            .flat_map(|pod| &pod.containers)
            .filter_map(|container| container.image.as_ref());
        let docker = docker.filter(|docker| !docker.force_pull).map(|docker| &docker.image);
        let in_pod = in_pod.filter(|image| image.force_pull != Some(true)).map(|image| &image.id);
        docker.chain(in_pod).filter(|image| !image.contains('@')).map(|image| qualified_name(image))
    }
}

impl State {
    /// Returns the digest that a tag had when it was last pulled or loaded.
    pub fn pulled_digest(&self, reference: &str) -> Option<&str> {
        let name = qualified_name(reference);
        if let Some(loaded) = self.image_names.get(&name) {
            return loaded.history.last().map(|image| image.id.as_str());
        }
        self.pulled_tags.get(&name)?.digests.first().map(String::as_str)
    }

    /// Returns the digest that a tag had when it was last checked or pulled.
    pub fn newest_digest(&self, reference: &str) -> Option<&str> {
        let checked =
            self.checked_tags.get(&qualified_name(reference)).and_then(|tag| tag.digests.first());
        checked.map(String::as_str).or_else(|| self.pulled_digest(reference))
    }

    /// Returns whether one of an app's tags is known to have another digest than the app runs.
    pub fn has_newer_image(&self, app: &App) -> bool {
        app.tagged_images().any(|image| {
            self.newest_digest(&image)
                .is_some_and(|newest| self.recorded_digest(app, &image) != Some(newest))
        })
    }

    /// Returns the digest with which the tasks of a definition run one of its images, if it has one.
    pub fn recorded_digest<'a>(&'a self, app: &'a App, reference: &str) -> Option<&'a str> {
        let name = qualified_name(reference);
        if app.tagged_images().all(|image| image != name) {
            return None;
        }
        let Some(record) = self.record(&app.id) else {
            // A one-off run of a service has the service's image.
            return self.pulled_digest(reference).filter(|_| app.policy().has_docker_lifecycle());
        };
        let recorded =
            app.image_digests.get(&name).or(record.first_pulls.get(&name)).map(String::as_str);
        match self.image_names.get(&name) {
            Some(loaded) => loaded.digest_for(app, recorded),
            None => recorded,
        }
    }

    /// Returns the reference by which an agent gets one of a definition's images.
    pub fn reference_to_run(&self, app: &App, reference: &str) -> String {
        let loaded = self.image_names.get(&qualified_name(reference));
        let current = loaded.and_then(|loaded| loaded.history.last());
        match self.recorded_digest(app, reference) {
            // Nodes know the current loaded image by its name.
            Some(digest) if current.is_none_or(|image| image.id != digest) => {
                pinned_reference(reference, digest)
            }
            _ => reference.into(),
        }
    }

    /// Returns the fully qualified images that running apps and jobs need, each with one app that
    /// uses it.
    pub fn image_users(&self) -> BTreeMap<String, &App> {
        let apps =
            self.apps.values().filter(|record| record.app.instances > 0 || record.scaled_to_zero);
        let jobs = self.jobs.values().map(|record| &*record.job.app);
        let users = jobs.chain(apps.map(|record| &*record.app));
        let images = users.flat_map(|app| app.images().map(move |image| (image, app)));
        let unseeded =
            self.volumes.values().filter_map(|volume| Some((&volume.name, volume.seed.as_ref()?)));
        let seeds = unseeded.filter_map(|(name, seed)| {
            let mounts = |app: &&App| app.named_mounts().any(|mount| mount.name == name);
            Some((
                qualified_name(seed),
                self.apps.values().map(|record| &*record.app).find(mounts)?,
            ))
        });
        images.chain(seeds).collect()
    }

    /// Returns the digests of an image, if it was loaded into the cluster under this name.
    pub fn image_digests(&self, reference: &str) -> Vec<String> {
        let record = self.image_names.get(&qualified_name(reference));
        record.map(|image| image.digests.iter().cloned().collect()).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_qualified_as_in_docker() {
        for (input, qualified) in [
            ("nginx", "docker.io/library/nginx:latest"),
            ("shop/web:2", "docker.io/shop/web:2"),
            ("localhost/web", "localhost/web:latest"),
            ("pi4.local:5000/app", "pi4.local:5000/app:latest"),
            ("pi4.local:5000/a/b:1", "pi4.local:5000/a/b:1"),
            ("web:1@sha256:ab", "docker.io/library/web@sha256:ab"),
        ] {
            assert_eq!(qualified_name(input), qualified);
        }
    }
}
