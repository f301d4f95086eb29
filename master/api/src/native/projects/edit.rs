//! Serves a project's source, and deploys an edited one.

use super::apply::Deployment;
use super::contents::Contents;
use super::request::ProjectRequest;
use super::{checks, group_of};
use crate::authorization;
use crate::call::RequestContext;
use crate::error::ApiError;
use crate::native::{invalid, planning, volumes};
use bramble_compose::{
    Cluster, Identity, Input, Options, PathUse, Project, Request, TranslateError, load_stored,
    mounted_paths, plan, position, source_path,
};
use bramble_core::command::Rejection;
use bramble_core::model::{AppId, GroupId, LocalPaths, RevisionCause, docker_project_name};
use bramble_master::propose::ProposeError;
use bramble_protocol::native::ProjectPlan;
use bramble_protocol::native::{ProjectSource, SOURCE_BYTES_MAX, SourceEdit, StoredSource};
use bramble_protocol::operations as op;
use std::sync::Arc;

const COMPOSE_FILE: &str = "compose.yaml";
const NAME_BYTES_MAX: usize = 63;

pub(crate) fn source(
    call: &RequestContext,
    op: &op::GetProjectSource,
) -> Result<StoredSource, ApiError> {
    stored(call, &group_of(&op.project), op.revision)
}

pub(super) fn stored(
    call: &RequestContext,
    group: &GroupId,
    number: Option<u64>,
) -> Result<StoredSource, ApiError> {
    authorization::permit_name(call, group.as_str())?;
    let store = &call.api().store;
    let secrets = store
        .read(|state| Vec::from_iter(state.services_of(group).flat_map(|app| app.task_secrets())));
    secrets.iter().try_for_each(|secret| authorization::permit_name(call, &secret.source))?;
    let (record, basis) = store.read(|state| {
        (state.projects.get(group).cloned().unwrap_or_default(), state.project_basis(group))
    });
    let revision = number.map_or(record.revisions.last(), |number| record.revision(number));
    let mut source = Contents::load(call, group, revision)?.and_then(|contents| contents.source);
    source.iter_mut().for_each(|source| follow_binding(call, group, source));
    Ok(StoredSource { basis, source })
}

/// A restore may have given the bound paths to a node with another name.
pub(super) fn follow_binding(call: &RequestContext, group: &GroupId, source: &mut ProjectSource) {
    let store = &call.api().store;
    let record = store.read(|state| state.projects.get(group).cloned().unwrap_or_default());
    let bound = store.read(|state| {
        state
            .services_of(group)
            .find(|app| app.bound_paths().next().is_some())?
            .constraints
            .first()?
            .value
            .clone()
    });
    if let Some(binding) = &mut source.local.binding {
        let pins = record.spec.services.values().flat_map(|service| &service.pin);
        let pin =
            pins.max_by_key(|pin| (**pin == binding.node, record.spec.home.as_ref() == Some(pin)));
        if let Some(node) = bound.as_ref().or(pin) {
            binding.node.clone_from(node);
        }
    }
}

pub(crate) async fn edit(
    call: &RequestContext,
    op: op::EditProject,
    edit: SourceEdit,
) -> Result<ProjectPlan, ApiError> {
    let group = &group_of(&op.project);
    let mut cluster = planning::cluster(call);
    let current = stored(call, group, None)?;
    check_name(&op.project, &edit, &current)?;
    let earlier = current
        .source
        .unwrap_or(ProjectSource { compose_files: vec![COMPOSE_FILE.into()], ..<_>::default() });
    let files = edit
        .files
        .into_iter()
        .map(|(name, text)| (source_path(name.trim()).into(), text))
        .collect();
    let mut source = ProjectSource { files, variables: edit.variables, ..earlier.clone() };
    check_files(&source, &earlier)?;
    let identity = Identity::named(&op.project, &cluster);
    let load = {
        let source = source.clone();
        let name = identity.name.clone();
        let earlier = earlier.clone();
        move || {
            let project = load_stored(&source, &name, &[])?;
            // A file that the CLI has deployed with an unknown key stays editable.
            let earlier = load_stored(&earlier, &name, &[]).ok();
            match project.validate() {
                Err(error) if earlier.as_ref().is_none_or(|earlier| earlier.validate().is_ok()) => {
                    Err(error)
                }
                _ => Ok((
                    project,
                    earlier.map(|earlier| earlier.unknown_keys().to_vec()).unwrap_or_default(),
                )),
            }
        }
    };
    let (project, deployed_keys) =
        planning::blocking(load).await?.map_err(|error| located(error, &source))?;
    let notes = adopt_edited_files(&project, &mut source, &earlier)
        .map_err(|error| located(error, &source))?;
    cluster.use_stored(&source);
    cluster.removes_orphans = true;
    let local_paths = identity
        .local_paths(&cluster, None, LocalPaths::Copy)
        .map_err(|refusal| located(refusal.into(), &source))?;
    let planner = {
        let identity = identity.clone();
        let options = Options { local_paths, deployed_keys, ..Options::default() };
        move |cluster: &Cluster| {
            plan(
                Request {
                    input: Input::Compose { project: &project, name: &identity.name },
                    identity: Some(&identity),
                    options: &options,
                },
                cluster,
            )
        }
    };
    let mut cluster = Arc::new(cluster);
    let mut planned = planning::complete(call, &mut cluster, op.dry_run, planner, |error| {
        located(error, &source)
    })
    .await?;
    super::protect::complete_plan(call, &mut planned)?;
    let mut request = ProjectRequest::of_plan(&planned, &identity, &cluster)
        .map_err(|error| located(error, &source))?;
    request.removed.extend(call.api().store.read(|state| request.unscheduled(state, group)));
    let request = &ProjectRequest { basis: edit.basis, source: Some(source.clone()), ..request };
    let deployment = Deployment {
        call,
        group,
        request,
        cause: RevisionCause::Browser,
        restores: None,
        force: op.force,
        dry_run: true,
    };
    checks::basis(deployment, &current.basis)?;
    let mut plan = deployment.run().await.map_err(|error| of_service(error, request, &source))?;
    if !op.dry_run {
        for (name, volume) in &planned.resources.volumes {
            if let Some(settings) = volume.request(name, Some(&identity)) {
                volumes::apply(call, name, volume.exists, settings, 0).await?;
            }
        }
        plan = Deployment { dry_run: false, ..deployment }.run().await?;
    }
    plan.notes.extend(planned.notes);
    plan.warnings.extend(planned.warnings.into_iter().chain(notes));
    Ok(plan)
}

fn check_name(name: &str, edit: &SourceEdit, current: &StoredSource) -> Result<(), ApiError> {
    if !edit.basis.is_empty() {
        Ok(())
    } else if docker_project_name(name) != name || name.len() > NAME_BYTES_MAX {
        Err(invalid(
            "name",
            format!(
                "use at most {NAME_BYTES_MAX} lowercase letters, digits, hyphens and underscores, and start with a letter or a digit"
            ),
        ))
    } else if current.basis.is_empty() {
        Ok(())
    } else {
        Err(invalid(
            "name",
            format!("{name} already exists. Edit it on its own page, or choose another name"),
        ))
    }
}

fn check_files(source: &ProjectSource, earlier: &ProjectSource) -> Result<(), ApiError> {
    let is_inside = |name: &str| {
        name.split('/').all(|part| !matches!(part, "" | "." | ".." | "~"))
            && !name.contains(|c: char| c.is_control() || "\\:".contains(c))
    };
    if let Some(name) =
        source.files.keys().find(|name| !earlier.files.contains_key(*name) && !is_inside(name))
    {
        return Err(invalid(
            "files",
            format!("{name:?} must be a path within the project, such as conf/app.ini"),
        ));
    }
    if source.is_too_large() {
        return Err(invalid(
            "files",
            format!(
                "the files and variables exceed {} KiB. Deploy the project from its directory",
                SOURCE_BYTES_MAX >> 10
            ),
        ));
    }
    Ok(())
}

/// Lets an edited file take the place of the one that was sent. Returns a warning for each edited file that a
/// service gets from elsewhere.
fn adopt_edited_files(
    project: &Project,
    source: &mut ProjectSource,
    earlier: &ProjectSource,
) -> Result<Vec<String>, TranslateError> {
    let mut warnings = Vec::new();
    let local = &mut source.local;
    let edited = Vec::from_iter(
        source
            .files
            .iter()
            .filter(|(name, text)| earlier.files.get(*name) != Some(text))
            .map(|(name, _)| name),
    );
    for (path, _) in
        mounted_paths(project, "")?.into_iter().filter(|(_, usage)| *usage != PathUse::Secret)
    {
        let Some(name) =
            edited.iter().find(|name| std::path::Path::new(name).starts_with(source_path(&path)))
        else {
            continue;
        };
        let is_bound = local.binding.iter().any(|binding| binding.paths.contains_key(&path));
        let paths = local.paths.get_or_insert_default();
        if *name == source_path(&path) && local.sent.remove(&path).is_some() {
            paths.remove(&path);
            local.file_access.remove(&path);
        } else if is_bound || paths.contains_key(&path) {
            warnings.push(format!("the services do not get this {name}, because {path} comes from the project's directory"));
        }
    }
    Ok(warnings)
}

/// The path of an error at a known line is `/files/NAME:LINE`.
fn located(error: TranslateError, source: &ProjectSource) -> ApiError {
    match position(&error, source) {
        Some((file, line)) => invalid(&format!("files/{file}:{line}"), error.to_string()),
        None => error.into(),
    }
}

/// Moves an error in a translated definition to its service.
fn of_service(error: ApiError, request: &ProjectRequest, source: &ProjectSource) -> ApiError {
    if let ApiError::Propose(ProposeError::Rejected(Rejection::PathTaken(app, _))) = &error {
        return crate::native::invalid(
            "name",
            format!("the app {app} has this name. Choose another"),
        );
    }
    let (ApiError::NotValid { details } | ApiError::WrongType { details }) = &error else {
        return error;
    };
    let moved = details.first().and_then(|detail| {
        let (index, field) = detail.path.strip_prefix("/(")?.split_once(')')?;
        let service = request
            .spec
            .services
            .get(&AppId::new(request.apps.get(index.parse::<usize>().ok()?)?.id()))?;
        Some(TranslateError::At {
            place: format!("services.{} {}", service.name, field.trim_start_matches('/')),
            problem: detail.errors.join("; "),
        })
    });
    moved.map_or(error, |moved| located(moved, source))
}
