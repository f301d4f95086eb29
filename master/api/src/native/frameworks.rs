//! `frameworks` and `roles`.

use super::agents::amounts;
use super::task_lookup::active_or_latest;
use crate::call::RequestContext;
use crate::change;
use crate::error::ApiError;
use crate::transport::body;
use axum::body::Body;
use bramble_core::command::{Command, FrameworkChange, FrameworkRejection};
use bramble_core::model::{
    BYTES_PER_MIB, Framework, FrameworkId, FrameworkTask, MesosState, ROLE_ANY, Resources,
    RoleSettings, State,
};
use bramble_core::sharing::{Holdings, WHOLE, dominant_share};
use bramble_master::frameworks::Connection;
use bramble_master::propose::ProposeError;
use bramble_protocol::mesos::call::is_role;
use bramble_protocol::native::{FrameworkTaskView, FrameworkView, Quota, RoleUpdate, RoleView};
use bramble_protocol::operations as op;
use std::collections::BTreeSet;

/// The range of a role's weight.
const WEIGHTS: std::ops::RangeInclusive<f64> = 0.001..=1000.0;

fn view(
    state: &State,
    (id, framework): (&FrameworkId, &Framework),
    connection: Option<&Connection>,
) -> FrameworkView {
    let (info, path) = (&framework.info, id.path());
    let containers = state.instances_of(&path).filter_map(|instance| instance.task.as_ref());
    FrameworkView {
        id: id.to_string(),
        name: info.name.clone(),
        roles: info.roles.iter().cloned().collect(),
        user: info.principal.clone(),
        connected: connection.is_some(),
        failover_timeout_seconds: info.failover_timeout_ms / 1000,
        used: amounts(
            &containers.fold(Resources::default(), |sum, container| sum.plus(&container.resources)),
        ),
        offered: amounts(&connection.map(|connection| connection.offered).unwrap_or_default()),
        active_tasks: framework.tasks.len() as u64,
        tasks: Vec::new(),
    }
}

pub(crate) fn views(call: &RequestContext) -> Vec<FrameworkView> {
    let Ok(master) = call.api().master() else { return Vec::new() };
    let connections = master.frameworks.connections();
    call.api().store.read(|state| {
        state
            .active_frameworks()
            .map(|entry| view(state, entry, connections.get(entry.0)))
            .collect()
    })
}

/// Resolves an id, or the name of exactly one active framework, or else of the last removed one.
fn find(state: &State, name: &str) -> Result<FrameworkId, ApiError> {
    let id = FrameworkId::new(name);
    let named = state.active_frameworks().filter(|entry| entry.1.info.name == name);
    let mut candidates: Vec<String> = named.map(|entry| entry.0.to_string()).collect();
    match candidates.len() {
        _ if state.frameworks.contains_key(&id) => Ok(id),
        0 => {
            let removed = state.frameworks.iter().filter(|entry| entry.1.info.name == name);
            let last = removed.max_by_key(|entry| entry.1.removed_at).map(|entry| entry.0.clone());
            last.ok_or(ProposeError::Rejected(FrameworkRejection::Unknown(id).into()).into())
        }
        1 => Ok(FrameworkId::new(candidates.remove(0))),
        _ => Err(ApiError::Ambiguous { name: name.into(), candidates, away: Vec::new() }),
    }
}

fn task_view(
    state: &State,
    framework: &Framework,
    (id, task): (&String, &FrameworkTask),
) -> FrameworkTaskView {
    FrameworkTaskView {
        id: id.clone(),
        framework: framework.info.name.clone(),
        name: task.name.clone(),
        state: task.status.state.as_str().into(),
        message: task.status.message.clone(),
        node: state.agent_name(&task.agent_id),
        container: task.container().to_string(),
        resources: amounts(&task.resources),
    }
}

/// Returns the active tasks. With an id in the query and no such task, returns the one that ended last.
fn selected_tasks(
    state: &State,
    id: Option<&str>,
    framework: Option<&str>,
) -> Result<Vec<(FrameworkId, FrameworkTaskView)>, ApiError> {
    let only = framework.map(|name| find(state, name)).transpose()?;
    let wanted = id.map(String::from);
    let frameworks =
        state.frameworks.iter().filter(|entry| only.as_ref().is_none_or(|only| only == entry.0));
    let tasks = frameworks.flat_map(|(id, framework)| {
        let named = wanted.as_ref().and_then(|wanted| Some((wanted, framework.any_task(wanted)?)));
        let selected = framework.tasks.iter().filter(|_| wanted.is_none()).chain(named);
        selected.map(move |task| (id, framework, task))
    });
    let tasks = active_or_latest(tasks, |(_, _, task)| task.1).into_iter();
    Ok(tasks.map(|(id, framework, task)| (id.clone(), task_view(state, framework, task))).collect())
}

pub(crate) fn tasks(
    call: &RequestContext,
    op: &op::ListFrameworkTasks,
) -> Result<Vec<FrameworkTaskView>, ApiError> {
    let tasks = call
        .api()
        .store
        .read(|state| selected_tasks(state, op.id.as_deref(), op.framework.as_deref()))?;
    Ok(Vec::from_iter(tasks.into_iter().map(|task| task.1)))
}

pub(crate) async fn kill(
    call: &RequestContext,
    op: &op::KillFrameworkTask,
) -> Result<FrameworkTaskView, ApiError> {
    let task_id = Some(op.id.as_str())
        .filter(|id| !id.is_empty())
        .ok_or_else(|| ApiError::Argument("id is required".into()))?;
    let mut tasks = call
        .api()
        .store
        .read(|state| selected_tasks(state, Some(task_id), op.framework.as_deref()))?;
    if tasks.len() > 1 {
        let ids = Vec::from_iter(tasks.iter().map(|task| task.0.as_str())).join(", ");
        return Err(ApiError::Argument(format!(
            "several frameworks have a task {task_id}. Name one of them: {ids}"
        )));
    }
    let (id, task) = tasks.pop().ok_or_else(|| ApiError::TaskUnknown(task_id.into()))?;
    if MesosState::parse(&task.state).is_some_and(MesosState::is_terminal) {
        return Err(ApiError::NotRunning(task.id));
    }
    change::commit(
        call,
        Command::ChangeFramework { id, change: FrameworkChange::Kill { task_id: task_id.into() } },
    )
    .await?;
    Ok(task)
}

pub(crate) fn get(call: &RequestContext, name: &str) -> Result<FrameworkView, ApiError> {
    let connections = call.api().master()?.frameworks.connections();
    call.api().store.read(|state| {
        let (id, framework) =
            state.frameworks.get_key_value(&find(state, name)?).ok_or(ApiError::NoRoute)?;
        let task = |task| task_view(state, framework, task);
        let completed = framework.completed.iter().rev().map(|entry| (&entry.0, &entry.1));
        let tasks = framework.tasks.iter().chain(completed).map(task).collect();
        Ok(FrameworkView { tasks, ..view(state, (id, framework), connections.get(id)) })
    })
}

pub(crate) async fn remove(call: &RequestContext, name: &str) -> Result<FrameworkView, ApiError> {
    let (id, response) = (call.api().store.read(|state| find(state, name))?, get(call, name)?);
    change::commit(call, Command::ChangeFramework { id, change: FrameworkChange::Remove }).await?;
    Ok(response)
}

/// Returns the roles that have settings, tasks or frameworks.
pub(crate) fn role_views(state: &State) -> Vec<RoleView> {
    let holdings = Holdings::of(state);
    let subscribed = state.active_frameworks().flat_map(|entry| &entry.1.info.roles);
    let names =
        state.roles.keys().chain(holdings.by_client.keys().map(|entry| &entry.1)).chain(subscribed);
    let names: BTreeSet<&str> = names.map(String::as_str).chain([ROLE_ANY]).collect();
    names.into_iter().map(|name| role_view(state, &holdings, name)).collect()
}

fn role_view(state: &State, holdings: &Holdings, name: &str) -> RoleView {
    let (RoleSettings { weight_milli, quota, host_paths }, used) =
        (state.role(name), holdings.of_role(name));
    let limit = |amount: u64, unit: u64| (amount != u64::MAX).then(|| amount as f64 / unit as f64);
    let frameworks = state.active_frameworks().filter(|entry| entry.1.info.roles.contains(name));
    RoleView {
        name: name.into(),
        weight: f64::from(weight_milli) / 1000.0,
        quota: Quota {
            cpus: limit(quota.cpus_milli, 1000),
            mem: limit(quota.mem_bytes, BYTES_PER_MIB),
            disk: limit(quota.disk_bytes, BYTES_PER_MIB),
            gpus: Some(quota.gpus).filter(|gpus| *gpus != u32::MAX),
        },
        used: amounts(&used),
        mounts: host_paths
            .into_iter()
            .map(|(path, is_read_only)| path + if is_read_only { ":ro" } else { "" })
            .collect(),
        dominant_share: dominant_share(&used, &holdings.total) as f64 / WHOLE as f64,
        frameworks: frameworks.map(|entry| entry.0.to_string()).collect(),
    }
}

pub(crate) async fn put_role(
    call: &RequestContext,
    name: &str,
    body: Body,
) -> Result<RoleView, ApiError> {
    let update = serde_json::from_value(body::any_json(&call.headers, body).await?);
    let RoleUpdate { weight, quota, mounts } =
        update.map_err(|error| ApiError::Argument(error.to_string()))?;
    let refuse = |message: &str| ApiError::Argument(message.into());
    if !is_role(name) {
        return Err(refuse(
            "invalid role name: it must have no spaces, and no segment may start with '-' or be \
             '.' or '..'",
        ));
    }
    let weight = Some(weight.unwrap_or(1.0)).filter(|weight| WEIGHTS.contains(weight));
    let weight = weight.ok_or_else(|| refuse("weight must be from 0.001 to 1000"))?;
    let limit = |field: &str, amount: Option<f64>, unit: u64| match amount {
        Some(amount) if amount < 0.0 => Err(refuse(&format!("quota.{field} must not be negative"))),
        amount => Ok(amount.map_or(u64::MAX, |amount| (amount * unit as f64).round() as u64)),
    };
    let quota = Resources {
        cpus_milli: limit("cpus", quota.cpus, 1000)?,
        mem_bytes: limit("mem", quota.mem, BYTES_PER_MIB)?,
        disk_bytes: limit("disk", quota.disk, BYTES_PER_MIB)?,
        gpus: quota.gpus.unwrap_or(u32::MAX),
    };
    let mount = |text: &String| {
        let path = text.strip_suffix(":ro").unwrap_or(text);
        let is_valid = path.starts_with('/') && path.len() > 1 && !path.contains([':', '\0']);
        let error = || {
            refuse("each mount must be an absolute path other than /, optionally followed by :ro")
        };
        is_valid.then(|| (path.to_string(), path != text)).ok_or_else(error)
    };
    let host_paths = mounts.iter().map(mount).collect::<Result<_, _>>()?;
    let settings =
        RoleSettings { weight_milli: (weight * 1000.0).round() as u32, quota, host_paths };
    change::commit(call, Command::PutRole { name: name.into(), settings }).await?;
    Ok(call.api().store.read(|state| role_view(state, &Holdings::of(state), name)))
}

pub(crate) fn roles(call: &RequestContext) -> Vec<RoleView> {
    call.api().store.read(role_views)
}
