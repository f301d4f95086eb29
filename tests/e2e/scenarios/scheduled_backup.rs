//! Scheduled backups with restic, and their restore onto a new cluster.

use crate::scenarios::full_backup::{Workloads, passphrase_file, text};
use crate::scenarios::volume_faults::alert;
use crate::scenarios::volumes::{create, sh};
use bramble_tests::{
    Node, ResticServer, e2e, eventually, restic, restic_image, succeed, volume_app,
};
use serde_json::Value;
use std::path::PathBuf;
use std::process::{Command, Stdio};

const PASSWORD: &str = "of the repository";
const SCHEDULE: &str = "/v1/bramble/backups/schedule";

pub fn env_file(node: &Node, password: &str) -> PathBuf {
    let path = node.root().join("restic.env");
    std::fs::write(&path, format!("\u{feff}export RESTIC_PASSWORD='{password}'\r\n")).unwrap();
    path
}

#[e2e(full, seconds = 100, slots = 2)]
fn a_scheduled_backup_is_restored_by_bramble_and_by_plain_restic() {
    let mut old = Node::builder().name("old").start();
    let second = old.add_joined_agent(&old, "second", "127.0.0.1:7443", &[]);
    let server = ResticServer::start(&old, &old.root().join("server"));
    let workloads = Workloads::deploy(&old, "second");
    old.load(&restic_image(&["restic"]));
    old.succeeds(&["node", "set", "second", "--role", "storage"]);
    let (environment, passphrase) = (env_file(&old, PASSWORD), passphrase_file(&old));
    let access = [
        "--repository",
        ResticServer::URL,
        "--env-file",
        text(&environment),
        "--restic-image",
        "restic",
        "--passphrase-file",
        text(&passphrase),
    ];
    let schedule = [&["backup", "schedule"], &access[..]].concat();
    assert!(old.fails(&schedule).contains("--pause stops their apps"));
    let output = old.bramble(&[&schedule[..], &["--pause"]].concat());
    assert!(
        output.status.success()
            && String::from_utf8_lossy(&output.stderr).contains("outside the cluster"),
        "{output:?}"
    );
    assert_eq!(old.volume("db")["lastBackup"], old.get(SCHEDULE)["lastSuccess"]);
    let shown = [SCHEDULE, "/v1/bramble/jobs/bramble-backup"]
        .map(|path| old.get(path).to_string())
        .concat();
    assert!(!shown.contains("hunter2") && !shown.contains("bramble-backup/passphrase"), "{shown}");

    let files = old.root().join("files");
    restic(
        &server.directory,
        PASSWORD,
        &["restore", "latest", "--path", "/backup/volumes/db", "--target", text(&files)],
    );
    assert_eq!(
        sh(&files, "cd backup/volumes/db && stat -c '%u %a' . && cat file"),
        "70 750\ncontent\n"
    );

    old.api("PATCH", "/v1/bramble/agents/second", Some(r#"{"roles": []}"#)).expect(200);
    old.succeeds(&["backup", "run"]);
    let directory = server.directory.parent().unwrap().to_path_buf();
    drop((server, second));
    old.down();
    let new = Node::builder().name("new").start();
    let _server = ResticServer::start(&new, &directory);
    new.load(&restic_image(&["restic"]));
    let restore = [&["restore", "--all", "--yes"], &access[..]].concat();
    env_file(&old, "a wrong one");
    assert!(new.fails(&restore).contains("wrong password"));
    env_file(&old, PASSWORD);
    assert!(new.succeeds(&restore).contains("scheduled backups are paused"));
    workloads.assert_restored(&new);
    assert_eq!(new.get(SCHEDULE)["paused"], true);
    let other = ["restore", "--volume", "db", "--repository", "rest:http://127.0.0.1:9000/other"];
    assert!(
        new.fails(&other)
            .contains("this cluster backs up to rest:http://backup@127.0.0.1:9000/home")
    );
}

#[e2e(full, seconds = 90, slots = 2)]
fn a_partial_backup_raises_an_alert_and_displaces_no_complete_one() {
    let node = Node::builder().name("first").arg("--allow-host-volumes").start();
    let _second = node.add_joined_agent(&node, "second", "127.0.0.1:7443", &[]);
    node.load(&restic_image(&["restic"]));
    for (name, host) in [("near", "first"), ("far", "second")] {
        node.succeeds(&["volume", "create", name, "--node", host]);
        create(&node, &volume_app(name, name, "exec sleep 1000"));
        node.shell(name, "echo saved > data/file");
    }
    let (disk, media) = (node.root().join("disk"), node.root().join("media"));
    sh(node.root(), "mkdir disk media");
    let (environment, passphrase, host_dir) =
        (env_file(&node, PASSWORD), passphrase_file(&node), format!("first:{}", text(&media)));
    node.succeeds(&[
        "backup",
        "schedule",
        "--repository",
        text(&disk),
        "--repository-node",
        "first",
        "--live",
        "--env-file",
        text(&environment),
        "--restic-image",
        "restic",
        "--passphrase-file",
        text(&passphrase),
        "--host-dir",
        &host_dir,
        "--keep-daily",
        "0",
        "--keep-weekly",
        "0",
        "--keep-monthly",
        "1",
    ]);
    let snapshots = || {
        serde_json::from_str::<Vec<Value>>(&restic(
            &disk,
            PASSWORD,
            &["snapshots", "--json", "--no-lock"],
        ))
        .unwrap()
        .len()
    };
    let (complete, count) = (node.succeeds(&["backup", "ls"]), snapshots());

    sh(node.root(), "rmdir media");
    for name in ["near", "far"] {
        node.shell(name, "echo partial > data/file");
    }
    assert!(node.fails(&["backup", "run"]).contains("failed to back up the directory first:"));
    assert!(alert(&node, "backup-failed").is_some() && snapshots() > count);
    assert_eq!(node.succeeds(&["backup", "ls"]), complete);
    for name in ["near", "far"] {
        let printed = node.get(SCHEDULE)["lastSuccess"].take();
        node.succeeds(&["restore", "--volume", name, "--backup", printed.as_str().unwrap()]);
        assert_eq!(node.shell(name, "cat data/file"), "saved\n");
        node.succeeds(&["restore", "--volume", name]);
        assert_eq!(node.shell(name, "cat data/file"), "partial\n");
    }

    let first = node.get(SCHEDULE)["lastSuccess"].clone();
    node.succeeds(&["backup", "schedule", "--reset-contents", "--cron", "R1//PT1S"]);
    eventually("a backup at its time", || {
        (node.get(SCHEDULE)["lastSuccess"] != first).then_some(())
    });
    node.succeeds(&["backup", "unschedule"]);
    assert!(
        alert(&node, "backup-failed").is_none()
            && !node.succeeds(&["secret", "ls"]).contains("bramble-backup")
    );
    assert_eq!(snapshots(), count - 1, "only the newest backup remains, without the directory");
}

/// Schedules backups to a directory, which takes the first one. Returns that directory.
fn schedule_locally(node: &Node) -> PathBuf {
    node.load(&restic_image(&["restic"]));
    sh(node.root(), "mkdir disk");
    let disk = node.root().join("disk");
    let mut command = node.command(&["backup", "schedule", "--live", "--restic-image", "restic"]);
    command.arg("--repository").arg(&disk).arg("--env-file").arg(env_file(node, PASSWORD));
    command.arg("--passphrase-file").arg(passphrase_file(node));
    succeed(command);
    disk
}

#[e2e(full, seconds = 70, slots = 2)]
fn neither_a_setting_nor_the_next_backup_removes_an_earlier_one_of_the_day() {
    let node = Node::builder().name("first").arg("--allow-host-volumes").start();
    node.succeeds(&["volume", "create", "db", "--node", "first"]);
    schedule_locally(&node);
    node.succeeds(&["backup", "schedule", "--restic-memory", "512", "--keep-daily", "0"]);
    let last = node.get(SCHEDULE)["lastSuccess"].clone();
    node.succeeds(&["backup", "schedule", "--keep-daily", "1", "--cron", "R1//PT1S"]);
    eventually("a backup at its time", || {
        (node.get(SCHEDULE)["lastSuccess"] != last).then_some(())
    });
    node.succeeds(&["backup", "pause"]);
    let stored: Vec<Value> =
        serde_json::from_str(&node.succeeds(&["backup", "ls", "--json"])).unwrap();
    assert!(stored.len() >= 3, "{stored:?}");

    node.api("PATCH", SCHEDULE, Some(r#"{"image": "gone", "memoryMib": 999999}"#)).expect(200);
    let mut restore = node.command(&["restore", "--volume", "db"]);
    restore.args(["--restic-image", "restic", "--restic-memory", "300"]);
    restore.arg("--passphrase-file").arg(passphrase_file(&node));
    succeed(restore);
    assert_eq!(node.get(SCHEDULE)["image"], "gone");
}

#[e2e(full, seconds = 40, slots = 2)]
fn a_backup_keeps_the_lock_of_another_restic_on_its_host() {
    let node = Node::builder().name("first").arg("--allow-host-volumes").start();
    let disk = schedule_locally(&node);
    let script = "hostname first && exec restic --no-cache backup --stdin";
    let mut other = Command::new("unshare");
    other.args(["--uts", "sh", "-c", script]).stdin(Stdio::piped());
    let mut other =
        other.env("RESTIC_REPOSITORY", &disk).env("RESTIC_PASSWORD", PASSWORD).spawn().unwrap();
    let is_locked = || !sh(&disk, "ls locks").is_empty();
    eventually("the lock of the other restic", || is_locked().then_some(()));
    node.succeeds(&["backup", "run"]);
    assert!(is_locked());
    other.kill().and_then(|()| other.wait()).unwrap();
}

#[e2e(full, seconds = 40, slots = 2)]
fn a_wrong_password_or_an_empty_retention_replaces_nothing() {
    let node = Node::builder().name("first").arg("--allow-host-volumes").start();
    schedule_locally(&node);
    let secrets = node.succeeds(&["secret", "ls", "--json"]);
    let error =
        node.fails(&["backup", "schedule", "--env-file", text(&env_file(&node, "another"))]);
    assert!(error.contains("nothing was changed") && error.contains("wrong password"), "{error}");
    assert_eq!(node.succeeds(&["secret", "ls", "--json"]), secrets);
    let retention = r#"{"keepDaily": 0, "keepWeekly": 0, "keepMonthly": 0}"#;
    assert!(node.api("PATCH", SCHEDULE, Some(retention)).expect(422).body.contains("keepDaily"));
    node.succeeds(&["backup", "run"]);
}
