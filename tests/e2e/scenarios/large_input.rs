//! No accepted input crashes a node or injects control characters into a terminal.

use bramble_tests::{Node, e2e, eventually};
use nix::sys::signal::Signal;
use serde_json::{Value, json};

#[e2e(slots = 3)]
fn a_node_runs_tasks_whose_definitions_exceed_a_frame() {
    let mut node = Node::start();
    let env: Value = (0..5).map(|n| (format!("V{n}"), "x".repeat(100_000))).collect();
    let app = json!({"id": "large", "cmd": "exec sleep 1000", "cpus": 0.02, "mem": 16, "instances": 20, "env": env});
    node.api("POST", "/v2/apps", Some(&app.to_string())).expect(201);
    node.running("large", 20);
    // A new session begins with all assignments at once.
    node.stop(Signal::SIGTERM);
    node.up();
    node.api("DELETE", "/v2/apps/large?force=true", None).expect(200);
    node.wait_clean();
    assert!(node.log().contains("sending a large message in chunks"));
}

#[e2e]
fn a_large_group_is_scaled_and_rolled_back() {
    let node = Node::start();
    // Together they exceed the size of one change. No node has this much memory.
    for part in 0..3 {
        let app =
            json!({"cmd": "true", "mem": 9_000_000, "labels": {"NOTE": "x".repeat(2_000_000)}});
        node.api("PUT", &format!("/v2/apps/big/part{part}"), Some(&app.to_string())).expect(201);
    }
    let before = node.get("/v2/groups/big/versions")[0].clone();
    for (change, instances) in [(json!({"scaleBy": 2}), 2), (json!({"version": before}), 1)] {
        node.api("PUT", "/v2/groups/big?force=true", Some(&change.to_string())).expect(200);
        assert_eq!(node.get("/v2/apps/big/part2")["app"]["instances"], instances);
    }
}

#[e2e]
fn a_large_definition_must_request_memory_for_its_copies() {
    let node = Node::start();
    let app = |mem: u32| {
        let labels = json!({"NOTE": "x".repeat(1_000_000)});
        json!({"id": "big", "cmd": "true", "mem": mem, "instances": 0, "labels": labels})
            .to_string()
    };
    let response = node.api("POST", "/v2/apps", Some(&app(1)));
    assert!(response.json().to_string().contains("mem must be at least 16"), "{response:?}");
    node.api("POST", "/v2/apps", Some(&app(16))).expect(201);
    node.api("PUT", "/v2/apps/big?force=true", Some(r#"{"mem": 1}"#)).expect(422);
}

#[e2e]
fn control_characters_reach_neither_terminals_nor_the_log() {
    let node = Node::start();
    let labels =
        json!({"HAPROXY_0_VHOST": "Bücher.test", "BRAMBLE_CERTIFICATE": "x\nforged \u{1b}[2J"});
    let command = "echo '\u{1b}[2J\u{9b}2J' >&2; exit 1";
    let app = json!({"id": "crash", "cmd": command, "cpus": 0.05, "mem": 16, "labels": labels});
    node.api("POST", "/v2/apps", Some(&app.to_string())).expect(201);
    node.api("PUT", "/v1/bramble/jobs/odd", Some(&json!({"command": command}).to_string()))
        .expect(200);
    eventually("why shows the output", || {
        node.succeeds(&["why", "crash"]).contains(r"\u001b[2J").then_some(())
    });
    eventually("the host in Punycode", || {
        node.succeeds(&["certificate", "ls"]).contains("xn--bcher-kva.test").then_some(())
    });
    let commands = [
        "why crash",
        "why crash --json",
        "app versions crash",
        "app history crash",
        "job ls",
        "certificate ls",
    ];
    let printed =
        commands.map(|command_line| node.succeeds(&command_line.split(' ').collect::<Vec<_>>()));
    for text in printed.iter().chain([&node.log()]) {
        assert!(!text.contains(['\u{1b}', '\u{9b}']) && !text.contains("\nforged"), "{text:?}");
    }
}
