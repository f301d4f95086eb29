//! Nodes whose disks are lost, or go back in time.

use crate::netns::cluster::{Cluster, hosts, sleep_app};
use crate::scenarios::compose_files::project;
use crate::scenarios::full_backup::text;
use crate::scenarios::local_paths::compose;
use crate::scenarios::volumes::sh;
use bramble_tests::{BusyboxImage, e2e, eventually, require_btrfs, succeed, volume_app};
use nix::sys::signal::Signal;

const PROJECT: &str = "
services:
  web: {image: app, init: true, volumes: ['./config:/a', 'plain:/b', /c, 'copied:/d'], x-bramble: {labels: {BRAMBLE_READY_AFTER: 0s}}}
volumes: {plain: {}, copied: {x-bramble: {size: 16M, copies: 2, interval: 1s}}}
";

/// Loses the node of a project with every kind of data, and replaces it.
fn replace(is_removed_first: bool) {
    require_btrfs();
    let mut cluster = Cluster::of(hosts(1, 2), 1);
    cluster.start_some(2);
    let [old, new] = [1, 2].map(|host| cluster.lab.node(host).name.clone());
    let (master, victim) = (cluster.lab.node(0), cluster.lab.node(1));
    master.load(&BusyboxImage::new("app", &["sleep", "1000"]));
    let (directory, saved) =
        (project(master, &[("compose.yaml", PROJECT)]), master.root().join("saved"));
    succeed(compose(
        victim,
        &directory,
        &["-f", text(&directory.join("compose.yaml")), "up", "-d", "--wait"],
    ));
    master.shell("shop/web", "echo saved | tee /a/file /b/file /c/file /d/file");
    assert!(master.succeeds(&["node", "what-if", &old]).contains("volume shop_plain is lost"));
    let backup =
        ["backup", "create", "--all", text(&saved), "--unencrypted", "--pause", "--keep", "1"];
    master.succeeds(&backup);
    write_and_replicate(&cluster, ("shop/web", "shop_copied"), "echo later | tee /b/file /d/file");
    let prediction = master.succeeds(&["node", "what-if", &old]);
    for line in [
        "the quorum holds",
        "app /shop/web stays down",
        "shop_copied has a replica",
        "config has a backup",
    ] {
        assert!(prediction.contains(line), "{prediction}");
    }
    assert!(
        master
            .fails(&["node", "replace", &old, &master.name, "--yes"])
            .contains("still counts as reachable")
    );

    cluster.lab.power_off(1);
    sh(&directory, "rm -r config");
    let token = cluster.token();
    cluster.lab.node_mut(2).spawn_with(&["--token", &token]);
    let master = cluster.lab.node(0);
    master.until_connected(&new, true);
    eventually("the loss", || {
        (master.get(&format!("/v1/bramble/agents/{old}"))["reachable"] == false).then_some(())
    });
    assert!(master.fails(&backup).contains("it is partial"));
    if is_removed_first {
        master.succeeds(&["node", "rm", &old, "--yes"]);
        master.doctor_reports("waits for its data from a backup");
    }
    assert!(
        master.fails(&["node", "replace", &old, &new]).contains("shop_plain returns to its backup")
    );
    master.succeeds(&["node", "replace", &old, &new, "--yes"]);
    assert_eq!(
        master.shell("shop/web", "cat /a/file /b/file /c/file /d/file"),
        "saved\nsaved\nsaved\nlater\n"
    );
    assert_eq!(master.volume("shop_plain")["host"], new);
    master.succeeds(&backup);
}

fn write_and_replicate(cluster: &Cluster, (app, volume): (&str, &str), script: &str) {
    let node = cluster.lab.node(0);
    node.shell(app, script);
    let written = node.succeeds(&["volume", "snapshot", volume]);
    let sequence = |id: &str| id.trim().split_once('.').unwrap().1.parse::<u64>().unwrap();
    eventually("a later snapshot on the replica", || {
        node.shell(app, &format!("touch {}", script.rsplit(' ').next().unwrap()));
        let snapshots = node.volume(volume)["snapshots"].take();
        let mut copied =
            snapshots.as_array()?.iter().filter(|snapshot| snapshot["hosts"][1].is_string());
        copied
            .any(|snapshot| sequence(snapshot["id"].as_str().unwrap()) > sequence(&written))
            .then_some(())
    });
}

#[e2e(seconds = 60, slots = 3)]
fn one_command_replaces_a_lost_node() {
    replace(false);
}

#[e2e(full, seconds = 60, slots = 3)]
fn a_node_that_was_removed_can_still_be_replaced() {
    replace(true);
}

/// Runs a script while a host is off. `$1` is its data directory.
fn while_off(cluster: &mut Cluster, host: usize, script: &str) {
    cluster.lab.power_off(host);
    let node = cluster.lab.node(host);
    sh(node.root(), &format!("set -- {}; {script}", node.data_dir().display()));
    cluster.lab.power_on(host);
}

const SAVE_DISK: &str = "cp -a $1 card";
const REVERT_DISK: &str = "rm -r $1/* && cp -a card/. $1";

#[e2e(seconds = 50, slots = 2)]
fn an_owner_that_went_back_in_time_keeps_the_newer_replica() {
    require_btrfs();
    let mut cluster = Cluster::form(1, 1);
    let (node, owner) = (cluster.lab.node(0), cluster.lab.node(1).name.clone());
    node.succeeds(&[
        "volume",
        "create",
        "db",
        "--size",
        "16M",
        "--copies",
        "2",
        "--interval",
        "1s",
        "--node",
        &owner,
    ]);
    cluster.write(&[0], "POST", "/v2/apps", &volume_app("db", "db", "exec sleep 1000").to_string());
    write_and_replicate(&cluster, ("db", "db"), "echo old > data/file");
    while_off(&mut cluster, 1, SAVE_DISK);
    eventually("the task", || {
        cluster.lab.node(0).bramble(&["exec", "db", "true"]).status.success().then_some(())
    });
    write_and_replicate(&cluster, ("db", "db"), "echo new > data/file");
    while_off(&mut cluster, 1, REVERT_DISK);
    let node = cluster.lab.node(0);
    node.doctor_reports("bramble volume failover db`. To discard");
    assert!(node.tasks("db").is_empty());
    node.succeeds(&["volume", "failover", "db"]);
    assert_eq!(node.shell("db", "cat data/file"), "new\n");
    node.replicated("db");
}

/// Returns once the only voter has found that its log lacks the app that runs on the other node.
fn revert_voter(mut cluster: Cluster, marker: &str) -> Cluster {
    while_off(&mut cluster, 0, SAVE_DISK);
    let mut app: serde_json::Value = serde_json::from_str(&sleep_app("june", marker, 1)).unwrap();
    app["constraints"] = serde_json::json!([["hostname", "IS", cluster.lab.node(1).name]]);
    cluster.write(&[0], "POST", "/v2/apps", &app.to_string());
    let tasks = cluster.wait_for_sleepers(marker, 1);
    cluster.lab.node(0).running("june", 1);
    while_off(&mut cluster, 0, REVERT_DISK);
    eventually("the exit of the master", || (!cluster.lab.node_mut(0).is_up()).then_some(()));
    cluster.lab.start([0]);
    cluster.lab.node(0).doctor_reports("went back in time");
    assert_eq!(cluster.sleepers(marker), tasks);
    cluster
}

#[e2e(seconds = 40, slots = 2)]
fn a_learner_keeps_the_state_that_its_reverted_voter_lacks() {
    let mut cluster = Cluster::of(hosts(2, 0), 1);
    cluster.start_all();
    let mut cluster = revert_voter(cluster, "8101");
    cluster.lab.node_mut(1).stop(Signal::SIGTERM);
    cluster.lab.node(1).offline(&["recover", "--yes"]);
    cluster.lab.start([1]);
    cluster.write(&[1], "PUT", "/v2/apps/june?force=true", r#"{"instances": 2}"#);
    cluster.wait_for_sleepers("8101", 2);
}

#[e2e(full, seconds = 40, slots = 2)]
fn a_reverted_master_leads_its_agent_again_after_a_restore() {
    let cluster = Cluster::form(1, 1);
    let backup = cluster.lab.node(0).root().join("state");
    cluster.lab.node(0).succeeds(&["backup", "create", text(&backup), "--unencrypted"]);
    let mut cluster = revert_voter(cluster, "8102");
    cluster.lab.node_mut(0).stop(Signal::SIGTERM);
    cluster.lab.node(0).offline(&["restore", text(&backup), "--yes"]);
    cluster.lab.start([0]);
    cluster.wait_healthy();
    cluster.wait_for_sleepers("8102", 0);
}
