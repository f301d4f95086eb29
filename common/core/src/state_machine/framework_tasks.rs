//! Turns what happens to the instances of frameworks into status updates for their schedulers.

use crate::model::{
    BYTES_PER_MIB, ExitReason, FrameworkId, FrameworkRun, Goal, Instance, InstanceId, Limit,
    MesosState, MesosStatus, Owner, ResourceLimits, State, StatusReason, StatusUpdate, Task,
    TaskState, TaskStatus,
};
use crate::replay;
use std::sync::Arc;

/// The number of completed tasks that are remembered for each framework.
const COMPLETED_MAX: usize = 100;
/// The number of unacknowledged updates of a task beyond which a new one replaces the previous one,
/// unless that is terminal.
const QUEUED_MAX: usize = 8;
/// The number of updates by which an executor's repeated ones are recognized.
const RECENT_UPDATES_MAX: usize = 100;
/// The memory that an executor may use beyond that of its tasks, as in Mesos.
const EXECUTOR_OVERHEAD_BYTES: u64 = 32 * BYTES_PER_MIB;

/// Queues a status update of an active task, and retires the task if the status is terminal.
pub(super) fn record(state: &mut State, id: &FrameworkId, task_id: &str, mut status: MesosStatus) {
    let Some(framework) = state.frameworks.get_mut(id) else { return };
    let Some(task) = framework.tasks.get_mut(task_id) else { return };
    if task.timed_out && status.state == MesosState::Killed {
        (status.state, status.reason) = (MesosState::Failed, Some(StatusReason::MaxCompletionTime));
        status.message = "Max completion time reached".into();
    }
    let container = state.instances.get(&task.instance_id);
    status.ip = container.and_then(address).or(task.status.ip.take());
    task.status = MesosStatus { details: None, ..status.clone() };
    framework.updates += 1;
    let queue = framework.unacknowledged.entry(task_id.into()).or_default();
    if queue.len() >= QUEUED_MAX
        && queue.back().is_some_and(|update| !update.status.state.is_terminal())
    {
        queue.pop_back();
    }
    queue.push_back(StatusUpdate {
        number: framework.updates,
        agent_id: task.agent_id.clone(),
        instance_id: task.instance_id.clone(),
        executor_id: task.executor_id.clone(),
        status,
    });
    let is_terminal = task.status.state.is_terminal();
    let Some(mut task) = is_terminal.then(|| framework.tasks.remove(task_id)).flatten() else {
        return;
    };
    task.undelivered = None;
    if framework.completed.len() >= COMPLETED_MAX {
        framework.completed.pop_front();
    }
    framework.completed.push_back((task_id.into(), task.clone()));
    count_ended(state, task.status.state);
    if task.executor_id.is_some() {
        resize(state, &task.instance_id, |container| {
            container.resources = container.resources.minus(&task.resources);
            container.ports.retain(|port| !task.ports.contains(port));
        });
    }
}

pub(super) fn count_ended(state: &mut State, ended: MesosState) {
    if state.follows(replay::FRAMEWORK_RESULTS) {
        *state.ended_tasks.entry(ended).or_default() += 1;
    }
}

/// Records a status from a custom executor, unless it is a repetition or not about one of its tasks.
pub(super) fn report(
    state: &mut State,
    (id, executor): (&FrameworkId, &InstanceId),
    uuid: &String,
    task_id: &str,
    status: MesosStatus,
) {
    let Some(framework) = state.frameworks.get_mut(id) else { return };
    let recent = framework.executors.get_mut(executor).map(|executor| &mut executor.recent_updates);
    let Some(recent) = recent.filter(|recent| !recent.contains(uuid)) else { return };
    recent.truncate(RECENT_UPDATES_MAX - 1);
    recent.push_front(uuid.clone());
    if let Some(task) =
        framework.tasks.get_mut(task_id).filter(|task| task.instance_id == *executor)
    {
        task.undelivered = None;
        record(state, id, task_id, status);
    }
}

fn address(instance: &Instance) -> Option<String> {
    let task = instance.task.as_ref();
    let on_host = || task.map(|task| task.ip.as_ref().unwrap_or(&task.reach.ip).clone());
    instance
        .address
        .map(|task| task.address.to_string())
        .or_else(on_host)
        .filter(|ip| !ip.is_empty())
}

/// Changes what an executor holds. Its memory limit never shrinks, because the kernel would kill it
/// for memory that it has not returned yet. An executor that is stopping keeps its size.
pub(super) fn resize(state: &mut State, executor: &InstanceId, change: impl FnOnce(&mut Task)) {
    let Some(Instance {
        task: Some(task),
        owner: Owner::Framework(run),
        version,
        goal: Goal::Running,
        ..
    }) = state.instances.get_mut(executor)
    else {
        return;
    };
    change(task);
    let app = Arc::make_mut(&mut Arc::make_mut(run).app);
    let before = match app.resource_limits.and_then(|limits| limits.mem) {
        Some(Limit::At(bytes)) => bytes,
        _ => 0,
    };
    let memory = before.max(task.resources.mem_bytes.saturating_add(EXECUTOR_OVERHEAD_BYTES));
    app.resources = task.resources;
    app.resource_limits =
        Some(ResourceLimits { cpus: Some(Limit::Unlimited), mem: Some(Limit::At(memory)) });
    // A new version makes the agent apply the size.
    *version = version.plus_ms(1);
    app.version = *version;
}

pub(super) fn stop(state: &mut State, id: &InstanceId) {
    if let Some(instance) = state.instances.get_mut(id) {
        instance.goal = Goal::Decommissioned;
    }
}

/// Returns the active tasks that an instance runs.
fn tasks_of(state: &State, id: &InstanceId, run: &FrameworkRun) -> Vec<String> {
    let Some(framework) = state.frameworks.get(&run.framework) else { return Vec::new() };
    let candidates: Vec<_> = match &run.task {
        Some(task) => framework.tasks.get_key_value(task).into_iter().collect(),
        None => framework.tasks.iter().collect(),
    };
    candidates
        .into_iter()
        .filter(|entry| entry.1.instance_id == *id)
        .map(|entry| entry.0.clone())
        .collect()
}

/// Reports that a task has started or that its health has changed. Executors report for themselves.
pub(super) fn container_changed(
    state: &mut State,
    instance: &Instance,
    before: (TaskState, Option<bool>),
) {
    let (Some(run), Some(task)) = (instance.owner.framework(), &instance.task) else { return };
    let Some(task_id) = run.task.as_ref().filter(|_| task.state == TaskState::Running) else {
        return;
    };
    let known =
        state.frameworks.get(&run.framework).and_then(|framework| framework.tasks.get(task_id));
    let is_killing = known.is_some_and(|known| known.status.state == MesosState::Killing);
    if before != (task.state, task.healthy) && !is_killing {
        let reason = (before.0 == task.state).then_some(StatusReason::HealthCheck);
        let status = MesosStatus::new(MesosState::Running, reason, "", state.now);
        record(state, &run.framework, task_id, MesosStatus { healthy: task.healthy, ..status });
    }
}

/// Ends the tasks of a container that has exited. The caller removes the instance.
pub(super) fn container_exited(
    state: &mut State,
    id: &InstanceId,
    task: &Task,
    report: &TaskStatus,
) {
    let run = state.instances.get(id).and_then(|instance| instance.owner.framework()).cloned();
    if let Some(run) = run.filter(|_| state.follows(replay::FRAMEWORK_RESULTS)) {
        for update in &report.executor_updates {
            self::report(
                state,
                (&run.framework, id),
                &update.uuid,
                &update.task_id,
                update.status(state.now),
            );
        }
    }
    let Some(instance) = state.instances.get(id) else { return };
    let is_executor = instance.owner.framework().is_some_and(|run| run.task.is_none());
    let reason = match report.reason {
        Some(ExitReason::OutOfMemory) => Some(StatusReason::MemoryLimit),
        Some(ExitReason::ImagePullFailed | ExitReason::StartFailed | ExitReason::Rejected) => {
            Some(StatusReason::ContainerLaunchFailed)
        }
        Some(ExitReason::NodeShutdown | ExitReason::NodeRebooted | ExitReason::NodeLost) => {
            Some(StatusReason::AgentRestarted)
        }
        _ => is_executor.then_some(StatusReason::ExecutorTerminated),
    };
    let mesos_state = match task.state {
        _ if instance.goal != Goal::Running && is_executor => MesosState::Killed,
        _ if reason == Some(StatusReason::AgentRestarted) => MesosState::Gone,
        TaskState::Lost => MesosState::Gone,
        TaskState::Finished if !is_executor => MesosState::Finished,
        TaskState::Killed if !is_executor => MesosState::Killed,
        _ => MesosState::Failed,
    };
    let status = MesosStatus::new(mesos_state, reason, &task.message, state.now);
    let healthy = task.healthy.filter(|healthy| !healthy);
    end_tasks(state, id, MesosStatus { healthy, ..status });
}

/// Ends the tasks of a container whose agent is gone. The caller removes the instance.
pub(super) fn container_lost(state: &mut State, id: &InstanceId) {
    let (reason, message) =
        (Some(StatusReason::AgentRemoved), "the agent is unreachable or was removed");
    end_tasks(state, id, MesosStatus::new(MesosState::GoneByOperator, reason, message, state.now));
}

fn end_tasks(state: &mut State, id: &InstanceId, mut status: MesosStatus) {
    let Some(run) =
        state.instances.get(id).and_then(|instance| instance.owner.framework()).cloned()
    else {
        return;
    };
    let Some(framework) = state.frameworks.get_mut(&run.framework) else { return };
    framework.executors.remove(id);
    if status.state > MesosState::Lost {
        status.state = framework.info.or_lost(status.state);
    }
    for task_id in tasks_of(state, id, &run) {
        record(state, &run.framework, &task_id, status.clone());
    }
}

/// Tells a partition-aware scheduler that an instance's agent is unreachable, or has returned. Other
/// schedulers hear only if the tasks are given up.
pub(super) fn reachability_changed(state: &mut State, instance: &Instance, reachable: bool) {
    let Some(run) = instance.owner.framework() else { return };
    if !state
        .frameworks
        .get(&run.framework)
        .is_some_and(|framework| framework.info.is_partition_aware())
    {
        return;
    }
    let now = state.now;
    for task_id in tasks_of(state, &instance.id, run) {
        let framework = state.frameworks.get_mut(&run.framework);
        let Some(task) = framework.and_then(|framework| framework.tasks.get_mut(&task_id)) else {
            continue;
        };
        let status = match (reachable, task.status.state == MesosState::Unreachable) {
            (true, true) => {
                task.before_partition.take().map(|status| MesosStatus { at: now, ..status })
            }
            (false, false) => {
                task.before_partition = Some(task.status.clone());
                Some(MesosStatus::new(
                    MesosState::Unreachable,
                    Some(StatusReason::AgentRemoved),
                    "",
                    now,
                ))
            }
            _ => None,
        };
        if let Some(status) = status {
            record(state, &run.framework, &task_id, status);
        }
    }
}
