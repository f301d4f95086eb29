//! Builds an agent's volume assignments.

use bramble_core::model::{AgentId, Scope, State, VolumeAssignment, VolumeId, VolumeRevision};
use bramble_protocol::message::{NodeObservation, ToAgent};
use bramble_protocol::volume::{VolumeAssignments, VolumeChanges};
use std::collections::{BTreeMap, BTreeSet};

/// The assignments that an agent has received in its session.
#[derive(Default)]
pub(super) struct SentVolumes {
    volumes: BTreeMap<VolumeId, VolumeAssignment>,
    revision: VolumeRevision,
    /// `None` until the first message.
    peers: Option<Vec<NodeObservation>>,
}

/// The difference between a state and the [`SentVolumes`].
pub(super) struct VolumeUpdate {
    put: BTreeMap<VolumeId, VolumeAssignment>,
    remove: BTreeSet<VolumeId>,
    revision: VolumeRevision,
    /// The nodes to which the agent sends data.
    pub receivers: Vec<AgentId>,
}

impl SentVolumes {
    /// Returns `None` for an agent without storage.
    pub fn next(&self, state: &State, agent_id: &AgentId) -> Option<VolumeUpdate> {
        let agent = state.agents.get(agent_id)?;
        agent.storage.as_ref()?;
        let mut revision = self.revision.clone();
        let mut changed = state.volumes.take_changes(&mut revision);
        // These also depend on tasks and on the reachability of other nodes.
        let managed = state.volumes.managed();
        let held: Vec<_> =
            managed.filter(|(_, volume)| volume.holders().any(|node| node == agent_id)).collect();
        changed.add(held.iter().map(|(id, _)| *id));
        let update = self.difference(state, agent_id, &changed);
        debug_assert_eq!(
            update,
            self.difference(state, agent_id, &Scope::All),
            "a change was not recorded"
        );
        let (put, remove) = update;
        let owned = held.iter().filter(|(_, volume)| volume.node.as_ref() == Some(agent_id));
        let receivers: BTreeSet<&AgentId> =
            owned.flat_map(|(_, volume)| volume.holders().skip(1)).collect();
        let receivers = receivers.into_iter().cloned().collect();
        Some(VolumeUpdate { put, remove, revision, receivers })
    }

    /// Returns the assignments to put and to remove.
    fn difference(
        &self,
        state: &State,
        agent_id: &AgentId,
        changed: &Scope<VolumeId>,
    ) -> (BTreeMap<VolumeId, VolumeAssignment>, BTreeSet<VolumeId>) {
        let (mut put, mut remove) = (BTreeMap::new(), BTreeSet::new());
        for id in changed.keys(state.volumes.keys().chain(self.volumes.keys())) {
            match state.volume_assignment(id, agent_id) {
                desired if desired.as_ref() == self.volumes.get(id) => {}
                Some(desired) => _ = put.insert(id.clone(), desired),
                None => _ = remove.insert(id.clone()),
            }
        }
        (put, remove)
    }

    /// Records an update as sent, and returns its message unless the agent is up to date. `peers` has
    /// the addresses of its receivers.
    pub fn send(&mut self, update: VolumeUpdate, peers: Vec<NodeObservation>) -> Option<ToAgent> {
        let VolumeUpdate { put, remove, revision, .. } = update;
        self.revision = revision;
        let earlier_peers = self.peers.replace(peers.clone());
        if put.is_empty() && remove.is_empty() && earlier_peers == self.peers {
            return None;
        }
        remove.iter().for_each(|id| _ = self.volumes.remove(id));
        self.volumes.extend(put.clone());
        Some(if earlier_peers.is_some() {
            ToAgent::VolumeChanges(VolumeChanges { put, remove, peers })
        } else {
            ToAgent::Volumes(VolumeAssignments { volumes: self.volumes.clone(), peers })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bramble_core::model::{Agent, Time, VolumeRecord};

    fn state() -> State {
        let agent = Agent {
            id: AgentId::new("n1"),
            name: "n1".into(),
            total: <_>::default(),
            ports: Vec::new(),
            attributes: <_>::default(),
            reachable: true,
            reach: <_>::default(),
            tunnel: None,
            registry_logins: Vec::new(),
            storage: Some(<_>::default()),
            level: bramble_core::level::LEVEL,
        };
        State {
            agents: [(agent.id.clone(), agent)].into(),
            level: bramble_core::level::LEVEL,
            ..State::default()
        }
    }

    fn place(state: &mut State, name: &str, node: &str) {
        let volume = VolumeRecord::new(name.into(), "/".into(), Time(0));
        let node = Some(AgentId::new(node));
        state.volumes.insert(VolumeId::new(name), VolumeRecord { node, ..volume });
    }

    fn message(sent: &mut SentVolumes, state: &State) -> String {
        let update = sent.next(state, &AgentId::new("n1")).unwrap();
        match sent.send(update, Vec::new()) {
            Some(ToAgent::Volumes(all)) => format!("all {:?}", all.volumes.keys()),
            Some(ToAgent::VolumeChanges(it)) => {
                format!("put {:?}, remove {:?}", it.put.keys(), it.remove)
            }
            other => format!("{other:?}"),
        }
    }

    #[test]
    fn an_agent_gets_all_assignments_first_and_then_only_changes() {
        let (mut state, sent) = (state(), &mut SentVolumes::default());
        let mut messages = vec![message(sent, &state)];
        place(&mut state, "a", "n1");
        place(&mut state, "b", "n1");
        messages.push(message(sent, &state));
        place(&mut state, "c", "n2");
        messages.push(message(sent, &state));
        state.volumes.remove(&VolumeId::new("a"));
        place(&mut state, "b", "n2");
        place(&mut state, "c", "n1");
        messages.push(message(sent, &state));
        assert_eq!(messages, ["all []", "put [a, b], remove {}", "None", "put [c], remove {a, b}"]);
    }
}
