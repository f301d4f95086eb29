//! Nodes that rejoin with their disks, and the access that waits after a restore.

use crate::netns::cluster::{Cluster, hosts, sleep_app};
use crate::netns::lost_nodes::{REVERT_DISK, SAVE_DISK, while_off};
use crate::scenarios::compose_files::project;
use crate::scenarios::full_backup::text;
use crate::scenarios::local_paths::compose;
use crate::scenarios::volumes::sh;
use bramble_tests::lab::Host;
use bramble_tests::{BusyboxImage, e2e, eventually, succeed, volume_app};
use nix::sys::signal::Signal;

const PROJECT: &str = "
services:
  web: {image: app, stop_signal: KILL, volumes: ['./config:/a', 'plain:/b', /c], x-bramble: {labels: {BRAMBLE_READY_AFTER: 0s}}}
volumes: {plain: {}}
";

#[e2e(seconds = 45, slots = 2)]
fn a_node_that_rejoins_with_its_disk_needs_no_command() {
    let mut cluster = Cluster::form(1, 1);
    let (master, node) = (cluster.lab.node(0), cluster.lab.node(1));
    master.load(&BusyboxImage::new("app", &["sleep", "1000"]));
    let (directory, name) = (project(master, &[("compose.yaml", PROJECT)]), node.name.clone());
    let file = directory.join("compose.yaml");
    succeed(compose(node, &directory, &["-f", text(&file), "up", "-d", "--wait"]));
    master.shell("shop/web", "echo kept | tee /a/file /b/file /c/file");

    for is_removed_first in [false, true] {
        let old = cluster.lab.node(0).get(&format!("/v1/bramble/agents/{name}"))["id"].take();
        cluster.lab.node_mut(1).stop(Signal::SIGTERM);
        cluster.lab.node(1).offline(&["reset-identity", "--yes"]);
        if is_removed_first {
            cluster.lab.node(0).succeeds(&["node", "rm", &name, "--yes"]);
        }
        let token = cluster.token();
        cluster.lab.node_mut(1).spawn_with(&["--token", &token]);
        let master = cluster.lab.node(0);
        eventually("the new identity in the place of the old one", || {
            let agents = master.get("/v1/bramble/agents");
            let agents = agents.as_array()?;
            (agents.len() == 2 && agents.iter().all(|agent| agent["id"] != old)).then_some(())
        });
        master.running("shop/web", 1);
        assert_eq!(master.shell("shop/web", "cat /a/file /b/file /c/file"), "kept\n".repeat(3));
    }

    // A backup has the bound path of a project that is down.
    let (master, node) = (cluster.lab.node(0), cluster.lab.node(1));
    succeed(compose(node, &directory, &["-f", text(&file), "down"]));
    let saved = master.root().join("saved");
    let report =
        master.succeeds(&["backup", "create", "--all", text(&saved), "--unencrypted", "--pause"]);
    assert!(report.contains("/config") && !report.contains("that are down"), "{report}");
    assert!(master.succeeds(&["node", "what-if", &name]).contains("/config has a backup"));
}

#[e2e(seconds = 45, slots = 2)]
fn an_older_image_never_stands_in_for_its_disk() {
    let mut cluster = Cluster::form(1, 1);
    let mut app = volume_app("db", "rows", "exec sleep 1000");
    app["constraints"] = serde_json::json!([["hostname", "IS", "agent1"]]);
    cluster.write(&[0], "POST", "/v2/apps", &app.to_string());
    let master = cluster.lab.node(0);
    master.shell("db", "echo old > data/file; sync data/file data");
    let saved = master.root().join("saved");
    while_off(&mut cluster, 1, SAVE_DISK);
    let master = cluster.lab.node(0);
    master.shell("db", "echo new > data/file; sync data/file");
    master.succeeds(&["backup", "create", "--all", text(&saved), "--unencrypted", "--live"]);

    while_off(&mut cluster, 1, &format!("cp -a $1 current && {REVERT_DISK}"));
    cluster.lab.node(0).doctor_reports("an older image of its disk");
    assert!(!cluster.lab.node(0).succeeds(&["why", "db"]).contains("remove the constraint"));
    while_off(&mut cluster, 1, &REVERT_DISK.replace("card", "current"));
    assert_eq!(cluster.lab.node(0).shell("db", "cat data/file"), "new\n");

    // With a new identity, the image is a replacement like any other.
    cluster.lab.power_off(1);
    cluster.lab.boot(1);
    let (node, token) = (cluster.lab.node(1), cluster.token());
    sh(node.root(), &format!("set -- {}; {REVERT_DISK}", node.data_dir().display()));
    node.offline(&["reset-identity", "--yes"]);
    cluster.lab.node_mut(1).spawn_with(&["--token", &token]);
    let master = cluster.lab.node(0);
    master.doctor_reports("not its current disk");
    eventually("the replacement", || {
        master.bramble(&["node", "replace", "agent1", "--yes"]).status.success().then_some(())
    });
    assert_eq!(master.shell("db", "cat data/file"), "new\n");
}

#[e2e(seconds = 40, slots = 2)]
fn a_restore_does_not_undo_a_revocation() {
    let mut plans = hosts(1, 2);
    plans.push(Host::new("new", "up"));
    let mut cluster = Cluster::of(plans, 1);
    cluster.start_some(3);
    let [honest, stolen] = [1, 2].map(|host| cluster.lab.node(host).name.clone());
    let mut app: serde_json::Value = serde_json::from_str(&sleep_app("one", "8311", 1)).unwrap();
    app["constraints"] = serde_json::json!([["hostname", "IS", honest]]);
    app["labels"] = serde_json::json!({"MARATHON_SINGLE_INSTANCE_APP": "true"});
    app["upgradeStrategy"] =
        serde_json::json!({"minimumHealthCapacity": 0, "maximumOverCapacity": 0});
    cluster.write(&[0], "POST", "/v2/apps", &app.to_string());
    let master = cluster.lab.node(0);
    master.running("one", 1);
    let tasks = cluster.wait_for_sleepers("8311", 1);
    master.succeeds(&["user", "create", "ann", "view", "--no-password"]);
    let [kept, revoked] =
        ["kept", "revoked"].map(|name| master.succeeds(&["user", "token", "ann", name]));
    let (file, data) = (cluster.lab.node(3).root().join("saved"), cluster.lab.node(3).data_dir());
    master.succeeds(&["backup", "create", text(&file), "--unencrypted"]);
    let restore = ["restore", text(&file), "--yes", "--data-dir", text(&data), "--name", "new"];
    let report = cluster.lab.node(3).succeeds(&restore);
    assert!(
        report.contains(&format!("node {stolen}")) && report.contains("token ann/revoked"),
        "{report}"
    );
    cluster.lab.power_off(0);
    cluster.lab.start([3]);
    cluster.leader_among(&[3]);

    let master = cluster.lab.node(3);
    let is_accepted = |token: &str| {
        let mut curl = master.inside("curl");
        curl.args(["-fsS", "-H", &format!("Authorization: Bearer {}", token.trim())]);
        let response = curl.arg("http://127.0.0.1:8080/v1/bramble/whoami").output().unwrap();
        String::from_utf8_lossy(&response.stdout).contains("\"ann\"")
    };
    master.doctor_reports("have no access yet");
    eventually("the waiting agents", || {
        (master.log().matches("waits for the confirmation").count() >= 2).then_some(())
    });
    assert!(!is_accepted(&kept));
    let refusal = cluster.lab.node(2).fails(&["node", "ls"]);
    assert!(refusal.contains("backup confirm"), "{refusal}");
    master.api("POST", "/v2/apps", Some(&sleep_app("later", "8312", 3))).expect(201);
    assert_eq!(Vec::from_iter(cluster.wait_for_sleepers("8312", 3).into_keys()), [3]);

    master.succeeds(&["node", "rm", &stolen, "--lost", "--yes"]);
    master.succeeds(&["user", "rm-token", "ann", "revoked"]);
    assert!(master.fails(&["backup", "confirm"]).contains(&honest));
    let report = master.succeeds(&["backup", "confirm", "--yes"]);
    assert!(report.contains("ann/kept") && !report.contains("revoked"), "{report}");
    assert_eq!([&kept, &revoked].map(|token| is_accepted(token)), [true, false]);
    eventually("the honest agent", || {
        cluster.lab.node(1).bramble(&["node", "ls"]).status.success().then_some(())
    });
    assert_eq!(cluster.sleepers("8311"), tasks);
}
