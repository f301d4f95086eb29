//! Volumes whose copies are damaged, orphaned or on nodes that are removed.

use crate::scenarios::compose_files::{deploy, project};
use crate::scenarios::volumes::{create, live_data, sh, snapshot_of_kind};
use bramble_tests::{BusyboxImage, JoinedAgent, Node, e2e, eventually, require_btrfs, volume_app};
use serde_json::Value;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

const MARKER: &[u8] = b"marker-of-the-file";

/// Starts an app with a file in the volume `db`, which has a copy on the other of two nodes.
pub(super) fn two_copies(node: &Node, owner: &str) -> JoinedAgent {
    require_btrfs();
    let second = node.add_joined_agent(node, "second", "127.0.0.1:7443", &[]);
    node.succeeds(&["volume", "create", "db", "--size", "16M", "--copies", "2", "--node", owner]);
    create(node, &volume_app("app", "db", "sleep 1000"));
    node.shell("app", "yes marker-of-the-file | head -c 100000 > data/file");
    // A new interval starts a round, and no other round follows during the test.
    let sent = node.replicated("db")["replicas"][0]["sentBytes"].as_u64();
    node.succeeds(&["volume", "update", "db", "--interval", "1h"]);
    eventually("the file is replicated", || {
        (node.replicated("db")["replicas"][0]["sentBytes"].as_u64() > sent).then_some(())
    });
    second
}

/// Starts the node `first`, which runs a script in `directory` instead of `btrfs`.
pub(super) fn with_btrfs_wrapper(directory: &Path, script: &str) -> Node {
    std::fs::write(directory.join("btrfs"), script).unwrap();
    sh(directory, "chmod +x btrfs");
    let path = format!("{}:{}", directory.display(), std::env::var("PATH").unwrap());
    Node::builder().name("first").env("PATH", path.as_ref()).start()
}

fn loop_file(node: &Node) -> PathBuf {
    sh(node.root(), "echo $PWD/second/data/volumes/volume*").trim().into()
}

/// Changes one byte of the file in the second node's copy.
fn corrupt(node: &Node) {
    let bytes = std::fs::read(loop_file(node)).unwrap();
    let at = bytes.windows(MARKER.len()).position(|window| window == MARKER).unwrap();
    write_at(node, at as u64, b"M");
}

fn write_at(node: &Node, offset: u64, bytes: &[u8]) {
    let file = std::fs::File::options().write(true).open(loop_file(node)).unwrap();
    file.write_all_at(bytes, offset).and_then(|()| file.sync_all()).unwrap();
}

pub(super) fn assert_intact(node: &Node) {
    assert_eq!(node.shell("app", "grep -c '^marker-of-the-file$' data/file"), "5263\n");
}

pub fn alert(node: &Node, kind: &str) -> Option<Value> {
    let alerts = node.get("/v1/bramble/status")["attention"].take();
    alerts.as_array()?.iter().find(|alert| alert["kind"] == kind).cloned()
}

/// Stops the second node's agent and unmounts its copy, as a reboot would.
fn shut_down(second: &mut JoinedAgent) {
    second.kill();
    // Removing the directory detaches the copies of the mount in other namespaces.
    sh(&second.run_dir, "for mounted in volumes/*; do umount -l $mounted && rmdir $mounted; done");
}

#[e2e(seconds = 30)]
fn a_damaged_replica_is_sent_again_before_it_takes_over() {
    let node = Node::builder().name("first").start();
    let mut second = two_copies(&node, "first");
    // The superblock is at 64 KiB.
    shut_down(&mut second);
    eventually("the loop device is released", || {
        sh(node.root(), &format!("losetup -j '{}'", loop_file(&node).display()))
            .is_empty()
            .then_some(())
    });
    write_at(&node, 65_536, &[0; 4096]);
    let sent = node.volume("db")["replicas"][0]["sentBytes"].as_u64();
    second.spawn();
    eventually("a new copy", || {
        (node.replicated("db")["replicas"][0]["sentBytes"].as_u64() > sent).then_some(())
    });

    corrupt(&node);
    node.succeeds(&["volume", "move", "db", "second"]);
    assert_intact(&node);
}

#[e2e(seconds = 30)]
fn the_background_verification_finds_a_corrupt_owner() {
    let mut node = Node::builder().name("first").prepare();
    node.set_timer("volume-verification", Duration::from_millis(500));
    require_btrfs();
    node.up();
    node.succeeds(&[
        "volume",
        "create",
        "db",
        "--size",
        "16M",
        "--copies",
        "1",
        "--interval",
        "1s",
    ]);
    create(
        &node,
        &volume_app("app", "db", "yes marker-of-the-file | head -c 100000 > data/file; sleep 1000"),
    );
    let volumes = node.data_dir().join("volumes");
    eventually("a snapshot has the file", || {
        sh(&node.run_dir(), "cat volumes/*/*-scheduled/file | wc -c")
            .trim()
            .ends_with("00000")
            .then_some(())
    });
    assert_eq!(alert(&node, "volume-degraded"), None);
    let offset = sh(&volumes, "grep -abo -m1 marker-of-the-file volume* | head -1 | cut -d: -f1");
    sh(
        &volumes,
        &format!(
            "for f in volume*; do printf M | dd of=$f bs=1 seek={} conv=notrunc,fsync; done",
            offset.trim()
        ),
    );
    let found = eventually("an alert", || alert(&node, "volume-degraded"));
    assert!(found["what"].as_str().unwrap().contains("corrupt"), "{found}");
}

#[e2e(seconds = 30)]
fn removing_a_running_owner_loses_no_write() {
    let node = Node::builder().name("first").start();
    let _second = two_copies(&node, "second");
    node.shell("app", "echo late > data/late");
    assert!(
        node.api("DELETE", "/v1/bramble/nodes/second", None).expect(409).body.contains("--force")
    );
    node.succeeds(&["node", "rm", "second", "--yes"]);
    assert_eq!(node.shell("app", "cat data/late"), "late\n");
}

#[e2e(seconds = 40)]
fn a_former_owner_keeps_its_data_usable_and_reports_it() {
    let node = Node::builder().name("first").start();
    let mut second = two_copies(&node, "first");
    node.shell("app", "echo late > data/late");
    sh(&live_data(&node), "btrfs subvolume create nested && echo inner > nested/file");
    assert!(node.fails(&["volume", "move", "db", "second"]).contains("subvolumes"));
    eventually("an alert", || alert(&node, "storage"));

    // A draining node gets no new copy, so its diverged snapshot is its newest data.
    node.succeeds(&["node", "drain", "first"]);
    node.succeeds(&["volume", "failover", "db"]);
    let diverged = snapshot_of_kind(&node, "db", "diverged");
    assert!(
        alert(&node, "volume-diverged").unwrap()["remedy"].as_str().unwrap().contains(&diverged)
    );
    assert_eq!(node.shell("app", "ls data"), "file\n");
    second.kill();
    let unavailable = eventually("an alert", || alert(&node, "volume-unavailable"));
    assert!(unavailable["what"].as_str().unwrap().contains("first has a copy"), "{unavailable}");
    assert!(node.fails(&["volume", "export", "db"]).contains(&format!("--snapshot {diverged}")));
    node.succeeds(&["node", "rm", "second", "--yes"]);
    node.succeeds(&["node", "undrain", "first"]);
    assert_eq!(node.shell("app", "cat data/late"), "late\n");
    assert_intact(&node);
    sh(&node.run_dir(), "grep inner volumes/*/*-diverged/nested/file");
    node.succeeds(&["volume", "rm", "db", "--snapshot", &diverged]);
    eventually("the alert ends", || alert(&node, "volume-diverged").is_none().then_some(()));
}

#[e2e(seconds = 30)]
fn an_orphaned_replica_is_listed_exported_and_adopted() {
    let old = Node::builder().name("first").start();
    let mut second = two_copies(&old, "first");
    let id = old.volume("db")["id"].as_str().unwrap().to_string();
    shut_down(&mut second);
    let mut node = Node::builder().name("new").prepare();
    sh(
        old.root(),
        &format!("mkdir -p {0} && cp -a second/data/volumes {0}/", node.data_dir().display()),
    );
    node.up();

    let listed = |node: &Node| node.get("/v1/bramble/volumes")[0]["usedBytes"].as_u64();
    eventually("the orphan's size", || listed(&node).filter(|bytes| *bytes >= 100_000));
    let archive = eventually("an export", || {
        Some(node.bramble(&["volume", "export", &id])).filter(|done| done.status.success())
    });
    assert!(archive.stdout.windows(MARKER.len()).any(|window| window == MARKER));
    let app = volume_app("app", "db", "sleep 1000");
    assert!(
        node.api("POST", "/v2/apps", Some(&app.to_string())).expect(422).body.contains("--from")
    );
    assert!(node.fails(&["volume", "create", "db"]).contains("orphaned"));
    node.succeeds(&["volume", "create", "db", "--from", &id]);
    create(&node, &app);
    assert_intact(&node);
}

#[e2e(seconds = 30)]
fn a_renamed_service_starts_only_after_its_predecessor_has_exited() {
    let node = Node::start();
    node.load(&BusyboxImage::new("app", &["sh"]));
    let file = |name: &str| {
        format!(
            "services:
  {name}:
    image: app
    command: [sh, -c, 'trap \"sleep 1; echo stop >> /d/log; exit\" TERM; echo start >> /d/log; sleep 1000 & wait']
    volumes: ['data:/d']
    x-bramble: {{labels: {{BRAMBLE_READY_AFTER: 0s}}}}
volumes: {{data: {{}}}}"
        )
    };
    let directory = project(&node, &[("compose.yaml", &file("old"))]);
    deploy(&node, &directory, &["--wait"]);
    project(&node, &[("compose.yaml", &file("new"))]);
    let path = directory.to_str().unwrap();
    assert!(node.fails(&["deploy", path, "--project-name", "shop"]).contains("--remove-orphans"));
    deploy(&node, &directory, &["--wait", "--remove-orphans", "--project-name", "shop"]);
    let log = |app: &str, lines: usize| {
        eventually("the log", || {
            Some(node.shell(app, "cat /d/log")).filter(|log| log.lines().count() >= lines)
        })
    };
    assert_eq!(log("shop/new", 3), "start\nstop\nstart\n");

    node.succeeds(&["rm", "shop/new"]);
    project(&node, &[("compose.yaml", &file("third"))]);
    deploy(&node, &directory, &["--wait", "--project-name", "shop"]);
    assert_eq!(log("shop/third", 5), "start\nstop\nstart\nstop\nstart\n");
}

#[e2e(seconds = 30)]
fn an_automatic_failover_that_cannot_happen_is_reported() {
    require_btrfs();
    let node = Node::start();
    let _second = node.add_joined_agent(&node, "second", "127.0.0.1:7443", &[]);
    node.load(&BusyboxImage::new("app", &["sleep", "1000"]));
    let file = "services: {app: {image: app, volumes: ['data:/d']}}
volumes: {data: {x-bramble: {size: 16M, copies: 2, failover: auto}}}";
    let directory = project(&node, &[("compose.yaml", file)]);
    let mut command = node.command(&["deploy", "--wait"]);
    command.current_dir(directory);
    let warning = "it cannot fail over automatically: it needs 3 voters";
    // Until the first copy is complete, that is the volume's problem.
    eventually("the warning", || {
        let output = command.output().unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8_lossy(&output.stderr).contains(warning).then_some(())
    });
    let doctor = node.bramble(&["doctor"]);
    assert!(String::from_utf8_lossy(&doctor.stdout).contains(warning), "{doctor:?}");
    assert_eq!(doctor.status.code(), Some(1));
}

#[e2e(seconds = 40)]
fn data_within_the_size_survives_partial_overwrites_full_transfers_and_imports() {
    const BLOCK: u64 = 4096;
    const BLOCKS: u64 = 31 * 256;
    require_btrfs();
    let node = Node::builder().name("first").start();
    let _second = node.add_joined_agent(&node, "second", "127.0.0.1:7443", &[]);
    for name in ["db", "imported"] {
        node.succeeds(&[
            "volume",
            "create",
            name,
            "--size",
            "32M",
            "--copies",
            "2",
            "--interval",
            "1s",
            "--node",
            "first",
        ]);
        node.replicated(name);
    }
    let mounted = std::fs::read_dir(node.run_dir().join("volumes"))
        .unwrap()
        .map(|entry| entry.unwrap().path().join("live"));
    let mounted: Vec<PathBuf> = mounted.collect();
    create(&node, &volume_app("app", "db", "sleep 1000"));
    node.shell("app", &format!("head -c {} /dev/urandom > data/file && sync", BLOCK * BLOCKS));
    let path = mounted.iter().map(|live| live.join("file")).find(|path| path.exists()).unwrap();

    // One block of each large extent stays in use, so the file takes twice its length.
    let file = std::fs::File::options().write(true).open(&path).unwrap();
    for round in 0..2 {
        for part in 0..16 {
            let blocks =
                (part * BLOCKS / 16..(part + 1) * BLOCKS / 16).filter(|block| block % 64 != 0);
            blocks.for_each(|block| {
                file.write_all_at(&[round; BLOCK as usize], block * BLOCK).unwrap()
            });
            file.sync_all().unwrap();
            // The owner checks its free space twice per second.
            eventually("room for the next part", || {
                let space = nix::sys::statvfs::statvfs(&path).unwrap();
                (space.blocks_available() * 100 / space.blocks() >= 20).then_some(())
            });
        }
    }
    let checksum = node.shell("app", "sha256sum data/file");
    drop(file);
    node.succeeds(&["volume", "move", "db", "second"]);
    assert_eq!(node.shell("app", "sha256sum data/file"), checksum);

    // The second import needs room beside the first, and its replica gets a full transfer.
    let archive = node.bramble(&["volume", "export", "db"]).stdout;
    for _ in 0..2 {
        let output = node.bramble_with_input(&["volume", "import", "imported"], &archive);
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        node.replicated("imported");
    }
    node.succeeds(&["volume", "move", "imported", "second"]);
    assert_eq!(node.volume("imported")["reservedBytes"], 32 << 20);
}

#[e2e(seconds = 15)]
fn a_move_survives_the_deletion_of_its_parent_snapshot() {
    let programs = tempfile::tempdir().unwrap();
    let wrapper = r#"#!/bin/sh
PATH=/usr/sbin:/usr/bin:/sbin:/bin
if [ "$2 $3" = "send -p" ] && rm "$0.armed" 2>/dev/null; then btrfs -q subvolume delete "$4" >&2; fi
exec btrfs "$@""#;
    let node = with_btrfs_wrapper(programs.path(), wrapper);
    let _second = two_copies(&node, "first");
    node.shell("app", "echo new > data/new");
    sh(programs.path(), "touch btrfs.armed");
    node.succeeds(&["volume", "move", "db", "second"]);
    assert!(!programs.path().join("btrfs.armed").exists(), "no parent was deleted");
    assert_eq!(node.shell("app", "cat data/new"), "new\n");
    assert_intact(&node);
}
