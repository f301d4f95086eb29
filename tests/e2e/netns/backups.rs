//! Full backups of a cluster with several masters.

use crate::netns::cluster::{Cluster, hosts};
use crate::scenarios::full_backup::{passphrase_file, text};
use bramble_tests::{e2e, restic_image, succeed, volume_app};

/// The task exits on SIGTERM only while this file exists, which lets the test prolong a pause.
const WRITER: &str = "touch data/may-stop; trap 'until [ -e data/may-stop ]; do sleep 0.1; done; exit' TERM; \
                      while true; do sleep 0.1; done";

#[e2e(full, slots = 4, seconds = 70)]
fn a_new_leader_repeats_an_interrupted_backup_and_prevents_a_restore_beside_it() {
    let hosts = hosts(4, 0).into_iter().map(|host| host.arg("--allow-host-volumes"));
    let mut cluster = Cluster::of(hosts.collect(), 3);
    cluster.start_some(3);
    let leader = cluster.leader_among(&[0, 1, 2]);
    let others = [(leader + 1) % 3, (leader + 2) % 3];
    let node = cluster.lab.node(others[0]);
    node.load(&restic_image(&["restic"]));
    node.succeeds(&["volume", "create", "db", "--node", &node.name]);
    let mut app = volume_app("app", "db", WRITER);
    app["taskKillGracePeriodSeconds"] = 600.into();
    cluster.write(&others, "POST", "/v2/apps", &app.to_string());
    node.running("app", 1);
    let [disk, environment, saved] =
        ["disk", "restic.env", "saved"].map(|name| node.root().join(name));
    std::fs::create_dir(&disk).unwrap();
    std::fs::write(&environment, "RESTIC_PASSWORD=thorny\n").unwrap();
    let passphrase = passphrase_file(node);
    let passphrase = ["--passphrase-file", text(&passphrase)];
    let repository = [
        "--repository",
        text(&disk),
        "--repository-node",
        &node.name,
        "--env-file",
        text(&environment),
    ];
    node.succeeds(
        &[
            &["backup", "schedule", "--pause", "--restic-image", "restic"],
            &repository[..],
            &passphrase,
        ]
        .concat(),
    );

    node.running("app", 1);
    node.shell(
        "app",
        "until [ -e data/may-stop ]; do sleep 0.1; done; rm data/may-stop; echo second > data/file",
    );
    let data = node.data_dir().join("volumes").join(node.volume("db")["id"].as_str().unwrap());
    let command = node.command(&["backup", "run"]);
    let backup = std::thread::spawn(|| succeed(command));
    cluster.wait_for("the pause", || {
        (node.volume("db")["operation"]["tasksStopped"] == true).then_some(())
    });
    cluster.lab.kill(leader);
    cluster.leader_among(&others);
    cluster.lab.start([leader]);
    std::fs::write(data.join("may-stop"), "").unwrap();
    backup.join().unwrap();

    let node = cluster.lab.node(others[0]);
    node.running("app", 1);
    node.shell("app", "echo unsaved > data/file");
    node.succeeds(&[&["restore", "--volume", "db"], &passphrase[..]].concat());
    assert_eq!(node.shell("app", "cat data/file"), "second\n");

    node.succeeds(
        &[&["backup", "create", "--all", text(&saved), "--live"], &passphrase[..]].concat(),
    );
    cluster.lab.node_mut(3).up();
    let error = cluster
        .lab
        .node(3)
        .fails(&[&["restore", "--all", text(&saved), "--yes"], &passphrase[..]].concat());
    assert!(error.contains("a master of the old cluster, is running"), "{error}");
}
