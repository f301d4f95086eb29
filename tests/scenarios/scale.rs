//! A master with many agents, which the load generator simulates.

use bramble_tests::{Node, can_run_containers, eventually};
use nix::sys::signal::Signal;
use serde_json::{Value, json};
use std::fs::{self, File};
use std::process::Child;

/// More than may register, or receive a service table, at a time.
const AGENTS: u32 = 40;
const TASKS: u32 = 450;

struct Generator(Child);

impl Drop for Generator {
    fn drop(&mut self) {
        let _already_exited = self.0.kill();
        let _reaped = self.0.wait();
    }
}

#[test]
fn many_agents_reconnect_to_a_restarted_master_and_keep_their_tasks() {
    if !can_run_containers("simulated agents") {
        return;
    }
    let mut node = Node::builder().role("master").start();
    let token = String::from_utf8(node.bramble(&["token"]).stdout).expect("text");
    let test = std::env::current_exe().expect("a test knows its own path");
    let program = test.ancestors().nth(2).expect("the profile's directory").join("bramble-load");
    let output = node.root().join("counters");
    let mut command = node.inside(&program.display().to_string());
    command.args(["agents", "--master=127.0.0.1:7443", "--token", token.trim()]);
    command.arg(format!("--count={AGENTS}")).stdout(File::create(&output).expect("created"));
    let _generator = Generator(command.spawn().expect("the load generator starts"));
    let reach = |expected: Value| {
        eventually(&format!("the counters {expected}"), || {
            let text = fs::read_to_string(&output).ok()?;
            let counters: Value = serde_json::from_str(text.lines().last()?).ok()?;
            let is_reached = expected.as_object()?.iter().all(|(name, n)| counters[name] == *n);
            is_reached.then_some(())
        });
    };
    reach(json!({ "connected": AGENTS, "synced": AGENTS }));
    let app = json!({
        "id": "web", "cmd": "serve", "instances": TASKS, "cpus": 0.1, "mem": 16,
        "portDefinitions": [{ "port": 0 }], "labels": { "BRAMBLE_REBALANCE": "never" },
    });
    assert_eq!(node.api("POST", "/v2/apps", Some(&app.to_string())).status, 201);
    let ids = |tasks: Vec<Value>| tasks.iter().map(|it| it["id"].clone()).collect::<Vec<_>>();
    let before = ids(node.running("web", TASKS as usize));

    node.stop(Signal::SIGKILL);
    reach(json!({ "connected": 0 }));
    node.up();
    reach(json!({ "connected": AGENTS, "synced": AGENTS, "started": TASKS, "stopped": 0 }));
    assert_eq!(ids(node.running("web", TASKS as usize)), before);

    assert_eq!(node.api("DELETE", "/v2/apps/web", None).status, 200);
    reach(json!({ "started": TASKS, "stopped": TASKS }));
}
