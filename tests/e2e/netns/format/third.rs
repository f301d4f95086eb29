//! The objects that format 3 adds: networks, a replicated volume, a Compose project, keys and a
//! framework.

use crate::netns::cluster::Cluster;
use bramble_tests::{Node, Scheduler, eventually, shell_task, volume_app};
use serde_json::{Value, json};
use std::path::Path;

/// The file in the archive that the Compose project was deployed from.
const COMPOSE_FILE: &str = "compose.yaml";
const PROJECT: &str = "
name: blog
x-app: &app {image: 'shop/menu:1', stop_grace_period: 1s}
services:
  db:
    <<: *app
    command: [sh, -c, 'echo started >> /www/index.html; exec httpd -f -h /www']
    volumes: ['data:/www']
  web: {<<: *app, configs: [motd]}
volumes: {data: {}}
configs: {motd: {content: 'from the project'}}
";
const FRAMEWORK: &str = "batch";

fn deploy_project(node: &Node, files: &Path) {
    node.succeeds(&["deploy", files.join(COMPOSE_FILE).to_str().unwrap(), "--wait"]);
}

fn framework(node: &Node) -> Value {
    let all = node.get("/frameworks");
    let found = all["frameworks"]
        .as_array()
        .unwrap()
        .iter()
        .find(|framework| framework["name"] == FRAMEWORK);
    found.unwrap_or_else(|| panic!("the framework is missing: {all}")).clone()
}

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

pub fn populate(cluster: &Cluster, files: &Path) {
    let node = cluster.lab.node(0);
    eventually("working tunnels", || (node.get("/v1/bramble/tunnels")["ok"] == true).then_some(()));
    node.succeeds(&words("network create --internal --label tier=db back"));
    node.succeeds(&words("kv --network back put /leader/name first"));
    node.succeeds(&words("kv --group shop put /open yes"));

    std::fs::write(files.join(COMPOSE_FILE), PROJECT).unwrap();
    deploy_project(node, files);

    node.succeeds(&words("volume create ledger --size 20M --copies 2"));
    let app = volume_app("ledger", "ledger", "exec sleep 100000");
    cluster.write(&[0], "POST", "/v2/apps", &app.to_string());
    node.shell("ledger", "echo before > data/entries");
    node.succeeds(&words("volume snapshot ledger"));
    node.replicated("ledger");

    let info = json!({"name": FRAMEWORK, "role": FRAMEWORK, "failover_timeout": 3_000_000_000u64});
    let mut scheduler = Scheduler::subscribe_at_socket(node, info);
    let offer = scheduler.offers().remove(0);
    scheduler.launch(&offer, &[shell_task(&offer, "unacknowledged", "true", 0.1)]);
    scheduler.until("unacknowledged", "TASK_RUNNING");
    assert_eq!(scheduler.peek("unacknowledged")["state"], "TASK_FINISHED");
}

/// Checks the objects that both the data directories and the backup contain.
pub fn check_definitions(cluster: &Cluster) {
    let node = cluster.lab.node(0);
    let network = node.get("/v1/bramble/networks/back");
    assert_eq!(json!([network["internal"], network["labels"]]), json!([true, {"tier": "db"}]));
    assert_eq!(node.succeeds(&words("kv --network back get /leader/name")), "first\n");
    assert_eq!(node.succeeds(&words("kv --group shop get /open")), "yes\n");
    assert_eq!(node.get("/v2/apps/blog/web")["app"]["networks"][0]["name"], "blog_default");
    assert_eq!(node.volume("blog_data")["name"], "blog_data");
    assert_eq!(node.volume("ledger")["replication"]["copies"], 2);
    assert!(framework(node)["id"].is_string());
}

pub fn check_tasks(cluster: &Cluster, files: &Path) {
    let node = cluster.lab.node(0);
    let id = &framework(node)["id"];
    let info = json!({"id": {"value": id}, "name": FRAMEWORK, "role": FRAMEWORK});
    Scheduler::subscribe_at_socket(node, info).until("unacknowledged", "TASK_FINISHED");

    // The image is for x86_64 only.
    if cfg!(target_arch = "x86_64") {
        let read = "cat /motd && wget -qO- http://db/";
        assert!(node.shell("blog/web", read).starts_with("from the projectstarted\nstarted\n"));
        let tasks = || ["blog/db", "blog/web"].map(|app| node.running(app, 1)[0]["id"].clone());
        let before = tasks();
        deploy_project(node, files);
        assert_eq!(tasks(), before, "an unchanged project restarts nothing");
    }

    // Replication continues, so the replica can take over with the old and the new data.
    node.shell("ledger", "echo after >> data/entries");
    let replica = node.replicated("ledger")["replicas"][0]["host"].clone();
    node.succeeds(&["volume", "move", "ledger", replica.as_str().unwrap()]);
    assert_eq!(node.volume("ledger")["host"], replica);
    assert_eq!(node.shell("ledger", "cat data/entries"), "before\nafter\n");
}

/// The project gets Docker's lifecycle from `compose up`, and keeps its data.
pub fn check_first_up(cluster: &Cluster, files: &Path) {
    if !cfg!(target_arch = "x86_64") {
        return;
    }
    let node = cluster.lab.node(0);
    super::wait_for_level(node);
    node.shell("blog/db", "echo written > /www/file");
    node.succeeds(&[
        "compose",
        "-f",
        files.join(COMPOSE_FILE).to_str().unwrap(),
        "up",
        "-d",
        "--wait",
    ]);
    assert_eq!(node.get("/v2/apps/blog/db")["app"]["labels"]["BRAMBLE_LIFECYCLE"], "docker");
    assert_eq!(node.shell("blog/db", "cat /www/file"), "written\n");
}
