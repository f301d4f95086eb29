//! The key-value endpoint of tasks, and `bramble kv`.

use bramble_tests::{Node, e2e, eventually};
use nix::sys::signal::Signal;
use serde_json::{Value, json};
use std::io::{BufRead, BufReader};
use std::process::Stdio;

fn create(node: &Node, id: &str, networks: Value, label: &str) {
    let app = json!({"id": id, "cmd": "exec sleep 1000", "cpus": 0.05, "mem": 32,
        "labels": {"BRAMBLE_KV": label}, "networks": networks});
    node.api("POST", "/v2/apps", Some(&app.to_string())).expect(201);
}

/// Returns the status code of a request from a task, or 000 if nothing listens.
fn status(node: &Node, app: &str, request: &str) -> String {
    node.shell(
        app,
        &format!("curl -s --noproxy '*' -o /dev/null -w '%{{http_code}}' {request}; true"),
    )
}

#[e2e]
fn tasks_share_the_keys_of_their_first_network_or_top_level_group() {
    let mut node = Node::start();
    let on = |names: &[&str]| {
        names.iter().map(|name| json!({"mode": "container", "name": name})).collect()
    };
    let bridge = || json!([{"mode": "container/bridge"}]);
    let apps = [
        ("first", on(&["z", "a"]), "--network=z"),
        ("second", on(&["a"]), "--network=a"),
        ("shop/deep/web", bridge(), "--group=shop"),
        ("top", bridge(), "--group=/"),
    ];
    for (id, networks, _) in &apps {
        create(&node, id, networks.clone(), "true");
    }
    create(&node, "unlabelled", bridge(), "false");
    for (id, _, space) in &apps {
        let create = format!("-XPUT '127.0.0.1:4001/v2/keys/owner?prevExist=false' -d value={id}");
        assert_eq!(status(&node, id, &create), "201", "{id}");
        assert_eq!(node.succeeds(&["kv", space, "get", "owner"]), format!("{id}\n"));
    }
    assert_eq!(node.succeeds(&["kv", "spaces"]).lines().count(), 1 + apps.len());
    assert_eq!(status(&node, "unlabelled", "127.0.0.1:4001/version"), "000");
    assert_eq!(status(&node, "first", "127.0.0.1:2379/v2/apps"), "404");

    node.stop(Signal::SIGKILL);
    node.up();
    eventually("the endpoint of an adopted task", || {
        (status(&node, "first", "127.0.0.1:2379/v2/keys/owner") == "200").then_some(())
    });
    node.api("DELETE", "/v2/groups/?force=true", None).expect(200);
    node.wait_clean();
}

#[e2e]
fn an_app_on_the_host_network_needs_the_node_setting() {
    let mut node = Node::start();
    create(&node, "host", json!([{"mode": "host"}]), "true");
    eventually("the reason", || {
        String::from_utf8_lossy(&node.bramble(&["why", "host"]).stdout)
            .contains("host-kv")
            .then_some(())
    });
    node.stop(Signal::SIGTERM);
    node.spawn_with(&["--host-kv"]);
    assert_eq!(status(&node, "host", "-XPUT 127.0.0.1:4001/v2/keys/a -d value=b"), "201");
    assert_eq!(node.succeeds(&["kv", "get", "--host", "a"]), "b\n");
}

#[e2e]
fn operators_read_write_and_watch_keys() {
    let mut node = Node::start();
    let value = "line 1\n\u{1b}[31m & é";
    node.succeeds(&["kv", "put", "/dir/a b?", value]);
    assert_eq!(node.succeeds(&["kv", "get", "dir/a b?"]), format!("{value}\n"));
    assert!(node.succeeds(&["kv", "ls", "-r"]).contains("line 1\\n\\u001b[31m"));
    assert!(node.fails(&["kv", "put", "/dir/a b?", "x", "--if-absent"]).contains("already exists"));
    assert!(node.fails(&["kv", "get", "dir"]).contains("is a directory"));
    assert!(node.fails(&["kv", "get", "none"]).contains("Key not found"));
    assert!(node.fails(&["kv", "ls", "--group", "a/b"]).contains("top-level group"));
    assert!(node.fails(&["kv", "put", "a", "b", "--group", "Sh%op"]).contains("--group must"));
    assert!(node.fails(&["kv", "--host", "rm", "--all", "--group", "/"]).contains("only one of"));
    assert!(node.fails(&["kv", "rm", "dir"]).contains("--recursive"));
    assert!(node.fails(&["kv", "rm", "-r", "/"]).contains("--all"));

    let mut watch = node.command(&["kv", "watch", "/dir"]).stdout(Stdio::piped()).spawn().unwrap();
    let (lines, output) =
        (std::sync::mpsc::channel(), BufReader::new(watch.stdout.take().unwrap()));
    std::thread::spawn(move || {
        output.lines().map_while(Result::ok).try_for_each(|line| lines.0.send(line))
    });
    eventually("the watch", || {
        node.succeeds(&["kv", "put", "/dir/ping", "1"]);
        lines.1.try_recv().ok()
    });
    // The watch continues after a restart, and misses nothing.
    node.stop(Signal::SIGTERM);
    node.up();
    node.succeeds(&["kv", "put", "/dir/brief", "-1", "--ttl", "1"]);
    let changes: Vec<String> =
        lines.1.iter().filter(|line| !line.contains("ping")).take(2).collect();
    watch.kill().unwrap();
    watch.wait().unwrap();
    assert_eq!(changes, ["set  /dir/brief  -1", "expire  /dir/brief"]);

    node.succeeds(&["kv", "rm", "-r", "dir"]);
    node.succeeds(&["kv", "rm", "--all"]);
    assert_eq!(node.get("/v1/bramble/kv"), json!([]));
}
