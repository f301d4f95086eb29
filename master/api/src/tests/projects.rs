//! Tests of projects that are deployed from their source.

use super::users::{basic, root, with};
use crate::testing::Node;
use crate::testing::agent::Agents;
use crate::testing::client::TestResponse;
use crate::testing::state::add_agent;
use bramble_core::level::LEVEL;
use bramble_core::model::{REVISIONS_MAX, Time, TunnelEndpoint};
use bramble_protocol::codec;
use serde_json::{Value, json};

const SOURCE: &str = "/v1/bramble/projects/shop/source";
const FILE: &str =
    "# a private remark\nservices:\n  web:\n    image: web\n    environment: {MODE: $MODE}\n";

async fn node() -> Node {
    let node = Node::start_with(Agents::one().await).await;
    node.edit(|state| {
        state.overlay.since = Some(Time(1));
        add_agent(state);
        for agent in state.agents.values_mut() {
            agent.level = LEVEL;
            agent.tunnel = Some(TunnelEndpoint { port: 7444, ..<_>::default() });
        }
    });
    node
}

async fn draft(node: &Node, file: &str, mode: &str) -> Value {
    json!({"basis": node.get(SOURCE).await.json()["basis"], "files": {"compose.yaml": file}, "variables": {"MODE": mode}})
}

async fn submit(node: &Node, edit: &Value) -> TestResponse {
    root(node, "PUT", &format!("{SOURCE}?force=true"), edit).await
}

async fn deploy(node: &Node, mode: &str) {
    let response = submit(node, &draft(node, FILE, mode).await).await;
    assert_eq!(response.status, 200, "{response:?}");
}

async fn mode(node: &Node) -> Value {
    node.get("/v2/apps/shop/web").await.json()["app"]["env"]["MODE"].take()
}

#[tokio::test]
async fn only_its_project_defines_the_job_of_a_service() {
    let node = node().await;
    let file = format!("{FILE}    x-bramble: {{schedule: '0 3 * * *'}}\n");
    let response = submit(&node, &draft(&node, &file, "first").await).await;
    assert_eq!(response.status, 200, "{response:?}");
    let path = "/v1/bramble/jobs/shop%2Fweb";
    let response = root(&node, "PUT", path, &json!({"command": "id"})).await;
    assert!(response.text.contains("project's files"), "{response:?}");
    let job = root(&node, "PATCH", path, &json!({"disabled": true})).await.json();
    assert_eq!((&job["image"], &job["disabled"]), (&json!("web"), &json!(true)), "{job}");
}

#[tokio::test]
async fn the_second_of_two_edits_changes_nothing() {
    let node = node().await;
    deploy(&node, "first").await;
    let late = draft(&node, FILE, "late").await;
    deploy(&node, "second").await;
    assert_eq!(submit(&node, &late).await.status, 409);
    assert_eq!(mode(&node).await, "second");
}

#[tokio::test]
async fn an_error_has_its_line_and_the_master_reads_no_file() {
    let node = node().await;
    for key in ["ports: [eighty]", "enviroment: [A=b]", "env_file: /etc/os-release"] {
        let response = submit(&node, &draft(&node, &format!("{FILE}    {key}\n"), "a").await).await;
        assert_eq!(response.json()["details"][0]["path"], "/files/compose.yaml:6", "{response:?}");
    }
    assert!(node.store.read(|state| state.apps.is_empty() && state.projects.is_empty()));
}

#[tokio::test]
async fn revisions_are_bounded_and_each_rollback_goes_further_back() {
    let node = node().await;
    for number in 0..=REVISIONS_MAX + 1 {
        deploy(&node, &number.to_string()).await;
    }
    assert_eq!(node.store.read(|state| state.secrets.len()), REVISIONS_MAX);
    for number in [REVISIONS_MAX, REVISIONS_MAX - 1] {
        let response =
            node.request("POST", "/v1/bramble/projects/shop/rollback?force=true", "").await;
        assert_eq!(response.status, 200, "{response:?}");
        assert_eq!(mode(&node).await, number.to_string());
        assert_eq!(
            node.get(SOURCE).await.json()["source"]["variables"]["MODE"],
            number.to_string()
        );
    }
}

#[tokio::test]
async fn only_the_projects_operators_see_its_source() {
    let node = node().await;
    deploy(&node, "a").await;
    assert!(!node.get("/v1/bramble/secrets").await.text.contains("shop"));
    let stored = node.store.read(|state| codec::to_bytes(state).unwrap());
    assert!(!String::from_utf8_lossy(&stored).contains("private remark"));
    for (name, rights, status) in [
        ("owner", json!({"/shop": "operate"}), 200),
        ("other", json!({"/blog": "operate"}), 403),
        ("viewer", json!({"/": "view"}), 403),
    ] {
        root(
            &node,
            "PUT",
            &format!("/v1/bramble/users/{name}"),
            &json!({"password": "long-password", "rights": rights}),
        )
        .await;
        let response = with(&node, &basic(name, "long-password"), "GET", SOURCE, "").await;
        assert_eq!(response.status, status, "{name}: {response:?}");
        assert_eq!(response.text.contains("private remark"), status == 200);
    }
}

#[tokio::test]
async fn a_rollback_does_not_return_to_a_node_that_is_gone() {
    let node = node().await;
    let existing = node.store.read(|state| state.agents.values().next().unwrap().name.clone());
    for host in ["gone", &existing] {
        let file = format!(
            "{FILE}    deploy: {{placement: {{constraints: [node.hostname == {host}]}}}}\n"
        );
        assert_eq!(submit(&node, &draft(&node, &file, host).await).await.status, 200);
    }
    let response = node.request("POST", "/v1/bramble/projects/shop/rollback?force=true", "").await;
    assert_eq!((response.status, mode(&node).await), (200, json!("gone")), "{response:?}");
    let app = node.get("/v2/apps/shop/web").await.json();
    assert_eq!(app["app"]["constraints"], json!([["hostname", "LIKE", existing]]));
}

#[tokio::test]
async fn a_rollback_is_refused_if_its_image_was_rebuilt() {
    let node = node().await;
    let file = format!("{FILE}    labels: {{com.docker.compose.image: $MODE}}\n");
    for build in ["first", "second"] {
        assert_eq!(submit(&node, &draft(&node, &file, build).await).await.status, 200);
    }
    let response = node.request("POST", "/v1/bramble/projects/shop/rollback?force=true", "").await;
    assert!(response.text.contains("a later build"), "{response:?}");
    assert_eq!(mode(&node).await, "second");
}
