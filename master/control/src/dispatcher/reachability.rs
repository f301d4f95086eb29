//! Determines whether a silent agent is down or only unreachable from this master.
//!
//! Other agents probe it from their nodes. One slow or broken link therefore does not mark an agent
//! as down, while a node without power is detected within seconds.

use super::Dispatcher;
use bramble_core::model::{AgentId, NodeId};
use bramble_net::{NodeProbeResult, probe, read_frame};
use bramble_protocol::message::{NodeObservation, StreamRequest};
use futures_util::future::join_all;
use std::time::Duration;

/// Maximum number of agents that probe a silent agent.
const NEIGHBOURS_MAX: usize = 3;
/// Maximum number of agents among which they are chosen.
const CANDIDATES_MAX: usize = 64;
/// Timeout for an indirect probe. The probe itself takes about a second.
const INDIRECT_PROBE_TIMEOUT: Duration = Duration::from_millis(1500);

/// The result of probing a silent agent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reachability {
    /// Some node reaches the agent, or at least its host, so its tasks keep running.
    Alive,
    /// Other nodes probed the agent, and none reached it.
    Down,
    /// This master cannot reach the agent, and no other node could probe it.
    Unconfirmed,
}

/// Combines this master's probe result (`direct`) with the results from other nodes.
pub(super) fn combine_probes(
    direct: NodeProbeResult,
    neighbours: &[NodeProbeResult],
) -> Reachability {
    let is_alive = |result: &NodeProbeResult| {
        matches!(result, NodeProbeResult::Reachable | NodeProbeResult::HostOnly)
    };
    if is_alive(&direct) || neighbours.iter().any(is_alive) {
        return Reachability::Alive;
    }
    if neighbours.contains(&NodeProbeResult::NoResponse) {
        Reachability::Down
    } else {
        Reachability::Unconfirmed
    }
}

impl Dispatcher {
    /// Probes an agent from this node and from other nodes.
    pub(super) async fn probe_agent(&self, agent_id: &AgentId) -> Reachability {
        let node_id = NodeId::new(agent_id.as_str());
        let observed = Vec::from_iter(self.directory.observation(&node_id));
        let direct = async {
            let addresses = observed.first().map(|s| s.addresses.clone()).unwrap_or_default();
            match &self.links {
                Some(links) => probe(links.endpoint(), &node_id, &addresses).await,
                None => NodeProbeResult::Unknown,
            }
        };
        // The silent agent may be on this host, but the probing agents need addresses that work
        // from other hosts.
        let target = self.directory.usable_by(&NodeId::new(""), observed.clone()).pop();
        let neighbours = match &target {
            Some(observation) => self.neighbours(agent_id, observation),
            None => Vec::new(),
        };
        let probes =
            neighbours.into_iter().map(|neighbour| self.probe_via(neighbour, target.as_ref()));
        let (direct, neighbours) = tokio::join!(direct, join_all(probes));
        let reachability = combine_probes(direct, &neighbours);
        tracing::info!(%agent_id, ?direct, ?neighbours, ?reachability, "probed unresponsive agent");
        reachability
    }

    /// Returns connected agents on hosts other than the silent agent's and this one.
    fn neighbours(&self, suspect: &AgentId, observation: &NodeObservation) -> Vec<AgentId> {
        let is_other_host = |id: &AgentId| {
            let node_id = NodeId::new(id.as_str());
            let local = self.node_id.as_ref().is_some_and(|local| *local == node_id);
            let addresses = self.directory.addresses(&node_id);
            let same_host = addresses.first().is_some_and(|a| {
                observation.addresses.first().is_some_and(|suspect| suspect.ip() == a.ip())
            });
            id != suspect && !local && !same_host
        };
        let candidates = Vec::from_iter(self.sessions().keys().take(CANDIDATES_MAX).cloned());
        candidates
            .into_iter()
            .filter(|id| is_other_host(id) && !self.is_restricted(id))
            .take(NEIGHBOURS_MAX)
            .collect()
    }

    async fn probe_via(
        &self,
        neighbour: AgentId,
        observation: Option<&NodeObservation>,
    ) -> NodeProbeResult {
        let Some(observation) = observation.cloned() else { return NodeProbeResult::Unknown };
        let result = async {
            let mut stream =
                self.open_stream(neighbour, StreamRequest::Probe(observation)).await.ok()?;
            read_frame::<NodeProbeResult>(&mut stream.receive).await.ok().flatten()
        };
        // A neighbour that does not respond provides no evidence about the silent agent.
        let result = tokio::time::timeout(INDIRECT_PROBE_TIMEOUT, result).await;
        result.ok().flatten().unwrap_or(NodeProbeResult::Unknown)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_successful_probe_means_alive_and_no_neighbours_means_unconfirmed() {
        use NodeProbeResult::*;
        let rows = [
            (NoResponse, vec![NoResponse, NoResponse], Reachability::Down),
            (NoResponse, vec![NoResponse, Unknown], Reachability::Down),
            (NoResponse, vec![NoResponse, Reachable], Reachability::Alive),
            (NoResponse, vec![HostOnly], Reachability::Alive),
            (Reachable, vec![NoResponse], Reachability::Alive),
            (HostOnly, vec![], Reachability::Alive),
            (NoResponse, vec![], Reachability::Unconfirmed),
            (NoResponse, vec![Unknown], Reachability::Unconfirmed),
            (Unknown, vec![], Reachability::Unconfirmed),
        ];
        for (direct, neighbours, expected) in rows {
            assert_eq!(combine_probes(direct, &neighbours), expected, "{direct:?} {neighbours:?}");
        }
    }
}
