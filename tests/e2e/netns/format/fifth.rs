//! The objects that format 5 adds: a node that has rejoined, the remaining kinds of volumes, the role `deploy`,
//! and a project that is down.

use crate::netns::cluster::Cluster;
use bramble_tests::{eventually, volume_app};
use serde_json::{Value, json};

pub const VOLUMES: usize = 10;
const AGENT: usize = 2;
const PARKED_PROJECT: &str = "
name: parked
services:
  app: {image: 'shop/menu:1', init: true, tmpfs: /scratch, volumes: ['kept:/kept']}
volumes: {kept: {}}
";

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

fn persistent_app(id: &str, labels: Value) -> Value {
    let volume = json!({"containerPath": "data", "mode": "RW", "persistent": {"size": 16}});
    json!({"id": id, "cmd": "exec sleep 100000", "cpus": 0.1, "mem": 16, "labels": labels,
        "container": {"type": "MESOS", "volumes": [volume]}})
}

/// Mounts a host path and a share, and never runs.
fn idle_app() -> Value {
    let options =
        json!({"dvdi/driver": "nfs", "dvdi/o": "addr=192.0.2.9", "dvdi/device": ":/media"});
    let share = json!({"name": "media", "provider": "dvdi", "options": options});
    json!({"id": "idle", "cmd": "true", "instances": 0, "container": {"type": "MESOS", "volumes": [
        {"containerPath": "/host", "hostPath": "/srv/idle", "mode": "RW"},
        {"containerPath": "/media", "mode": "RO", "external": share}]}})
}

pub fn populate(cluster: &mut Cluster) {
    let node = cluster.lab.node(0);
    let replicated = persistent_app("mirrored", json!({"BRAMBLE_REPLICATION": "copies=2"}));
    for app in [idle_app(), persistent_app("removed", json!({})), replicated] {
        node.api("POST", "/v2/apps", Some(&app.to_string())).expect(201);
    }
    node.shell("mirrored", "echo mirrored > data/file");
    node.running("removed", 1);
    node.api("DELETE", "/v2/apps/removed", None).expect(200);
    node.succeeds(&words("user create eve deploy:/shop --no-password"));

    let file = node.root().join("compose.yaml");
    std::fs::write(&file, PARKED_PROJECT).unwrap();
    node.succeeds(&["deploy", file.to_str().unwrap(), "--wait"]);
    node.shell("parked/app", "echo parked > /kept/file");
    node.succeeds(&words("compose -p parked down"));
    node.deployed();
    rejoin_with_a_volume(cluster);
}

fn rejoin_with_a_volume(cluster: &mut Cluster) {
    let join = |cluster: &mut Cluster| {
        let token = cluster.token();
        cluster.lab.node_mut(AGENT).spawn_with(&["--token", &token]);
        cluster.wait_healthy();
    };
    join(cluster);
    let node = cluster.lab.node(0);
    node.succeeds(&words("volume create notes --node agent1"));
    let app = volume_app("notes", "notes", "exec sleep 100000");
    node.api("POST", "/v2/apps", Some(&app.to_string())).expect(201);
    node.shell("notes", "echo rejoined > data/file");
    let old_id = node.get("/v1/bramble/agents/agent1")["id"].as_str().unwrap().to_string();

    cluster.lab.node_mut(AGENT).down();
    cluster.wait_for("the agent leaves", || (cluster.connected(0)? == 2).then_some(()));
    cluster.lab.node(AGENT).offline(&["reset-identity", "--yes"]);
    join(cluster);
    let node = cluster.lab.node(0);
    eventually("the rejoined disk", || node.volume("notes")["rejoinedHost"].as_str().map(drop));
    node.succeeds(&["node", "rm", &old_id, "--yes"]);
    assert_eq!(node.shell("notes", "cat data/file"), "rejoined\n");
    node.deployed();
}

pub fn check_definitions(cluster: &Cluster) {
    let node = cluster.lab.node(0);
    let volumes = &node.get("/v2/apps/idle")["app"]["container"]["volumes"];
    assert_eq!(volumes[0]["hostPath"], "/srv/idle");
    assert_eq!(volumes[1]["external"]["options"]["dvdi/device"], ":/media");
    assert!(node.succeeds(&["user", "ls"]).contains("deploy"));
    assert!(node.succeeds(&words("compose ls --all")).contains("parked"));
}

pub fn check_tasks(cluster: &Cluster) {
    let node = cluster.lab.node(0);
    assert_eq!(node.shell("notes", "cat data/file"), "rejoined\n");
    assert_eq!(node.shell("mirrored", "cat data/file"), "mirrored\n");
    // The image is for x86_64 only.
    if cfg!(target_arch = "x86_64") {
        node.succeeds(&words("compose -p parked up -d"));
        assert_eq!(node.shell("parked/app", "cat /kept/file"), "parked\n");
    }
}
