//! Repeated operations leave nothing behind.

use crate::scenarios::volumes::{create, sh};
use bramble_tests::{Node, e2e, eventually, succeed};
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

#[e2e]
fn logins_return_the_memory_of_their_password_checks() {
    /// Less than the buffer of one check.
    const GROWTH_KIB_MAX: u64 = 16 * 1024;
    let node = Node::start();
    let anonymous_kib = || -> u64 {
        let script = format!("awk '/^RssAnon/ {{ print $2 }}' /proc/{}/status", node.pid());
        sh(node.root(), &script).trim().parse().unwrap()
    };
    let before = anonymous_kib();
    let added = node.bramble_with_input(&["user", "add", "joe", "admin"], b"joe-password");
    assert!(added.status.success(), "{added:?}");
    // A new token changes the user, so the next request checks the password again.
    for login in 0..12 {
        let mut curl = node.inside("curl");
        curl.args(["-sSf", "-u", "joe:joe-password", "-X", "PUT", "-d", "{}"]);
        curl.args(["-H", "Content-Type: application/json"]);
        curl.arg(format!("http://localhost:8080/v1/bramble/whoami/tokens/t{login}"));
        succeed(curl);
    }
    let after = anonymous_kib();
    assert!(after < before + GROWTH_KIB_MAX, "from {before} to {after} KiB");
}
