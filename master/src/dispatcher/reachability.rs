//! Determines whether a silent agent is down or only unreachable from this master.
//!
//! Other agents probe it from their nodes. One slow or broken link therefore does not mark an agent
//! as down, while a node without power is detected within seconds.

use super::Dispatcher;
use bramble_core::model::{AgentId, NodeId};
use bramble_net::{Probed, probe, read_frame};
use bramble_protocol::message::{Sighting, StreamRequest};
use futures_util::future::join_all;
use std::time::Duration;

/// Maximum number of agents that probe a silent agent.
const NEIGHBOURS_MAX: usize = 3;
/// Timeout for an indirect probe. The probe itself takes about a second.
const NEIGHBOUR_MAX: Duration = Duration::from_millis(1500);

/// The result for a silent agent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// Some node reaches the agent, or at least its host, so its tasks keep running.
    Lives,
    /// Other nodes probed the agent, and none reached it.
    Gone,
    /// This master cannot reach the agent, and no other node could probe it.
    UnseenFromHere,
}

/// Combine the results of this master (`own`) and of its neighbours.
pub(super) fn weigh(own: Probed, neighbours: &[Probed]) -> Verdict {
    let lives = |seen: &Probed| matches!(seen, Probed::Here | Probed::MachineOnly);
    if lives(&own) || neighbours.iter().any(lives) {
        return Verdict::Lives;
    }
    match neighbours.contains(&Probed::Silent) {
        true => Verdict::Gone,
        false => Verdict::UnseenFromHere,
    }
}

impl Dispatcher {
    /// Probes an agent from this node and from other nodes.
    pub(super) async fn inquire(&self, agent_id: &AgentId) -> Verdict {
        let node_id = NodeId::new(agent_id.as_str());
        let seen = self.directory.sightings().into_iter().find(|s| s.node_id == node_id);
        let own = async {
            let addresses = seen.as_ref().map(|s| s.addresses.clone()).unwrap_or_default();
            match &self.links {
                Some(links) => probe(links.endpoint(), &node_id, &addresses).await,
                None => Probed::Unknown,
            }
        };
        // The silent agent may be on this host, but the probing agents need addresses that work
        // from other hosts.
        let told =
            self.directory.gossip(&NodeId::new("")).into_iter().find(|s| s.node_id == node_id);
        let neighbours = match &told {
            Some(sighting) => self.neighbours(agent_id, sighting),
            None => Vec::new(),
        };
        let asked = neighbours.into_iter().map(|neighbour| self.ask(neighbour, told.as_ref()));
        let (own, neighbours) = tokio::join!(own, join_all(asked));
        let verdict = weigh(own, &neighbours);
        tracing::info!(%agent_id, ?own, ?neighbours, ?verdict, "probed unresponsive agent");
        verdict
    }

    /// Returns connected agents on hosts other than the silent agent's and this one.
    fn neighbours(&self, silent: &AgentId, sighting: &Sighting) -> Vec<AgentId> {
        let elsewhere = |id: &AgentId| {
            let node_id = NodeId::new(id.as_str());
            let own = self.own.as_ref().is_some_and(|own| *own == node_id);
            let addresses = self.directory.addresses(&node_id);
            let same = addresses.first().is_some_and(|a| {
                sighting.addresses.first().is_some_and(|silent| silent.ip() == a.ip())
            });
            id != silent && !own && !same
        };
        let sessions = self.sessions();
        sessions.keys().filter(|id| elsewhere(id)).take(NEIGHBOURS_MAX).cloned().collect()
    }

    async fn ask(&self, neighbour: AgentId, sighting: Option<&Sighting>) -> Probed {
        let Some(sighting) = sighting.cloned() else { return Probed::Unknown };
        let looked = async {
            let mut stream =
                self.open_stream(neighbour, StreamRequest::Probe(sighting)).await.ok()?;
            read_frame::<Probed>(&mut stream.receive).await.ok().flatten()
        };
        // A neighbour that does not respond says nothing about the silent agent.
        let looked = tokio::time::timeout(NEIGHBOUR_MAX, looked).await;
        looked.ok().flatten().unwrap_or(Probed::Unknown)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_that_sees_it_is_enough_and_nobody_to_ask_is_no_proof() {
        use Probed::*;
        let rows = [
            (Silent, vec![Silent, Silent], Verdict::Gone),
            (Silent, vec![Silent, Unknown], Verdict::Gone),
            (Silent, vec![Silent, Here], Verdict::Lives),
            (Silent, vec![MachineOnly], Verdict::Lives),
            (Here, vec![Silent], Verdict::Lives),
            (MachineOnly, vec![], Verdict::Lives),
            (Silent, vec![], Verdict::UnseenFromHere),
            (Silent, vec![Unknown], Verdict::UnseenFromHere),
            (Unknown, vec![], Verdict::UnseenFromHere),
        ];
        for (own, neighbours, want) in rows {
            assert_eq!(weigh(own, &neighbours), want, "{own:?} {neighbours:?}");
        }
    }
}
