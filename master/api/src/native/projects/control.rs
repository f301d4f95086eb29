//! Starts, restarts, stops and removes services. One command records the desired state, and the leader does the rest.

use super::selection::{Selection, select};
use super::{name_of, schedules};
use crate::call::RequestContext;
use crate::error::ApiError;
use crate::native::{drain, invalid, planning};
use crate::{audit, authorization, change};
use bramble_core::command::{AppChange, Command, OperationStart, Rejection};
use bramble_core::level::Gate;
use bramble_core::model::{
    AppId, AppRecord, Cleanup, DeploymentId, DesiredState, GroupId, JobName, LABEL_PROJECT,
    LocalPaths, State, VOLUME_LABEL_LOCAL_PATH, VolumeRecord,
};
use bramble_core::remedy::Operation;
use bramble_master::propose::ProposeError;
use bramble_protocol::journal::Verb;
use bramble_protocol::native::{ControlAction, ControlRequest, ControlResponse, Target};
use bramble_protocol::operations as op;
use bramble_protocol::timestamp;
use std::collections::BTreeSet;

/// The apps and scheduled services of a request.
pub(super) struct Services {
    pub group: GroupId,
    pub ids: BTreeSet<AppId>,
    pub selection: Option<Selection>,
}

impl Services {
    pub async fn of(call: &RequestContext, target: Target) -> Result<Self, ApiError> {
        match target {
            Target::Project(selector) => {
                let selection = select(call, &selector).await?;
                authorization::permit_scope(call, selection.group.as_str())?;
                Ok(Self {
                    group: selection.group.clone(),
                    ids: selection.ids.clone(),
                    selection: Some(selection),
                })
            }
            Target::Apps(ids) => {
                ids.iter().try_for_each(|id| authorization::permit_scope(call, id.as_str()))?;
                let first = ids.first().ok_or_else(|| invalid("apps", "name at least one app"))?;
                let is_known =
                    |id: &&AppId| call.api().store.read(|state| state.apps.contains_key(*id));
                if let Some(unknown) = ids.iter().find(|id| !is_known(id)) {
                    return Err(ApiError::AppUnknown(unknown.clone()));
                }
                let contains_all =
                    |group: &GroupId| ids.iter().all(|id| id.as_str().starts_with(&group.prefix()));
                let ancestors =
                    GroupId::ancestors(first.as_str()).map(GroupId::new).filter(contains_all);
                let group = ancestors
                    .max_by_key(|group| group.as_str().len())
                    .unwrap_or_else(GroupId::root);
                Ok(Self { group, ids, selection: None })
            }
        }
    }

    pub fn records<'a>(&'a self, state: &'a State) -> impl Iterator<Item = &'a AppRecord> {
        self.ids.iter().filter_map(|id| state.apps.get(id))
    }
}

pub(crate) async fn control(
    call: &RequestContext,
    op: op::ControlServices,
    ControlRequest { target, action }: ControlRequest,
) -> Result<ControlResponse, ApiError> {
    let mut services = Services::of(call, target).await?;
    let store = &call.api().store;
    let mut response = ControlResponse { group: name_of(&services.group).into(), ..<_>::default() };
    let mut start = OperationStart::default();
    let _guard = call.shared.edit_locks.lock_all().await;
    let mut apps = Vec::new();
    match action {
        ControlAction::Start | ControlAction::Restart => {
            apps = starts(call, &services, action == ControlAction::Restart)?;
        }
        ControlAction::Stop => start.desired = DesiredState::Stopped,
        ControlAction::Down { volumes, remove_orphans } => {
            let orphans = services.selection.iter().flat_map(|it| it.orphans.clone());
            if remove_orphans {
                services.ids.extend(Vec::from_iter(orphans));
            } else {
                response.notes.extend(orphans.map(|id| {
                    format!("note: {id} is not in the file and keeps running. Remove it with --remove-orphans")
                }));
            }
            start.desired = DesiredState::Down(
                store.read(|state| cleanup(state, &services, volumes, &mut response))?,
            );
        }
    }
    let date = store.date();
    let has_operations = store.read(|state| {
        for record in services.ids.iter().filter_map(|id| state.jobs.get(&JobName::of_service(id)))
        {
            let disabled = action == ControlAction::Stop;
            match action {
                ControlAction::Down { .. } => start.removed_jobs.push(record.job.name.clone()),
                _ if record.job.disabled == disabled || record.job.name.service().is_none() => {}
                _ => start.jobs.push(schedules::switched(record, disabled, date)),
            }
        }
        response.apps = services.records(state).map(|record| record.app.id.clone()).collect();
        state.supports(Gate::ProjectOperations)
    });
    if action == ControlAction::Start
        && response.apps.is_empty()
        && store.read(|state| schedules::services(state, &services.group).is_empty())
    {
        let up = Operation::ProjectUp;
        return Err(ApiError::Project(format!(
            "project {} has nothing to start. Run `{up}`",
            response.group
        )));
    }
    start.services = if start.desired.is_up() {
        response.apps.iter().cloned().collect()
    } else {
        services.ids.clone()
    };
    if !has_operations {
        apps.extend(store.read(|state| unordered(state, &services, &start.desired))?);
    }
    let locks = store.read(|state| state.locked_by(&response.apps));
    let force = op.force
        || (services.selection.is_some()
            && store.read(|state| super::has_only_own_locks(state, &services.group)));
    if !force && !op.dry_run && !locks.is_empty() {
        return Err(ProposeError::Rejected(Rejection::Locked(locks)).into());
    }
    let id = DeploymentId::new(uuid::Uuid::new_v4().to_string());
    let command = Command::ChangeGroup {
        deployment_id: id.clone(),
        group: services.group,
        groups: Vec::new(),
        apps,
        force,
        replaces: None,
        project: None,
        operation: has_operations.then(|| Box::new(start)),
    };
    if op.dry_run {
        return authorization::permit(call, &command).map(|()| response);
    }
    let committed = change::commit(call, command).await?;
    match action {
        // The leader starts their deployments later.
        ControlAction::Stop if has_operations => {
            audit::record_services(call, Verb::Stopped, &response.apps)
        }
        ControlAction::Down { .. } if has_operations => {
            audit::record_services(call, Verb::Deleted, &response.apps)
        }
        _ => {}
    }
    response.deployment_id = id.to_string();
    response.version = timestamp::format(change::started(call.api(), id, &committed).version);
    Ok(response)
}

/// Fails if a container would stop and could not start again, or if another one has taken its port.
fn starts(
    call: &RequestContext,
    services: &Services,
    restarts: bool,
) -> Result<Vec<AppChange>, ApiError> {
    let (mut changes, mut started) = (Vec::new(), Vec::new());
    call.api().store.read(|state| {
        for record in services.records(state) {
            let (app, id) = (&record.app, record.app.id.clone());
            let is_container = app.policy().has_docker_lifecycle();
            if app.instances == 0 {
                started.extend(is_container.then(|| id.clone()));
                changes.push(AppChange::Reuse { id, version: app.version, instances: record.last_count() });
            } else if restarts && is_container && let Some(node) = drain::stranding_node(state, &id) {
                let undrain = Operation::Undrain { node: node.clone() };
                return Err(ApiError::Project(format!(
                    "{id} could not start again, because {node} is drained. Nothing was stopped. Run `{undrain}` first"
                )));
            } else if restarts {
                changes.push(AppChange::Restart(id));
            }
        }
        Ok(())
    })?;
    if !started.is_empty() {
        let all = planning::cluster(call).apps;
        let checked =
            started.iter().try_for_each(|id| bramble_compose::check_start(id.as_str(), &all));
        checked.map_err(|error| ApiError::Project(error.to_string()))?;
    }
    Ok(changes)
}

/// Returns the changes for a cluster whose masters cannot all complete an operation.
fn unordered(
    state: &State,
    services: &Services,
    desired: &DesiredState,
) -> Result<Vec<AppChange>, ApiError> {
    let apps = services.records(state).map(|record| &record.app);
    Ok(match desired {
        DesiredState::Up => Vec::new(),
        DesiredState::Stopped => apps
            .map(|app| AppChange::Reuse { id: app.id.clone(), version: app.version, instances: 0 })
            .collect(),
        DesiredState::Down(cleanup) if cleanup.deletes_data => {
            return Err(ApiError::UpgradeFirst("removals of a project's volumes"));
        }
        DesiredState::Down(_) => apps.map(|app| AppChange::Remove(app.id.clone())).collect(),
    })
}

fn cleanup(
    state: &State,
    services: &Services,
    deletes_data: bool,
    response: &mut ControlResponse,
) -> Result<Cleanup, ApiError> {
    let mut cleanup = Cleanup { deletes_data, ..Cleanup::default() };
    if deletes_data {
        let is_own = |volume: &&VolumeRecord| {
            volume.instance_of.as_ref().is_some_and(|id| services.ids.contains(id))
        };
        let anonymous = state.volumes.values().filter(is_own);
        response
            .notes
            .extend(anonymous.map(|volume| format!("deleting the volume {}", volume.name)));
    }
    let Some(selection) = &services.selection else { return Ok(cleanup) };
    let group = &services.group;
    let record = state.projects.get(group);
    let deployed =
        state.apps_below(group).map(|(id, _)| id.clone()).chain(schedules::services(state, group));
    cleanup.removes_group = BTreeSet::from_iter(deployed).is_subset(&services.ids);
    // The stored source needs the files and secrets for the next `up`, and they may be the only copies.
    cleanup.removes_copies =
        cleanup.removes_group && (record.is_none() || (deletes_data && selection.has_originals));
    response.unbinds = cleanup.removes_group;
    if let Some(spec) =
        record.map(|record| &record.spec).filter(|spec| spec.local_paths == LocalPaths::Bind)
    {
        response.bound_nodes = spec
            .services
            .values()
            .flat_map(|service| &service.pin)
            .chain(&spec.home)
            .cloned()
            .collect();
    }
    if !deletes_data {
        return Ok(cleanup);
    }
    let named_ids = Vec::from_iter(selection.ids.iter().map(AppId::to_string));
    let declared = selection.project.as_ref().map(|project| {
        bramble_compose::named_volumes(
            project,
            &selection.identity.name,
            selection.names_services.then_some(&named_ids),
        )
    });
    let declared = declared.transpose().map_err(super::selection::translation_error)?;
    let mut users = state.apps_by_volume();
    let is_own = |volume: &VolumeRecord| {
        volume.instance_of.is_none()
            && volume.scope == group.as_str()
            && volume.labels.contains_key(LABEL_PROJECT)
    };
    for (id, volume) in state.volumes.iter().filter(|(_, volume)| is_own(volume)) {
        let (name, users) = (&volume.name, users.remove(id).unwrap_or_default());
        let is_removed = |user: &AppId| {
            services.ids.contains(user)
                || services.ids.iter().any(|id| JobName::of_service(id).path() == *user)
        };
        let is_copy = volume.labels.contains_key(VOLUME_LABEL_LOCAL_PATH);
        let is_selected = match &declared {
            Some(names) if !is_copy => names.contains(name),
            _ => !selection.names_services || users.iter().any(|user| is_removed(user)),
        };
        response.notes.push(match users.iter().find(|user| !is_removed(user)) {
            _ if !is_selected => continue,
            Some(user) => format!("note: keeping the volume {name}, which {user} uses"),
            None if is_copy => format!(
                "note: keeping the volume {name}, which has the files of a local path. Delete it with `{}`",
                Operation::remove_volume(name)
            ),
            None => {
                cleanup.named_volumes.insert(id.clone());
                format!("deleting the volume {name}")
            }
        });
    }
    Ok(cleanup)
}
