//! Finds the project that a request selects, and its services.

use super::{edit, group_of, schedules};
use crate::call::RequestContext;
use crate::error::ApiError;
use crate::native::{invalid, planning};
use bramble_compose::{
    Cluster, Identity, Naming, Project, Refusal, TranslateError, load_sent, load_stored,
};
use bramble_core::model::{AppId, AppRecord, GroupId, State, TaskState};
use bramble_protocol::native::{
    Checkout, FoundProject, FoundService, ProjectSelector, ProjectSource,
};
use std::collections::BTreeSet;
use std::sync::Arc;

/// Maximum size of the files and variables in a request. A source above 512 KiB is deployed, but not stored.
const SENT_BYTES_MAX: usize = 4 << 20;

/// A project's files, parsed.
pub(super) struct Opened {
    pub project: Arc<Project>,
    pub source: ProjectSource,
    pub identity: Identity,
}

pub(super) fn translation_error(error: TranslateError) -> ApiError {
    match error {
        TranslateError::Refused(_) => error.into(),
        _ if error.remedy() != <_>::default() => error.into(),
        _ => ApiError::Project(format!("translation failed: {error}")),
    }
}

fn name_of(selector: &ProjectSelector) -> Result<&str, ApiError> {
    selector.name.as_deref().ok_or_else(|| invalid("name", "a project needs a name or a checkout"))
}

/// Loads the files of the request, or else the stored ones.
pub(super) async fn open(
    call: &RequestContext,
    cluster: &Arc<Cluster>,
    selector: &ProjectSelector,
    force: bool,
) -> Result<Opened, ApiError> {
    let (cluster, ProjectSelector { name, services, .. }) = (cluster.clone(), selector.clone());
    let Some(Checkout { source, directory, directory_name, names_files, .. }) =
        selector.checkout.clone()
    else {
        let identity = Identity::named(name_of(selector)?, &cluster);
        let mut source = edit::stored(call, &group_of(&identity.group), None)?.source.ok_or_else(|| {
            ApiError::Project(format!(
                "the cluster has no source of a project named {}. Run the command in the project's directory",
                identity.name
            ))
        })?;
        if !selector.profiles.is_empty() {
            source.profiles.clone_from(&selector.profiles);
        }
        let load = move || {
            let project = Arc::new(load_stored(&source, &identity.name, &services)?);
            Ok(Opened { project, source, identity })
        };
        return planning::blocking(load).await?.map_err(translation_error);
    };
    if source.bytes() > SENT_BYTES_MAX {
        let limit = SENT_BYTES_MAX >> 20;
        return Err(invalid(
            "source",
            format!("the Compose files and variables exceed {limit} MiB. Split the project"),
        ));
    }
    let load = move || {
        let explicit = name.as_deref();
        let project = load_sent(&source, explicit, &directory_name, &services)?;
        let naming = Naming {
            explicit,
            directory: &directory,
            directory_name: &directory_name,
            names_files,
            force,
        };
        let identity = Identity::of_files(&project, naming, &cluster)?;
        Ok(Opened { project: Arc::new(project), source, identity })
    };
    planning::blocking(load).await?.map_err(translation_error)
}

/// The services that a command applies to.
pub(super) struct Selection {
    pub group: GroupId,
    pub identity: Identity,
    /// `None` if the project was selected by its name.
    pub project: Option<Arc<Project>>,
    /// Includes the services that are not deployed.
    pub ids: BTreeSet<AppId>,
    pub names_services: bool,
    /// The deployed services that the files lack.
    pub orphans: BTreeSet<AppId>,
    /// Whether the client has the files from which the project was last deployed.
    pub has_originals: bool,
}

pub(super) async fn select(
    call: &RequestContext,
    selector: &ProjectSelector,
) -> Result<Selection, ApiError> {
    let cluster = Arc::new(planning::cluster(call));
    // A named project takes precedence over a file that happens to be in the current directory.
    let recorded = selector
        .name
        .as_deref()
        .and_then(|name| cluster.record(&bramble_compose::project_id(name)));
    let checkout = selector.checkout.as_ref().filter(|checkout| {
        checkout.names_files
            || recorded.is_none_or(|spec| spec.directory.as_ref() == Some(&checkout.directory))
    });
    let (identity, project) = match checkout {
        Some(_) => {
            open(call, &cluster, selector, false).await.map(|it| (it.identity, Some(it.project)))?
        }
        None => (Identity::named(name_of(selector)?, &cluster), None),
    };
    let group = group_of(&identity.group);
    let id_of = |service: &str| AppId::new(identity.app_id(service));
    let deployed = call.api().store.read(|state| {
        let apps = state.apps_below(&group).map(|(id, _)| id.clone());
        BTreeSet::from_iter(apps.chain(schedules::services(state, &group)))
    });
    let recorded =
        cluster.record(&identity.group).into_iter().flat_map(|spec| spec.services.keys());
    let known: BTreeSet<AppId> = match &project {
        Some(project) => project.service_names().map(id_of).collect(),
        None => deployed.iter().chain(recorded).cloned().collect(),
    };
    if let Some(unknown) = selector.services.iter().find(|service| !known.contains(&id_of(service)))
    {
        return Err(translation_error(Refusal::UnknownService(unknown.clone()).into()));
    }
    let names_services = !selector.services.is_empty();
    let is_orphan = |id: &AppId| {
        let name = id.segments().next_back().unwrap_or_default();
        !names_services
            && !known.contains(id)
            && project.as_ref().is_some_and(|it| !it.is_inactive(name))
    };
    let has_paths = |(checkout, project): (&Checkout, &Arc<Project>)| {
        let exists = |path: &String| {
            path.starts_with('/')
                || checkout.source.local.paths.iter().any(|all| all.contains_key(path))
        };
        bramble_compose::mounted_paths(project, &identity.group)
            .is_ok_and(|paths| paths.iter().all(|(path, _)| exists(path)))
    };
    Ok(Selection {
        orphans: deployed.into_iter().filter(is_orphan).collect(),
        ids: if names_services {
            selector.services.iter().map(|it| id_of(it)).collect()
        } else {
            known
        },
        has_originals: !identity.has_moved(&cluster)
            && checkout.zip(project.as_ref()).is_some_and(has_paths),
        names_services,
        group,
        identity,
        project,
    })
}

pub(crate) async fn find(
    call: &RequestContext,
    selector: ProjectSelector,
) -> Result<FoundProject, ApiError> {
    let Selection { group, identity, ids, .. } = select(call, &selector).await?;
    Ok(call.api().store.read(|state| FoundProject {
        record: state.projects.get(&group).map(|record| super::view(state, &group, record)),
        services: state
            .apps_below(&group)
            .map(|(id, record)| service(state, record, ids.contains(id)))
            .collect(),
        group: identity.group,
        name: identity.name,
    }))
}

fn service(state: &State, record: &AppRecord, is_selected: bool) -> FoundService {
    let id = &record.app.id;
    let recorded = state.project_of(id).and_then(|project| project.spec.services.get(id));
    let tasks = state.instances_of(id).flat_map(|instance| &instance.task);
    let running =
        tasks.filter(|task| task.state == TaskState::Running && !state.is_unreachable(task));
    FoundService {
        id: id.clone(),
        name: recorded
            .map_or(id.segments().next_back().unwrap_or_default(), |service| &service.name)
            .into(),
        is_selected,
        instances: record.app.instances,
        is_idle: record.scaled_to_zero,
        has_constraints: !record.app.constraints.is_empty(),
        running: BTreeSet::from_iter(running.map(|task| task.id.to_string())).into_iter().collect(),
    }
}
