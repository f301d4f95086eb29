//! Every recurring operation is repeated beside long-lived tasks, and nothing accumulates.

use super::growth::{self, Usage};
use super::{ROUNDS_MIN, setting};
use crate::scenarios::compose_files::project;
use crate::scenarios::full_backup::text;
use crate::scenarios::local_paths::compose;
use bramble_tests::{BusyboxImage, Node, e2e, eventually, succeed, volume_app};
use serde_json::json;
use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::time::{Duration, Instant};

const PROJECT: &str = "
services:
  web: {image: app, init: true, ports: ['8030:80'], volumes: ['data:/data'], secrets: [key], labels: {BRAMBLE_READY_AFTER: 0s}}
volumes: {data: {}}
secrets: {key: {file: key}}
";
/// Histories, and the rounds after which they have reached their limits in docs/reference/limits.md.
const HISTORIES: [(&str, usize); 6] = [
    ("state/apps", 50),
    ("state/group_history", 50),
    ("state/jobs", 100),
    ("state/users", 100),
    ("state/projects", 200),
    ("data/sandboxes", 300),
];
/// Files that are written on a timer or rotated, with their greatest size in KiB and in inodes.
const BOUNDED: [(&str, usize, usize); 7] = [
    ("data/master/journal", 17 << 10, 140),
    ("data/master/raft", 128 << 10, 64),
    ("data/master/backups", 8 << 10, 5),
    ("data/agent/ledger", 64 << 10, 64),
    ("data/agent/usage", 1 << 10, 1),
    ("data/agent/services", 1 << 10, 1),
    // A finished task's record can outlast a round. One leaked record per round exceeds this bound.
    ("run/ledger", 1 << 10, 12),
];

fn start() -> Node {
    let mut node = Node::builder().prepare();
    node.set_timer("exited-metrics", Duration::from_millis(1));
    node.connect("10.97.0.1/24");
    node.up();
    node.load(&BusyboxImage::new("app", &["sleep", "1000000"]));
    let mut app = volume_app(
        "old",
        "old",
        "echo up | tee data/index.html; exec busybox httpd -f -p $PORT0 -h data",
    );
    app["portDefinitions"] = json!([{"port": 0}]);
    app["healthChecks"] = json!([
        {"protocol": "COMMAND", "command": {"value": "true"}, "intervalSeconds": 1, "delaySeconds": 0},
        {"protocol": "MESOS_HTTP", "path": "/", "intervalSeconds": 1, "delaySeconds": 0},
    ]);
    node.api("POST", "/v2/apps", Some(&app.to_string())).expect(201);
    node.api("PUT", "/v1/bramble/jobs/tick", Some(r#"{"command": "echo tick"}"#)).expect(200);
    let user = r#"{"password": "correct horse", "grant": {"/": "admin"}}"#;
    node.api("PUT", "/v1/bramble/users/ann", Some(user)).expect(201);
    node
}

fn drop_streams(node: &Node) {
    for path in [
        "/v2/events",
        "/v1/bramble/logs?source=old&follow=true",
        "/v1/bramble/tasks/old/logs?follow=true",
    ] {
        let mut socket = UnixStream::connect(node.run_dir().join("bramble.sock")).unwrap();
        write!(socket, "GET {path} HTTP/1.1\r\nHost: a\r\nAccept: text/event-stream\r\n\r\n")
            .unwrap();
        let mut status = [0; 12];
        socket.read_exact(&mut status).unwrap();
        assert_eq!(String::from_utf8_lossy(&status), "HTTP/1.1 200", "{path}");
    }
}

fn run_round(node: &Node, round: usize) {
    // The first task of each version crashes.
    let cmd = format!("case $MESOS_TASK_ID in *.1) exit 1;; esac; exec sleep 100000{round}");
    let app = json!({"cmd": cmd, "cpus": 0.1, "mem": 16, "backoffSeconds": 0});
    assert!(node.api("PUT", "/v2/apps/updated?force=true", Some(&app.to_string())).status < 300);
    let (directory, name) =
        (project(node, &[("compose.yaml", PROJECT), ("key", "k")]), format!("branch{round}"));
    succeed(compose(node, &directory, &["-p", &name, "up", "-d", "--wait"]));
    node.api("GET", "/metrics/prometheus", None).expect(200);
    node.succeeds(&["rm", "--group", &name, "--volumes", "--wait"]);
    node.succeeds(&["job", "run", "tick"]);
    node.succeeds(&["run", "app", "echo"]);
    node.shell("old", "true");
    drop_streams(node);
    let mut login = node.inside("curl");
    login.args([
        "-sS",
        "-w",
        "%{http_code}",
        "-d",
        "user=ann&password=correct+horse",
        "http://10.97.0.1:8080/ui/login",
    ]);
    assert_eq!(succeed(login), "303");
    node.succeeds(&[
        "backup",
        "create",
        "--all",
        text(&node.root().join("saved")),
        "--unencrypted",
        "--live",
    ]);
    eventually("only the tasks of the two apps", || {
        let is_updated = node.running("updated", 1)[0]["id"].as_str()?.ends_with(".2");
        (is_updated && node.leftovers().task_directories.len() == 2).then_some(())
    });
}

/// A health check adds processes and files for a moment, so this takes the least of several samples.
fn sample(node: &Node) -> Usage {
    let mut least = Usage::of_steady(node);
    for (name, size) in (0..2).flat_map(|_| Usage::of_steady(node).0) {
        least.0.entry(name).and_modify(|other| *other = size.min(*other));
    }
    least
}

fn age(duration: Duration) {
    let node = start();
    let task = node.running("old", 1)[0]["id"].clone();
    let (began, mut samples) = (Instant::now(), Vec::new());
    while began.elapsed() < duration || samples.len() < ROUNDS_MIN {
        run_round(&node, samples.len());
        samples.push(sample(&node));
    }
    assert_eq!(node.running("old", 1)[0]["id"], task);
    let half = samples.len() / 2;
    println!("after {half} rounds: {:?}\nat the end: {:?}", samples[half], samples.last());
    for Usage(sizes) in &mut samples {
        sizes.retain(|name, size| {
            if let Some((_, kib, inodes)) = BOUNDED.iter().find(|(path, ..)| name.starts_with(path))
            {
                assert!(
                    *size <= if name.ends_with("KiB") { *kib } else { *inodes },
                    "{name} is {size}"
                );
                return false;
            }
            !HISTORIES.iter().any(|(prefix, rounds)| name.starts_with(prefix) && half <= *rounds)
        });
    }
    growth::assert_none(&samples);
}

#[e2e(slots = 3, seconds = 40)]
fn repeated_operations_leave_nothing_behind() {
    age(Duration::ZERO);
}

#[e2e(soak, alone)]
fn histories_stop_growing_at_their_limits() {
    age(Duration::from_secs(60 * setting("BRAMBLE_SOAK_MINUTES").unwrap_or(60)));
}
