//! Applies the allowlist of the role `deploy` to everything with which a user can choose a workload's code.

use super::affected::{definition_of, volume_scopes};
use crate::error::ApiError;
use crate::login::Login;
use bramble_core::allowlist::{MissingGrant, review_app, review_image};
use bramble_core::command::{AppChange, Command, ProjectCommit, VolumeChange};
use bramble_core::model::{App, AppId, Role, State, role_at};

pub(super) struct Confinement<'a> {
    pub state: &'a State,
    pub login: &'a Login,
}

impl Confinement<'_> {
    pub fn applies_to(&self, path: &str) -> bool {
        role_at(&self.login.permissions, path) == Some(Role::Deploy)
    }

    /// Returns the user's widest group with the role `deploy` that contains `path`.
    fn group_of(&self, path: &str) -> Option<&str> {
        let mut groups = self.login.permissions.iter().filter(|(_, role)| **role == Role::Deploy);
        let (group, _) = groups
            .find(|(group, role)| role_at(&[((*group).clone(), **role)].into(), path).is_some())?;
        self.applies_to(path).then_some(group.as_str())
    }

    fn refuse(&self, missing: Vec<(&str, MissingGrant)>) -> Result<(), ApiError> {
        let Some(group) = missing.first().and_then(|(path, _)| self.group_of(path)) else {
            return Ok(());
        };
        let (mut reasons, mut grants) = (Vec::new(), Vec::new());
        for (path, MissingGrant { field, grant }) in
            missing.iter().filter(|(path, _)| self.group_of(path) == Some(group))
        {
            let word = grant.to_string();
            if !grants.contains(&word) {
                let id = AppId::new(path.to_string());
                reasons.push(format!("{field} of {} needs the grant {grant}", id.owner()));
                grants.push(word);
            }
        }
        Err(ApiError::NotGranted { reasons: reasons.join("; "), group: group.into(), grants })
    }

    pub fn apps<'b>(&self, apps: impl IntoIterator<Item = &'b App>) -> Result<(), ApiError> {
        let mut missing = Vec::new();
        for app in apps.into_iter().filter(|app| self.applies_to(app.id.as_str())) {
            let owner_id = app.network_owner_id();
            let owner = owner_id.iter().flat_map(|id| self.versions(id));
            let mut review = |app: &App| {
                missing.extend(
                    review_app(self.state, &self.login.permissions, app)
                        .into_iter()
                        .map(|grant| (app.id.clone(), grant)),
                )
            };
            review(app);
            owner.filter(|owner| self.applies_to(owner.id.as_str())).for_each(review);
        }
        self.refuse(missing.iter().map(|(id, grant)| (id.as_str(), grant.clone())).collect())
    }

    /// Returns an app's definition, and the earlier ones that still have instances.
    fn versions<'b>(&'b self, id: &'b AppId) -> Vec<&'b App> {
        let mut all = Vec::from_iter(self.state.apps.get(id).map(|record| &*record.app));
        all.extend(self.state.instances_of(id).filter_map(|instance| self.state.app_of(instance)));
        all.sort_by_key(|app| app.version);
        all.dedup_by_key(|app| app.version);
        all
    }

    /// The secrets, volumes and images of a group can become the code of any of its apps.
    pub fn inputs(&self, path: &str) -> Result<(), ApiError> {
        let Some(group) = self.group_of(path) else { return Ok(()) };
        let ids = self
            .state
            .apps
            .keys()
            .chain(self.state.terminating.keys())
            .filter(|id| self.group_of(id.as_str()) == Some(group));
        let jobs = self.state.jobs.values().map(|record| &*record.job.app);
        let jobs = jobs.filter(|app| self.group_of(app.id.as_str()) == Some(group));
        self.apps(ids.flat_map(|id| self.versions(id)).chain(jobs))
    }

    /// Checks an image that is looked up for any of the user's groups.
    pub fn lookup(&self, image: &str) -> Result<(), ApiError> {
        let groups = self.login.permissions.iter().filter(|(_, role)| **role >= Role::Deploy);
        groups
            .map(|(group, _)| self.image(group.as_str(), image))
            .reduce(Result::or)
            .unwrap_or(Ok(()))
    }

    fn image(&self, path: &str, image: &str) -> Result<(), ApiError> {
        let missing = review_image(self.state, &self.login.permissions, path, image);
        self.refuse(missing.into_iter().map(|grant| (path, grant)).collect())
    }

    pub fn command(&self, command: &Command) -> Result<(), ApiError> {
        let state = self.state;
        match command {
            Command::ChangeApps { changes, .. } => self.changes(changes, None),
            // The command of a plan has no ID, and its lookups are not recorded.
            Command::ChangeGroup { apps, project, deployment_id, .. } => {
                let updated = project.iter().flat_map(|commit| commit.pending_files.keys());
                let mut volumes = updated.filter_map(|name| state.volume_named(name));
                volumes.try_for_each(|(_, volume)| self.inputs(&volume.scope))?;
                command
                    .jobs()
                    .filter(|job| !job.disabled)
                    .try_for_each(|job| self.run(&job.app))?;
                let is_draft = deployment_id.as_str().is_empty();
                self.changes(apps, if is_draft { None } else { project.as_deref() })
            }
            Command::PutJob { job, .. } if job.disabled => Ok(()),
            Command::PutJob { job, .. } => self.run(&job.app),
            Command::RunJob { name, app } => {
                let stored = state.jobs.get(name).map(|record| &*record.job.app);
                app.as_deref().or(stored).map_or(Ok(()), |app| self.run(app))
            }
            Command::Scale { app_id, .. } => self.apps(self.versions(app_id)),
            Command::RollBack { id, .. } | Command::Promote { id } => {
                let Some(deployment) = state.deployments.get(id) else { return Ok(()) };
                let stable = deployment
                    .rollouts
                    .iter()
                    .filter_map(|(id, rollout)| state.definition(id, rollout.stable));
                let both = deployment.original.apps.values().chain(deployment.target.apps.values());
                self.apps(both.map(|app| &**app).chain(stable))
            }
            Command::ChangeVolume(change) => {
                if let VolumeChange::Create(new) = change {
                    new.seed.iter().try_for_each(|image| self.image(&new.scope, image))?;
                    if new.from.is_none() {
                        // Only an app that already names the volume can run code from it.
                        let mounts =
                            |app: &&App| app.named_mounts().any(|mount| mount.name == new.name);
                        let ids = state.apps.keys().chain(state.terminating.keys());
                        return self.apps(ids.flat_map(|id| self.versions(id)).filter(mounts));
                    }
                }
                volume_scopes(state, change).iter().try_for_each(|scope| self.inputs(scope))
            }
            Command::EnforceRole { group, .. } if self.applies_to(group.as_str()) => {
                Err(ApiError::Forbidden("changing enforceRole needs the role operate"))
            }
            _ => Ok(()),
        }
    }

    fn changes(
        &self,
        changes: &[AppChange],
        commit: Option<&ProjectCommit>,
    ) -> Result<(), ApiError> {
        let mut started = Vec::new();
        for change in changes.iter().filter(|change| self.applies_to(change.app_id().as_str())) {
            let current = self.state.apps.get(change.app_id()).map(|record| &*record.app);
            let new = definition_of(self.state, change);
            let is_stop = match change {
                AppChange::Remove(_) => continue,
                AppChange::Update(App { instances, .. })
                | AppChange::Edit(App { instances, .. })
                | AppChange::Reuse { instances, .. } => *instances == 0,
                AppChange::Create(_) | AppChange::Restart(_) => false,
            };
            if !(is_stop && current.zip(new).is_some_and(|(old, new)| old.has_config_of(new))) {
                started.extend(new.or(current));
            }
            if let Some(app) = new.or(current)
                && let Some(digest) = commit.and_then(|commit| commit.digests.get(&app.id))
            {
                self.digest(app, digest)?;
            }
        }
        self.apps(started.iter().copied())?;
        // A task can write to a volume that another app of the group runs code from.
        let mut writers = started.iter().filter(|app| app.has_external_volumes());
        writers.try_for_each(|app| {
            self.apps(
                self.volume_peers(app)
                    .filter(|peer| changes.iter().all(|change| *change.app_id() != peer.id)),
            )
        })
    }

    fn run(&self, app: &App) -> Result<(), ApiError> {
        self.apps([app].into_iter().chain(self.volume_peers(app)))
    }

    pub fn volume_peers(&self, app: &App) -> impl Iterator<Item = &App> {
        let shares_volume = |other: &&App| {
            other.named_mounts().any(|mount| app.named_mounts().any(|own| own.name == mount.name))
        };
        let jobs = self.state.jobs.values().map(|record| &*record.job.app);
        self.state.apps.values().map(|record| &*record.app).chain(jobs).filter(shares_volume)
    }

    /// Nodes find an image by its digest alone, and list it under its tag for all groups.
    fn digest(&self, app: &App, digest: &str) -> Result<(), ApiError> {
        let Some(name) = app.tagged_images().next() else { return Ok(()) };
        let revisions = self.state.projects.values().flat_map(|record| &record.revisions);
        let is_known = self.state.pulled_digest(&name) == Some(digest)
            || self
                .versions(&app.id)
                .iter()
                .any(|old| self.state.recorded_digest(old, &name) == Some(digest))
            || self
                .state
                .image_names
                .get(&name)
                .is_some_and(|loaded| loaded.find(digest).is_some())
            || revisions
                .flat_map(|revision| revision.images.values())
                .any(|image| image.name == name && image.digest == digest);
        is_known.then_some(()).ok_or(ApiError::Forbidden("digests: the role deploy can use only a digest that the cluster has resolved for that tag"))
    }
}
