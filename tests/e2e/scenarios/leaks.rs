//! Repeated operations leave nothing behind.

use crate::scenarios::volumes::{create, sh};
use bramble_tests::{Node, e2e, eventually, succeed};
use nix::sys::signal::Signal;
use serde_json::json;
use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::time::Duration;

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
    let added = node.bramble_with_input(&["user", "create", "joe", "admin"], b"joe-password");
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

#[e2e(slots = 2)]
fn an_abandoned_exec_leaves_no_process_and_cp_has_no_extra_capability() {
    let node = Node::start();
    create(&node, &json!({"id": "a", "cmd": "exec sleep 1000", "mem": 256}));
    node.running("a", 1);
    let own = node.leftovers().processes;
    let open = |query: &str| {
        let mut socket = UnixStream::connect(node.run_dir().join("bramble.sock")).unwrap();
        let headers = "Host: a\r\nConnection: upgrade\r\nUpgrade: bramble-exec/1\r\n\r\n";
        write!(socket, "POST /v1/bramble/tasks/a/exec?{query} HTTP/1.1\r\n{headers}").unwrap();
        let mut status = [0; 12];
        socket.read_exact(&mut status).unwrap();
        assert_eq!(&status, b"HTTP/1.1 101");
        socket
    };
    for delay_ms in 0..60 {
        let _closed = open("arg=cat");
        // The delay varies the step of the start at which the client disconnects.
        std::thread::sleep(Duration::from_millis(delay_ms));
    }
    eventually("only the task's own processes", || {
        (node.leftovers().processes == own).then_some(())
    });

    let _copying = open("builtin=unpack&path=/tmp");
    eventually("a helper without capabilities beyond its bounding set", || {
        let helper = node.leftovers().processes.into_iter().find(|pid| !own.contains(pid))?;
        let status = std::fs::read_to_string(format!("/proc/{helper}/status")).ok()?;
        let field = |name| status.lines().find_map(|line| line.strip_prefix(name));
        (field("Seccomp:")?.trim() == "2" && field("CapPrm:") == field("CapBnd:")).then_some(())
    });
}
