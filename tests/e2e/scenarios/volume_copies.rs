//! Snapshots and copies of a volume have exactly the data of their original.

use crate::scenarios::volume_faults::{alert, assert_intact, two_copies, with_btrfs_wrapper};
use crate::scenarios::volumes::{create, sh, snapshot_of_kind};
use bramble_tests::{JoinedAgent, Node, e2e, eventually, require_btrfs, volume_app};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

/// Changes a file in read-only snapshots, with `BTRFS_IOC_SUBVOL_SETFLAGS`. Its checksums remain valid.
const FALSIFY: &str = r#"
import fcntl, glob, os, struct
for path in glob.glob("volumes/*/*-scheduled/file"):
    snapshot = os.open(os.path.dirname(path), os.O_RDONLY)
    fcntl.ioctl(snapshot, 0x4008941A, struct.pack("Q", 0))
    times = os.stat(path)
    with open(path, "r+") as file:
        file.write("FALSE")
    os.utime(path, ns=(times.st_atime_ns, times.st_mtime_ns))
    fcntl.ioctl(snapshot, 0x4008941A, struct.pack("Q", 2))
    print(path)
"#;

fn falsify(run_dir: &Path) {
    assert_ne!(sh(run_dir, &format!("python3 -c '{FALSIFY}'")), "");
}

#[e2e(seconds = 30)]
fn the_original_of_a_move_is_kept_only_if_the_copy_differs() {
    let node = Node::builder().name("first").start();
    let second = two_copies(&node, "first");
    falsify(&second.run_dir);
    node.succeeds(&["volume", "move", "db", "second"]);
    let diverged = snapshot_of_kind(&node, "db", "diverged");
    eventually("an alert", || alert(&node, "volume-diverged"));
    node.succeeds(&["volume", "rollback", "db", &diverged]);
    assert_intact(&node);
    node.succeeds(&["volume", "rm", "db", "--snapshot", &diverged]);

    let volume = node.replicated("db");
    let destination = volume["replicas"][0]["host"].as_str().unwrap();
    node.succeeds(&["volume", "move", "db", destination]);
    assert_intact(&node);
    eventually("the proof", || {
        let logs = node.log() + &sh(node.root(), "cat second/log");
        logs.find("the destination of the move has an exact copy")
    });
    assert_eq!(alert(&node, "volume-diverged"), None);
}

#[e2e(seconds = 30)]
fn a_node_is_not_removed_while_it_has_the_only_correct_copy_of_a_move() {
    let node = Node::builder().name("first").start();
    let _second = two_copies(&node, "second");
    falsify(&node.run_dir());
    let refusal = node.fails(&["node", "rm", "second", "--yes"]);
    assert!(refusal.contains("only second has the diverged snapshot"), "{refusal}");

    let diverged = snapshot_of_kind(&node, "db", "diverged");
    node.succeeds(&["volume", "rollback", "db", &diverged]);
    assert_intact(&node);
    node.succeeds(&["volume", "rm", "db", "--snapshot", &diverged]);
    node.succeeds(&["node", "rm", "second", "--yes"]);
    assert_intact(&node);
}

#[e2e(seconds = 20)]
fn ctrl_c_during_the_comparison_keeps_the_node() {
    let node = Node::builder().name("first").start();
    let _second = two_copies(&node, "second");
    node.succeeds(&["volume", "update", "db", "--size", "128M"]);
    // The comparison takes 25 seconds.
    node.shell("app", "head -c 100000000 /dev/zero > data/large");
    let mut command = node.command(&["node", "rm", "second", "--yes"]);
    let mut removal = command.stderr(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(removal.stderr.take().unwrap()).lines().map(Result::unwrap);
    assert!(lines.any(|line| line.contains("comparing")));
    kill(Pid::from_raw(removal.id().cast_signed()), Signal::SIGINT).unwrap();
    assert_eq!(lines.next().unwrap(), "bramble: the node was not removed: canceled");
    assert!(!removal.wait().unwrap().success());

    let refusal = node.api("DELETE", "/v1/bramble/nodes/second", None);
    assert!(refusal.status == 409 && refusal.body.contains("still comparing"), "{refusal:?}");
}

#[e2e(seconds = 30)]
fn a_replica_that_differs_from_its_owner_is_sent_again() {
    let mut node = Node::builder().name("first").prepare();
    node.set_timer("volume-verification", Duration::from_secs(1));
    node.up();
    let second = two_copies(&node, "first");
    falsify(&second.run_dir);
    eventually("a correct copy", || {
        let starts = sh(&second.run_dir, "head -qc 6 volumes/*/*-scheduled/file; true");
        (starts.contains("marker") && !starts.contains("FALSE")).then_some(())
    });
    node.replicated("db");
    node.succeeds(&["volume", "failover", "db"]);
    assert_intact(&node);
}

#[e2e(seconds = 40)]
fn a_snapshot_has_the_whole_content_of_a_file_that_is_replaced_without_fsync() {
    require_btrfs();
    let node = Node::start();
    node.succeeds(&["volume", "create", "db", "--size", "128M", "--copies", "1"]);
    let writer = "cd data; while :; do head -c 200000 /dev/urandom > new && mv new file; done";
    create(&node, &volume_app("app", "db", writer));
    node.shell("app", "test -e data/file");
    for _ in 0..60 {
        let snapshot = node.succeeds(&["volume", "snapshot", "db"]);
        assert_eq!(sh(&node.run_dir(), "cat volumes/*/*-manual/file | wc -c"), "200000\n");
        node.succeeds(&["volume", "rm", "db", "--snapshot", snapshot.trim()]);
        eventually("the deletion", || {
            (!sh(&node.run_dir(), "ls volumes/*").contains("manual")).then_some(())
        });
    }
}

#[e2e(seconds = 20)]
fn a_snapshot_is_sent_once_at_a_time_and_a_slow_transfer_delays_no_other() {
    /// Records sends that overlap. Once it is armed, the next send waits for a line in the pipe.
    const WRAPPER: &str = r#"#!/bin/sh
PATH=/usr/sbin:/usr/bin:/sbin:/bin
if [ "$2" = send ]; then
    for snapshot; do :; done
    exec 9> "$0.${snapshot##*/}"
    flock -n 9 || echo "$snapshot" >> "$0.overlaps"
    if rm "$0.armed" 2>/dev/null; then read _ < "$0.pipe"; fi
fi
exec btrfs "$@""#;
    require_btrfs();
    let programs = tempfile::tempdir().unwrap();
    let node = with_btrfs_wrapper(programs.path(), WRAPPER);
    let replicas =
        ["second", "third"].map(|name| node.add_joined_agent(&node, name, "127.0.0.1:7443", &[]));
    let settings = "volume create db --size 16M --copies 3 --node first --interval 2s";
    node.succeeds(&Vec::from_iter(settings.split(' ')));
    create(&node, &volume_app("app", "db", "sleep 1000"));
    node.replicated("db");
    let wait_for_copies = |count: usize| {
        let has_file = |replica: &&JoinedAgent| {
            sh(&replica.run_dir, "cat volumes/*/*/file; true").contains("new")
        };
        eventually("the copies", || {
            (replicas.iter().filter(has_file).count() >= count).then_some(())
        });
    };

    sh(programs.path(), "mkfifo btrfs.pipe && touch btrfs.armed btrfs.overlaps");
    node.shell("app", "echo new > data/file");
    wait_for_copies(1);
    sh(programs.path(), "echo > btrfs.pipe");
    wait_for_copies(2);
    node.replicated("db");
    assert_eq!(sh(programs.path(), "cat btrfs.overlaps"), "");
}
