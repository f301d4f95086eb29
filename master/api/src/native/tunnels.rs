//! Reports and tests the tunnels between nodes, using the status in each agent's offer.

use crate::call::RequestContext;
use crate::change;
use crate::error::ApiError;
use crate::limits::TUNNEL_CHECK_TIMEOUT;
use bramble_core::command::Command;
use bramble_core::model::{
    Agent, AgentId, HostAlert, HostAlertKind, Ineligibility, OverlayTransport, State, TunnelReport,
    TunnelState,
};
use bramble_core::remedy::{Operation, Remedy};
use bramble_core::scheduler::Reason;
use bramble_core::services::{ClusterNetwork, cluster_network};
use bramble_protocol::native::{TunnelNode, TunnelProblem, TunnelProblemKind, Tunnels};
use bramble_protocol::settings::transport_name;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// Maximum number of nodes that one message names.
const LISTED_NODES_MAX: usize = 5;
/// Minimum time between two evaluations of a check. In a large cluster, offers change constantly.
const EVALUATION_INTERVAL: Duration = Duration::from_millis(50);

/// The reports of the connected agents.
type Reports = BTreeMap<AgentId, TunnelReport>;

/// Returns the status of the tunnels that nodes need at present.
pub(crate) fn status(call: &RequestContext) -> Tunnels {
    observe(call, |cluster| cluster.view(false))
}

/// Makes the nodes open tunnels to each other, and waits for the results.
///
/// # Errors
/// The client may not deploy, or the check cannot be committed.
pub(crate) async fn check(call: &RequestContext) -> Result<Tunnels, ApiError> {
    let mut offers = call.api().leader_state().offers.watch();
    change::commit(call, Command::CheckTunnels).await?;
    let settled = async {
        while !observe(call, |cluster| cluster.is_settled()) && offers.changed().await.is_ok() {
            sleep(EVALUATION_INTERVAL).await;
        }
    };
    let _reported_for_each_node = timeout(TUNNEL_CHECK_TIMEOUT, settled).await;
    Ok(observe(call, |cluster| cluster.view(true)))
}

fn observe<T>(call: &RequestContext, read: impl FnOnce(&Observation<'_>) -> T) -> T {
    // The tasks of all groups use up addresses, so the filtered state would not do.
    let api = &call.shared.api;
    let (offers, now) = (api.leader_state().offers.current(), api.store.now());
    let mut reports: Reports =
        offers.into_iter().map(|offer| (offer.agent_id, offer.tunnels)).collect();
    api.store.read(|state| {
        reports.retain(|id, _| state.agents.get(id).is_some_and(|agent| agent.reachable));
        read(&Observation { state, network: cluster_network(state, now).0, reports })
    })
}

/// The state, and what the agents report at the same moment.
struct Observation<'a> {
    state: &'a State,
    network: ClusterNetwork,
    reports: Reports,
}

impl Observation<'_> {
    /// Returns whether a check has a result from every node that can deliver one.
    fn is_settled(&self) -> bool {
        let is_reachable =
            |id: &AgentId| self.state.agents.get(id).is_some_and(|agent| agent.reachable);
        self.network.nodes.iter().all(|node| match self.reports.get(&node.id) {
            Some(report) => self.has_result(&node.id, report),
            // Agents reconnect after a change of leader.
            None => !is_reachable(&node.id),
        })
    }

    fn has_result(&self, id: &AgentId, report: &TunnelReport) -> bool {
        use HostAlertKind as K;
        let is_fatal = |alert: &HostAlert| {
            matches!(
                alert.kind,
                K::OverlayFailed | K::WireguardPortInUse | K::NftMissing | K::RulesetRejected
            )
        };
        let is_known = |peer: &&AgentId| {
            report.peers.get(*peer).is_some_and(|state| *state != TunnelState::Connecting)
        };
        let mut peers = self.network.check_peers(id).into_iter();
        report.problems.iter().any(is_fatal)
            || (report.ready
                && peers.all(|peer| is_known(&peer) || !self.reports.contains_key(peer)))
    }

    /// With `after_check`, a node without a result is a problem.
    fn view(&self, after_check: bool) -> Tunnels {
        let state = self.state;
        let mut agents: Vec<&Agent> = state.agents.values().collect();
        agents.sort_by_key(|agent| &agent.name);
        let lacking = state.agents_without_addresses();
        let of_agent = |agent: &&Agent| self.problems(agent, lacking.get(&agent.id), after_check);
        let problems: Vec<TunnelProblem> = agents.iter().flat_map(of_agent).collect();
        Tunnels {
            supported: true,
            ok: problems.is_empty(),
            range: state.overlay.range.map(|range| range.to_string()),
            transport: transport_name(self.network.transport).into(),
            problems,
            nodes: agents.into_iter().map(|agent| self.node(agent)).collect(),
        }
    }

    fn node(&self, agent: &Agent) -> TunnelNode {
        let report = self.reports.get(&agent.id);
        let peers = report.into_iter().flat_map(|report| &report.peers);
        TunnelNode {
            name: agent.name.clone(),
            subnet: self.state.overlay.subnets.get(&agent.id).map(|subnet| subnet.cidr.to_string()),
            device: report.and_then(|report| report.device),
            peers: peers
                .filter_map(|(id, state)| Some((self.state.agents.get(id)?.name.clone(), *state)))
                .collect(),
        }
    }

    fn problems(
        &self,
        agent: &Agent,
        lack: Option<&Ineligibility>,
        after_check: bool,
    ) -> Vec<TunnelProblem> {
        use TunnelProblemKind as Kind;
        let mut problems = Vec::new();
        let mut add = |kind, message: String, steps: Remedy| {
            problems.push(TunnelProblem {
                kind,
                node: agent.name.clone(),
                message,
                fix: steps.to_string(),
                steps,
            });
        };
        // No node has a subnet until the range is first needed.
        if let Some(Ineligibility::AddressesExhausted { subnet }) = lack
            && self.network.range.is_some()
        {
            let reason = Reason::AddressesExhausted { subnet: *subnet };
            add(Kind::AddressesExhausted, reason.describe(), reason.remedy());
        }
        let Some(report) = self.reports.get(&agent.id) else {
            let fix = Remedy::outside("check its power and network connection")
                .and_run("or remove it", Operation::remove_node(&agent.name));
            add(Kind::Unreachable, "node is unreachable".into(), fix);
            return problems;
        };
        for alert in &report.problems {
            add(Kind::Host, alert.describe(), alert.remedy());
        }
        if let Some(alert) = self.down_tunnels(report) {
            add(Kind::Tunnel, alert.describe(), alert.remedy());
        }
        let takes_part =
            agent.tunnel.is_some() && self.state.overlay.subnets.contains_key(&agent.id);
        if after_check && takes_part && !self.has_result(&agent.id, report) {
            let seconds = TUNNEL_CHECK_TIMEOUT.as_secs();
            let message = format!("it has not finished testing its tunnels after {seconds} s");
            let fix = Remedy::run("try again", Operation::CheckNetwork)
                .and(Remedy::outside("if this persists, read that node's log"));
            add(Kind::Tunnel, message, fix);
        }
        problems
    }

    /// Describes the tunnels to reachable nodes that are down, unless the node does so itself. It
    /// delays its own alert in order to ignore short outages.
    fn down_tunnels(&self, report: &TunnelReport) -> Option<HostAlert> {
        let kind = match self.network.transport {
            OverlayTransport::WireGuard => HostAlertKind::TunnelDown,
            OverlayTransport::Plain => HostAlertKind::RouteDown,
        };
        let down = report
            .peers
            .iter()
            .filter(|(id, state)| **state == TunnelState::Down && self.reports.contains_key(*id));
        let mut nodes =
            down.filter_map(|(id, _)| self.state.agents.get(id)).map(|agent| match &agent.tunnel {
                Some(tunnel) if kind == HostAlertKind::TunnelDown => {
                    format!("{} (UDP port {})", agent.name, tunnel.port)
                }
                _ => agent.name.clone(),
            });
        let mut detail = nodes.by_ref().take(LISTED_NODES_MAX).collect::<Vec<_>>().join(", ");
        if let more @ 1.. = nodes.count() {
            detail += &format!(" and {more} more");
        }
        let is_new = !detail.is_empty() && report.problems.iter().all(|alert| alert.kind != kind);
        is_new.then(|| HostAlert { kind, detail, command: String::new() })
    }
}
