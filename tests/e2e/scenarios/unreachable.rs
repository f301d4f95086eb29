//! A node becomes unreachable and reconnects.

use bramble_tests::{Node, cgroup_processes, e2e, eventually};
use serde_json::Value;
use std::collections::BTreeSet;

/// The addresses of the tasks on each node.
const HERE: &str = "10.98.0.1";
const FAR: &str = "10.98.0.2";

/// Connects two nodes' network namespaces with a veth pair and gives each node an address.
fn connect(a: &Node, b: &Node) {
    let run = |node: &Node, arguments: &[&str]| {
        assert!(node.inside("ip").args(arguments).status().expect("ip runs").success());
    };
    let peer_pid = b.network_pid().to_string();
    run(a, &["link", "add", "cable", "type", "veth", "peer", "name", "cable", "netns", &peer_pid]);
    for (node, address) in [(a, format!("{HERE}/24")), (b, format!("{FAR}/24"))] {
        run(node, &["addr", "add", &address, "dev", "cable"]);
        run(node, &["link", "set", "cable", "up"]);
    }
}

fn set_link_state(node: &Node, state: &str) {
    let status = node.inside("ip").args(["link", "set", "cable", state]).status();
    assert!(status.expect("ip runs").success());
}

fn app(id: &str, strategy: &str) -> String {
    format!(
        r#"{{"id":"{id}","cmd":"sleep 100000","cpus":0.1,"mem":16,"instances":2,
            "unreachableStrategy":{strategy}}}"#
    )
}

fn ids(tasks: &[Value], host: &str) -> Vec<String> {
    let on_host = tasks.iter().filter(|t| t["host"] == host);
    on_host.filter_map(|t| t["id"].as_str()).map(str::to_string).collect()
}

fn states(node: &Node, app: &str) -> Vec<(String, String)> {
    let text = |task: &Value, key: &str| task[key].as_str().unwrap_or_default().to_string();
    let tasks = node.tasks(app);
    let mut all: Vec<_> = tasks.iter().map(|t| (text(t, "host"), text(t, "state"))).collect();
    all.sort();
    all
}

#[e2e]
fn tasks_leave_an_unreachable_node_and_duplicates_stop_when_it_reconnects() {
    let mut first = Node::builder().arg("--agent-timeout").arg("1s").prepare();
    let remote_host = Node::builder().prepare();
    connect(&first, &remote_host);
    first.up();
    let _far = first.add_joined_agent(&remote_host, "far", "10.98.0.1:7443", &[]);
    let strategies = [
        ("gone", r#"{"inactiveAfterSeconds":0,"expungeAfterSeconds":0}"#),
        ("back", r#"{"inactiveAfterSeconds":0,"expungeAfterSeconds":100000}"#),
        ("waits", r#""disabled""#),
    ];
    let mut before = Vec::new();
    for (id, strategy) in strategies {
        first.api("POST", "/v2/apps", Some(&app(id, strategy))).expect(201);
        let tasks = first.running(id, 2);
        assert_eq!((ids(&tasks, HERE).len(), ids(&tasks, FAR).len()), (1, 1), "{id}");
        before.push(ids(&tasks, FAR));
    }

    set_link_state(&first, "down");
    let local = |state: &str| (HERE.to_string(), state.to_string());
    let remote = |state: &str| (FAR.to_string(), state.to_string());
    let run = || local("TASK_RUNNING");
    let unreachable = || remote("TASK_UNREACHABLE");
    let wait_for_states = |id: &str, mut expected: Vec<(String, String)>| {
        expected.sort();
        eventually(&format!("{id}: {expected:?}\n{}", first.log()), || {
            (states(&first, id) == expected).then_some(())
        });
    };
    wait_for_states("gone", vec![run(), run()]);
    wait_for_states("back", vec![run(), run(), unreachable()]);
    wait_for_states("waits", vec![run(), unreachable()]);
    assert_eq!(first.get("/v2/apps/waits")["app"]["tasksRunning"], 1);
    let why = first.bramble(&["why", "waits"]);
    let why = String::from_utf8_lossy(&why.stdout).into_owned();
    assert!(why.contains("its agent is unreachable; waiting for it to reconnect"), "{why}");
    // The node itself still runs its tasks.
    assert!(cgroup_processes(&remote_host.cgroup_parent).len() >= 3);

    set_link_state(&first, "up");
    first.until_connected("far", true);
    wait_for_states("gone", vec![run(), run()]);
    wait_for_states("waits", vec![run(), remote("TASK_RUNNING")]);
    assert_eq!(ids(&first.tasks("waits"), FAR), before[2], "the same task");
    eventually(&format!("two tasks of back\n{}", first.log()), || {
        let states = states(&first, "back");
        (states.len() == 2 && states.iter().all(|(_, s)| s == "TASK_RUNNING")).then_some(())
    });
    // The node stops the tasks that the master expunged, so it runs only those that the API lists.
    eventually(&format!("no orphaned containers\n{}", first.log()), || {
        let reported: usize =
            ["gone", "back", "waits"].iter().map(|id| ids(&first.tasks(id), FAR).len()).sum();
        let names =
            remote_host.cgroups().into_iter().filter_map(|dir| Some(dir.file_name()?.to_owned()));
        let tasks: BTreeSet<_> =
            names.filter(|name| name.to_string_lossy().contains("._app.")).collect();
        (tasks.len() == reported).then_some(())
    });
}
