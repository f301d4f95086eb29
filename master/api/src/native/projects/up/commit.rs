//! Creates the volumes of a finished plan, and commits it.

use super::Up;
use crate::error::ApiError;
use crate::native::projects::apply::Deployment;
use crate::native::projects::local_files::{Sent, VOLUME_LABEL_WAS_BOUND};
use crate::native::projects::protect;
use crate::native::projects::request::{ApplyOptions, ProjectRequest};
use crate::native::projects::selection::translation_error;
use crate::native::{outcome, volumes};
use bramble_compose::{Plan, Source};
use bramble_core::command::Rejection;
use bramble_core::deploy::Watch;
use bramble_core::model::{AppId, DeploymentId, LocalPaths, RevisionCause, State};
use bramble_master::propose::ProposeError;
use bramble_protocol::native::{
    LocalFiles, Needs, PlannedAction, ProjectPlan, ProjectSource, Pull, Recreate, UpRequest,
    UpResponse,
};
use bramble_protocol::timestamp;
use std::collections::BTreeSet;

impl Up<'_> {
    fn project_request(&self, plan: &mut Plan, sent: &Sent) -> Result<ProjectRequest, ApiError> {
        let UpRequest { project, options, supplied } = self.request;
        let mut request = ProjectRequest::of_plan(plan, &self.opened.identity, &self.cluster)
            .map_err(translation_error)?;
        for upload in &plan.resources.secrets {
            if let Source::Path(path) = &upload.source
                && let Some(bytes) = supplied.secrets.get(path)
            {
                request.secrets.insert(
                    upload.name.clone(),
                    Some(upload.value(bytes.clone()).map_err(translation_error)?),
                );
            }
        }
        for id in self.call.api().store.read(|state| request.unscheduled(state, &self.group)) {
            if options.remove_orphans {
                request.removed.push(id);
            } else {
                plan.notes.push(format!("{id} is not in the file and keeps its schedule. Remove it with --remove-orphans"));
            }
        }
        // A one-off run leaves a project that was edited in the web UI as it is.
        let keeps_edit = options.run && self.is_edited();
        if keeps_edit {
            request.secrets.values_mut().for_each(|value| *value = None);
        } else if self.checkout().is_some() {
            let local =
                LocalFiles { copied: sent.copied.clone(), ..self.cluster.storage.local.clone() };
            request.source = Some(ProjectSource { local, ..self.opened.source.clone() });
        }
        request.pending_files.clone_from(&sent.pending);
        request.options = ApplyOptions {
            partial: !project.services.is_empty(),
            has_local_files: self.checkout().is_some(),
            binds_paths: self.checkout().is_some() && !self.is_remote,
            unchecked: self.op.force,
            discard_edits: supplied.discards_edit,
            release_images: options.pull == Pull::Always,
            no_start: options.no_start,
            recreate: if keeps_edit { Recreate::None } else { options.recreate },
        };
        Ok(request)
    }

    pub(super) async fn deploy(
        mut self,
        mut plan: Plan,
        sent: Sent,
    ) -> Result<UpResponse, ApiError> {
        let (call, dry_run) = (self.call, self.op.dry_run);
        if self.request.options.protect {
            plan.protected.extend(plan.app_ids());
        }
        protect::complete_plan(call, &mut plan)?;
        let request = self.project_request(&mut plan, &sent)?;
        let group = self.group.clone();
        let deployment = Deployment {
            call,
            group: &group,
            request: &request,
            cause: RevisionCause::Files,
            restores: None,
            force: self.op.force,
            dry_run: true,
        };
        let identity = self.opened.identity.clone();
        let was_bound = self
            .cluster
            .record(&identity.group)
            .is_some_and(|spec| spec.local_paths == LocalPaths::Bind)
            || self.cluster.bound_paths(&identity.group).next().is_some();
        let volumes = Vec::from_iter(plan.resources.volumes.iter().filter_map(|(name, volume)| {
            let mut settings = volume.request(name, Some(&identity))?;
            settings.seed = sent.seeds.get(name).map(|(image, _)| image.clone());
            if was_bound && settings.seed.is_some() {
                settings.labels.insert(VOLUME_LABEL_WAS_BOUND.into(), "true".into());
            }
            Some((name, volume, settings))
        }));
        let is_on_only_node = self.options.own_node.is_some() && !self.cluster.has_several_nodes;
        let is_here = |path: &String| {
            !self.is_remote && (is_on_only_node || plan.resources.binds.contains_key(path))
        };
        let required = plan.resources.required_paths.iter().filter(|(path, _)| is_here(path));
        self.response.required_paths =
            required.map(|(path, key)| (path.clone(), key.clone())).collect();
        let has_local_checks =
            !plan.resources.binds.is_empty() || !self.response.required_paths.is_empty();
        let checks_paths = has_local_checks && !self.request.supplied.is_bound;
        let mut result = ProjectPlan::default();
        // Nothing is sent or created for a deployment that would be rejected.
        if dry_run || checks_paths || !sent.uploads.is_empty() || !volumes.is_empty() {
            result = deployment.run().await?;
        }
        let changed =
            result.changes.iter().filter(|change| change.action != PlannedAction::Unchanged);
        let changed = Vec::from_iter(changed.map(|change| AppId::new(&change.id)));
        let locks = call.api().store.read(|state| state.locked_by(&changed));
        if !dry_run && !locks.is_empty() && !deployment.overrides_locks() {
            return Err(ProposeError::Rejected(Rejection::Locked(locks)).into());
        }
        let binds = (checks_paths && !dry_run).then(|| self.binds(&plan, &result)).flatten();
        let uploads = if dry_run { Vec::new() } else { sent.uploads.clone() };
        if binds.is_some()
            || !uploads.is_empty()
            || (checks_paths && !self.response.required_paths.is_empty())
        {
            return self.ask(Needs { binds, uploads, ..Needs::default() });
        }
        let mut notes = plan.notes.clone();
        for (name, volume, settings) in volumes {
            notes.extend(
                volume
                    .from
                    .iter()
                    .map(|id| format!("the volume {name} takes over the data of {id}")),
            );
            if !dry_run {
                let seed_bytes = sent.seeds.get(name).map_or(0, |(_, bytes)| *bytes);
                if volumes::apply(call, name, volume.exists, settings, seed_bytes).await? {
                    self.response.conversions.push(name.clone());
                }
            } else if !volume.settings.is_empty() {
                let all = Vec::from_iter(
                    volume.settings.iter().map(|(key, value)| format!("{key}={value}")),
                );
                notes.push(format!(
                    "the deployment applies {} to the volume {name}",
                    all.join(", ")
                ));
            }
        }
        if dry_run {
            notes.extend(self.describe_local_paths(&plan).into_iter().chain(sent.describe()));
            notes.extend(
                request
                    .secrets
                    .keys()
                    .map(|name| format!("the deployment stores the secret {name}")),
            );
        } else {
            self.files().record_lists(&sent).await?;
            let has_resumed = |state: &State| {
                let mut own =
                    self.cluster.paused.iter().filter(|id| id.starts_with(&group.prefix()));
                own.any(|id| !state.paused_apps.contains(&AppId::new(id)))
            };
            if was_bound
                && self.options.local_paths == LocalPaths::Copy
                && call.api().store.read(has_resumed)
            {
                return Err(super::conversion::pause_has_ended());
            }
            result = Deployment { dry_run: false, ..deployment }.run().await?;
            notes.extend(
                request
                    .removed
                    .iter()
                    .filter(|id| !request.jobs.contains_key(*id))
                    .map(|id| format!("removing {id}, which is not in the file")),
            );
            let apps = BTreeSet::from_iter(plan.app_ids().into_iter().map(AppId::new));
            let deployment = &DeploymentId::new(&result.deployment_id);
            let version = timestamp::parse(&result.version).unwrap_or_default();
            let watch =
                Watch { deployment, version, apps: &apps, until: self.request.options.until };
            if self.response.conversions.is_empty() {
                self.response.progress = outcome::current(call, watch).0;
            }
            result.warnings.extend(volumes::problems_of(call, &apps));
        }
        if self.request.options.protect {
            // The client has shown the plan's warnings, and has yet to complete the volumes' settings.
            (plan.warnings, result.warnings) = Default::default();
        }
        result.notes.splice(..0, notes);
        result.warnings.splice(..0, plan.warnings.into_iter().chain(sent.warnings));
        Ok(UpResponse { plan: result, ..self.response })
    }
}
