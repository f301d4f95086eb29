//! Compose projects: the record that outlives a project's apps (docs/internals/projects.md).

use super::{AgentId, App, AppId, GroupId, JobName, OwnerId, State, Time};
use crate::fingerprint::fingerprint;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

/// Marks the apps of a project whose local paths are bound.
pub const LABEL_LOCAL_PATHS: &str = "bramble.local-paths";
pub const REVISIONS_MAX: usize = 10;
/// Maximum number of records that have neither apps nor volumes. The oldest are removed first.
pub const UNUSED_PROJECTS_MAX: usize = 200;
/// Maximum size of the compressed contents of all revisions of all projects.
pub const CONTENTS_BYTES_MAX: usize = 8 << 20;
/// The contents of revisions are stored as secrets with this prefix, which no user's secret can have.
const CONTENTS_PREFIX: &str = "#project";

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProjectRecord {
    pub spec: ProjectSpec,
    /// Oldest first.
    pub revisions: Vec<Revision>,
    pub holds: BTreeMap<AppId, ImageHold>,
    /// The secrets that deployments have stored. They are removed with the record.
    pub secrets: BTreeSet<String>,
    /// The paths that the last deployment has bound, and whether each is writable. The node has the permission itself.
    pub bound_paths: BTreeMap<String, bool>,
}

/// The properties of a project that its apps do not record.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ProjectSpec {
    /// The name as the user wrote it.
    pub name: String,
    /// The directory from which the files were last deployed.
    pub directory: Option<String>,
    pub local_paths: LocalPaths,
    /// The name of the node on which services run unless they need another.
    pub home: Option<String>,
    pub services: BTreeMap<AppId, ProjectService>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ProjectService {
    /// The name as the file spells it.
    pub name: String,
    /// The node whose paths, devices or network the service uses.
    pub pin: Option<String>,
    /// The TCP ports that the image exposes. In the app, a change would restart the service.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub exposed: Vec<u16>,
    /// Whether the file asks for the service's volumes to be replicated.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_protected: bool,
}

/// With `bind`, services mount local paths on the node that has them. With `copy`, deployments send the files.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum LocalPaths {
    Bind,
    #[default]
    Copy,
}

impl std::str::FromStr for LocalPaths {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            "bind" => Ok(Self::Bind),
            "copy" => Ok(Self::Copy),
            _ => Err("expected bind or copy"),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Revision {
    pub number: u64,
    pub at: Time,
    pub cause: RevisionCause,
    pub user: Option<String>,
    /// The number of the revision that stored the source and the definitions. `None` if they were too large.
    pub contents: Option<u64>,
    /// Whether the source was last changed in the web UI.
    pub is_edited: bool,
    /// Whether a rollback has replaced this revision.
    pub is_undone: bool,
    /// Whether a service had failed, and never worked, when it was replaced.
    pub has_failed: bool,
    pub images: BTreeMap<AppId, PinnedImage>,
    /// The images with its sent files. `None` if a release up to 0.4.0 has stored it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub files: Option<BTreeSet<String>>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum RevisionCause {
    #[default]
    Files,
    Browser,
    Update,
    Rollback,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PinnedImage {
    /// Qualified, with its tag.
    pub name: String,
    pub digest: String,
}

/// The image to which a service was rolled back.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImageHold {
    pub image: PinnedImage,
    /// The hold lasts while the tag has this digest.
    pub rejected: String,
}

/// Returns the name of the secret with the contents of a revision.
pub fn contents_secret(project: &GroupId, number: u64) -> String {
    format!("{CONTENTS_PREFIX}{project}/{number}")
}

pub fn is_contents_secret(name: &str) -> bool {
    name.starts_with(CONTENTS_PREFIX)
}

/// Normalizes a project's name as Docker Compose does.
pub fn docker_project_name(name: &str) -> String {
    let is_allowed = |c: &char| c.is_ascii_alphanumeric() || "_-".contains(*c);
    let name: String = name.to_ascii_lowercase().chars().filter(is_allowed).collect();
    name.trim_start_matches(['_', '-']).into()
}

/// Returns the name of the group to which an image is private.
pub fn project_of_image(name: &str) -> Option<&str> {
    name.strip_prefix(super::FILES_REPOSITORY)?.strip_prefix('/')?.split(['/', ':', '@']).next()
}

impl ProjectRecord {
    pub fn revision(&self, number: u64) -> Option<&Revision> {
        self.revisions.iter().find(|revision| revision.number == number)
    }

    pub fn next_number(&self) -> u64 {
        self.revisions.last().map_or(1, |revision| revision.number + 1)
    }

    /// Returns the latest revision that differs from the current one and was not rolled back itself.
    /// It prefers one that has not failed.
    pub fn rollback_target(&self) -> Option<&Revision> {
        let current = self.revisions.last()?;
        let kept = self.revisions.iter().rev().filter(|revision| !revision.is_undone);
        kept.filter(|revision| !revision.is_equivalent_to(current))
            .min_by_key(|revision| revision.has_failed)
    }
}

impl AppId {
    /// Returns the ID of the service if this is the path of a project's job, and otherwise this ID.
    fn service(&self) -> Cow<'_, Self> {
        let OwnerId::Job(name) = self.owner() else { return Cow::Borrowed(self) };
        JobName::unescaped(name).service().map_or(Cow::Borrowed(self), Cow::Owned)
    }
}

impl Revision {
    pub fn is_equivalent_to(&self, other: &Revision) -> bool {
        self.contents == other.contents && self.images == other.images
    }
}

impl State {
    pub fn project_of(&self, app: &AppId) -> Option<&ProjectRecord> {
        self.projects.get(&GroupId::parent_of(app.as_str())?).map(|record| &**record)
    }

    /// Returns the apps directly in a project's group.
    pub fn services_of<'a>(&'a self, project: &'a GroupId) -> impl Iterator<Item = &'a App> {
        let apps = self.apps_below(project).map(|(_, record)| &*record.app);
        apps.filter(|app| !app.is_pod() && app.id.segments().count() == 2)
    }

    /// Returns a value that changes with the project's record and definitions, but not with scaling. It is
    /// empty for a new project.
    pub fn project_basis(&self, project: &GroupId) -> String {
        let record = self.projects.get(project);
        if record.is_none() && self.services_of(project).next().is_none() {
            return String::new();
        }
        let home = record.and_then(|record| record.spec.home.clone());
        let versions = self
            .services_of(project)
            .map(|app| format!(" {} {}", app.id, app.last_config_change.0));
        let hash = fingerprint(&String::from_iter(home.into_iter().chain(versions)));
        format!("{}-{hash:x}", record.map_or(0, |record| record.next_number()))
    }

    /// Returns the names of an app's project and service as Docker Compose spells them.
    pub fn compose_names<'a>(&'a self, app: &'a App) -> Option<(String, &'a str)> {
        let spec = &self.project_of(&app.id)?.spec;
        Some((docker_project_name(&spec.name), &spec.services.get(&app.id)?.name))
    }

    /// Returns the agent that a service prefers as a member of a project.
    pub fn home_in(&self, spec: &ProjectSpec, app: &App) -> Option<&AgentId> {
        let name = spec.services.get(&*app.id.service())?.pin.as_ref().or(spec.home.as_ref())?;
        // Replicas that share a volume run on one node anyway.
        let is_spread = app.instances > 1 && app.named_mounts().next().is_none();
        if is_spread || !app.constraints.is_empty() {
            return None;
        }
        self.agents.values().find(|agent| agent.name == *name).map(|agent| &agent.id)
    }

    pub(crate) fn home_of(&self, app: &App) -> Option<&AgentId> {
        self.home_in(&self.project_of(&app.id.service())?.spec, app)
    }

    /// Returns the image that a service's tasks run, if its digest is known.
    pub fn pinned_image(&self, app: &App) -> Option<PinnedImage> {
        let name = app.tagged_images().next()?;
        Some(PinnedImage { digest: self.recorded_digest(app, &name)?.into(), name })
    }

    /// Returns the digest that an app runs in place of the one that its tag has, because of a rollback.
    pub fn held_digest(&self, app: &AppId, image: &str, tagged: &str) -> Option<&str> {
        let hold = self.project_of(app)?.holds.get(app)?;
        (hold.image.name == image && hold.rejected == tagged).then_some(&*hold.image.digest)
    }

    /// Returns who has caused a revision. Only the records of the services name the user of an image update.
    pub fn user_of<'a>(
        &'a self,
        project: &'a GroupId,
        revision: &'a Revision,
    ) -> Option<&'a String> {
        let mut notes = self.apps_below(project).flat_map(|(_, record)| &record.notes);
        revision.user.as_ref().or_else(|| notes.find(|note| note.at == revision.at)?.user.as_ref())
    }

    /// Returns the digest that a service had in a revision. An earlier release recorded none for a loaded image.
    pub fn digest_in<'a>(
        &'a self,
        revision: &'a Revision,
        id: &AppId,
        image: &str,
    ) -> Option<&'a str> {
        let pinned = revision
            .images
            .get(id)
            .filter(|pinned| pinned.name == image)
            .map(|pinned| &*pinned.digest);
        pinned.or_else(|| Some(&self.image_names.get(image)?.at(revision.at)?.id))
    }

    /// Returns the private images of a project that no app, job, volume or revision needs.
    pub fn unused_images_of(&self, project: &GroupId, keeps_revisions: bool) -> Vec<&String> {
        let record = if keeps_revisions { self.projects.get(project) } else { None };
        let revisions = record.map_or(&[][..], |record| &record.revisions);
        let records = self.apps.values().chain(self.terminating.values());
        let apps =
            records.flat_map(|record| record.rollback_target().into_iter().chain([&*record.app]));
        let running = self.instances.values().filter_map(|instance| self.app_of(instance));
        let mut used = BTreeSet::from_iter(apps.chain(running).flat_map(App::images));
        let of_revisions = revisions.iter().flat_map(|revision| revision.files.iter().flatten());
        let of_volumes = self.images_of_volumes();
        used.extend(self.image_users().into_keys().chain(of_revisions.chain(of_volumes).cloned()));
        let unlisted_until = revisions.iter().filter(|it| it.files.is_none()).map(|it| it.at).max();
        let unused = self.image_names.iter().filter(|(name, image)| {
            project_of_image(name) == project.as_str().get(1..)
                && !used.contains(*name)
                && Some(image.since) > unlisted_until
        });
        unused.map(|(name, _)| name).collect()
    }

    /// Returns the images that rollbacks and pending updates of files need.
    pub fn images_of_revisions(&self) -> impl Iterator<Item = &String> {
        let revisions = self.projects.values().flat_map(|record| &record.revisions);
        revisions
            .flat_map(|revision| revision.files.iter().flatten())
            .chain(self.images_of_volumes())
    }

    fn images_of_volumes(&self) -> impl Iterator<Item = &String> {
        self.volumes.values().flat_map(super::VolumeRecord::awaited_images)
    }

    /// Returns the sent files and built images of the projects that are down. Their next `up` needs them.
    pub fn images_of_stored_projects(&self) -> impl Iterator<Item = &String> {
        self.image_names.keys().filter(|name| {
            project_of_image(name).map(|name| GroupId::new(format!("/{name}"))).is_some_and(|id| {
                self.projects.contains_key(&id) && self.services_of(&id).next().is_none()
            })
        })
    }

    /// Returns the secrets that users manage.
    pub fn listed_secrets(&self) -> impl Iterator<Item = (&String, &super::SecretRecord)> {
        self.secrets.iter().filter(|(name, _)| !is_contents_secret(name))
    }
}
