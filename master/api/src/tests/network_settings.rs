//! Tests of the cluster settings for networks and gateways.

use super::networks::{app_on, cidr, deploy, node, run_task};
use crate::testing::Node;
use crate::testing::client::TestResponse;
use bramble_core::model::{Agent, AgentId, ClusterSettings};
use bramble_protocol::settings::{self, Scope, stored};
use serde_json::{Value, json};

const SETTINGS: &str = "/v1/bramble/settings";

async fn patch(node: &Node, query: &str, body: &Value) -> TestResponse {
    node.request("PATCH", &format!("{SETTINGS}{query}"), &body.to_string()).await
}

#[tokio::test]
async fn settings_are_changed_and_reset() {
    let node = node().await;
    let mut defaults = json!({
        "dropout-tolerance": "auto", "network-range": "auto", "network-transport": "wireguard",
        "cluster-address": "none", "trusted-proxies": "none",
        "allow-host-volumes": "false", "allow-privileged": "false", "api-port": "default",
        "forward-all": "false",
    });
    let add_masters = |all: &mut Value| {
        for setting in settings::in_scope(Scope::Masters) {
            all[setting.name] = stored::show(&ClusterSettings::default(), None, setting).into();
        }
    };
    add_masters(&mut defaults);
    assert_eq!(node.get(SETTINGS).await.json(), defaults);
    let mut changed = json!({
        "dropout-tolerance": "30s", "network-range": "10.64.0.0/16", "network-transport": "plain",
        "cluster-address": "192.168.1.250", "trusted-proxies": "192.168.1.2, fd00::/8,192.168.1.2",
        "allow-host-volumes": "true", "allow-privileged": "true", "api-port": "8081",
        "forward-all": "true",
    });
    let response = patch(&node, "", &changed).await;
    changed["trusted-proxies"] = json!("192.168.1.2/32,fd00::/8");
    add_masters(&mut changed);
    assert_eq!(response.json(), changed);
    let mut reset = defaults.clone();
    for name in ["allow-host-volumes", "allow-privileged", "forward-all"] {
        reset[name] = json!("default");
    }
    assert_eq!(patch(&node, "", &reset).await.json(), defaults);
    assert_eq!(node.store.read(|state| state.settings.clone()), ClusterSettings::default());
}

#[tokio::test]
async fn an_invalid_value_changes_nothing() {
    let node = node().await;
    node.edit(|state| {
        let mut agent = state.agents.values().next().unwrap().clone();
        agent.tunnel.as_mut().unwrap().host_networks.push(cidr("10.176.8.0/24"));
        for id in (0..16).map(|number| AgentId::new(format!("more-{number}"))) {
            state.agents.insert(id.clone(), Agent { id, ..agent.clone() });
        }
        state.overlay.range = Some(cidr("10.176.0.0/12"));
    });
    for (name, value, message) in [
        ("network-range", json!("10.64.0.0"), "must be auto"),
        ("network-range", json!("10.64.0.0/25"), "from /8 to /24"),
        ("network-range", json!("127.1.0.0/16"), "loopback"),
        ("network-range", json!("169.254.0.0/16"), "link-local"),
        ("network-range", json!("225.0.0.0/16"), "multicast"),
        ("network-range", json!("240.1.0.0/16"), "VIPs"),
        ("network-range", json!("10.0.0.0/8"), "container bridges"),
        ("network-range", json!("192.168.0.0/20"), "192.168.1.0/24 of node1"),
        ("network-range", json!("10.64.0.0/24"), "16 nodes, but the cluster has 17"),
        ("network-transport", json!("vxlan"), "wireguard or plain"),
        ("cluster-address", json!("fd00::1"), "IPv4"),
        ("cluster-address", json!("224.0.0.18"), "multicast"),
        ("cluster-address", json!("192.168.1.10"), "the address of node1"),
        ("cluster-address", json!("192.168.1.0"), "broadcast"),
        ("cluster-address", json!("192.168.1.255"), "broadcast"),
        ("cluster-address", json!("192.168.2.5"), "not in a network of any node"),
        ("cluster-address", json!("10.176.8.5"), "outside the cluster range"),
        ("trusted-proxies", json!("10.0.0.1,proxy"), "entry 2"),
        ("trusted-proxies", json!(["10.0.0.1"]), "entry 1"),
        ("trusted-proxies", json!(["10.0.0.1"; 65].join(",")), "at most 64"),
        ("network", json!("x"), "network-range"),
    ] {
        let response = patch(&node, "", &json!({ "dropout-tolerance": "9s", name: value })).await;
        assert!(response.status == 422 && response.text.contains(message), "{value}: {response:?}");
    }
    assert!(node.memory.commands.lock().is_empty());
    assert_eq!(patch(&node, "", &json!({ "dropout-tolerance": "9s" })).await.status, 200);
}

#[tokio::test]
async fn a_new_range_needs_force_while_tasks_have_addresses() {
    let node = node().await;
    deploy(&node, &app_on("/db", "back")).await;
    run_task(&node, "/db", 2);
    let range = || node.store.read(|state| state.overlay.range.unwrap().to_string());
    assert_eq!(patch(&node, "", &json!({ "network-range": range() })).await.status, 200);
    let other = json!({ "network-range": "10.64.0.0/16" });
    let refused = patch(&node, "", &other).await;
    assert!(refused.status == 409 && refused.text.contains("--force"), "{refused:?}");
    assert_eq!(range(), "10.176.0.0/12");
    assert_eq!(patch(&node, "?force=true", &other).await.status, 200);
    assert_eq!(range(), "10.64.0.0/16");
    assert_eq!(patch(&node, "", &json!({ "network-range": "auto" })).await.status, 409);
}
