//! Info, leader, ping, metrics, and bramble's own views of the cluster.

use crate::testing::agent::Agents;
use crate::testing::state::AGENT;
use crate::testing::{Node, state};
use bramble_core::model::AgentId;
use serde_json::json;

#[tokio::test]
async fn ping_honors_the_accept_header() {
    let node = Node::start().await;
    let rows = [
        ("*/*", 200, "text/plain", "pong"),
        ("application/json", 200, "application/json", "\"pong\""),
        ("text/html", 200, "text/html", "pong"),
        ("image/png", 204, "", ""),
    ];
    for (accept, status, kind, body) in rows {
        let response = node.tcp().await.request("GET", "/ping", &[("Accept", accept)], "").await;
        assert_eq!((response.status, response.text.as_str()), (status, body), "{accept}");
        assert_eq!(response.header("content-type"), kind, "{accept}");
    }
    let head = node.request("HEAD", "/ping", "").await;
    assert_eq!((head.status, head.text.as_str()), (200, ""));
}

#[tokio::test]
async fn every_response_carries_the_common_headers() {
    let node = Node::start().await;
    for path in ["/v2/apps", "/ping", "/nowhere"] {
        let response = node.get(path).await;
        let leader = format!("http://node1:{}", node.http.port());
        for (name, expected) in [
            ("x-marathon-leader", leader.as_str()),
            ("x-frame-options", "DENY"),
            ("x-xss-protection", "1; mode=block"),
            ("cache-control", "no-cache, no-store, must-revalidate"),
            ("pragma", "no-cache"),
            ("expires", "0"),
        ] {
            assert_eq!(response.header(name), expected, "{path} {name}");
        }
    }
}

#[tokio::test]
async fn info_leader_and_metrics() {
    let node = Node::start().await;
    let address = format!("node1:{}", node.http.port());
    let info = node.get("/v2/info").await.json();
    assert_eq!((&info["name"], &info["elected"]), (&json!("marathon"), &json!(true)));
    assert_eq!(info["leader"], address.as_str());
    assert_eq!(info["http_config"]["http_port"], node.http.port());
    let leader = node.get("/v2/leader").await;
    assert_eq!(leader.text, format!(r#"{{"leader":"{address}"}}"#));

    node.edit(|all| {
        state::add_app(all, "/g/a", 2);
        state::running(all, "/g/a", "1");
        state::waiting(all, "/g/a", "2");
    });
    let metrics = node.get("/metrics").await.json();
    let gauge = |name: &str| metrics["gauges"][name]["value"].as_f64().unwrap();
    assert_eq!(gauge("marathon.apps.active.gauge"), 1.0);
    assert_eq!(gauge("marathon.groups.active.gauge"), 2.0);
    assert_eq!(gauge("marathon.instances.running.gauge"), 1.0);
    assert_eq!(gauge("marathon.instances.scheduled.gauge"), 1.0);
    assert_eq!(metrics["counters"]["marathon.http.requests.counter"]["count"], 3);
    for part in ["histograms", "meters", "timers"] {
        assert!(metrics[part].is_object(), "{part}");
    }
    let mut client = node.tcp().await;
    let scrape = [("Accept", "application/openmetrics-text;q=0.8,text/plain;q=0.5,*/*;q=0.1")];
    for (path, headers) in [("/metrics", &scrape[..]), ("/metrics/prometheus", &[][..])] {
        let text = client.request("GET", path, headers, "").await;
        assert!(text.header("content-type").starts_with("text/plain"));
        assert!(text.text.contains("\nmarathon_apps_active_gauge 1\n"), "{}", text.text);
    }
}

#[tokio::test]
async fn status_and_agents() {
    let node = Node::start_with(Agents::one().await).await;
    node.edit(|all| {
        state::add_agent(all);
        state::add_app(all, "/a", 2);
        state::running(all, "/a", "1");
        state::running(all, "/a", "2");
    });
    let status = node.get("/v1/bramble/status").await.json();
    assert_eq!((&status["node"], &status["elected"]), (&json!("node1"), &json!(true)));
    assert_eq!(
        (&status["apps"], &status["tasks"], &status["deployments"]),
        (&json!(1), &json!(2), &json!(0))
    );
    let agents = node.get("/v1/bramble/agents").await.json();
    assert_eq!(agents, status["agents"]);
    let agent = &agents[0];
    assert_eq!(
        (&agent["reachable"], &agent["connected"], &agent["tasks"]),
        (&json!(true), &json!(true), &json!(2))
    );
    assert_eq!(agent["used"], json!({ "cpus": 1.0, "mem": 128.0, "disk": 0.0, "gpus": 0 }));
    assert_eq!(agent["total"]["mem"], 1024.0);
    assert_eq!(agent["ports"], json!([[31000, 32000]]));
}

#[tokio::test]
async fn unencrypted_backups_are_only_served_on_the_local_socket() {
    let node = Node::start().await;
    let response = node.unix().await.request("GET", "/v1/bramble/backup", &[], "").await;
    assert_eq!((response.status, response.text.as_str()), (200, "everything"));
    assert_eq!(response.header("content-type"), "application/octet-stream");
    let response = node.tcp().await.request("GET", "/v1/bramble/backup", &[], "").await;
    assert_eq!(response.status, 403);
    let short = r#"{"passphrase": "short"}"#;
    assert_eq!(
        node.unix().await.request("POST", "/v1/bramble/backups/state", &[], short).await.status,
        422
    );
}

#[tokio::test]
async fn an_ambiguous_node_name_marks_the_unreachable_candidate() {
    let node = Node::start_with(Agents::one().await).await;
    node.edit(|all| {
        state::add_agent(all);
        let mut old = all.agents[&AgentId::new(AGENT)].clone();
        // The agent is not recorded as unreachable yet; a missing session is enough.
        old.id = AgentId::new("older-self");
        all.agents.insert(old.id.clone(), old);
    });
    let rejected = node.unix().await.request("DELETE", "/v1/bramble/nodes/node1", &[], "").await;
    let body: serde_json::Value = serde_json::from_str(&rejected.text).unwrap();
    assert_eq!((rejected.status, &body["candidates"]), (409, &json!([AGENT, "older-self"])));
    assert_eq!(body["message"], "'node1' could be any of: agent-1, older-self (unreachable)");
}
