//! Tests of the tunnel status, the tunnel check, and the scheduler's reasons for networks in `why`.

use super::networks::{app_on, cidr, deploy, node, run_task};
use crate::testing::Node;
use crate::testing::state::{AGENT, waiting};
use bramble_core::model::*;
use serde_json::{Value, json};

const TUNNELS: &str = "/v1/bramble/tunnels";
const CHECK: &str = "/v1/bramble/tunnels/check";
const OTHER: &str = "agent-2";

async fn two_agents() -> Node {
    let node = node().await;
    node.edit(|state| {
        let first = state.agents[&AgentId::new(AGENT)].clone();
        let agent = Agent { id: AgentId::new(OTHER), name: "node2".into(), ..first };
        state.agents.insert(agent.id.clone(), agent);
    });
    [AGENT, OTHER].into_iter().for_each(|id| offer(&node, id, TunnelReport::default()));
    node
}

fn offer(node: &Node, id: &str, tunnels: TunnelReport) {
    let agent = node.store.read(|state| state.agents[&AgentId::new(id)].clone());
    node.api.leader_state().offers.open(&agent.id, 0);
    node.api.leader_state().offers.put(Offer {
        id: "o".into(),
        agent_id: agent.id,
        hostname: agent.name,
        free: agent.total,
        ports: agent.ports,
        attributes: <_>::default(),
        roles: <_>::default(),
        generation: 1,
        devices: <_>::default(),
        vitals: <_>::default(),
        own_ports: vec![],
        occupied_ports: vec![],
        denied: <_>::default(),
        knows_jobs: true,
        kv: <_>::default(),
        api_port: None,
        tunnels,
    });
}

fn report(peer: &str, state: TunnelState) -> TunnelReport {
    let (device, peers) = (Some(TunnelDevice::Kernel), [(AgentId::new(peer), state)].into());
    TunnelReport { ready: true, problems: vec![], device, peers }
}

fn problems(tunnels: &Value) -> Vec<String> {
    assert_eq!(tunnels["ok"], tunnels["problems"] == json!([]));
    let text = |value: &Value| value.as_str().unwrap().to_string();
    let all = tunnels["problems"].as_array().unwrap().iter();
    all.map(|problem| format!("{} {}", text(&problem["node"]), text(&problem["kind"]))).collect()
}

#[tokio::test]
async fn a_check_waits_for_the_result_of_every_node() {
    let node = two_agents().await;
    offer(&node, AGENT, report(OTHER, TunnelState::Direct));
    offer(&node, OTHER, report(AGENT, TunnelState::Connecting));
    let mut changes = node.store.watch();
    let agents = async {
        changes.wait_for(|_| node.store.read(|state| state.overlay.range.is_some())).await.unwrap();
        // A check that did not wait would have responded before this request does.
        assert_eq!(node.get(TUNNELS).await.json()["nodes"][1]["peers"]["node1"], "connecting");
        offer(&node, OTHER, report(AGENT, TunnelState::Relayed));
    };
    let (response, ()) = tokio::join!(node.request("POST", CHECK, ""), agents);
    let expected = json!({
        "supported": true, "ok": true, "range": "10.176.0.0/12", "transport": "wireguard", "problems": [],
        "nodes": [
            { "name": "node1", "subnet": "10.176.0.0/22", "device": "kernel", "peers": { "node2": "direct" } },
            { "name": "node2", "subnet": "10.176.4.0/22", "device": "kernel", "peers": { "node1": "relayed" } },
        ],
    });
    assert_eq!(response.json(), expected);
}

#[tokio::test]
async fn a_node_that_never_reports_fails_the_check() {
    let node = two_agents().await;
    offer(&node, AGENT, report(OTHER, TunnelState::Direct));
    assert_eq!(problems(&node.get(TUNNELS).await.json()), [""; 0]);
    assert_eq!(problems(&node.request("POST", CHECK, "").await.json()), ["node2 tunnel"]);
}

#[tokio::test]
async fn a_tunnel_that_is_down_is_reported_once_with_its_port() {
    let node = two_agents().await;
    offer(&node, AGENT, report(OTHER, TunnelState::Down));
    let (kind, detail) = (HostAlertKind::TunnelDown, "node1 (UDP port 7444)".into());
    let alerts = vec![HostAlert { kind, detail, command: String::new() }];
    offer(&node, OTHER, TunnelReport { problems: alerts, ..report(AGENT, TunnelState::Down) });
    let tunnels = node.request("POST", CHECK, "").await.json();
    assert_eq!(problems(&tunnels), ["node1 tunnel", "node2 host"]);
    let message = tunnels["problems"][0]["message"].as_str().unwrap();
    assert!(message.contains("node2 (UDP port 7444)"), "{message}");
}

#[tokio::test]
async fn an_unreachable_node_fails_the_check() {
    let node = two_agents().await;
    offer(&node, AGENT, report(OTHER, TunnelState::Down));
    node.edit(|state| state.agents.get_mut(&AgentId::new(OTHER)).unwrap().reachable = false);
    assert_eq!(problems(&node.request("POST", CHECK, "").await.json()), ["node2 unreachable"]);
}

#[tokio::test]
async fn why_explains_a_full_subnet() {
    let node = node().await;
    offer(&node, AGENT, TunnelReport::default());
    let dry_run =
        node.request("POST", "/v2/apps?dryRun=true", &app_on("/db", "back").to_string()).await;
    assert_eq!(dry_run.json()["unplaced"], 0, "no subnet is needed before the first network");
    deploy(&node, &app_on("/db", "back")).await;
    node.edit(|state| {
        state.overlay.subnets.get_mut(&AgentId::new(AGENT)).unwrap().cidr = cidr("10.176.0.0/30");
        waiting(state, "/db", "next");
    });
    run_task(&node, "/db", 2);
    let outlook = &node.get("/v1/bramble/why/db").await.json()["outlook"];
    let missing = &outlook["agents"][0]["reasons"][0]["missing"];
    assert_eq!(missing, "all 1 addresses of the node's subnet 10.176.0.0/30 are in use");
    assert!(
        problems(&node.get(TUNNELS).await.json()).contains(&"node1 addresses-exhausted".into())
    );
}
