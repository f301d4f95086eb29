//! Applies agent settings, and marks tasks that may no longer stay on their agent.

use super::drain;
use crate::command::{Command, Rejection};
use crate::event::Event;
use crate::model::{AGENT_SETTINGS_MAX, AgentChange, AgentId, Goal, InstanceId, State};
use crate::scheduler;
use std::collections::BTreeSet;

/// Changes an agent's settings.
pub(super) fn change(
    state: &mut State,
    agent_id: &AgentId,
    change: &AgentChange,
) -> Result<Vec<Event>, Rejection> {
    let Some(agent) = state.agents.get(agent_id) else {
        return Err(Rejection::AgentUnknown(agent_id.clone()));
    };
    let mut settings = state.agent_settings.get(agent_id).cloned().unwrap_or_default();
    for (name, value) in &change.attributes {
        match value {
            // No override is needed to remove an attribute that the agent does not report.
            None if !agent.attributes.contains_key(name) => settings.attributes.remove(name),
            value => settings.attributes.insert(name.clone(), value.clone()),
        };
    }
    if let Some(roles) = &change.roles {
        settings.roles.clone_from(roles);
    }
    let max = AGENT_SETTINGS_MAX as usize;
    if settings.attributes.len() > max || settings.roles.len() > max {
        return Err(Rejection::AgentSettingsFull { max: AGENT_SETTINGS_MAX });
    }
    let existing = state.agent_settings.get(agent_id);
    if existing.cloned().unwrap_or_default() == settings {
        return Ok(Vec::new());
    }
    if settings.attributes.is_empty() && settings.roles.is_empty() {
        state.agent_settings.remove(agent_id)
    } else {
        state.agent_settings.insert(agent_id.clone(), settings)
    };
    mark_misplaced(state, agent_id);
    Ok(vec![Event::AgentChanged { agent_id: agent_id.clone() }])
}

/// Marks the tasks whose followed app has moved to other agents, after a command that may have moved one.
pub(super) fn mark_left_behind(state: &mut State, command: &Command) {
    if !matches!(
        command,
        Command::Assign { .. }
            | Command::Decommission { .. }
            | Command::Deactivate { .. }
            | Command::Expunge { .. }
    ) {
        return;
    }
    let affinities = state.affinities();
    let instances = affinities.followers().flat_map(|app| state.instances_of(&app.id));
    let agents: BTreeSet<AgentId> =
        instances.filter_map(|i| Some(i.task.as_ref()?.agent_id.clone())).collect();
    agents.iter().for_each(|agent_id| mark_misplaced(state, agent_id));
}

/// Marks each task on an agent as misplaced if the agent is draining or no longer meets the
/// requirements of the task's own version. Constraints between tasks are not rechecked, because
/// neither task is more at fault than the other.
pub(super) fn mark_misplaced(state: &mut State, agent_id: &AgentId) {
    let ids: Vec<InstanceId> = state.tasks_on(agent_id).map(|(i, _)| i.id.clone()).collect();
    if ids.is_empty() {
        return;
    }
    let mut fit = scheduler::AgentFit::of(state, agent_id);
    let draining = state.is_draining(agent_id);
    let results: Vec<(InstanceId, Option<String>)> = ids
        .into_iter()
        .filter_map(|id| {
            // A stopping task keeps its `misplaced` mark, which decides whether it still counts
            // towards the app's capacity.
            let instance = state.instances.get(&id).filter(|i| i.goal == Goal::Running)?;
            let task = instance.task.as_ref()?;
            let violation = || fit.first_violation(state.assigned_app(instance)?, &task.host);
            let drained = draining.then(|| "its agent is drained".to_string());
            let rebalanced = || task.rebalanced.map(|_| drain::REBALANCE_REASON.to_string());
            let departed = || {
                Some(format!(
                    "{} has moved to another node",
                    state.departed_app(state.assigned_app(instance)?, agent_id)?
                ))
            };
            let reason = drained.or_else(violation).or_else(departed).or_else(rebalanced);
            Some((id, reason))
        })
        .collect();
    for (id, violation) in results {
        if let Some(task) = state.instances.get_mut(&id).and_then(|i| i.task.as_mut()) {
            task.misplaced = violation;
        }
    }
}
