//! Cluster membership: bootstrap, nodes, the join token and agents.

use super::lost_node;
use super::old_levels;
use super::{agents, drain, networks, unreachable};
use crate::command::Rejection;
use crate::event::Event;
use crate::model::{Agent, AgentId, Cluster, Node, NodeId, Sealed, SealedToken, State};
use crate::replay;

pub(super) fn bootstrap(
    state: &mut State,
    cluster: &Cluster,
    bootstrap_node: &Node,
) -> Result<Vec<Event>, Rejection> {
    if state.cluster.is_some() {
        return Err(Rejection::AlreadyBootstrapped);
    }
    state.cluster = Some(cluster.clone());
    state.nodes.insert(bootstrap_node.id.clone(), bootstrap_node.clone());
    Ok(vec![
        Event::ClusterBootstrapped { cluster_id: cluster.id.clone() },
        Event::NodeAdmitted { node_id: bootstrap_node.id.clone() },
    ])
}

pub(super) fn admit(state: &mut State, node: &Node) -> Result<Vec<Event>, Rejection> {
    // A removed node may rejoin: removal rotated the join secret, so the node must have been given
    // the new secret.
    state.removed.remove(&node.id);
    match state.nodes.get_mut(&node.id) {
        // The key cannot differ (the id is its hash), and the time of the first admission is kept.
        Some(existing) if existing.name == node.name && existing.role == node.role => {
            return Ok(Vec::new());
        }
        Some(existing) => {
            existing.name = node.name.clone();
            existing.role = node.role;
        }
        None => {
            state.nodes.insert(node.id.clone(), node.clone());
        }
    }
    Ok(vec![Event::NodeAdmitted { node_id: node.id.clone() }])
}

pub(super) fn rotate_token(
    state: &mut State,
    digest: &str,
    sealed: Option<&SealedToken>,
) -> Result<Vec<Event>, Rejection> {
    let key = state.data_key.as_ref().map(|key| key.id.as_str());
    if sealed.is_some_and(|sealed| key != Some(sealed.key_id.as_str())) {
        return Err(Rejection::OtherDataKey);
    }
    let cluster = state.cluster.as_mut().ok_or(Rejection::NotBootstrapped)?;
    cluster.join_secret_sha256 = digest.to_string();
    cluster.join_token = sealed.map(|sealed| sealed.token.clone());
    state.join_tokens.clear();
    Ok(vec![Event::TokenRotated])
}

/// Stores the encrypted CA key and join token, which masters use to admit nodes.
pub(super) fn store_ca(
    state: &mut State,
    key_id: &str,
    ca: &Sealed,
    join_token: &Sealed,
) -> Result<Vec<Event>, Rejection> {
    if state.data_key.as_ref().is_none_or(|current_key| current_key.id != key_id) {
        return Err(Rejection::OtherDataKey);
    }
    let cluster = state.cluster.as_mut().ok_or(Rejection::NotBootstrapped)?;
    cluster.ca_key = Some(ca.clone());
    cluster.join_token = Some(join_token.clone());
    Ok(Vec::new())
}

pub(super) fn register_agent(state: &mut State, agent: &Agent) -> Result<Vec<Event>, Rejection> {
    if !state.nodes.contains_key(&NodeId::new(agent.id.to_string())) {
        return Err(Rejection::NotAdmitted(agent.id.clone()));
    }
    let was_reachable = state.agents.get(&agent.id).is_none_or(|record| record.reachable);
    let record =
        old_levels::stored_agent(state, Agent { reachable: was_reachable, ..agent.clone() });
    let previous = state.agents.insert(agent.id.clone(), record);
    networks::allocate_subnets(state);
    if state.follows(replay::SUBNETS) {
        state.allocate_subnet(&agent.id);
    }
    if state.follows(replay::REACH) {
        rename_tasks(state, &agent.id);
    }
    if previous.is_none() {
        drain::arrive(state, &agent.id);
        lost_node::add_namesake(state, agent);
    }
    if previous.is_some_and(|previous| affects_constraints(&previous, agent)) {
        agents::mark_misplaced(state, &agent.id);
    }
    let mut events = vec![Event::AgentRegistered { agent_id: agent.id.clone() }];
    events.extend(unreachable::set_reachable(state, &agent.id, true)?);
    Ok(events)
}

/// Returns whether constraints may evaluate differently for the agent than before.
fn affects_constraints(previous: &Agent, current: &Agent) -> bool {
    let constraint_fields =
        |agent: &Agent| (agent.attributes.clone(), agent.name.clone(), agent.reach.clone());
    constraint_fields(previous) != constraint_fields(current)
}

/// Updates an agent's tasks with its current name and address.
fn rename_tasks(state: &mut State, agent_id: &AgentId) {
    let Some(Agent { name, reach, .. }) = state.agents.get(agent_id).cloned() else { return };
    let tasks = state.tasks_on(agent_id);
    let outdated = tasks.filter(|(_, task)| task.host != name || task.reach != reach);
    for id in outdated.map(|(instance, _)| instance.id.clone()).collect::<Vec<_>>() {
        let Some(task) = state.instances.get_mut(&id).and_then(|instance| instance.task.as_mut())
        else {
            continue;
        };
        task.host.clone_from(&name);
        task.reach.clone_from(&reach);
    }
}
