//! Resolves a user-supplied name to a task: a task id, an id prefix or an app id.

use crate::docker::container::{Container, Status};
use crate::error::ApiError;
use bramble_core::model::{
    AgentId, AppId, AppRecord, FrameworkTask, State, Task, TaskContainer, TaskId, TaskState,
};

/// A task and where it runs or ran.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct TaskMatch {
    pub(super) task_id: TaskId,
    pub(super) agent_id: AgentId,
    pub(super) running: bool,
}

impl TaskMatch {
    /// Returns the selectable entries for a task: the task itself, or each container of a pod.
    fn all_of(task: &Task) -> Vec<TaskMatch> {
        let agent_id = &task.agent_id;
        if task.containers.is_empty() {
            let running = task.state == TaskState::Running;
            return vec![TaskMatch {
                task_id: task.id.clone(),
                agent_id: agent_id.clone(),
                running,
            }];
        }
        let to_match = |container: &TaskContainer| {
            Some(TaskMatch {
                task_id: task.id.of_container(&container.status.name)?,
                agent_id: agent_id.clone(),
                running: container.status.state == TaskState::Running,
            })
        };
        task.containers.iter().filter_map(to_match).collect()
    }
}

/// Resolves `name` to a single task. The name can be:
///
/// - an exact task id;
/// - an app id, which selects its longest-running task, otherwise any of its tasks, otherwise the
///   task that exited last;
/// - a pod id followed by a container name, which is optional if the pod has only one container;
/// - a framework's id for one of its tasks, preferring active tasks and then the newest;
/// - a unique task id prefix.
///
/// # Errors
/// 404 if nothing matches, 409 with the candidates if several tasks match equally well.
pub(super) fn find(state: &State, name: &str) -> Result<TaskMatch, ApiError> {
    let all =
        || state.instances.values().filter_map(|i| i.task.as_ref()).flat_map(TaskMatch::all_of);
    if let Some(candidate) = all().find(|candidate| candidate.task_id.as_str() == name) {
        return Ok(candidate);
    }
    let path = format!("/{}", name.trim_matches('/'));
    if let Some(record) = state.apps.get(&AppId::new(path.as_str())) {
        return unique_match(name, of_app(state, record));
    }
    if let Some((pod, container)) = path.rsplit_once('/')
        && let Some(record) = state.pod(&AppId::new(pod))
    {
        let infix = format!(".{container}.");
        let is_container = |candidate: &TaskMatch| candidate.task_id.as_str().contains(&infix);
        return unique_match(
            name,
            of_app(state, record).into_iter().filter(is_container).collect(),
        );
    }
    if let Some(container) = Container::find(state, name)
        .ok()
        .filter(|container| container.instance.owner.is_app() || container.is_run_named(name))
        .filter(|container| !container.is_short_id(name))
        && let Some((task_id, agent_id)) = container.last_run()
    {
        return Ok(TaskMatch { task_id, agent_id, running: container.status() == Status::Running });
    }
    let known = state.frameworks.values().filter_map(|framework| framework.any_task(name));
    let of_frameworks = active_or_latest(known, |task| task);
    let of_frameworks = of_frameworks.into_iter().map(|task| TaskMatch {
        task_id: task.container(),
        agent_id: task.agent_id.clone(),
        running: state
            .task(&task.container())
            .is_some_and(|entry| entry.1.state == TaskState::Running),
    });
    let of_frameworks: Vec<TaskMatch> = of_frameworks.collect();
    if !of_frameworks.is_empty() {
        return unique_match(name, of_frameworks);
    }
    unique_match(
        name,
        all().filter(|candidate| candidate.task_id.as_str().starts_with(name)).collect(),
    )
}

/// Of the framework tasks with one ID, returns the active ones, or else the one that ended last.
pub(super) fn active_or_latest<T>(
    tasks: impl Iterator<Item = T>,
    task_of: impl Fn(&T) -> &FrameworkTask,
) -> Vec<T> {
    let (mut selected, ended): (Vec<T>, Vec<T>) =
        tasks.partition(|task| !task_of(task).status.state.is_terminal());
    if selected.is_empty() {
        selected.extend(ended.into_iter().max_by_key(|task| task_of(task).status.at));
    }
    selected
}

fn unique_match(name: &str, mut matching: Vec<TaskMatch>) -> Result<TaskMatch, ApiError> {
    if matching.len() > 1 {
        let candidates =
            matching.into_iter().map(|candidate| candidate.task_id.to_string()).collect();
        return Err(ApiError::Ambiguous { name: name.to_string(), candidates, away: Vec::new() });
    }
    matching.pop().ok_or_else(|| ApiError::TaskUnknown(name.to_string()))
}

/// Returns the selectable entries for an app's preferred task, in the order described at [`find`].
fn of_app(state: &State, record: &AppRecord) -> Vec<TaskMatch> {
    let tasks = state.instances_of(&record.app.id).filter_map(|i| i.task.as_ref());
    let best =
        tasks.min_by_key(|task| (task.state != TaskState::Running, task.started_at, &task.id));
    if let Some(task) = best {
        return TaskMatch::all_of(task);
    }
    let last = record.exits.last().map(|exit| (&exit.task_id, &exit.agent_id));
    let failed = record.last_failure.as_ref().map(|failure| (&failure.task_id, &failure.agent_id));
    let ended = record.last_task.as_ref().map(|(task_id, agent_id)| (task_id, agent_id));
    let Some((exited_id, agent_id)) = ended.or(last).or(failed) else { return Vec::new() };
    let to_match =
        |task_id: TaskId| TaskMatch { task_id, agent_id: agent_id.clone(), running: false };
    match &record.app.pod {
        None => vec![to_match(exited_id.clone())],
        Some(pod) => {
            let ids = pod.containers.iter().filter_map(|c| exited_id.of_container(&c.name));
            ids.map(to_match).collect()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::state::{self, running};

    #[test]
    fn names_resolve_to_tasks() {
        let mut state = State::default();
        state::add_app(&mut state, "/hello", 2);
        state::add_app(&mut state, "/prod/web", 1);
        state::add_app(&mut state, "/idle", 1);
        running(&mut state, "/hello", "aa1");
        running(&mut state, "/hello", "aa2");
        running(&mut state, "/prod/web", "bb1");
        state::add_pod(&mut state, "/pair", 1, &["a", "b"]);
        state::pod_running(&mut state, "/pair", "cc1");
        state::add_pod(&mut state, "/alone", 1, &["only"]);
        state::pod_running(&mut state, "/alone", "dd1");
        let rows = [
            ("hello.instance-aa2._app.1", Ok("hello.instance-aa2._app.1")),
            ("hello.instance-aa2", Ok("hello.instance-aa2._app.1")),
            ("hello", Ok("hello.instance-aa1._app.1")),
            ("/hello/", Ok("hello.instance-aa1._app.1")),
            ("prod/web", Ok("prod_web.instance-bb1._app.1")),
            ("prod_", Ok("prod_web.instance-bb1._app.1")),
            (
                "hello.",
                Err(
                    "'hello.' could be any of: hello.instance-aa1._app.1, hello.instance-aa2._app.1",
                ),
            ),
            ("alone", Ok("alone.instance-dd1.only.1")),
            ("pair/b", Ok("pair.instance-cc1.b.1")),
            ("pair.instance-cc1.a.1", Ok("pair.instance-cc1.a.1")),
            ("pair", Err("'pair' could be any of: pair.instance-cc1.a.1, pair.instance-cc1.b.1")),
            ("pair/c", Err("Task 'pair/c' does not exist")),
            ("idle", Err("Task 'idle' does not exist")),
            ("nothing", Err("Task 'nothing' does not exist")),
        ];
        for (name, expected) in rows {
            let actual =
                find(&state, name).map(|f| f.task_id.to_string()).map_err(|e| e.to_string());
            assert_eq!(actual, expected.map(str::to_string).map_err(str::to_string), "{name}");
        }
    }
}
