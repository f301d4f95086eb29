//! Repeated operations leave nothing behind.

use crate::scenarios::volumes::{create, sh};
use bramble_tests::{Node, e2e, eventually};
use nix::sys::signal::Signal;
use serde_json::json;

#[e2e]
fn commands_and_health_checks_leave_no_files_in_the_run_directory() {
    let mut node = Node::start();
    let check =
        json!({"protocol": "COMMAND", "command": {"value": "true"}, "intervalSeconds": 600});
    create(&node, &json!({"id": "a", "cmd": "sleep 1000", "mem": 32, "healthChecks": [check]}));
    let task = node.running("a", 1)[0]["id"].clone();
    let directory = node.run_dir().join("tasks").join(task.as_str().unwrap());
    let leftovers = || sh(&directory, "find . -name 'tenant-*' -o -path './exec/*' || true");
    node.shell("a", "true");
    assert!(!node.bramble(&["exec", "a", "--", "no-such-program"]).status.success());
    eventually("no files of commands", || leftovers().is_empty().then_some(()));

    // An adopted task has the files that an earlier version, or a killed agent, has left.
    node.stop(Signal::SIGKILL);
    sh(&directory, "touch state/c/tenant-notify-1.sock && mkdir -p exec/1-1");
    node.up();
    assert_eq!(node.shell("a", "echo adopted"), "adopted\n");
    assert_eq!(node.running("a", 1)[0]["id"], task);
    eventually("no files of earlier commands", || leftovers().is_empty().then_some(()));
}
