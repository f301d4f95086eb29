//! Creates and removes networks, and allocates subnets to nodes and addresses to tasks.

use super::instances;
use crate::command::{AppChange, Command, Rejection};
use crate::event::Event;
use crate::model::{
    AgentId, App, Attachment, ClusterSettings, InstanceId, Ipv4Cidr, NETWORKS_MAX, NetworkOrigin,
    NetworkRecord, NodeSubnet, OverlayAddress, State, node_prefix,
};
use crate::replay;
use ::core::net::Ipv4Addr;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// How long a tunnel check lasts, in milliseconds.
const CHECK_MS: u64 = 20_000;

pub(super) fn create(
    state: &mut State,
    name: &str,
    internal: bool,
    labels: &BTreeMap<String, String>,
) -> Result<Vec<Event>, Rejection> {
    if state.overlay.networks.contains_key(name) {
        return Err(Rejection::NetworkExists(name.into()));
    }
    if is_full(state) {
        return Err(Rejection::NetworksFull { max: NETWORKS_MAX });
    }
    let (created_at, labels, origin) = (state.now, labels.clone(), NetworkOrigin::User);
    let record = NetworkRecord { created_at, internal, labels, origin };
    state.overlay.networks.insert(name.into(), record);
    choose_range(state);
    Ok(Vec::new())
}

pub(super) fn remove(state: &mut State, name: &str) -> Result<Vec<Event>, Rejection> {
    if !state.overlay.networks.contains_key(name) {
        return Err(Rejection::NetworkUnknown(name.into()));
    }
    if let Some(users) = state.network_users().remove(name) {
        let users = users.into_iter().collect();
        return Err(Rejection::NetworkInUse { name: name.into(), users });
    }
    state.overlay.networks.remove(name);
    Ok(Vec::new())
}

pub(super) fn check_tunnels(state: &mut State) -> Vec<Event> {
    state.overlay.check_until = state.now.plus_ms(CHECK_MS);
    choose_range(state);
    Vec::new()
}

/// Replaces the cluster settings. A new range stops all tasks on networks, so that their
/// replacements get addresses from it.
pub(super) fn put_settings(state: &mut State, settings: &ClusterSettings) -> Vec<Event> {
    let previous = std::mem::replace(&mut state.settings, settings.clone());
    let range = settings.network_range.unwrap_or_else(|| state.default_network_range());
    if previous.network_range == settings.network_range
        || state.overlay.range.is_none_or(|current| current == range)
    {
        return Vec::new();
    }
    state.overlay.range = Some(range);
    state.overlay.subnets.clear();
    allocate_subnets(state);
    let holders = state.instances.values().filter(|instance| instance.task_address().is_some());
    let ids: Vec<InstanceId> = holders.map(|instance| instance.id.clone()).collect();
    instances::decommission(state, &ids)
}

/// Creates the networks that an applied command's definitions use for the first time, and removes
/// the networks of Compose projects that have lost their last app.
pub(super) fn follow(state: &mut State, command: &Command, definitions: &[Arc<App>]) {
    if !state.follows(replay::NETWORKS) {
        return;
    }
    definitions.iter().for_each(|app| create_missing(state, app));
    let may_release = match command {
        Command::ChangeApps { changes, .. } => {
            changes.iter().any(|change| matches!(change, AppChange::Remove(_)))
        }
        Command::ChangeOperation { .. }
        | Command::ChangeGroup { .. }
        | Command::RemoveJob { .. }
        | Command::RollBack { .. } => true,
        // The last task of an earlier version has stopped by the end of its deployment.
        Command::AdvanceDeployment { id, .. } => !state.deployments.contains_key(id),
        _ => false,
    };
    if may_release {
        remove_unused(state, |origin| matches!(origin, NetworkOrigin::Project(_)));
    }
}

pub(super) fn create_missing(state: &mut State, app: &App) {
    for Attachment { network, internal, .. } in state.attachments_of(app) {
        choose_range(state);
        if let Some(record) = state.overlay.networks.get_mut(&network) {
            if record.is_defined_by(app) {
                record.internal = internal;
            }
            continue;
        }
        if is_full(state) {
            remove_unused(state, |origin| *origin != NetworkOrigin::User);
        }
        let project = app.policy().project().map(str::to_string);
        let origin = project.map_or(NetworkOrigin::FirstUse, NetworkOrigin::Project);
        let record = NetworkRecord { created_at: state.now, internal, origin, ..<_>::default() };
        state.overlay.networks.insert(network, record);
    }
}

fn is_full(state: &State) -> bool {
    state.overlay.networks.len() >= NETWORKS_MAX as usize
}

fn remove_unused(state: &mut State, is_removable: impl Fn(&NetworkOrigin) -> bool) {
    if state.overlay.networks.values().any(|record| is_removable(&record.origin)) {
        let users = state.network_users();
        let networks = &mut state.overlay.networks;
        networks.retain(|name, record| !is_removable(&record.origin) || users.contains_key(name));
    }
}

pub(super) fn choose_range(state: &mut State) {
    if state.overlay.range.is_none() {
        let range = state.settings.network_range.unwrap_or_else(|| state.default_network_range());
        state.overlay.range = Some(range);
        allocate_subnets(state);
    }
}

/// Gives a subnet to each agent that has none, once the cluster uses networks. Even a node without
/// tasks needs an address, from which its gateway connects to tasks on other nodes.
pub(super) fn allocate_subnets(state: &mut State) {
    let Some(range) = state.overlay.range else { return };
    let subnets = &mut state.overlay.subnets;
    subnets.retain(|id, _| state.agents.contains_key(id));
    let used: BTreeSet<Ipv4Cidr> = subnets.values().map(|subnet| subnet.cidr).collect();
    // A node that joins later may have a network inside the range. The rest remains usable.
    let tunnels = state.agents.values().filter_map(|agent| agent.tunnel.as_ref());
    let taken: BTreeSet<&Ipv4Cidr> = tunnels
        .flat_map(|tunnel| &tunnel.host_networks)
        .filter(|network| range.covers(**network))
        .collect();
    let is_free =
        |cidr: &Ipv4Cidr| !used.contains(cidr) && !taken.iter().any(|other| other.overlaps(*cidr));
    let mut free = range.subnets(node_prefix(range)).filter(is_free);
    for agent in state.agents.values().filter(|agent| agent.tunnel.is_some()) {
        if !subnets.contains_key(&agent.id) {
            let Some(cidr) = free.next() else { return };
            subnets.insert(agent.id.clone(), NodeSubnet { cidr, next: 0 });
        }
    }
}

/// Allocates an address in an agent's subnet, preferring `previous`, and adds it to `in_use`.
pub(super) fn allocate_address(
    state: &mut State,
    agent_id: &AgentId,
    previous: Option<OverlayAddress>,
    in_use: &mut BTreeSet<Ipv4Addr>,
) -> Option<OverlayAddress> {
    // The agent may have been downgraded since it got its subnet.
    state.agents.get(agent_id)?.tunnel.as_ref()?;
    let NodeSubnet { cidr, next } = state.overlay.subnets.get_mut(agent_id)?;
    if let Some(previous) = previous.filter(|previous| previous.subnet == *cidr)
        && in_use.insert(previous.address)
    {
        return Some(previous);
    }
    let count = cidr.task_addresses();
    let mut offsets = (0..count).map(|step| next.wrapping_add(step) % count);
    let offset = offsets.find(|offset| in_use.insert(cidr.nth(2 + offset)))?;
    *next = offset + 1;
    Some(OverlayAddress { address: cidr.nth(2 + offset), subnet: *cidr })
}
