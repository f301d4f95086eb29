//! Tests of an agent-only node. It forwards requests to a master, and shows only its own tasks when
//! no master is reachable.

use super::{APP, JSON, Pair, at, follower};
use crate::testing::agent::Agents;
use crate::testing::{Node, Setup, state};
use bramble_core::model::{NodeId, State};
use bramble_master::masters::LeaderRoute;
use std::sync::Arc;

fn own() -> State {
    let mut own = State::default();
    state::add_app(&mut own, "/mine", 1);
    state::running(&mut own, "/mine", "1");
    own
}

async fn agent(masters: &[&str]) -> Node {
    agent_with(masters, Agents::default()).await
}

async fn agent_with(masters: &[&str], agents: Agents) -> Node {
    let setup = Setup {
        agents,
        follows: true,
        name: Some("agent"),
        local_state: Some(Arc::new(|| Box::pin(async { own() }))),
        relays: true,
        ..Setup::default()
    };
    let node = Node::set_up(setup).await;
    node.masters.set(LeaderRoute::Masters(masters.iter().map(|name| NodeId::new(*name)).collect()));
    node
}

#[tokio::test]
async fn requests_are_forwarded_to_any_reachable_master() {
    let Pair { leader, follower: other } = Pair::start().await;
    // The first master is down. The second is a follower and forwards the request.
    let node = agent(&["gone", "other", "leader"]).await;
    node.masters.join("other", &other.relay);
    node.masters.join("leader", &leader.relay);
    let created = node.unix().await.request("POST", "/v2/apps", &[JSON], APP).await;
    assert_eq!(created.status, 201, "{}", created.text);
    let via: Vec<&str> =
        created.headers.get_all("x-marathon-via").iter().map(|v| v.to_str().unwrap()).collect();
    let expected = [&other, &node].map(|n| format!("1.1 {}:{}", n.name, n.http.port()));
    assert_eq!(via, expected);
    assert_eq!(node.get("/v2/apps/a").await.json()["app"]["id"], "/a");
    assert_eq!(node.get("/ping").await.header("x-marathon-via"), "");
}

#[tokio::test]
async fn a_leaderless_masters_response_is_relayed() {
    let master = follower("master").await;
    master.edit(|all| state::add_app(all, "/a", 1));
    let node = agent(&["master"]).await;
    node.masters.join("master", &master.relay);
    let list = node.get("/v2/apps").await;
    assert_eq!((list.status, list.header("x-bramble-stale")), (200, "true"));
    assert_eq!(list.json()["apps"][0]["id"], "/a");
    let rejected = node.request("POST", "/v2/apps", APP).await;
    assert_eq!(rejected.text, r#"{"message":"no leader: 1 of 3 masters answers"}"#);
}

#[tokio::test]
async fn without_a_leader_a_node_serves_the_logs_of_its_own_tasks() {
    let master = follower("master").await;
    master.edit(|all| {
        state::add_app(all, "/mine", 1);
        state::running(all, "/mine", "1");
    });
    let node = agent_with(&["master"], Agents::one().await).await;
    node.masters.join("master", &master.relay);
    let logs = node.get("/v1/bramble/tasks/mine/logs").await;
    assert_eq!((logs.status, logs.text.as_str()), (200, "one\ntwo\n"));
    assert_eq!(logs.header("x-bramble-stale"), "true");
}

#[tokio::test]
async fn a_disconnected_node_lists_only_its_own_tasks() {
    let node = agent(&["gone"]).await;
    for path in ["/v2/tasks", "/v2/apps/mine/tasks"] {
        let tasks = node.get(path).await;
        assert_eq!(tasks.status, 200, "{}", tasks.text);
        assert_eq!(tasks.json()["tasks"][0]["appId"], "/mine");
        assert_eq!(tasks.header("x-bramble-stale"), "true");
        assert!(tasks.header("warning").starts_with("110 - "));
    }
    let rows = [("GET", "/v2/apps"), ("POST", "/v2/apps"), ("GET", "/v2/apps/other/tasks")];
    for (method, path) in rows {
        let rejected = node.request(method, path, if method == "POST" { APP } else { "" }).await;
        assert_eq!(
            (rejected.status, rejected.header("retry-after")),
            (503, "1"),
            "{method} {path}"
        );
        assert!(rejected.text.contains("masters"), "{}", rejected.text);
    }
    let text = [("Accept", "text/plain")];
    assert_eq!(node.tcp().await.request("GET", "/v2/tasks", &text, "").await.status, 503);
    assert_eq!(node.get("/ping").await.text, "pong");
    // This node never serves requests that other nodes forward.
    let other = follower("other").await;
    other.masters.join("agent", &node.relay);
    other.masters.set(at("agent"));
    assert_eq!(other.request("POST", "/v2/apps", APP).await.status, 503);
}
