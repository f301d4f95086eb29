//! The planned contents of a project's deployment, whichever request has caused it.

use bramble_compose::{
    Cluster, Definition, Identity, Plan, ScheduledService, Source, TranslateError,
};
use bramble_core::model::{AppId, GroupId, PendingFiles, ProjectSpec, State, qualified_name};
use bramble_protocol::native::{ProjectSource, Recreate};

use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Debug, Default)]
pub(super) struct ProjectRequest {
    /// The project's basis when the plan was made.
    pub basis: String,
    pub spec: ProjectSpec,
    /// A definition without `instances` keeps its count, or starts again.
    pub apps: Vec<Definition>,
    pub jobs: BTreeMap<AppId, ScheduledService>,
    /// The apps and scheduled services to remove.
    pub removed: Vec<AppId>,
    /// The digests of the images' tags, by qualified name. A rollback takes precedence.
    pub digests: BTreeMap<String, String>,
    /// `None` keeps a secret's value.
    pub secrets: BTreeMap<String, Option<Vec<u8>>>,
    /// `None` keeps the stored source.
    pub source: Option<ProjectSource>,
    /// By volume name. `None` cancels an update that has not been applied.
    pub pending_files: BTreeMap<String, Option<PendingFiles>>,
    /// The other apps that may write to the volumes of `apps`.
    pub accepted_writers: BTreeSet<AppId>,
    pub options: ApplyOptions,
}

#[derive(Clone, Debug, Default)]
pub(super) struct ApplyOptions {
    /// Only some services are deployed.
    pub partial: bool,
    /// The client sends the local paths and the built images.
    pub has_local_files: bool,
    /// The client permits the bound paths on its node.
    pub binds_paths: bool,
    /// Deploy even if a service does not fit, loses data or shares a volume.
    pub unchecked: bool,
    /// Replace a source that was edited in the web UI.
    pub discard_edits: bool,
    /// End the rollbacks of images.
    pub release_images: bool,
    /// Leave new and stopped services stopped.
    pub no_start: bool,
    pub recreate: Recreate,
}

impl ProjectRequest {
    /// Returns the deployed services with a schedule that the files lack.
    pub fn unscheduled(&self, state: &State, group: &GroupId) -> Vec<AppId> {
        let mut scheduled = super::schedules::services(state, group);
        scheduled.retain(|id| !self.spec.services.contains_key(id));
        scheduled
    }
    /// # Errors
    /// A secret in the Compose file is empty or too large.
    pub fn of_plan(
        plan: &Plan,
        identity: &Identity,
        cluster: &Cluster,
    ) -> Result<Self, TranslateError> {
        let mut secrets = BTreeMap::new();
        for upload in &plan.resources.secrets {
            let value = match &upload.source {
                Source::Text(text) => Some(upload.value(text.clone().into_bytes())?),
                Source::Path(_) => None,
            };
            secrets.insert(upload.name.clone(), value);
        }
        let digests = cluster
            .images
            .values()
            .filter_map(|found| Some((qualified_name(&found.image), found.digest.clone()?)));
        Ok(Self {
            basis: cluster.projects.bases.get(&identity.group).cloned().unwrap_or_default(),
            spec: plan.spec.clone(),
            apps: plan.apps.clone(),
            jobs: plan.jobs.clone(),
            removed: plan.removed.clone(),
            digests: digests.collect(),
            secrets,
            accepted_writers: plan.accepted_writers.clone(),
            ..Self::default()
        })
    }
}
