//! Nodes whose disks are lost, or go back in time.

use crate::netns::cluster::{Cluster, hosts, sleep_app};
use crate::scenarios::compose_files::project;
use crate::scenarios::full_backup::text;
use crate::scenarios::local_paths::compose;
use crate::scenarios::volumes::{sh, snapshot_of_kind};
use bramble_tests::{BusyboxImage, Node, e2e, eventually, require_btrfs, succeed, volume_app};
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
    write_and_replicate(
        cluster.lab.node(0),
        ("shop/web", "shop_copied"),
        "echo later | tee /b/file /d/file",
    );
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
        let report = master.doctor_reports("waits for its data from a backup");
        assert!(!report.contains("restore it:"), "its app is pinned to the removed node: {report}");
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

fn write_and_replicate(node: &Node, (app, volume): (&str, &str), script: &str) {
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

#[e2e(seconds = 30, slots = 2)]
fn a_replica_catches_up_with_each_backup() {
    require_btrfs();
    let cluster = Cluster::form(1, 1);
    let node = cluster.lab.node(0);
    node.succeeds(&["volume", "create", "db", "--size=16M", "--copies=2", "--interval=1h"]);
    cluster.write(&[0], "POST", "/v2/apps", &volume_app("db", "db", "exec sleep 1000").to_string());
    node.replicated("db");
    node.shell("db", "echo saved > data/file");
    node.succeeds(&[
        "backup",
        "create",
        "--all",
        text(&node.root().join("saved")),
        "--unencrypted",
    ]);
    eventually("the write on the replica", || {
        let snapshot = node.volume("db")["replicas"][0]["snapshot"].take();
        let archive =
            node.bramble(&["volume", "export", "db", "--snapshot", snapshot.as_str()?]).stdout;
        String::from_utf8_lossy(&archive).contains("saved\n").then_some(())
    });
}

#[e2e(seconds = 60, slots = 3)]
fn a_replacement_prefers_a_backup_to_a_replica_that_missed_it() {
    require_btrfs();
    let mut cluster = Cluster::form(1, 2);
    let [new, old, holder] = [0, 1, 2].map(|host| cluster.lab.node(host).name.clone());
    let master = cluster.lab.node(0);
    master.succeeds(&["node", "drain", &new]);
    master.succeeds(&[
        "volume",
        "create",
        "db",
        "--size=16M",
        "--copies=2",
        "--interval=1s",
        "--node",
        &old,
    ]);
    let mut app = volume_app("db", "db", "exec sleep 1000");
    app["constraints"] = serde_json::json!([["hostname", "IS", old]]);
    cluster.write(&[0], "POST", "/v2/apps", &app.to_string());
    master.replicated("db");
    write_and_replicate(master, ("db", "db"), "echo replicated > data/file");
    let saved = master.root().join("saved");
    let backup = ["backup", "create", "--all", text(&saved), "--unencrypted", "--keep", "1"];
    master.succeeds(&backup);
    eventually("a replica that is known to have the unchanged data", || {
        master.succeeds(&["node", "what-if", &old]).contains("db has a replica").then_some(())
    });

    cluster.lab.power_off(2);
    let master = cluster.lab.node(0);
    master.shell("db", "echo saved > data/file");
    master.succeeds(&backup);
    cluster.lab.power_off(1);
    cluster.lab.power_on(2);
    let master = cluster.lab.node(0);
    eventually("the loss, and the return of the replica", || {
        let is_reachable =
            |node| master.get(&format!("/v1/bramble/agents/{node}"))["reachable"] == true;
        let snapshot = master.volume("db")["replicas"][0]["snapshot"].take();
        (!is_reachable(&old) && is_reachable(&holder) && snapshot.is_string()).then_some(())
    });
    master.succeeds(&["node", "undrain", &new]);
    assert!(master.fails(&["node", "replace", &old, &new]).contains("db returns to its backup"));
    master.succeeds(&["node", "replace", &old, &new, "--yes"]);
    assert_eq!(master.shell("db", "cat data/file"), "saved\n");
    let id = &snapshot_of_kind(master, "db", "replaced");
    let archive = master.bramble(&["volume", "export", "db", "--snapshot", id]).stdout;
    assert!(String::from_utf8_lossy(&archive).contains("replicated\n"));
}

/// Runs a script while a host is off. `$1` is its data directory.
pub fn while_off(cluster: &mut Cluster, host: usize, script: &str) {
    cluster.lab.power_off(host);
    let node = cluster.lab.node(host);
    sh(node.root(), &format!("set -- {}; {script} && sync -f $1", node.data_dir().display()));
    cluster.lab.power_on(host);
}

pub const SAVE_DISK: &str = "cp -a $1 card";
pub const REVERT_DISK: &str = "rm -r $1/* && cp -a card/. $1";

/// Saves the disk of host 1 while its volume has "old", and then replicates "new".
pub fn outdate_saved_owner(cluster: &mut Cluster) {
    require_btrfs();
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
    write_and_replicate(cluster.lab.node(0), ("db", "db"), "echo old > data/file");
    while_off(cluster, 1, SAVE_DISK);
    eventually("the task", || {
        cluster.lab.node(0).bramble(&["exec", "db", "true"]).status.success().then_some(())
    });
    write_and_replicate(cluster.lab.node(0), ("db", "db"), "echo new > data/file");
}

#[e2e(seconds = 50, slots = 2)]
fn an_owner_that_went_back_in_time_keeps_the_newer_replica() {
    let mut cluster = Cluster::form(1, 1);
    outdate_saved_owner(&mut cluster);
    while_off(&mut cluster, 1, REVERT_DISK);
    let node = cluster.lab.node(0);
    node.doctor_reports("bramble volume failover db`; to use");
    assert!(node.tasks("db").is_empty());
    let import = node.bramble_with_input(&["volume", "import", "db"], &[0; 1024]);
    assert!(String::from_utf8_lossy(&import.stderr).contains("its replica has newer data"));
    node.succeeds(&["volume", "failover", "db"]);
    assert_eq!(node.shell("db", "cat data/file"), "new\n");
    node.replicated("db");
}

/// Reverts the owner while its replica is off, and runs `change` before the replica returns.
fn revert_unnoticed(change: impl FnOnce(&Node)) -> Cluster {
    let mut cluster = Cluster::form(1, 2);
    let master = cluster.lab.node(0).name.clone();
    cluster.lab.node(0).succeeds(&["node", "drain", &master]);
    outdate_saved_owner(&mut cluster);
    cluster.lab.node(0).succeeds(&["node", "undrain", &master]);
    cluster.lab.power_off(2);
    cluster.lab.node(0).until_connected(&cluster.lab.node(2).name, false);
    while_off(&mut cluster, 1, REVERT_DISK);
    let node = cluster.lab.node(0);
    eventually("the task", || node.bramble(&["exec", "db", "true"]).status.success().then_some(()));
    change(node);
    cluster.lab.power_on(2);
    cluster
}

fn check_newer_data_is_kept(cluster: &Cluster) {
    let node = cluster.lab.node(0);
    node.doctor_reports("has writes that the volume lost");
    let archive = node.bramble(&["volume", "export", "db", "--snapshot", "1.0"]).stdout;
    std::fs::write(node.root().join("kept.tar"), archive).unwrap();
    assert_eq!(sh(node.root(), "tar -xOf kept.tar ./file"), "new\n");
}

#[e2e(full, seconds = 70, slots = 3)]
fn a_move_of_reverted_data_keeps_the_newer_replica() {
    check_newer_data_is_kept(&revert_unnoticed(|node| {
        drop(node.succeeds(&["volume", "move", "db", &node.name]))
    }));
}

#[e2e(full, seconds = 70, slots = 3)]
fn a_retired_replica_keeps_the_data_that_its_reverted_owner_lacks() {
    check_newer_data_is_kept(&revert_unnoticed(|node| {
        drop(node.succeeds(&["volume", "update", "db", "--copies", "1"]))
    }));
}

#[e2e(full, seconds = 70, slots = 3)]
fn a_failover_skips_the_copies_of_reverted_data() {
    let cluster = revert_unnoticed(|node| {
        node.succeeds(&["volume", "update", "db", "--copies", "3"]);
        // The new copy gets higher snapshot IDs than the absent one.
        (0..4).for_each(|_| write_and_replicate(node, ("db", "db"), "echo other > data/file"));
    });
    let node = cluster.lab.node(0);
    node.doctor_reports("went back in time");
    node.succeeds(&["volume", "failover", "db"]);
    assert_eq!(node.shell("db", "cat data/file"), "new\n");
}

#[e2e(seconds = 30, slots = 2)]
fn a_volume_that_is_newer_than_the_flashed_image_is_restored() {
    let mut cluster = Cluster::form(1, 1);
    while_off(&mut cluster, 1, SAVE_DISK);
    let (node, owner) = (cluster.lab.node(0), cluster.lab.node(1).name.clone());
    let saved = node.root().join("saved");
    node.until_connected(&owner, true);
    node.succeeds(&["volume", "create", "db", "--node", &owner]);
    cluster.write(&[0], "POST", "/v2/apps", &volume_app("db", "db", "exec sleep 1000").to_string());
    eventually("the task", || node.bramble(&["exec", "db", "true"]).status.success().then_some(()));
    node.shell("db", "echo saved > data/file");
    node.succeeds(&["backup", "create", "--all", text(&saved), "--unencrypted", "--live"]);
    while_off(&mut cluster, 1, REVERT_DISK);

    let node = cluster.lab.node(0);
    node.doctor_reports("bramble restore --volume");
    node.succeeds(&["restore", "--node", &owner, text(&saved), "--yes"]);
    assert_eq!(node.shell("db", "cat data/file"), "saved\n");
}

#[e2e(full, seconds = 50, slots = 3)]
fn a_master_that_has_forgotten_the_others_rejoins_them() {
    let mut cluster = Cluster::of(hosts(3, 0), 3);
    cluster.lab.start([0]);
    cluster.token();
    while_off(&mut cluster, 0, SAVE_DISK);
    let token = cluster.token();
    for host in [1, 2] {
        cluster.lab.node_mut(host).spawn_with(&["--token", &token]);
    }
    cluster.wait_healthy();
    cluster.write(&[0], "POST", "/v2/apps", &sleep_app("june", "8103", 0));
    while_off(&mut cluster, 0, REVERT_DISK);
    eventually("the exit of the master", || (!cluster.lab.node_mut(0).is_up()).then_some(()));
    cluster.lab.start([0]);
    cluster.wait_healthy();
    cluster.wait_for("the newer state", || cluster.try_get(0, "/v2/apps/june"));
}

/// Returns once the only voter has found that its log lacks the app that runs on the other node.
pub fn revert_voter(cluster: &mut Cluster, marker: &str) {
    while_off(cluster, 0, SAVE_DISK);
    let mut app: serde_json::Value = serde_json::from_str(&sleep_app("june", marker, 1)).unwrap();
    app["constraints"] = serde_json::json!([["hostname", "IS", cluster.lab.node(1).name]]);
    cluster.write(&[0], "POST", "/v2/apps", &app.to_string());
    let tasks = cluster.wait_for_sleepers(marker, 1);
    cluster.lab.node(0).running("june", 1);
    while_off(cluster, 0, REVERT_DISK);
    eventually("the exit of the master", || (!cluster.lab.node_mut(0).is_up()).then_some(()));
    cluster.lab.start([0]);
    cluster.lab.node(0).doctor_reports("went back in time");
    assert_eq!(cluster.sleepers(marker), tasks);
}

#[e2e(seconds = 40, slots = 2)]
fn a_learner_keeps_the_state_that_its_reverted_voter_lacks() {
    let mut cluster = Cluster::of(hosts(2, 0), 1);
    cluster.start_all();
    revert_voter(&mut cluster, "8101");
    cluster.lab.node_mut(1).stop(Signal::SIGTERM);
    cluster.lab.node(1).offline(&["recover", "--yes"]);
    cluster.lab.start([1]);
    cluster.write(&[1], "PUT", "/v2/apps/june?force=true", r#"{"instances": 2}"#);
    cluster.wait_for_sleepers("8101", 2);
}

#[e2e(full, seconds = 50, slots = 2)]
fn a_reverted_voter_is_detected_after_it_has_overtaken_its_learner_and_restarted() {
    let mut cluster = Cluster::of(hosts(2, 0), 1);
    cluster.start_all();
    let create = |cluster: &Cluster, name: &str, count: usize| {
        for number in 0..count {
            cluster.write(
                &[0],
                "POST",
                "/v2/apps",
                &sleep_app(&format!("{name}{number}"), "8104", 0),
            );
        }
    };
    // An absent learner must not make ordinary restarts look like a reverted disk.
    cluster.lab.power_off(1);
    while_off(&mut cluster, 0, SAVE_DISK);
    cluster.lab.power_on(1);
    create(&cluster, "june", 3);
    cluster.wait_healthy();
    while_off(&mut cluster, 0, "true");
    cluster.wait_healthy();

    cluster.lab.power_off(1);
    while_off(&mut cluster, 0, REVERT_DISK);
    create(&cluster, "july", 40);
    while_off(&mut cluster, 0, "true");
    cluster.lab.power_on(1);
    eventually("the exit of the master", || (!cluster.lab.node_mut(0).is_up()).then_some(()));
    cluster.lab.start([0]);
    cluster.lab.node(0).doctor_reports("went back in time");
}

#[e2e(full, seconds = 40, slots = 2)]
fn a_reverted_master_leads_its_agent_again_after_a_restore() {
    let mut cluster = Cluster::form(1, 1);
    let backup = cluster.lab.node(0).root().join("state");
    cluster.lab.node(0).succeeds(&["backup", "create", text(&backup), "--unencrypted"]);
    revert_voter(&mut cluster, "8102");
    cluster.lab.node_mut(0).stop(Signal::SIGTERM);
    cluster.lab.node(0).offline(&["restore", text(&backup), "--yes", "--confirm"]);
    cluster.lab.start([0]);
    cluster.wait_healthy();
    cluster.wait_for_sleepers("8102", 0);
}
