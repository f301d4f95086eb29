//! The checks that a project's deployment must pass before anything stops.

use super::apply::{Deployment, Outcome};
use super::name_of;
use crate::authorization;
use crate::error::ApiError;
use crate::native::invalid;
use crate::native::plan::change;
use bramble_compose::{IMAGE_VOLUME_MIB, Refusal, project_id};
use bramble_core::command::{ProjectRejection, Rejection};
use bramble_core::model::{
    App, AppId, BYTES_PER_MIB, Offer, RevisionCause, State, project_of_image, secret_name,
};
use bramble_core::remedy::Operation;
use bramble_core::scheduler::{Unplaced, forecast_project, of_reachable_agents};
use bramble_master::propose::ProposeError;
use bramble_protocol::native::{PlannedAction, PlannedChange, ProjectPlan};
use bramble_protocol::secret::SECRET_BYTES_MAX;
use std::collections::BTreeSet;

const SPEC_BYTES_MAX: usize = 64 << 10;
const NODES_EXPLAINED_MAX: usize = 3;

/// Checks that a request stays within its project.
pub(super) fn request(
    Deployment { call, group, request, .. }: Deployment<'_>,
) -> Result<(), ApiError> {
    let spec = &request.spec;
    let prefix = group.prefix();
    let is_named_so = spec
        .services
        .iter()
        .all(|(id, service)| id.as_str() == format!("{prefix}{}", project_id(&service.name)));
    if project_id(&spec.name) != name_of(group) || !is_named_so {
        return Err(invalid("spec", format!("the names must be those of {group} and its apps")));
    }
    if serde_json::to_vec(spec).unwrap_or_default().len() > SPEC_BYTES_MAX {
        return Err(invalid("spec", format!("must have at most {SPEC_BYTES_MAX} bytes")));
    }
    let ids = request.apps.iter().map(|app| app.id());
    if let Some(id) = ids
        .chain(request.removed.iter().map(AppId::as_str))
        .find(|id| id.strip_prefix(&prefix).is_none_or(|name| name.contains('/')))
    {
        return Err(invalid("apps", format!("{id:?} is not directly in the group {group}")));
    }
    let is_digest = |text: &String| {
        text.split_once(':').is_some_and(|(algorithm, hex)| {
            matches!((algorithm, hex.len()), ("sha256", 64) | ("sha512", 128))
                && hex.bytes().all(|byte| byte.is_ascii_hexdigit())
        })
    };
    if !request.digests.values().all(is_digest) {
        return Err(invalid("digests", "expected sha256: and 64 hexadecimal digits"));
    }
    for (name, value) in &request.secrets {
        if secret_name(name) != Some(name) || !name.starts_with(&prefix[1..]) {
            return Err(invalid("secrets", format!("{name:?} is not a valid name in {group}")));
        }
        if value.as_ref().is_some_and(|value| !(1..=SECRET_BYTES_MAX).contains(&value.len())) {
            return Err(invalid(
                "secrets",
                format!("{name} must have 1 to {SECRET_BYTES_MAX} bytes"),
            ));
        }
        authorization::permit_name(call, name)?;
    }
    Ok(())
}

pub(super) fn basis(deployment: Deployment<'_>, current: &str) -> Result<(), ProposeError> {
    (deployment.request.basis == current)
        .then_some(())
        .ok_or(Rejection::from(ProjectRejection::Stale).into())
}

/// Describes the effects of a deployment.
///
/// # Errors
/// The deployment would stop a service that could not start again, or would lose its data.
pub(super) fn plan(
    deployment: Deployment<'_>,
    state: &State,
    offers: Vec<Offer>,
    outcome: &Outcome,
) -> Result<ProjectPlan, ApiError> {
    let request = deployment.request;
    let changes = outcome.iter().filter_map(|(id, app)| change(state, id, app.as_deref()));
    let mut plan = ProjectPlan {
        changes: changes.collect(),
        home: request.spec.home.clone(),
        ..ProjectPlan::default()
    };
    let mut dangers = place(deployment, state, offers, outcome, &mut plan);
    for app in outcome.values().flatten() {
        if let Some(what) = missing_files(deployment, state, app) {
            return Err(ApiError::Project(Refusal::NeedsDirectory(what).to_string()));
        }
        dangers.extend(uncovered_data(state, app));
        let restarts = |change: &PlannedChange| {
            change.id == app.id.as_str() && change.action == PlannedAction::Restart
        };
        if plan.changes.iter().any(restarts) {
            dangers.extend(missing_secret(deployment, state, app));
        }
        let is_held = |image: String| {
            state
                .pulled_digest(&image)
                .is_some_and(|tagged| state.held_digest(&app.id, &image, tagged).is_some())
        };
        if !request.options.release_images
            && deployment.restores.is_none()
            && app.tagged_images().any(is_held)
        {
            let update = Operation::UpdateApp { app: app.id.to_string() };
            plan.notes.push(format!("{} keeps the image to which it was rolled back. `{update}` tries the newer one again", app.id));
        }
    }
    if !state.projects.contains_key(deployment.group)
        && state.services_of(deployment.group).next().is_none()
    {
        let mounts = outcome.values().flatten().flat_map(|app| app.named_mounts());
        let volumes = mounts.filter_map(|mount| Some(state.volume_named(mount.name)?.1));

        let inherited = volumes.filter(|volume| {
            volume.state.is_provisioned()
                && volume.labels.contains_key(bramble_core::model::LABEL_PROJECT)
        });
        let names = BTreeSet::from_iter(inherited.map(|volume| &volume.name));
        plan.warnings.extend(names.into_iter().map(|name| {
            format!("the volume {name} has the data of an earlier project, which this one continues with")
        }));
    }
    if !dangers.is_empty() && !request.options.unchecked {
        let advice = if deployment.cause == RevisionCause::Browser {
            ""
        } else {
            ". To deploy anyway, add --force"
        };
        return Err(ApiError::Project(format!(
            "{}. Nothing was changed{advice}",
            dangers.join(". ")
        )));
    }
    plan.warnings.extend(dangers);
    Ok(plan)
}

/// Adds the nodes to a plan. Returns the services that do not fit, if running ones would stop for them.
fn place(
    deployment: Deployment<'_>,
    state: &State,
    offers: Vec<Offer>,
    outcome: &Outcome,
    plan: &mut ProjectPlan,
) -> Vec<String> {
    let offers = of_reachable_agents(state, offers);
    // A new leader does not have all offers yet.
    let is_certain = offers.len() >= state.agents.values().filter(|agent| agent.reachable).count();
    let running = |id: &AppId| {
        Vec::from_iter(
            state
                .instances_of(id)
                .filter_map(|instance| Some(instance.task.as_ref()?.agent_id.clone())),
        )
    };
    let gets_new_tasks = |change: &PlannedChange| {
        change.action == PlannedAction::Restart
            || change.instances_before == 0
            || change.fields.iter().any(|field| field == "mem" || field == "cpus")
    };
    let started = Vec::from_iter(
        plan.changes
            .iter()
            .filter(|change| gets_new_tasks(change))
            .filter_map(|change| outcome.get(&AppId::new(&change.id))?.as_deref()),
    );
    let removed = Vec::from_iter(&deployment.request.removed);
    let placement = forecast_project(state, offers, &deployment.request.spec, &started, &removed);
    let removes_tasks = removed.iter().any(|id| !running(id).is_empty());
    let mut dangers = Vec::new();
    for change in &mut plan.changes {
        let id = AppId::new(&change.id);
        let prefix = bramble_core::model::InstanceId::prefix(&id);
        let placed = Vec::from_iter(
            placement
                .decisions
                .iter()
                .filter(|decision| decision.instance_id.as_str().starts_with(&prefix))
                .map(|decision| decision.agent_id.clone()),
        );
        let before = running(&id);
        let agents = if gets_new_tasks(change) && change.action != PlannedAction::Update {
            &placed
        } else {
            &before
        };
        change.nodes = BTreeSet::from_iter(agents.iter().map(|agent| state.agent_name(agent)))
            .into_iter()
            .collect();
        let Some(unplaced) =
            placement.refused.iter().find(|unplaced| is_certain && unplaced.app_id == id)
        else {
            continue;
        };
        let loses_tasks = placed.len() < before.len() || (placed.is_empty() && removes_tasks);
        if loses_tasks {
            dangers.push(explain(state, unplaced))
        } else {
            plan.warnings.push(explain(state, unplaced))
        }
    }
    dangers
}

fn explain(state: &State, unplaced: &Unplaced) -> String {
    let mut nodes = Vec::from_iter(&unplaced.per_agent);
    nodes.sort_by_key(|(_, reasons)| reasons.len());
    let lines = nodes.iter().take(NODES_EXPLAINED_MAX).filter_map(|(agent, reasons)| {
        let reason = reasons.first()?;
        Some(format!("; {}: {} ({})", state.agent_name(agent), reason.describe(), reason.remedy()))
    });
    format!("{} fits on no reachable node{}", unplaced.app_id, String::from_iter(lines))
}

/// Finds a path or an image of an app that only the project's directory can provide.
fn missing_files(deployment: Deployment<'_>, state: &State, app: &App) -> Option<String> {
    let services = || state.services_of(deployment.group);
    let recorded =
        |path: &str| state.projects.get(deployment.group)?.bound_paths.get(path).copied();
    let unbound = app
        .bound_paths()
        .filter(|path| recorded(path).is_none())
        .find(|path| !services().flat_map(App::bound_paths).any(|own| own == *path));
    let widened = app
        .written_bound_paths()
        .filter(|path| recorded(path) != Some(true))
        .find(|path| !services().flat_map(App::written_bound_paths).any(|own| own == *path));
    let is_gone = |image: String| {
        project_of_image(&image).is_some() && !state.image_names.contains_key(&image)
    };
    let options = &deployment.request.options;
    match unbound.or(widened) {
        Some(path) if !options.binds_paths => Some(format!("root's permission to mount {path}")),
        _ => (!options.has_local_files && app.images().any(is_gone))
            .then(|| format!("a file or an image of {}", app.id)),
    }
}

/// Finds a secret for which a running service would stop and then wait.
fn missing_secret(deployment: Deployment<'_>, state: &State, app: &App) -> Option<String> {
    let exists = |name: &String| {
        state.secrets.contains_key(name) || deployment.request.secrets.contains_key(name)
    };
    let name =
        app.task_secrets().into_iter().map(|secret| secret.source).find(|name| !exists(name))?;
    is_running(state, app).then(|| {
        format!("{} would stop and wait for {name}. Add that file or secret first", app.id)
    })
}

fn is_running(state: &State, app: &App) -> bool {
    state
        .instances_of(&app.id)
        .flat_map(|instance| &instance.task)
        .any(|task| task.started_at.is_some())
}

/// A service that started without its image's volume has that data in its container.
fn uncovered_data(state: &State, app: &App) -> Option<String> {
    let old = &state.apps.get(&app.id)?.app;
    let has_same_image =
        state.pinned_image(old).is_some_and(|image| state.pinned_image(app) == Some(image));
    let mounts = |app: &App| app.container.as_ref().map_or(0, |container| container.volumes.len());
    let only_adds =
        mounts(app) > mounts(old) && app.docker_parameters().tmpfs == old.docker_parameters().tmpfs;
    let (path, _) = app.local_volumes().find(|(path, bytes)| {
        *bytes == IMAGE_VOLUME_MIB * BYTES_PER_MIB
            && old.local_volumes().all(|(own, _)| own != *path)
    })?;
    (is_running(state, app) && has_same_image && only_adds && old.policy().has_docker_lifecycle()).then(|| {
        let name = app.id.as_str().trim_start_matches('/');
        let save = Operation::CopyOut { app: name.into(), path: path.to_string() };
        format!("{name} runs without its image's volume at {path}, so its files there would be lost. Save them with `{save}`")
    })
}
