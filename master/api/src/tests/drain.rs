//! Tests of starting, inspecting and cancelling an agent drain.

use crate::testing::Node;
use crate::testing::agent::Agents;
use crate::testing::state::{self, AGENT};
use bramble_core::model::*;
use serde_json::{Value, json};

const PATH: &str = "/v1/bramble/agents/node1/drain";

async fn node() -> Node {
    let node = Node::start_with(Agents::one().await).await;
    node.edit(|all| {
        state::add_agent(all);
        state::add_app(all, "/a", 1);
        state::running(all, "/a", "1");
        state::add_pod(all, "/p", 1, &["c"]);
        state::pod_running(all, "/p", "1");
    });
    node
}

fn other() -> Agent {
    Agent {
        registry_logins: Vec::new(),
        storage: None,
        level: 0,
        id: AgentId::new("agent-2"),
        name: "node2".into(),
        total: Resources { cpus_milli: 50, mem_bytes: 1024 * BYTES_PER_MIB, ..<_>::default() },
        ports: vec![],
        attributes: <_>::default(),
        reachable: true,
        reach: <_>::default(),
        tunnel: None,
    }
}

fn messages(view: &Value) -> Vec<(bool, &str)> {
    let tasks = view["tasks"].as_array().expect("tasks");
    tasks.iter().map(|t| (t["goes"] == true, t["message"].as_str().unwrap_or_default())).collect()
}

#[tokio::test]
async fn a_drain_is_started_and_cancelled() {
    let node = node().await;
    let before = node.get(PATH).await.json();
    assert_eq!((&before["state"], &before["since"]), (&json!("open"), &Value::Null));
    for _ in 0..2 {
        let response = node.request("POST", PATH, "").await;
        assert_eq!(response.status, 200, "{}", response.text);
        let view = response.json();
        assert_eq!((&view["agentId"], &view["host"]), (&json!(AGENT), &json!("node1")));
        assert_eq!(view["state"], "draining");
        assert!(view["since"].as_str().is_some_and(|since| since.ends_with('Z')), "{view}");
        let no_other_agent = (false, "cannot migrate: there is no other agent");
        assert_eq!(messages(&view), [no_other_agent, no_other_agent]);
        assert_eq!(view["tasks"][1]["app"], "/p");
    }
    assert_eq!(node.get("/v1/bramble/agents/node1").await.json()["drain"], "draining");
    assert_eq!(node.get("/v1/bramble/status").await.json()["agents"][0]["drain"], "draining");
    let why = node.get("/v1/bramble/why/a").await.json();
    let expected = "will move when another node is available: its agent is drained";
    assert_eq!(why["progress"][0][1], expected);

    node.edit(|all| {
        all.agents.insert(AgentId::new("agent-2"), other());
    });
    let view = node.get(PATH).await.json();
    let message = messages(&view)[1];
    let expected_prefix =
        "cannot migrate: no other agent can run it: node2: cpus: needs 1, 0.05 free";
    assert!(!message.0 && message.1.starts_with(expected_prefix), "{message:?}");
    node.edit(|all| {
        let big = Resources { cpus_milli: 4000, ..other().total };
        let ports = vec![PortRange { begin: 31000, end: 32000 }];
        all.agents.insert(AgentId::new("agent-2"), Agent { total: big, ports, ..other() });
    });
    let will_migrate = (true, "will migrate as soon as its app can spare it");
    assert_eq!(messages(&node.get(PATH).await.json()), [will_migrate, will_migrate]);
    // The response names the deployment that blocks the migration.
    let change = json!({ "cmd": "sleep 200" }).to_string();
    let response = node.request("PUT", "/v2/apps/a", &change).await.json();
    let deployment = response["deploymentId"].as_str().expect("an id").to_string();
    let blocked = format!("will migrate after deployment {deployment} finishes");
    assert_eq!(messages(&node.get(PATH).await.json()), [(false, blocked.as_str()), will_migrate]);

    node.edit(|all| all.instances = <_>::default());
    assert_eq!(node.get(PATH).await.json()["state"], "drained");
    assert_eq!(node.get("/v1/bramble/agents/node1").await.json()["drain"], "drained");
    for _ in 0..2 {
        let response = node.request("DELETE", PATH, "").await;
        assert_eq!((response.status, &response.json()["state"]), (200, &json!("open")));
    }
    let agent = node.get("/v1/bramble/agents/node1").await.json();
    assert_eq!(agent.get("drain"), None);
}

#[tokio::test]
async fn invalid_drain_requests_are_rejected() {
    let node = node().await;
    for (method, path, status) in [
        ("POST", "/v1/bramble/agents/nobody/drain", 404),
        ("DELETE", "/v1/bramble/agents/nobody/drain", 404),
        ("GET", "/v1/bramble/agents/nobody/drain", 404),
        ("PUT", PATH, 405),
    ] {
        let response = node.request(method, path, "").await;
        assert_eq!(response.status, status, "{method} {path}: {}", response.text);
    }
    assert!(node.memory.commands.lock().is_empty());
    // An ambiguous id prefix drains neither agent.
    node.edit(|all| {
        all.agents.insert(AgentId::new("agent-2"), other());
    });
    assert_eq!(node.request("POST", "/v1/bramble/agents/agent-/drain", "").await.status, 409);
}

#[tokio::test]
async fn a_task_with_a_persistent_volume_reports_that_it_cannot_migrate() {
    let node = node().await;
    node.edit(|all| {
        let record = all.apps.get_mut(&AppId::new("/p")).expect("the pod");
        let pod = record.app_mut().pod.as_mut().expect("a pod");
        let source = VolumeSource::Persistent {
            kind: "root".into(),
            size_mib: 1,
            max_size_mib: None,
            profile_name: None,
            constraints: vec![],
        };
        pod.volumes.push(PodVolume { name: "data".into(), source });
        all.agents.insert(AgentId::new("agent-2"), other());
    });
    let view = node.request("POST", PATH, "").await.json();
    let message = messages(&view)[1];
    assert_eq!(
        message,
        (
            false,
            "cannot migrate: its app has a volume on this node. Drain the node with its volumes, or move them with `bramble volume move`"
        )
    );
    let why = node.get("/v1/bramble/why/p").await.json();
    let expected = "cannot move because its data is on this node, although its agent is drained";
    assert_eq!(why["progress"][0][1], expected);
}
