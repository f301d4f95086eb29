//! The sandboxes of active and recent tasks, in Mesos' terms.

use super::frameworks::all_tasks;
use bramble_core::model::{AgentId, Resources, State, TaskId, TaskState};

pub(super) struct Sandbox {
    pub framework: String,
    pub executor: String,
    pub task: String,
    pub container: TaskId,
    pub agent_id: AgentId,
    /// Mesos' name of the task's state.
    pub state: &'static str,
    pub has_ended: bool,
    pub resources: Resources,
}

impl Sandbox {
    pub fn path(&self) -> String {
        format!(
            "/frameworks/{}/executors/{}/runs/{}",
            self.framework, self.executor, self.container
        )
    }
}

pub(super) fn sandboxes(state: &State) -> Vec<Sandbox> {
    let marathon = state.cluster.as_ref().map_or("", |cluster| &cluster.id);
    let of_marathon = |id: &TaskId, agent_id: &AgentId, state: TaskState, resources| Sandbox {
        framework: marathon.into(),
        executor: id.to_string(),
        task: id.to_string(),
        container: id.clone(),
        agent_id: agent_id.clone(),
        state: state.as_str(),
        has_ended: state.is_terminal(),
        resources,
    };
    let own = state.instances.values().filter(|instance| instance.owner.framework().is_none());
    let own = own.filter_map(|instance| instance.task.as_ref());
    let mut all = Vec::from_iter(
        own.map(|task| of_marathon(&task.id, &task.agent_id, task.state, task.resources)),
    );
    for record in state.apps.values() {
        let exits = record.exits.iter().filter(|exit| state.task(&exit.task_id).is_none());
        all.extend(exits.map(|exit| {
            of_marathon(&exit.task_id, &exit.agent_id, exit.state, record.app.resources)
        }));
    }
    for (framework_id, framework) in &state.frameworks {
        all.extend(all_tasks(framework).map(|(id, task)| Sandbox {
            framework: framework_id.to_string(),
            executor: task.executor_id.as_ref().unwrap_or(id).clone(),
            task: id.clone(),
            container: task.container(),
            agent_id: task.agent_id.clone(),
            state: task.status.state.as_str(),
            has_ended: task.status.state.is_terminal(),
            resources: task.resources,
        }));
    }
    all
}
