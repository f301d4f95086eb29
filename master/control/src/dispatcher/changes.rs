//! Wakes only the sessions that a state change concerns.

use super::Dispatcher;
use crate::registries;
use bramble_core::model::{
    AgentId, NodeId, NodeRole, Scope, State, VolumeId, VolumeRecord, VolumeRevision,
};
use bramble_protocol::heartbeat::Heartbeat;
use bramble_protocol::message::{NodeObservation, RegistryAccess, ToAgent};
use std::collections::BTreeSet;
use std::sync::Arc;

/// The facts about the cluster that every session needs.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct ClusterFacts {
    pub masters: Vec<NodeId>,
    pub removed: Vec<NodeId>,
    pub master_addresses: Vec<NodeObservation>,
    pub ca: Option<Vec<u8>>,
    pub level: u32,
    pub heartbeat: Heartbeat,
    pub settings: bramble_core::model::ClusterSettings,
    /// `None` while this master cannot decrypt secrets. Agents then keep what they have.
    pub registries: Option<Arc<RegistryAccess>>,
}

impl ClusterFacts {
    pub fn members(&self) -> ToAgent {
        let (masters, removed) = (self.masters.clone(), self.removed.clone());
        ToAgent::Members { masters, removed, heartbeat: self.heartbeat }
    }
}

/// The volumes as of the previous change.
#[derive(Default)]
struct KnownVolumes {
    revision: VolumeRevision,
    /// The agents that hold a copy of a volume, or have held one.
    holders: BTreeSet<AgentId>,
    released: Vec<(AgentId, VolumeId)>,
}

impl KnownVolumes {
    /// Returns the agents whose volume assignments may have changed. These also depend on the
    /// reachability and the addresses of other nodes.
    fn update(&mut self, state: &State, have_nodes_changed: bool) -> BTreeSet<AgentId> {
        let changed = state.volumes.take_changes(&mut self.revision);
        let released =
            state.released_copies().map(|(agent_id, id, _)| (agent_id.clone(), id.clone()));
        let released: Vec<_> = released.collect();
        let is_same = changed == Scope::default() && self.released == released;
        // An operation may wait for a task on any node to stop.
        let is_busy = state.volumes.managed().any(|(_, volume)| volume.operation.is_some());
        if is_same && !is_busy && !have_nodes_changed {
            return BTreeSet::new();
        }
        let earlier =
            if changed.is_all() { std::mem::take(&mut self.holders) } else { BTreeSet::new() };
        let volumes =
            changed.keys(state.volumes.keys()).into_iter().filter_map(|id| state.volumes.get(id));
        self.holders.extend(volumes.flat_map(VolumeRecord::holders).cloned());
        self.holders.extend(released.iter().map(|(agent_id, _)| agent_id.clone()));
        self.released = released;
        &earlier | &self.holders
    }
}

impl Dispatcher {
    /// Runs until it is dropped.
    pub(super) async fn route_changes(&self) {
        let (subscription, mut changes) = (self.store.subscribe(), self.store.watch());
        let (mut addresses, mut sessions) = (self.directory.changes(), self.changed.subscribe());
        let mut masters = self.directory.master_changes();
        let (mut volumes, mut have_nodes_changed) = (KnownVolumes::default(), true);
        loop {
            changes.mark_unchanged();
            let mut have_facts_changed = masters.borrow_and_update().has_changed();
            let agents = self.store.read_changes(&subscription, |state, mut changed| {
                have_facts_changed |= changed.apps.is_all();
                have_nodes_changed |= changed.apps.is_all();
                changed.agents.add(&volumes.update(state, have_nodes_changed));
                changed.agents
            });
            if have_facts_changed {
                self.publish_facts();
            }
            self.wake(&agents);
            have_nodes_changed = tokio::select! {
                Ok(()) = changes.changed() => false,
                Ok(()) = addresses.changed() => true,
                Ok(()) = sessions.changed() => true,
            };
        }
    }

    fn publish_facts(&self) {
        let master_addresses = self.directory.observations_of(|_, role| role != NodeRole::Agent);
        let facts = self.store.read(|state| {
            let masters = state.nodes.values().filter(|node| node.role != NodeRole::Agent);
            ClusterFacts {
                masters: masters.map(|node| node.id.clone()).collect(),
                removed: state.removed.keys().cloned().collect(),
                master_addresses,
                ca: state.cluster.as_ref().map(|cluster| cluster.ca_certificate.clone()),
                level: state.level,
                heartbeat: Heartbeat::for_cluster(state.nodes.len()),
                settings: state.settings.clone(),
                registries: registries::access(state, &state.settings, &self.vault)
                    .ok()
                    .map(Arc::new),
            }
        });
        if self.facts.borrow().as_deref() != Some(&facts) {
            self.facts.send_replace(Some(Arc::new(facts)));
        }
    }

    pub(super) fn wake(&self, agents: &Scope<AgentId>) {
        let sessions = self.sessions();
        let woken = agents.keys(sessions.keys()).into_iter().filter_map(|id| sessions.get(id));
        woken.for_each(|session| session.wake.notify_one());
    }
}
