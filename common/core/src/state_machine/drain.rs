//! Drains and undrains agents, and marks tasks for rebalancing.
//!
//! This module only marks agents and tasks; the deployer decides which task moves when.

use super::agents;
use crate::command::Rejection;
use crate::event::Event;
use crate::model::{AgentId, Drain, Goal, State, TaskId};

/// The reason recorded for a task that is rebalanced although its placement is valid.
pub(super) const REBALANCE_REASON: &str = "another agent has more room";

/// Stops scheduling on an agent and marks its tasks for migration.
pub(super) fn drain(state: &mut State, agent_id: &AgentId) -> Result<Vec<Event>, Rejection> {
    if !state.agents.contains_key(agent_id) {
        return Err(Rejection::AgentUnknown(agent_id.clone()));
    }
    if state.is_draining(agent_id) {
        return Ok(Vec::new());
    }
    state.draining.insert(agent_id.clone(), Drain { since: state.now, moves_volumes: false });
    state.arrived.remove(agent_id);
    agents::mark_misplaced(state, agent_id);
    Ok(vec![Event::AgentDraining { agent_id: agent_id.clone(), draining: true }])
}

/// Makes a draining agent schedulable again.
pub(super) fn undrain(state: &mut State, agent_id: &AgentId) -> Result<Vec<Event>, Rejection> {
    if !state.agents.contains_key(agent_id) {
        return Err(Rejection::AgentUnknown(agent_id.clone()));
    }
    if state.draining.remove(agent_id).is_none() {
        return Ok(Vec::new());
    }
    agents::mark_misplaced(state, agent_id);
    if state.agents.get(agent_id).is_some_and(|agent| agent.reachable) {
        arrive(state, agent_id);
    }
    Ok(vec![Event::AgentDraining { agent_id: agent_id.clone(), draining: false }])
}

/// Records that an agent is new, reconnected or undrained, and so may have much more free capacity
/// than the others.
pub(super) fn arrive(state: &mut State, agent_id: &AgentId) {
    if !state.is_draining(agent_id) {
        state.arrived.insert(agent_id.clone(), state.now);
    }
}

/// Marks a task for rebalancing.
pub(super) fn rebalance(state: &mut State, task_id: &TaskId) -> Vec<Event> {
    // Set this even if no task gets marked; otherwise the same command would be proposed again
    // immediately.
    state.rebalanced_at = state.now;
    let now = state.now;
    let instance = task_id.instance().and_then(|id| state.instances.get_mut(&id));
    let desired = instance.filter(|instance| instance.goal == Goal::Running);
    let task = desired.and_then(|instance| instance.task.as_mut());
    if let Some(task) = task.filter(|task| task.id == *task_id && task.misplaced.is_none()) {
        task.rebalanced = Some(now);
        task.misplaced = Some(REBALANCE_REASON.into());
    }
    Vec::new()
}

/// Cancels the rebalancing of these tasks.
pub(super) fn cancel_rebalance(state: &mut State, task_ids: &[TaskId]) -> Vec<Event> {
    for task_id in task_ids {
        let instance = task_id.instance().and_then(|id| state.instances.get_mut(&id));
        let task = instance.and_then(|instance| instance.task.as_mut());
        let Some(task) = task.filter(|task| task.id == *task_id) else { continue };
        if task.rebalanced.take().is_some() {
            let agent_id = task.agent_id.clone();
            agents::mark_misplaced(state, &agent_id);
        }
    }
    Vec::new()
}
