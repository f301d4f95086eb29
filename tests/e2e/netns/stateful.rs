//! Apps with persistent volumes keep running without a master, and never start on empty data.

use crate::netns::cluster::{Cluster, hosts, sleep_app};
use bramble_tests::{BusyboxImage, e2e, eventually, throughout, volume_app};
use nix::sys::signal::Signal;
use serde_json::json;
use std::time::Duration;

const LONGER_THAN_A_LEASE: Duration = Duration::from_secs(12);

/// An app on `host` that appends a line to its volume at each start, and fails if another task
/// holds the volume.
pub fn database(host: &str, marker: &str) -> String {
    let cmd = format!(
        "flock -n data/lock sh -c 'echo started >> data/starts; sync data/starts data; exec sleep {marker}'"
    );
    json!({"id": "db", "cmd": cmd, "cpus": 0.1, "mem": 16, "taskKillGracePeriodSeconds": 1,
        "constraints": [["hostname", "CLUSTER", host]],
        "container": {"type": "MESOS", "volumes": [
            {"containerPath": "data", "mode": "RW", "persistent": {"size": 5}}]}})
    .to_string()
}

/// Two nodes: the first has the only vote, and the second runs the database.
fn two_nodes(marker: &str) -> Cluster {
    let cluster = Cluster::form_with_hosts(hosts(2, 0), 1);
    cluster.write(&[0], "POST", "/v2/apps", &database("master2", marker));
    cluster.lab.node(0).running("db", 1);
    cluster
}

#[e2e(slots = 2, seconds = 30)]
fn a_database_runs_and_boots_without_a_quorum() {
    const MARK: &str = "77101";
    let mut cluster = two_nodes(MARK);
    let before = cluster.wait_for_sleepers(MARK, 1);
    cluster.lab.power_off(0);
    throughout(LONGER_THAN_A_LEASE, "the database runs", || cluster.sleepers(MARK) == before);
    let node = cluster.lab.node(1);
    let report = node.doctor_reports("no quorum");
    assert!(report.contains("bramble recover") && !report.contains("check its power"), "{report}");
    for command in [&["status"][..], &["why", "db"]] {
        let text = node.succeeds(command);
        assert!(text.contains("no quorum") && text.contains("bramble recover"), "{text}");
        assert!(!text.contains("(leader)") && !text.contains("no problems found"), "{text}");
    }
    cluster.lab.power_off(1);
    cluster.lab.power_on(1);
    let after_boot = cluster.wait_for_sleepers(MARK, 1);
    cluster.lab.power_on(0);
    cluster.wait_healthy();
    cluster.lab.node(1).doctor_passes();
    assert_eq!(cluster.sleepers(MARK), after_boot);
    assert!(cluster.lab.node(0).get("/v2/apps/db")["app"]["lastTaskFailure"].is_null());

    // The leader learns of a clean shutdown, and is down when the node boots.
    assert!(cluster.lab.node_mut(1).down().status.success());
    cluster.lab.power_off(0);
    cluster.lab.power_off(1);
    cluster.lab.power_on(1);
    cluster.wait_for_sleepers(MARK, 1);
    cluster.lab.power_on(0);
    cluster.wait_healthy();
    let node = cluster.lab.node(0);
    node.running("db", 1);
    assert!(node.get("/v2/apps/db")["app"]["lastTaskFailure"].is_null());

    let unconfirmed = node.bramble(&["node", "rm", "master2"]);
    let warning = String::from_utf8_lossy(&unconfirmed.stderr);
    assert!(!unconfirmed.status.success() && warning.contains("db#data#"), "{warning}");
}

/// Gives `agent1`, which has the volume of `db`, a new identity. Its disk has lost its own, so the cluster does not
/// recognise it. Returns the ID of the old agent.
fn rejoin_with_a_volume(cluster: &mut Cluster) -> String {
    let mut app = volume_app("db", "rows", "exec sleep 77106");
    app["constraints"] = json!([["hostname", "CLUSTER", "agent1"]]);
    cluster.write(&[0], "POST", "/v2/apps", &app.to_string());
    cluster.lab.node(0).shell("db", "echo kept > data/file");
    let (old, token) = (cluster.lab.node(0).get("/v1/bramble/agents/agent1"), cluster.token());
    cluster.lab.node_mut(1).down();
    std::fs::remove_file(cluster.lab.node(1).data_dir().join("disk.json")).unwrap();
    cluster.lab.node(1).offline(&["reset-identity", "--yes"]);
    cluster.lab.node_mut(1).spawn_with(&["--token", &token]);
    await_rejoined_data(cluster, true);
    old["id"].as_str().expect("an id").into()
}

fn await_rejoined_data(cluster: &Cluster, is_reported: bool) {
    eventually("a change of the new node's report", || {
        let volume = cluster.lab.node(0).get("/v1/bramble/volumes/rows");
        ((volume["rejoinedHost"] == "agent1") == is_reported).then_some(())
    });
}

#[e2e(slots = 2)]
fn a_node_with_a_new_identity_takes_over_its_volume_when_the_old_one_is_removed() {
    let mut cluster = Cluster::form(1, 1);
    let old = &rejoin_with_a_volume(&mut cluster);
    let master = cluster.lab.node(0);
    let ambiguous = master.fails(&["node", "rm", "agent1", "--yes"]);
    assert!(!ambiguous.contains("rows"), "{ambiguous}");
    let plan = master.fails(&["node", "rm", old]);
    assert!(plan.contains("rows continues with its data") && !plan.contains("empty"), "{plan}");
    master.succeeds(&["node", "rm", old, "--yes"]);
    assert_eq!(master.shell("db", "cat data/file"), "kept\n");
}

#[e2e(slots = 2)]
fn the_data_of_a_rejoined_node_is_neither_abandoned_nor_replaced() {
    let hosts = hosts(1, 1).into_iter().map(|host| host.arg("--agent-timeout=10s"));
    let mut cluster = Cluster::form_with_hosts(hosts.collect(), 1);
    let old = &rejoin_with_a_volume(&mut cluster);
    let master = cluster.lab.node(0);
    let advice = format!("`bramble node rm {old}`");
    eventually("the advice for the volume", || {
        let status = master.get("/v1/bramble/status");
        let removal = json!({"kind": "remove-node", "node": old, "force": false});
        let mut alerts = status["attention"].as_array()?.iter();
        alerts.any(|alert| alert["steps"][0]["operation"] == removal).then_some(())
    });
    let refusal = master.fails(&["node", "replace", old, "--yes"]);
    assert!(refusal.contains(&advice), "{refusal}");

    cluster.lab.node_mut(1).down();
    await_rejoined_data(&cluster, false);
    let refusal = cluster.lab.node(0).fails(&["node", "rm", old, "--yes"]);
    assert!(refusal.contains("has not reported"), "{refusal}");
    cluster.lab.node_mut(1).spawn_with(&[]);
    let master = cluster.lab.node(0);
    eventually("the removal", || {
        master.bramble(&["node", "rm", old, "--yes"]).status.success().then_some(())
    });
    assert_eq!(master.shell("db", "cat data/file"), "kept\n");
}

#[e2e(slots = 2)]
fn a_missing_volume_is_not_replaced_by_an_empty_one() {
    const MARK: &str = "77102";
    let mut cluster = two_nodes(MARK);
    cluster.wait_for_sleepers(MARK, 1);
    cluster.lab.power_off(1);
    let volumes = cluster.lab.node(1).data_dir().join("volumes");
    let unmounted = volumes.with_extension("unmounted");
    std::fs::rename(&volumes, &unmounted).unwrap();
    cluster.lab.power_on(1);
    let node = cluster.lab.node(0);
    node.doctor_reports("the data of volume db#data#");
    eventually("why names the volume", || {
        node.succeeds(&["why", "db"]).contains("is missing from this node").then_some(())
    });
    assert_eq!(std::fs::read_dir(&volumes).unwrap().count(), 0);
    std::fs::rename(&unmounted, &volumes).unwrap();
    cluster.wait_for_sleepers(MARK, 1);
    assert_eq!(node.succeeds(&["exec", "db", "--", "cat", "data/starts"]), "started\nstarted\n");
    node.doctor_passes();
}

#[e2e(slots = 3)]
fn a_loaded_image_survives_its_node() {
    const IMAGE: &str = "shop/menu:1";
    let mut cluster = Cluster::form(1, 2);
    let node = cluster.lab.node(0);
    let archive = BusyboxImage::new(IMAGE, &["sleep", "77103"]).save(node.root());
    let id = node.get("/v1/bramble/agents/agent1")["id"].as_str().unwrap().to_string();
    let digest = node.succeeds(&["load", "--agent", &id, &archive.display().to_string()]);
    let app = json!({"id": "menu", "cpus": 0.1, "mem": 16, "container": {"docker": {"image": IMAGE}},
        "constraints": [["hostname", "CLUSTER", "agent1"]]});
    cluster.write(&[0], "POST", "/v2/apps", &app.to_string());
    node.deployed();
    eventually(&format!("a second copy of {digest}"), || {
        (node.get("/v1/bramble/images")[0]["agents"].as_array()?.len() == 2).then_some(())
    });
    cluster.lab.power_off(1);
    cluster.write(&[0], "PUT", "/v2/apps/menu?force=true", r#"{"constraints": []}"#);
    cluster.wait_for_sleepers("77103", 1);
}

#[e2e(slots = 2)]
fn masters_that_recover_has_removed_stop_when_they_return() {
    const MARK: &str = "77104";
    let mut cluster = Cluster::form(3, 0);
    cluster.write(&[0], "POST", "/v2/apps", &sleep_app("old", MARK, 3));
    cluster.wait_for_sleepers(MARK, 3);
    cluster.lab.power_off(0);
    cluster.lab.power_off(1);
    cluster.lab.node_mut(2).stop(Signal::SIGTERM);
    cluster.lab.node(2).offline(&["recover", "--yes"]);
    cluster.lab.start([2]);
    cluster.write(&[2], "POST", "/v2/apps", &sleep_app("new", "77105", 0));
    // The old masters elect a leader among themselves before they meet the recovered one.
    cluster.lab.cut(2);
    cluster.lab.power_on(0);
    cluster.lab.power_on(1);
    cluster.leader_among(&[0, 1]);
    cluster.lab.reconnect(2);
    for old in [0, 1] {
        cluster.lab.node(old).doctor_reports("was removed from the cluster");
    }
    cluster.wait_for("only the recovered node runs tasks", || {
        let running = cluster.sleepers(MARK);
        (running.keys().eq([&2]) && running[&2].len() == 3).then_some(())
    });
    assert!(cluster.lab.node_mut(2).is_up());
    cluster.write(&[2], "PUT", "/v2/apps/new", r#"{"mem": 20}"#);
    for old in [0, 1] {
        assert_eq!(cluster.lab.node(old).api("DELETE", "/v2/apps/old", None).status, 503);
    }
}
