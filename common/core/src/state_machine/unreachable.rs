//! Updates tasks when their agent becomes unreachable or reconnects.

use super::{drain, framework_tasks, instances};
use crate::command::Rejection;
use crate::event::Event;
use crate::model::{AgentId, InstanceId, State};

/// Records that an agent is unreachable or has reconnected.
pub(super) fn set_reachable(
    state: &mut State,
    agent_id: &AgentId,
    reachable: bool,
) -> Result<Vec<Event>, Rejection> {
    let agent =
        state.agents.get_mut(agent_id).ok_or_else(|| Rejection::AgentUnknown(agent_id.clone()))?;
    // In state written by older versions, an agent may be unreachable without a recorded start
    // time.
    let has_timestamp = state.unreachable_since.contains_key(agent_id);
    if agent.reachable == reachable && has_timestamp != reachable {
        return Ok(Vec::new());
    }
    agent.reachable = reachable;
    let mut events = vec![Event::AgentReachable { agent_id: agent_id.clone(), reachable }];
    if reachable {
        state.unreachable_since.remove(agent_id);
        drain::arrive(state, agent_id);
    } else {
        state.unreachable_since.insert(agent_id.clone(), state.now);
        state.arrived.remove(agent_id);
    }
    for id in state.ids_on(agent_id) {
        if reachable {
            state.inactive.remove(&id);
        }
        if let Some(instance) = state.instances.get(&id) {
            let instance = Box::new(instance.clone());
            framework_tasks::reachability_changed(state, &instance, reachable);
            events.push(Event::TaskReachable { instance, reachable });
        }
    }
    Ok(events)
}

/// Marks instances as inactive once their app's toleration has expired. Skips instances whose agent
/// has reconnected.
pub(super) fn deactivate(state: &mut State, ids: &[InstanceId]) -> Vec<Event> {
    for id in ids {
        let Some(instance) = state.instances.get(id) else { continue };
        let toleration = state.toleration(instance);
        if toleration.and_then(|p| p.inactive).is_some_and(|at| at <= state.now) {
            state.inactive.insert(id.clone());
        }
    }
    Vec::new()
}

/// Removes instances that have been unreachable for longer than their apps tolerate. A returning
/// agent stops these tasks, because its assignments no longer list them. Job runs are retried if
/// they have retries left.
pub(super) fn expunge(state: &mut State, ids: &[InstanceId]) -> Vec<Event> {
    let mut events = Vec::new();
    for id in ids {
        let Some(instance) = state.instances.get(id) else { continue };
        let toleration = state.toleration(instance);
        if toleration.and_then(|p| p.expunge).is_some_and(|at| at <= state.now) {
            instances::lose(state, id, &mut events);
        }
    }
    events
}
