//! Guards the change of a project from bound paths to copies, after which a write to an old path would be lost.

use super::Up;
use crate::change;
use crate::error::ApiError;
use crate::native::projects::local_files::VOLUME_LABEL_WAS_BOUND;
use bramble_compose::Plan;
use bramble_core::command::{Command, VolumeChange};
use bramble_core::model::{App, AppId, LocalPaths, State, VolumeId};
use std::path::Path;

impl Up<'_> {
    fn converts(&self) -> bool {
        let record = self.cluster.record(&self.opened.identity.group);
        record.is_some_and(|spec| spec.local_paths == LocalPaths::Bind)
            && self.options.local_paths == LocalPaths::Copy
    }

    /// Removes the volumes of an interrupted conversion. The services have written to their paths since.
    pub(super) async fn remove_stale_copies(&self) -> Result<bool, ApiError> {
        if !self.converts() {
            return Ok(false);
        }
        let stale: Vec<VolumeId> = self.call.api().store.read(|state| {
            let own =
                state.volumes.iter().filter(|(_, volume)| volume.scope == self.group.as_str());
            let copies =
                own.filter(|(_, volume)| volume.labels.contains_key(VOLUME_LABEL_WAS_BOUND));
            copies.map(|(id, _)| id.clone()).collect()
        });
        for id in &stale {
            let removal = VolumeChange::Remove { id: id.clone(), force: false };
            change::commit(self.call, Command::ChangeVolume(removal)).await?;
        }
        Ok(!stale.is_empty())
    }

    /// Refuses a conversion that would leave anything on the old paths, and a run on paths that are being copied.
    pub(super) fn check_conversion(&self, plan: &Plan) -> Result<(), ApiError> {
        let is_paused = self.cluster.paused.iter().any(|id| id.starts_with(&self.group.prefix()));
        let problem = if self.converts() {
            let state = &self.call.api().store;
            plan.nested_paths.clone().or_else(|| state.read(|state| self.user_left(state, plan)))
        } else {
            (self.request.options.run && is_paused && !plan.resources.binds.is_empty())
                .then(|| "the project is paused while its paths are copied. Try again later".into())
        };
        problem.map_or(Ok(()), |problem| {
            Err(ApiError::Project(format!("{problem}. Nothing was changed")))
        })
    }

    /// Describes a service or a task that would keep using a bound path.
    fn user_left(&self, state: &State, plan: &Plan) -> Option<String> {
        let jobs = state.scheduled_services(&self.group);
        let jobs = jobs.filter_map(|it| Some((it.job.name.service()?, &*it.job.app)));
        let services = state.services_of(&self.group).map(|app| (app.id.clone(), app));
        let members: Vec<(AppId, &App)> = services.chain(jobs).collect();
        let planned = plan.app_ids();
        for (id, app) in &members {
            let is_replaced = planned.contains(&id.to_string())
                || plan.jobs.contains_key(id)
                || plan.removed.contains(id);
            if let Some(path) = app.bound_paths().next()
                && !is_replaced
            {
                return Some(format!(
                    "{id} binds {path}, but is not among the selected services. Include it, as with --profile, \
                     or remove it"
                ));
            }
        }
        let copied = || self.checkout().into_iter().flat_map(|it| it.absolute_paths.values());
        let is_copied = |path: &&str| copied().any(|own| Path::new(path).starts_with(own));
        let placed = state.instances.values().filter(|instance| instance.task.is_some());
        let is_paused = |app: &App| {
            self.request.options.protect && members.iter().any(|(_, member)| member.id == app.id)
        };
        placed.filter_map(|it| state.app_of(it)).filter(|app| !is_paused(app)).find_map(|app| {
            let path = app.written_bound_paths().find(is_copied)?;
            Some(format!("a task of {} writes to {path}. Stop it, or wait until it ends", app.id))
        })
    }
}

pub(super) fn pause_has_ended() -> ApiError {
    ApiError::Project(
        "the services started again during the copy. Nothing was changed. Repeat the command"
            .into(),
    )
}
