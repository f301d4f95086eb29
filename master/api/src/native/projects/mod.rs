//! The records of Compose projects (docs/internals/projects.md).

mod apply;
mod checks;
mod contents;
mod control;
mod edit;
pub(crate) mod images;
mod local_files;
mod pause;
mod protect;
mod request;
mod restorer;
mod rollback;
mod schedules;
mod selection;
mod up;

pub(crate) use control::control;
pub(crate) use edit::{edit, source};
pub(crate) use pause::pause;
pub(crate) use protect::{protect, uncopied_paths};
pub(crate) use restorer::restore_revisions;
pub(crate) use rollback::roll_back;
pub(crate) use selection::find;
pub(crate) use up::up;

use super::agents;
use crate::call::RequestContext;
use crate::change;
use crate::error::ApiError;
use bramble_compose::project_id;
use bramble_core::command::{Command, ProjectChange};
use bramble_core::model::ProjectSpec;
use bramble_core::model::{GroupId, ProjectRecord, Revision, State};
use bramble_core::state_machine::{inherited_defaults, local_paths_of};
use bramble_protocol::native::{ProjectPatch, ProjectView, Projects, RevisionView};
use bramble_protocol::timestamp;
use std::collections::BTreeSet;

/// Returns the group of the project in a request's path.
fn group_of(name: &str) -> GroupId {
    GroupId::new(format!("/{}", project_id(name)))
}

fn name_of(group: &GroupId) -> &str {
    group.as_str().trim_start_matches('/')
}

/// Returns whether the deployments in progress that affect a project affect nothing else. A command of the project
/// replaces those.
fn has_only_own_locks(state: &State, group: &GroupId) -> bool {
    let deployments = state.services_of(group).flat_map(|app| state.deployments_touching(&app.id));
    deployments
        .flat_map(|deployment| deployment.affected())
        .all(|id| id.as_str().starts_with(&group.prefix()))
}

fn view(state: &State, id: &GroupId, record: &ProjectRecord) -> ProjectView {
    let revision = |revision: &Revision| RevisionView {
        number: revision.number,
        at: timestamp::format(revision.at),
        cause: revision.cause,
        user: state.user_of(id, revision).cloned(),
        edited: revision.is_edited,
        rolled_back: revision.is_undone,
    };
    ProjectView {
        spec: ProjectSpec {
            local_paths: local_paths_of(state, id, &record.spec),
            ..record.spec.clone()
        },
        revisions: record.revisions.iter().map(revision).collect(),
        failure: state.last_failure_of(id).map(ToString::to_string),
    }
}

pub(super) fn views(state: &State) -> Projects {
    let projects =
        state.projects.iter().map(|(id, record)| (name_of(id).into(), view(state, id, record)));
    let parents = state
        .apps
        .keys()
        .filter(|id| id.segments().count() == 2)
        .filter_map(|id| GroupId::parent_of(id.as_str()));
    let groups = BTreeSet::from_iter(parents.chain(state.projects.keys().cloned()));
    let inherited =
        state.apps.iter().map(|(id, record)| (id.to_string(), inherited_defaults(state, record)));
    Projects {
        supported: true,
        is_upgrading: !state.supports(bramble_core::level::Gate::ProjectOperations),
        middlewares: state.middlewares.keys().cloned().collect(),
        inherited: inherited.filter(|(_, defaults)| !defaults.is_empty()).collect(),
        projects: projects.collect(),
        bases: groups.iter().map(|id| (name_of(id).into(), state.project_basis(id))).collect(),
    }
}

pub(crate) fn list(call: &RequestContext) -> Projects {
    call.api().store.read(views)
}

pub(crate) async fn patch(
    call: &RequestContext,
    name: &str,
    patch: ProjectPatch,
) -> Result<(), ApiError> {
    let change = match patch {
        ProjectPatch::Move { home, unpin } => ProjectChange::Move {
            home: call
                .api()
                .store
                .read(|state| agents::find(state, &home).map(|agent| agent.name.clone()))?,
            unpin,
        },
        ProjectPatch::ReleaseImages(apps) => ProjectChange::ReleaseImages(apps),
        ProjectPatch::Unbind {} => ProjectChange::Unbind,
    };
    commit(call, name, change).await
}

pub(crate) async fn remove(call: &RequestContext, name: &str) -> Result<(), ApiError> {
    commit(call, name, ProjectChange::Remove).await?;
    let unused = call.api().store.read(|state| {
        Vec::from_iter(state.unused_images_of(&group_of(name), false).into_iter().cloned())
    });
    if let Err(error) = call.api().leader()?.remove_images(unused).await {
        tracing::warn!(%error, "failed to remove the files of a project");
    }
    Ok(())
}

async fn commit(call: &RequestContext, name: &str, change: ProjectChange) -> Result<(), ApiError> {
    change::commit(call, Command::ChangeProject { id: group_of(name), change }).await?;
    Ok(())
}
