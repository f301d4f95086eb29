//! Applies the calls of framework schedulers and executors.

use super::{assign, framework_tasks, networks, volumes};
use crate::command::{FrameworkChange, FrameworkRejection, InstancePlacement, TaskLaunch};
use crate::event::Event;
use crate::model::{
    AgentId, App, Executor, FRAMEWORK_TASKS_MAX, FRAMEWORKS_MAX, Framework, FrameworkId,
    FrameworkInfo, FrameworkRun, FrameworkTask, Goal, Instance, InstanceId, MesosState,
    MesosStatus, Owner, ROLES_MAX, RoleSettings, State, StatusReason, Usage,
};
use std::sync::Arc;

/// The number of removed frameworks that are remembered.
const REMOVED_MAX: usize = 50;
const NO_LONGER_FITS: &str = "the agent can no longer run the task";

pub(super) fn change(
    state: &mut State,
    id: &FrameworkId,
    change: &FrameworkChange,
) -> Result<Vec<Event>, FrameworkRejection> {
    let framework = match (state.frameworks.get_mut(id), change) {
        (Some(Framework { removed_at: Some(_), .. }), _) => {
            return Err(FrameworkRejection::Removed(id.clone()));
        }
        (Some(framework), _) => framework,
        (None, FrameworkChange::Subscribe(info)) => return add(state, id, info),
        (None, _) => return Err(FrameworkRejection::Unknown(id.clone())),
    };
    match change {
        FrameworkChange::Subscribe(info) => framework.info = info.clone(),
        FrameworkChange::Remove => remove(state, id),
        FrameworkChange::Launch { agent_id, tasks } => {
            return Ok(launch(state, id, agent_id, tasks));
        }
        FrameworkChange::Kill { task_id } => kill(state, id, task_id, false),
        FrameworkChange::TimeOut { task_id } => kill(state, id, task_id, true),
        FrameworkChange::Acknowledge { task_id, number } => {
            let queue = framework.unacknowledged.entry(task_id.clone()).or_default();
            queue.retain(|update| update.number > *number);
            if queue.is_empty() {
                framework.unacknowledged.remove(task_id);
            }
        }
        FrameworkChange::Report { executor, uuid, task_id, status } => {
            framework_tasks::report(state, (id, executor), uuid, task_id, status.clone());
        }
        FrameworkChange::Shutdown { executor } => {
            if framework.executors.contains_key(executor) {
                framework_tasks::stop(state, executor);
            }
        }
    }
    Ok(Vec::new())
}

fn kill(state: &mut State, id: &FrameworkId, task_id: &str, timed_out: bool) {
    let Some(framework) = state.frameworks.get_mut(id) else { return };
    let Some(task) = framework.tasks.get_mut(task_id).filter(|task| !task.killing) else { return };
    (task.killing, task.timed_out) = (true, timed_out);
    // A custom executor gets the request as an event, and reports for itself.
    if task.executor_id.is_some() {
        return;
    }
    let is_reported = task.status.state == MesosState::Running && framework.info.knows_killing();
    let instance = task.instance_id.clone();
    framework_tasks::stop(state, &instance);
    if is_reported && state.follows(crate::replay::FRAMEWORK_RESULTS) {
        framework_tasks::record(
            state,
            id,
            task_id,
            MesosStatus::new(MesosState::Killing, None, "", state.now),
        );
    }
}

pub(super) fn put_role(
    state: &mut State,
    name: &str,
    settings: RoleSettings,
) -> Result<Vec<Event>, FrameworkRejection> {
    if settings == RoleSettings::default() {
        state.roles.remove(name);
    } else if state.roles.contains_key(name) || state.roles.len() < ROLES_MAX as usize {
        state.roles.insert(name.into(), settings);
    } else {
        return Err(FrameworkRejection::RolesFull { max: ROLES_MAX });
    }
    Ok(Vec::new())
}

fn add(
    state: &mut State,
    id: &FrameworkId,
    info: &FrameworkInfo,
) -> Result<Vec<Event>, FrameworkRejection> {
    if state.active_frameworks().count() >= FRAMEWORKS_MAX as usize {
        return Err(FrameworkRejection::Full { max: FRAMEWORKS_MAX });
    }
    let framework = Framework { info: info.clone(), registered_at: state.now, ..<_>::default() };
    state.frameworks.insert(id.clone(), framework);
    Ok(Vec::new())
}

fn remove(state: &mut State, id: &FrameworkId) {
    let instances: Vec<InstanceId> =
        state.instances_of(&id.path()).map(|instance| instance.id.clone()).collect();
    instances.iter().for_each(|instance| framework_tasks::stop(state, instance));
    let tasks: Vec<String> = state
        .frameworks
        .get(id)
        .iter()
        .flat_map(|framework| framework.tasks.keys().cloned())
        .collect();
    let reason = Some(StatusReason::FrameworkRemoved);
    let killed = MesosStatus::new(MesosState::Killed, reason, "", state.now);
    tasks.iter().for_each(|task| framework_tasks::record(state, id, task, killed.clone()));
    if let Some(framework) = state.frameworks.get_mut(id) {
        framework.removed_at = Some(state.now);
        framework.unacknowledged.clear();
        framework.executors.clear();
    }
    let removed =
        state.frameworks.iter().filter_map(|(id, framework)| Some((framework.removed_at?, id)));
    let oldest = removed.clone().min().filter(|_| removed.count() > REMOVED_MAX);
    if let Some(oldest) = oldest.map(|entry| entry.1.clone()) {
        state.frameworks.remove(&oldest);
    }
}

fn launch(
    state: &mut State,
    id: &FrameworkId,
    agent_id: &AgentId,
    tasks: &[TaskLaunch],
) -> Vec<Event> {
    tasks.iter().for_each(|task| networks::create_missing(state, &task.app));
    volumes::follow(state, &tasks.iter().map(|task| task.app.clone()).collect::<Vec<_>>());
    let (mut events, mut own) = (Vec::new(), Vec::new());
    // Summing the agent's usage for each task would take quadratic time. `grow` keeps the sum
    // current, and assigning a new executor invalidates it.
    let mut used = None;
    for task in tasks {
        let Some(framework) = state.frameworks.get(id) else { break };
        // The leader has already refused both with an error, unless two calls raced.
        if framework.tasks.contains_key(&task.id)
            || framework.tasks.len() >= FRAMEWORK_TASKS_MAX as usize
        {
            continue;
        }
        let Some(executor) = &task.executor else {
            let placement = add_instance(state, id, agent_id, task);
            add_task(state, id, agent_id, &placement.instance_id, task);
            own.push((task, placement));
            continue;
        };
        let instance_id = match framework.executor(agent_id, &executor.id) {
            Some((instance_id, _)) => instance_id.clone(),
            None => {
                let placement = add_instance(state, id, agent_id, task);
                events.extend(assign::assign(state, std::slice::from_ref(&placement)));
                used = None;
                let (name, info) = (executor.id.clone(), executor.info.clone());
                let record = Executor {
                    id: name,
                    agent_id: agent_id.clone(),
                    info,
                    recent_updates: <_>::default(),
                };
                if let (true, Some(framework)) =
                    (keep_if_placed(state, &placement), state.frameworks.get_mut(id))
                {
                    framework.executors.insert(placement.instance_id.clone(), record);
                }
                placement.instance_id
            }
        };
        let used = used.get_or_insert_with(|| state.used_on(agent_id));
        let has_grown = grow(state, &instance_id, task, used);
        add_task(state, id, agent_id, &instance_id, task);
        if !has_grown {
            drop_task(state, id, &task.id);
        }
    }
    let placements: Vec<_> = own.iter().map(|entry| entry.1.clone()).collect();
    events.extend(assign::assign(state, &placements));
    for (task, placement) in own {
        if !keep_if_placed(state, &placement) {
            drop_task(state, id, &task.id);
        }
    }
    events
}

fn add_instance(
    state: &mut State,
    id: &FrameworkId,
    agent_id: &AgentId,
    task: &TaskLaunch,
) -> InstancePlacement {
    let instance_id = state.unused_instance_id(&id.path());
    let app = Arc::new(App { id: id.path(), version: state.now, ..App::clone(&task.app) });
    let ports = app.port_requests().iter().filter_map(|request| request.fixed).collect();
    let own_task = task.executor.is_none().then(|| task.id.clone());
    let run = FrameworkRun { framework: id.clone(), role: task.role.clone(), app, task: own_task };
    let mut instance = Instance::waiting(instance_id.clone(), id.path(), state.now, state.now);
    instance.owner = Owner::Framework(Arc::new(run));
    state.instances.insert(instance_id.clone(), instance);
    InstancePlacement {
        retains_layer: false,
        instance_id,
        agent_id: agent_id.clone(),
        ports,
        devices: Vec::new(),
    }
}

/// Removes an instance whose placement was refused, because no other agent may run it.
fn keep_if_placed(state: &mut State, placement: &InstancePlacement) -> bool {
    let id = &placement.instance_id;
    let is_placed = state.instances.get(id).is_some_and(|instance| instance.task.is_some());
    if !is_placed {
        state.instances.remove(id);
    }
    is_placed
}

/// Adds a task's resources to its executor, if the agent has them.
fn grow(state: &mut State, executor: &InstanceId, task: &TaskLaunch, used: &mut Usage) -> bool {
    let instance = state.instances.get(executor).filter(|instance| instance.goal == Goal::Running);
    let agent = instance.and_then(|instance| state.agents.get(&instance.task.as_ref()?.agent_id));
    let fits = agent.is_some_and(|agent| {
        agent.reachable
            && agent.total.minus(&used.resources).holds(&task.resources)
            && !task.ports.iter().any(|port| used.ports.contains(port))
    });
    if fits {
        used.resources = used.resources.plus(&task.resources);
        used.ports.extend(&task.ports);
        framework_tasks::resize(state, executor, |container| {
            container.resources = container.resources.plus(&task.resources);
            container.ports.extend(&task.ports);
        });
    }
    fits
}

fn add_task(
    state: &mut State,
    id: &FrameworkId,
    agent_id: &AgentId,
    instance_id: &InstanceId,
    task: &TaskLaunch,
) {
    let record = FrameworkTask {
        name: task.name.clone(),
        role: task.role.clone(),
        labels: task.labels.clone(),
        resources: task.resources,
        ports: task.ports.clone(),
        agent_id: agent_id.clone(),
        instance_id: instance_id.clone(),
        executor_id: task.executor.as_ref().map(|executor| executor.id.clone()),
        undelivered: task.executor.as_ref().map(|executor| executor.task.clone()),
        killing: false,
        before_partition: None,
        discovery: task.discovery.clone(),
        max_completion_ms: task.max_completion_ms,
        timed_out: false,
        status: MesosStatus::new(MesosState::Staging, None, "", state.now),
    };
    if let Some(framework) = state.frameworks.get_mut(id) {
        framework.tasks.insert(task.id.clone(), record);
    }
}

/// Ends a task that never got its resources.
fn drop_task(state: &mut State, id: &FrameworkId, task_id: &str) {
    let Some(framework) = state.frameworks.get_mut(id) else { return };
    if let Some(task) = framework.tasks.get_mut(task_id) {
        (task.resources, task.ports) = <_>::default();
    }
    let (dropped, reason) =
        (framework.info.or_lost(MesosState::Dropped), StatusReason::InvalidOffers);
    let status = MesosStatus::new(dropped, Some(reason), NO_LONGER_FITS, state.now);
    framework_tasks::record(state, id, task_id, status);
}
