//! Current offers: the leader's record of every agent's free resources.
//!
//! Offers are not replicated. An offer describes an agent at one assignment generation. Tasks
//! placed later are subtracted here until the agent's next offer includes them, so that the same
//! resources are not used twice. `core::state_machine` checks again when it applies the assignment.

use bramble_core::model::{AgentId, HeldDevice, Offer, Resources, without_ports};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use tokio::sync::watch;

/// A task placed on an agent that its last offer may not include yet.
#[derive(Clone, Debug)]
pub struct Pending {
    /// Log index at which the placement was applied.
    pub index: u64,
    pub resources: Resources,
    pub ports: Vec<u16>,
    pub devices: Vec<HeldDevice>,
}

#[derive(Debug, Default)]
struct AgentOffer {
    offer: Option<Offer>,
    pending: Vec<Pending>,
    /// Offers below this generation predate the session's first complete assignment set and are
    /// ignored.
    floor: u64,
}

/// Offers by agent.
#[derive(Debug)]
pub struct OfferBook {
    agents: Mutex<BTreeMap<AgentId, AgentOffer>>,
    changed: watch::Sender<u64>,
    /// The agents whose offer has changed since the scheduler last asked.
    unread: Mutex<BTreeSet<AgentId>>,
    #[cfg(feature = "simulation")]
    trusting: bool,
}

impl Default for OfferBook {
    fn default() -> Self {
        Self {
            agents: Mutex::default(),
            changed: watch::Sender::new(0),
            unread: Mutex::default(),
            #[cfg(feature = "simulation")]
            trusting: false,
        }
    }
}

#[cfg(feature = "simulation")]
impl OfferBook {
    /// Creates an offer book with an injected bug: it does not subtract later placements from an
    /// offer.
    pub fn trusting() -> Self {
        Self { trusting: true, ..Self::default() }
    }
}

impl OfferBook {
    /// Changes an agent's entry, and records that.
    fn change<R>(
        &self,
        agent_id: &AgentId,
        change: impl FnOnce(&mut BTreeMap<AgentId, AgentOffer>) -> R,
    ) -> R {
        let result = change(&mut self.agents.lock());
        self.unread.lock().insert(agent_id.clone());
        result
    }

    /// Returns the agents whose offer has changed since the previous call.
    pub fn take_changed(&self) -> BTreeSet<AgentId> {
        std::mem::take(&mut self.unread.lock())
    }

    /// Subscribes to offers being added or removed.
    pub fn watch(&self) -> watch::Receiver<u64> {
        self.changed.subscribe()
    }

    /// Starts tracking an agent when its session begins. Offers older than generation `floor` are
    /// ignored.
    pub fn open(&self, agent_id: &AgentId, floor: u64) {
        let entry = AgentOffer { floor, ..AgentOffer::default() };
        self.change(agent_id, |agents| agents.insert(agent_id.clone(), entry));
    }

    /// Drops an agent's offer when its session ends.
    pub fn close(&self, agent_id: &AgentId) {
        self.change(agent_id, |agents| agents.remove(agent_id));
        self.changed.send_modify(|n| *n += 1);
    }

    /// Replaces an agent's offer. The offer is ignored if the agent has no session or the offer
    /// predates it.
    pub fn put(&self, offer: Offer) {
        self.change(&offer.agent_id.clone(), |agents| {
            let entry = agents.get_mut(&offer.agent_id);
            if let Some(entry) = entry.filter(|entry| offer.generation >= entry.floor) {
                entry.pending.retain(|p| p.index > offer.generation);
                entry.offer = Some(offer);
            }
        });
        self.changed.send_modify(|n| *n += 1);
    }

    /// Records that a task was placed on an agent.
    pub fn record_placement(&self, agent_id: &AgentId, pending: Pending) {
        #[cfg(feature = "simulation")]
        if self.trusting {
            return;
        }
        self.change(agent_id, |agents| {
            let Some(entry) = agents.get_mut(agent_id) else { return };
            let generation = entry.offer.as_ref().map_or(0, |o| o.generation);
            if pending.index > generation {
                entry.pending.push(pending);
            }
        });
    }

    /// Returns one agent's offer minus pending placements.
    pub fn of(&self, agent_id: &AgentId) -> Option<Offer> {
        self.agents.lock().get(agent_id)?.effective()
    }

    /// Returns the current offers minus pending placements, ordered by agent id.
    pub fn current(&self) -> Vec<Offer> {
        self.agents.lock().values().filter_map(AgentOffer::effective).collect()
    }
}

impl AgentOffer {
    fn effective(&self) -> Option<Offer> {
        let mut offer = self.offer.clone()?;
        let mut ports = Vec::new();
        for pending in &self.pending {
            offer.free = offer.free.minus(&pending.resources);
            ports.extend_from_slice(&pending.ports);
            offer.mark_devices(&pending.devices, true);
        }
        offer.ports = without_ports(&offer.ports, &ports);
        Some(offer)
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use bramble_core::model::PortRange;

    pub(crate) fn offer(cpus_milli: u64, generation: u64) -> Offer {
        Offer {
            id: format!("o{generation}"),
            agent_id: AgentId::new("a"),
            hostname: "a".into(),
            free: Resources { cpus_milli, ..Resources::default() },
            ports: vec![PortRange { begin: 1, end: 3 }],
            attributes: BTreeMap::new(),
            roles: <_>::default(),
            generation,
            devices: <_>::default(),
            vitals: <_>::default(),
            own_ports: vec![],
            occupied_ports: vec![],
            denied: <_>::default(),
            knows_jobs: true,
            kv: <_>::default(),
            api_port: None,
            tunnels: <_>::default(),
        }
    }

    fn placement(index: u64, cpus_milli: u64) -> Pending {
        let resources = Resources { cpus_milli, ..Resources::default() };
        Pending { index, resources, ports: vec![2], devices: vec![] }
    }

    #[test]
    fn later_placements_are_subtracted_once() {
        let offers = OfferBook::default();
        let agent = AgentId::new("a");
        offers.put(offer(1000, 5));
        assert!(offers.current().is_empty(), "no session, no offer");
        offers.open(&agent, 5);
        offers.put(offer(1000, 4));
        assert!(offers.current().is_empty(), "an offer from before the session");
        offers.put(offer(1000, 5));
        offers.record_placement(&agent, placement(6, 300));
        let current = &offers.current()[0];
        assert_eq!(current.free.cpus_milli, 700);
        assert_eq!(current.ports.len(), 2);
        offers.put(offer(700, 6));
        assert_eq!(offers.current()[0].free.cpus_milli, 700);
        offers.record_placement(&agent, placement(6, 300));
        assert_eq!(offers.current()[0].free.cpus_milli, 700, "the offer already includes index 6");
        offers.close(&agent);
        assert!(offers.current().is_empty());
    }
}
