//! The one planner: turns an input and the facts about a cluster into everything that its deployment does.
//!
//! A first plan names the facts that cost requests: images to look up, and files to send. The
//! caller adds them to the [`Cluster`] and plans again.

mod identity;
mod images;
mod membership;
mod placement;
mod requests;
mod revisions;
mod runs;

pub use identity::{Identity, Naming};
pub(crate) use images::LABEL_IMAGE;
pub use runs::ScheduledService;

use crate::cluster::Cluster;
use crate::definition::Definition;
use crate::error::{Refusal, TranslateError};
use crate::load::Project;
use crate::translate::{Input, translate};
use crate::{Build, Resources, Source, Translation};
use bramble_core::model::{
    AppId, LABEL_LOCAL_PATHS, LABEL_PROJECT, LABEL_WORKING_DIR, LocalPaths, ProjectService,
    ProjectSpec,
};
use bramble_protocol::rest::parse::{Kind, unread_keys};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Copy)]
pub struct Request<'a> {
    pub input: Input<'a>,
    /// Set for a Compose project.
    pub identity: Option<&'a Identity>,
    pub options: &'a Options,
}

#[derive(Clone, Debug, Default)]
pub struct Options {
    /// The services to deploy; all if empty.
    pub services: Vec<String>,
    pub without_dependencies: bool,
    pub scale: Vec<(String, u32)>,
    pub local_paths: LocalPaths,
    /// The node on which root runs the command.
    pub own_node: Option<String>,
    /// Whether all tags are looked up at their registries.
    pub pulls_all: bool,
    pub tolerates_unknown_images: bool,
    /// Accepts second writers, and keys that have no effect.
    pub force: bool,
    /// The unknown keys of the project's deployed files, which stay deployable.
    pub deployed_keys: Vec<String>,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Plan {
    pub apps: Vec<Definition>,
    /// The services that have a schedule.
    pub jobs: BTreeMap<AppId, ScheduledService>,
    pub removed: Vec<AppId>,
    /// The apps whose volumes are replicated.
    pub protected: BTreeSet<String>,
    /// Whether apps of the group stay as they are.
    pub keeps_others: bool,
    pub resources: Resources,
    pub builds: Vec<Build>,
    /// The project's record after the deployment.
    pub spec: ProjectSpec,
    pub notes: Vec<String>,
    /// Data may be lost, or a port is more open than requested.
    pub warnings: Vec<String>,
    /// The warning about local paths that share data only while they are bound.
    pub nested_paths: Option<String>,
    always_pulled: Vec<String>,
    /// The other apps that may write to the volumes of `apps`.
    pub accepted_writers: BTreeSet<AppId>,
}

/// # Errors
/// The input is invalid, cannot work on this cluster, or would put data at risk.
pub fn plan(request: Request<'_>, cluster: &Cluster) -> Result<Plan, TranslateError> {
    let Translation {
        apps,
        mut notes,
        warnings,
        nested_paths,
        always_pulled,
        builds,
        resources,
        schedules,
        protected,
    } = translate(request.input, cluster)?;
    notes.retain(|note| !warnings.contains(note));
    let mut plan = Plan {
        apps: apps.iter().map(Definition::translated).collect::<Result<_, _>>()?,
        resources,
        builds,
        notes,
        warnings,
        nested_paths,
        always_pulled,
        protected,
        ..Plan::default()
    };
    if let (Input::Compose { project, .. }, Some(identity)) = (request.input, request.identity) {
        plan.describe(project, identity, request.options, cluster);
        plan.check_keys(project, request.options, cluster)?;
        membership::apply(&mut plan, project, identity, request.options, cluster)?;
        plan.check_stored_files(cluster)?;
    }
    images::apply(&mut plan, request, cluster)?;
    placement::apply(&mut plan, request, cluster)?;

    runs::apply(&mut plan, schedules, cluster)?;
    Ok(plan)
}

impl Plan {
    fn definitions(&self) -> impl Iterator<Item = &Definition> {
        self.apps.iter()
    }

    fn app(&self, id: &str) -> Option<&Definition> {
        self.definitions().find(|app| app.id() == id)
    }

    pub fn app_ids(&self) -> Vec<String> {
        self.definitions().map(|app| app.id().into()).collect()
    }

    /// Returns the named volumes of the services that ask for replication.
    pub fn protected_volumes(&self) -> BTreeSet<String> {
        let all = self.definitions().chain(self.jobs.values().map(|job| &job.definition));
        let protected = Vec::from_iter(all.filter(|app| self.protected.contains(app.id())));
        let names = self.resources.volumes.keys();
        names.filter(|name| protected.iter().any(|app| app.mounts_volume(name))).cloned().collect()
    }

    /// Labels the apps with their project, and drafts its record.
    fn describe(
        &mut self,
        project: &Project,
        identity: &Identity,
        options: &Options,
        cluster: &Cluster,
    ) {
        let mode = (options.local_paths == LocalPaths::Bind).then_some("bind");
        let labels = [
            (LABEL_PROJECT, Some(identity.label.as_str())),
            (LABEL_WORKING_DIR, identity.working_dir.as_deref()),
            (LABEL_LOCAL_PATHS, mode),
        ];
        let labels =
            labels.into_iter().filter_map(|(label, value)| Some((label.into(), value?.into())));
        self.apps.iter_mut().for_each(|app| app.labels.extend(labels.clone()));
        let recorded = cluster.record(&identity.group).cloned().unwrap_or_default();
        let mut services = recorded.services.clone();
        services.retain(|id, _| cluster.app(id.as_str()).is_some());
        for name in project.service_names().chain(project.inactive.iter().map(String::as_str)) {
            let id = AppId::new(identity.app_id(name));
            let known = recorded.services.get(&id).cloned().unwrap_or_default();
            let is_protected = self.protected.contains(id.as_str())
                || (known.is_protected && self.app(id.as_str()).is_none());
            services.insert(id, ProjectService { name: name.into(), is_protected, ..known });
        }
        self.spec = ProjectSpec {
            name: identity.name.clone(),
            directory: identity.directory.clone().or(recorded.directory),
            local_paths: options.local_paths,
            home: recorded.home,
            services,
        };
    }

    /// A service that is deployed with such a key stays deployable.
    fn check_keys(
        &mut self,
        project: &Project,
        options: &Options,
        cluster: &Cluster,
    ) -> Result<(), TranslateError> {
        let mut unknown = project.unknown_keys().iter();
        if let Some(key) =
            unknown.find(|key| !options.force && !options.deployed_keys.contains(key))
        {
            return Err(TranslateError::at(
                key,
                "unknown Compose key: correct or remove it, or ignore it with --force",
            ));
        }
        for app in self.apps.iter().filter(|app| !options.force && cluster.app(&app.id).is_none()) {
            if let Some(path) = unread_keys(Kind::App, &json!(app)).first() {
                let place = format!(
                    "services.{}.x-bramble{}",
                    app.group_and_name().1,
                    path.replace('/', ".")
                );
                return Err(TranslateError::at(
                    &place,
                    "unknown key: correct or remove it, or ignore it with --force",
                ));
            }
        }
        for (key, problem) in &project.notes.mistakes {
            let mut owners = self
                .spec
                .services
                .iter()
                .filter(|(_, service)| key.starts_with(&format!("services.{}.", service.name)));
            if !options.force && !owners.any(|(id, _)| cluster.app(id.as_str()).is_some()) {
                return Err(TranslateError::at(key, problem));
            }
            self.warnings.push(format!("{key}: {problem}"));
        }
        Ok(())
    }

    /// Refuses what only a host with the project's directory can provide.
    fn check_stored_files(&self, cluster: &Cluster) -> Result<(), Refusal> {
        let storage = &cluster.storage;
        if storage.stored.is_none() {
            return Ok(());
        }
        let unsent = self
            .resources
            .files
            .iter()
            .map(|files| &files.source)
            .map(Source::key)
            .filter(|key| !storage.local.sent.contains_key(key));
        let new_volumes = self.resources.volumes.values().filter(|volume| !volume.exists);
        let unfilled = new_volumes
            .filter(|volume| volume.seed.is_some() || self.spec.local_paths == LocalPaths::Bind)
            .filter_map(|volume| volume.local_path.clone());
        let unbuilt = self
            .builds
            .iter()
            .filter(|build| !build.is_named && !storage.local.built.contains_key(&build.image));
        let mut missing =
            unsent.chain(unfilled).chain(unbuilt.map(|build| format!("the image {}", build.image)));
        missing.next().map_or(Ok(()), |what| Err(Refusal::NeedsDirectory(what)))
    }
}
