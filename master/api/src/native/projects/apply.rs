//! Commits a project's plan: its apps, secrets and record change in one command.

use super::contents::{Contents, inherit};
use super::request::ProjectRequest;
use super::{checks, has_only_own_locks, schedules};
use crate::call::RequestContext;
use crate::error::ApiError;
use crate::marathon::apps::replacements;
use crate::{admission, authorization, change};
use bramble_core::command::{AppChange, Command, OperationStart, PlannedJob, ProjectCommit};
use bramble_core::level::Gate;
use bramble_core::model::{
    App, AppId, AppRecord, DeploymentId, GroupId, Instance, JobName, ProjectRecord, RevisionCause,
    State, contents_secret, project_of_image,
};
use bramble_core::state_machine::preview_apps;
use bramble_master::image_updates::prepare;
use bramble_master::propose::ProposeError;
use bramble_protocol::native::{PlannedAction, ProjectPlan, Recreate, SOURCE_BYTES_MAX};

use bramble_protocol::secret::Secret;
use bramble_protocol::timestamp;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The definitions after a deployment, with `None` for a removed app.
pub(super) type Outcome = BTreeMap<AppId, Option<Arc<App>>>;

#[derive(Clone, Copy)]
pub(super) struct Deployment<'a> {
    pub call: &'a RequestContext,
    pub group: &'a GroupId,
    pub request: &'a ProjectRequest,
    pub cause: RevisionCause,
    /// The number of the revision that a rollback restores.
    pub restores: Option<u64>,
    pub force: bool,
    pub dry_run: bool,
}

impl Deployment<'_> {
    pub async fn run(self) -> Result<ProjectPlan, ApiError> {
        let Self { call, group, request, .. } = self;
        let store = &call.api().store;
        checks::request(self)?;
        if self.restores.is_some() {
            call.audit.mark_rollback();
        }
        let _guard = call.shared.edit_locks.lock_all().await;
        let record = store.read(|state| state.projects.get(group).cloned()).unwrap_or_default();
        let current = Contents::load(call, group, record.revisions.last())?.unwrap_or_default();
        let mut contents = Contents { spec: request.spec.clone(), ..Contents::default() };
        let changed_secrets = self.read_secrets(&current, &mut contents)?;
        let changes = self.changes(&changed_secrets)?;
        let mut commit = store.read(|state| self.draft_commit(state, &record, &changes));
        let jobs = schedules::changes(call, group, request)?;
        let mut start = self.operation(&changes, jobs.changed, jobs.removed)?;
        let draft =
            self.command(DeploymentId::new(""), changes.clone(), commit.clone(), start.clone());
        authorization::permit(call, &draft)?;
        let offers = call.api().leader_state().offers.current();
        let (outcome, mut plan) = store.read(|state| {
            admission::check(state, &draft)?;
            let outcome = preview_apps(state, &[], &changes, Some((group, &commit)))
                .map_err(ProposeError::from)?;
            let plan = checks::plan(self, state, offers, &outcome)?;
            let untouched = state.services_of(group).filter(|app| !outcome.contains_key(&app.id));
            let services =
                Vec::from_iter(untouched.chain(outcome.values().flatten().map(Arc::as_ref)));
            services.iter().for_each(|app| contents.add(app));
            let scheduled = schedules::services(state, group);
            let is_removed = |id: &AppId| {
                start.iter().any(|it| it.removed_jobs.contains(&JobName::of_service(id)))
            };
            let kept =
                current.jobs.iter().filter(|(id, _)| scheduled.contains(id) && !is_removed(id));
            contents.jobs =
                kept.chain(&request.jobs).map(|(id, job)| (id.clone(), job.clone())).collect();
            let of_jobs = state.scheduled_services(group).map(|record| &*record.job.app);
            let services = Vec::from_iter(
                services.into_iter().chain(of_jobs).chain(draft.jobs().map(|job| &*job.app)),
            );
            let private = services
                .iter()
                .flat_map(|app| app.images())
                .filter(|image| project_of_image(image).is_some());
            commit.files = start.as_ref().map(|_| private.collect());
            contents.secrets.retain(|name, _| {
                request.secrets.contains_key(name)
                    || services.iter().any(|app| app.secrets.values().any(|source| source == name))
            });
            Ok::<_, ApiError>((outcome, plan))
        })?;
        self.choose_source(&current, &mut contents, &mut commit, &mut plan)?;
        plan.changes.extend(jobs.described);
        if let Some(files) = &mut commit.files {
            let copied = contents.source.iter().flat_map(|source| source.local.copied.values());
            files.extend(copied.filter_map(|copied| copied.image.clone()));
        }
        if let Some(restored) = self.restores.and_then(|number| record.revision(number)) {
            commit.files.clone_from(&restored.files);
        }
        if let Some(start) = &mut start {
            let changed = plan.changes.iter().filter(|it| it.action != PlannedAction::Unchanged);
            let changed = Vec::from_iter(changed.map(|change| AppId::new(&change.id)));
            start.fallback = store.read(|state| state.fallback_revision(group, &changed));
            let readers =
                outcome.values().flatten().filter(|app| self.has_new_inputs(app, &changed_secrets));
            commit.with_new_inputs = readers.map(|app| app.id.clone()).collect();
        }
        let changes_apps =
            plan.changes.iter().any(|change| change.action != PlannedAction::Unchanged);
        let repeated = record.revisions.last().filter(|_| contents.is_equivalent_to(&current));
        commit.repeats = self.restores.or(repeated.map(|revision| revision.number));
        // Two equal deployments at once are no conflict.
        if changes_apps || repeated.is_none() || request.spec != record.spec {
            checks::basis(self, &commit.basis)?;
        }
        let mut values = BTreeMap::from_iter(changed_secrets.iter().filter_map(|name| {
            Some((name.clone(), Secret::new(contents.secrets.get(name)?.clone())))
        }));
        if commit.repeats.is_none() {
            match contents.encode() {
                Some(encoded) => {
                    drop(values.insert(contents_secret(group, record.next_number()), encoded))
                }
                None if self.cause == RevisionCause::Browser => {
                    return Err(ApiError::Project(
                        "the project is too large to be stored. Deploy it from its files".into(),
                    ));
                }
                None => plan.notes.push(
                    "this revision is too large to be stored, so it cannot be edited or restored"
                        .into(),
                ),
            }
        }
        if !self.dry_run {
            for (name, value) in values {
                let (key_id, sealed) = change::with_propose_timeout(
                    call.api().master()?.vault.seal_secret(&name, &value),
                )
                .await??;
                // If the key changes meanwhile, the ID of the first one gets the command rejected.
                if commit.key_id.is_empty() {
                    commit.key_id = key_id;
                }
                commit.secrets.insert(name, Some(sealed));
            }
            self.snapshot_updated(&outcome).await?;
            let id = DeploymentId::new(uuid::Uuid::new_v4().to_string());
            let committed =
                change::commit(call, self.command(id.clone(), changes, commit, start)).await?;
            plan.deployment_id = id.to_string();
            plan.version = timestamp::format(change::started(call.api(), id, &committed).version);
        }
        Ok(plan)
    }

    /// Returns `None` while a master of the previous release may become the leader.
    fn operation(
        self,
        changes: &[AppChange],
        jobs: Vec<PlannedJob>,
        removed_jobs: Vec<JobName>,
    ) -> Result<Option<OperationStart>, ApiError> {
        if !self.call.api().store.read(|state| state.supports(Gate::ProjectOperations)) {
            return if jobs.is_empty() {
                Ok(None)
            } else {
                Err(ApiError::UpgradeFirst("services with a schedule"))
            };
        }
        let kept = changes.iter().filter(|change| !matches!(change, AppChange::Remove(_)));
        let services = kept.map(|change| change.app_id().clone()).collect();
        Ok(Some(OperationStart { services, jobs, removed_jobs, ..OperationStart::default() }))
    }

    pub fn overrides_locks(self) -> bool {
        let replaces_own = self.cause != RevisionCause::Browser;
        self.force
            || (replaces_own
                && self.call.api().store.read(|state| has_only_own_locks(state, self.group)))
    }

    fn command(
        self,
        deployment_id: DeploymentId,
        apps: Vec<AppChange>,
        commit: ProjectCommit,
        operation: Option<OperationStart>,
    ) -> Command {
        Command::ChangeGroup {
            deployment_id,
            group: self.group.clone(),
            groups: Vec::new(),
            apps,
            force: self.overrides_locks(),
            replaces: None,
            operation: operation.map(Box::new),
            project: Some(Box::new(commit)),
        }
    }

    /// Puts the values of the project's secrets into `contents`, and returns the names of those that change.
    fn read_secrets(
        self,
        current: &Contents,
        contents: &mut Contents,
    ) -> Result<BTreeSet<String>, ApiError> {
        let vault = &self.call.api().master()?.vault;
        let mut changed = BTreeSet::new();
        contents.secrets.clone_from(&current.secrets);
        for (name, sent) in &self.request.secrets {
            let stored = self
                .call
                .api()
                .store
                .read(|state| vault.open(state, name))?
                .map(|value| value.expose().to_vec());
            let Some(value) = sent.as_ref().or(stored.as_ref()).or(current.secrets.get(name))
            else {
                continue;
            };
            changed.extend((stored.as_ref() != Some(value)).then(|| name.clone()));
            contents.secrets.insert(name.clone(), value.clone());
        }
        Ok(changed)
    }

    fn changes(self, changed_secrets: &BTreeSet<String>) -> Result<Vec<AppChange>, ApiError> {
        let ProjectRequest { apps, removed, options, .. } = self.request;
        let mut changes = replacements(self.call, self.call.definition(serde_json::json!(apps)))?;
        let (mut restarts, mut removals) = (BTreeSet::new(), Vec::new());
        self.call.api().store.read(|state| {
            for (change, definition) in changes.iter_mut().zip(apps) {
                let (AppChange::Create(app) | AppChange::Update(app)) = change else { continue };
                let record = state.apps.get(&app.id);
                if options.no_start && record.is_none_or(|record| record.app.instances == 0) {
                    app.instances = 0;
                } else if let Some(record) = record
                    && definition.instances.is_none()
                {
                    app.instances = if record.scaled_to_zero && app.policy().idle_ms().is_some() {
                        0
                    } else {
                        record.last_count()
                    };
                }
                let Some(old) = record.map(|record| &*record.app) else { continue };

                let restarts_anyway = match options.recreate {
                    Recreate::None => {
                        *app = App { instances: app.instances, ..old.clone() };
                        false
                    }
                    Recreate::All => true,
                    Recreate::Changed => self.has_outdated_tasks(state, old, changed_secrets),
                };
                restarts.extend((restarts_anyway && old.instances > 0).then(|| old.id.clone()));
            }
            // A volume gets its new files when the next task starts.

            let running = state
                .services_of(self.group)
                .filter(|app| app.instances > 0 && !removed.contains(&app.id));
            let readers = running.filter(|app| self.has_new_files(app));
            restarts.extend(readers.map(|app| app.id.clone()));
            removals.extend(
                removed
                    .iter()
                    .filter(|id| state.apps.contains_key(*id))
                    .cloned()
                    .map(AppChange::Remove),
            );
        });
        changes.extend(restarts.into_iter().map(AppChange::Restart).chain(removals));
        Ok(changes)
    }

    fn has_new_files(self, app: &App) -> bool {
        app.named_mounts()
            .any(|mount| matches!(self.request.pending_files.get(mount.name), Some(Some(_))))
    }

    fn has_new_inputs(self, app: &App, changed_secrets: &BTreeSet<String>) -> bool {
        self.has_new_files(app)
            || app.secrets.values().any(|source| changed_secrets.contains(source))
    }

    /// Returns whether a service must restart even if its definition stays the same.
    fn has_outdated_tasks(
        self,
        state: &State,
        app: &App,
        changed_secrets: &BTreeSet<String>,
    ) -> bool {
        let secrets = app.task_secrets();
        let stored_at =
            secrets.iter().filter_map(|secret| Some(state.secrets.get(&secret.source)?.changed_at));
        // A name with a history gives the definition another digest instead.
        let loaded = app.tagged_images().filter_map(|image| state.image_names.get(&image));
        let reloaded =
            loaded.filter(|name| name.history.is_empty() && self.cause == RevisionCause::Files);
        let changed_at = reloaded.map(|name| name.since).chain(stored_at).max();
        let is_outdated = |instance: &Instance| {
            let started_at = instance.task.as_ref().and_then(|task| task.started_at);
            state.is_current(instance)
                && (instance.has_failed() || (started_at.is_some() && started_at < changed_at))
        };
        secrets.iter().any(|secret| changed_secrets.contains(&secret.source))
            || state.instances_of(&app.id).any(is_outdated)
    }

    fn draft_commit(
        self,
        state: &State,
        record: &ProjectRecord,
        changes: &[AppChange],
    ) -> ProjectCommit {
        let request = self.request;
        let restored = self.restores.and_then(|number| record.revision(number));
        let digest = |change: &AppChange| {
            let (AppChange::Create(app) | AppChange::Update(app)) = change else { return None };
            let name = app.tagged_images().next()?;
            let digest = match restored {
                Some(revision) => state.digest_in(revision, &app.id, &name)?,
                None => self.planned_digest(state, &app.id, &name)?,
            };
            // A definition without a digest runs the image that was loaded at its time. Adding one would restart it.
            let is_implied =
                state.apps.get(&app.id).is_some_and(|AppRecord { app: old, .. }| {
                    state.image_names.contains_key(&name)
                        && !old.image_digests.contains_key(&name)
                        && state.recorded_digest(old, &name) == Some(digest)
                        && (state.pulled_digest(&name) == Some(digest) || old.has_config_of(app))
                });
            (!is_implied).then(|| (app.id.clone(), digest.to_string()))
        };
        let recreated = match request.options.recreate {
            Recreate::All if state.supports(Gate::RetainedLayers) => {
                changes.iter().map(|change| change.app_id().clone()).collect()
            }
            _ => BTreeSet::new(),
        };
        ProjectCommit {
            recreated,
            basis: state.project_basis(self.group),
            spec: request.spec.clone(),
            cause: self.cause,
            user: self.call.principal.user().map(|login| login.name.clone()),
            is_edited: restored
                .or(record.revisions.last())
                .is_some_and(|revision| revision.is_edited),
            digests: changes.iter().filter_map(digest).collect(),
            accepted_writers: (!request.options.unchecked)
                .then(|| request.accepted_writers.clone()),
            secrets: request.secrets.keys().map(|name| (name.clone(), None)).collect(),
            pending_files: request.pending_files.clone(),
            ..ProjectCommit::default()
        }
    }

    fn planned_digest<'a>(&'a self, state: &'a State, id: &AppId, image: &str) -> Option<&'a str> {
        let options = &self.request.options;
        let tagged =
            self.request.digests.get(image).map(String::as_str).or(state.pulled_digest(image))?;
        let deployed =
            state.apps.get(id).filter(|record| record.app.tagged_images().any(|own| own == image));
        // Only a request for new images restarts a service whose digest is unknown, or that was rolled back
        // before the project had a record.
        let stays = deployed.is_some_and(|record| {
            let was_tried = record
                .updates
                .last
                .as_ref()
                .is_some_and(|update| update.digests.values().any(|digest| digest == tagged));
            state.pinned_image(&record.app).is_none()
                || (was_tried && state.project_of(id).is_none())
        });
        if deployed.is_some() && options.recreate == Recreate::None {
            None
        } else if options.release_images {
            Some(tagged)
        } else if let Some(record) = deployed.filter(|_| self.cause == RevisionCause::Browser) {
            // An edit in the browser is not a request for new images.
            state.recorded_digest(&record.app, image)
        } else {
            state.held_digest(id, image, tagged).or((!stays).then_some(tagged))
        }
    }

    /// Decides which source the revision has, and whether that counts as edited.
    fn choose_source(
        self,
        current: &Contents,
        contents: &mut Contents,
        commit: &mut ProjectCommit,
        plan: &mut ProjectPlan,
    ) -> Result<(), ApiError> {
        let Some(mut source) = self.request.source.clone() else {
            contents.source.clone_from(&current.source);
            return Ok(());
        };
        let has_same_text =
            current.source.as_ref().is_some_and(|stored| stored.has_text_of(&source));
        if self.cause == RevisionCause::Browser {
            commit.is_edited |= !has_same_text;
        } else if std::mem::take(&mut commit.is_edited)
            && !has_same_text
            && !self.request.options.discard_edits
        {
            return Err(ApiError::Project(
                "the project was edited in the web UI, and these files would discard that edit"
                    .into(),
            ));
        }
        if let Some(stored) = current.source.clone().filter(|_| self.request.options.partial) {
            inherit(&mut source.local, stored.local);
        }
        if source.is_too_large() || source.files.is_empty() {
            plan.notes.push(format!(
                "the source is not stored, because it exceeds {} KiB",
                SOURCE_BYTES_MAX >> 10
            ));
        } else {
            contents.source = Some(source);
        }
        Ok(())
    }

    /// Takes snapshots of the replicated volumes of the services whose tag has moved.
    async fn snapshot_updated(self, outcome: &Outcome) -> Result<(), ApiError> {
        for app in outcome.values().flatten().filter(|_| self.restores.is_none()) {
            let updated = self
                .call
                .api()
                .store
                .read(|state| state.updated_app(&state.apps.get(&app.id)?.app));
            if let Some(updated) =
                updated.filter(|updated| updated.image_digests == app.image_digests)
            {
                prepare(&self.call.api().leader()?, updated, None).await?;
            }
        }
        Ok(())
    }
}
