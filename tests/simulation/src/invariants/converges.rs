//! After the last fault, the cluster converges: there is one leader and one state, every app is at
//! its desired count, and every agent runs exactly its assigned tasks and has no unsent statuses.

use super::WorldView;
use crate::client::Kind;
use bramble_core::model::{Framework, Goal, State, TaskState};

/// Maximum lag between masters, in entries. Some entries are always in flight.
const LAG_MAX: u64 = 10;

/// Describes the first thing that has not converged, if any.
pub fn not_converged(view: &WorldView) -> Option<String> {
    let mut running_masters = Vec::new();
    for (node_index, master) in view.world.masters.iter().enumerate() {
        match master.running() {
            Some(handles) => running_masters.push(handles),
            None => return Some(format!("master {node_index} is down")),
        }
    }
    let leaders = running_masters.iter().filter(|handles| handles.consensus.is_leader()).count();
    if leaders != 1 {
        return Some(format!("{leaders} leaders"));
    }
    running_masters[0].store.read(|state| {
        for (node_index, handles) in running_masters.iter().enumerate().skip(1) {
            let differ = handles.store.read(|other| {
                let lag = other.applied_index.abs_diff(state.applied_index);
                lag > LAG_MAX || lag == 0 && other != state
            });
            if differ {
                return Some(format!("masters 0 and {node_index} have different states"));
            }
        }
        apps(state)
            .or_else(|| agents(view, state))
            .or_else(|| view.world.storage.as_ref()?.unsettled(state))
    })
}

fn apps(state: &State) -> Option<String> {
    if let Some(id) = state.deployments.keys().next() {
        return Some(format!("deployment {id} is not done"));
    }
    if let Some(id) = state.terminating.keys().next() {
        return Some(format!("{id} has not left"));
    }
    if let Some(id) = state.unreachable_since.keys().next() {
        return Some(format!("agent {id} is unreachable"));
    }
    if let Some(run) = state.instances.values().find(|instance| instance.owner.run().is_some()) {
        return Some(format!("job run {} has not ended", run.id));
    }
    if state.kv.spaces.values().any(|space| !space.deadlines.is_empty()) {
        return Some("a key has not expired".into());
    }
    let is_busy =
        |framework: &Framework| !framework.tasks.is_empty() || !framework.unacknowledged.is_empty();
    if let Some((id, _)) = state.frameworks.iter().find(|(_, framework)| is_busy(framework)) {
        return Some(format!("framework {id} has tasks or unacknowledged updates"));
    }
    for (id, record) in &state.apps {
        if Kind::of(id.as_str()) == Some(Kind::Failing) {
            continue;
        }
        let running = state.instances_of(id).filter(|instance| {
            instance.goal == Goal::Running
                && instance.task.as_ref().is_some_and(|t| t.state == TaskState::Running)
        });
        let (running, all) = (running.count(), state.instances_of(id).count());
        let desired = record.app.instances as usize;
        if running != desired || all != desired {
            return Some(format!("{id}: {running}/{desired} running, {all} total"));
        }
    }
    None
}

fn agents(view: &WorldView, state: &State) -> Option<String> {
    for node in &view.world.agents {
        let name = &node.record.name;
        let Some(reconciling) = node.reconciling() else { return Some(format!("{name} is down")) };
        let running = node.host.running_containers();
        let failing = |app: &str| Kind::of(app) == Some(Kind::Failing);
        for (id, process) in &running {
            let is_tracked = state.tasks_on(&node.record.id).any(|(_, task)| task.id == *id);
            if !is_tracked && !failing(&process.app_id) {
                return Some(format!("{name} runs {id}, which is not assigned to it"));
            }
        }
        for (instance, task) in state.tasks_on(&node.record.id) {
            if !running.contains_key(&task.id) && !failing(instance.app_id.as_str()) {
                return Some(format!("{name} does not run {}", task.id));
            }
        }
        let failing_only = state.apps.keys().any(|id| failing(id.as_str()));
        if !failing_only && !reconciling.outbox.is_empty() {
            return Some(format!("{name} has unacknowledged statuses"));
        }
    }
    None
}
