//! `nodes`: lists masters and agents in a single table.

use crate::api::Client;
use crate::commands::args::GlobalArgs;
use crate::output::{note, print_json};
use crate::table::Table;
use anyhow::{Result, ensure};
use bramble_core::model::HostAlert;
use bramble_protocol::native::{AgentView, MasterView};
use bramble_protocol::operations as op;
use serde::Serialize;
use std::collections::BTreeMap;

/// Number of node ID characters shown.
const ID_CHARS: usize = 12;

/// A node, which runs a master, an agent or both.
#[derive(Debug, Default, Serialize)]
pub(crate) struct Node {
    pub id: String,
    pub name: String,
    master: Option<MasterView>,
    agent: Option<AgentView>,
    /// Only a leader knows which agents are connected.
    #[serde(skip)]
    is_stale: bool,
}

impl Node {
    fn role(&self) -> &'static str {
        match (&self.master, &self.agent) {
            (Some(_), Some(_)) => "master,agent",
            (Some(_), None) => "master",
            (None, Some(AgentView { restriction: Some(_), .. })) => "restricted",
            (None, _) => "agent",
        }
    }

    /// Returns the failures of the node's container check.
    fn failures(&self) -> impl Iterator<Item = &HostAlert> {
        let alerts = self
            .agent
            .iter()
            .flat_map(|agent| &agent.hardware)
            .flat_map(|hardware| &hardware.alerts);
        alerts.filter(|alert| alert.kind.blocks().is_some())
    }

    fn status(&self) -> &'static str {
        match (&self.agent, &self.master) {
            (_, Some(master)) if self.is_stale && !master.answers => "unreachable",
            _ if self.is_stale => "unknown",
            (Some(agent), _) if !agent.reachable => "unreachable",
            (Some(agent), _) if !agent.connected => "disconnected",
            (Some(AgentView { drain: Some(state), .. }), _) if state == "draining" => "draining",
            (Some(AgentView { drain: Some(_), .. }), _) => "drained",
            (None, Some(master)) if !master.answers => "unreachable",
            _ if self.failures().next().is_some() => "not-ready",
            _ => "ready",
        }
    }

    fn raft_role(&self) -> &str {
        let master = self.master.as_ref();
        master.map_or("-", |master| if master.leader { "leader" } else { &master.standing })
    }
}

/// Returns all nodes, sorted by name.
pub(crate) async fn fetch(client: &Client) -> Result<Vec<Node>> {
    let masters = client.call(op::ListMasters::new()).await?.parse()?;
    let agents = client.call(op::ListAgents::new()).await?.with_subject("agent list");
    let (is_stale, agents) = (agents.warn_if_incomplete(), agents.parse()?);
    let mut nodes = BTreeMap::new();
    for master in masters {
        let (id, name) = (master.id.clone(), master.name.clone());
        nodes.insert(id.clone(), Node { id, name, master: Some(master), agent: None, is_stale });
    }
    for agent in agents {
        let node = nodes.entry(agent.id.clone()).or_default();
        (node.id, node.name) = (agent.id.clone(), agent.name.clone());
        (node.agent, node.is_stale) = (Some(agent), is_stale);
    }
    let mut nodes: Vec<Node> = nodes.into_values().collect();
    nodes.sort_by(|left, right| left.name.cmp(&right.name));
    Ok(nodes)
}

/// Fails if no node has this name or ID prefix, so that a typo is not taken for an empty result.
pub(crate) async fn require_node(client: &Client, name: &str) -> Result<()> {
    // The command itself reports a missing leader or permission.
    let Ok(nodes) = fetch(client).await else { return Ok(()) };
    let is_known = |node: &Node| node.is_stale || node.name == name || node.id.starts_with(name);
    ensure!(
        nodes.iter().any(is_known),
        "there is no node named {name}. `bramble node ls` lists them"
    );
    Ok(())
}

pub async fn list(client: &Client, global: &GlobalArgs) -> Result<u8> {
    let nodes = fetch(client).await?;
    if global.json {
        print_json(&serde_json::to_value(nodes)?)?;
        return Ok(0);
    }
    let mut table = Table::new(&["NAME", "ID", "STATUS", "ROLE", "RAFT", "TASKS", "VERSION"]);
    for node in &nodes {
        table.row(vec![
            node.name.clone(),
            node.id.chars().take(ID_CHARS).collect(),
            node.status().into(),
            node.role().into(),
            node.raft_role().into(),
            node.agent.as_ref().map_or_else(|| "-".into(), |agent| agent.tasks.to_string()),
            node.agent.as_ref().and_then(|agent| agent.version.as_deref()).unwrap_or("-").into(),
        ]);
    }
    table.sorted().print()?;
    let mut agents = nodes.iter().filter(|node| !node.is_stale).flat_map(|node| &node.agent);
    if agents.any(|agent| agent.connected && agent.version.is_none()) {
        note!("note: a connected node has no VERSION while it or the leader is older than 0.4.0");
    }
    for node in &nodes {
        for failure in node.failures() {
            note!("{}: {}\n  {}", node.name, failure.describe(), failure.remedy());
        }
    }
    Ok(0)
}
