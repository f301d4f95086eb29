//! A master with many agents, which the load generator simulates.

use bramble_load::simulate_agents;
use bramble_tests::{Node, e2e, eventually};
use nix::sys::signal::Signal;
use serde_json::{Value, json};
use std::sync::{Arc, Mutex};

/// More than may register, or receive a service table, at a time.
const AGENTS: u32 = 40;
const TASKS: u32 = 450;

#[e2e]
fn many_agents_reconnect_to_a_restarted_master_and_keep_their_tasks() {
    let mut node = Node::builder().role("master").start();
    let token = node.succeeds(&["token"]).trim().parse().expect("a token");
    let latest = Arc::new(Mutex::new(String::new()));
    let shared = latest.clone();
    let report = move |counters: &str| *shared.lock().unwrap() = counters.into();
    let masters = vec![([127, 0, 0, 1], 7443).into()];
    let agents = move || simulate_agents(masters, token, AGENTS, AGENTS, report).unwrap();
    node.in_network(|| std::thread::spawn(agents));
    let reach = |expected: Value| {
        eventually(&format!("the counters {expected}"), || {
            let counters: Value = serde_json::from_str(&latest.lock().unwrap()).ok()?;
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
    let ids = |tasks: Vec<Value>| tasks.iter().map(|task| task["id"].clone()).collect::<Vec<_>>();
    let before = ids(node.running("web", TASKS as usize));

    node.stop(Signal::SIGKILL);
    reach(json!({ "connected": 0 }));
    node.up();
    reach(json!({ "connected": AGENTS, "synced": AGENTS, "started": TASKS, "stopped": 0 }));
    assert_eq!(ids(node.running("web", TASKS as usize)), before);

    assert_eq!(node.api("DELETE", "/v2/apps/web", None).status, 200);
    reach(json!({ "started": TASKS, "stopped": TASKS }));
}
