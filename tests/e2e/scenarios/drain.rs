//! Draining, undraining and rebalancing nodes.

use bramble_tests::{Node, e2e, eventually};
use nix::sys::signal::Signal;
use serde_json::{Value, json};
use std::process::Stdio;

fn run_ok(node: &Node, arguments: &[&str]) -> String {
    let output = node.bramble(arguments);
    assert!(output.status.success(), "{arguments:?}: {output:?}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

fn count_on_host(tasks: &[Value], host: &str) -> usize {
    tasks.iter().filter(|t| t["host"] == host).count()
}

fn count_running(tasks: &[Value]) -> usize {
    tasks.iter().filter(|t| t["state"] == "TASK_RUNNING").count()
}

const POD: &str = r#"{"id":"/pair","scaling":{"kind":"fixed","instances":2},
    "containers":[{"name":"c","resources":{"cpus":0.1,"mem":16},
        "exec":{"command":{"shell":"sleep 100000"}}}]}"#;

#[e2e(slots = 2)]
fn draining_migrates_tasks_without_losing_capacity() {
    let mut node = Node::start();
    let name = node.name.clone();
    let quic = ["--quic", "127.0.0.1:0"];
    let second = node.add_joined_agent(&node, "second", "127.0.0.1:7443", &quic);
    let web = r#"{"id":"web","cmd":"sleep 100000","cpus":0.1,"mem":16,"instances":4,
        "upgradeStrategy":{"minimumHealthCapacity":1,"maximumOverCapacity":0.25}}"#;
    node.api("POST", "/v2/apps", Some(web)).expect(201);
    node.api("POST", "/v2/pods", Some(POD)).expect(201);
    let singleton_app = r#"{"id":"only","cmd":"sleep 100000","cpus":0.1,"mem":16,
        "labels":{"MARATHON_SINGLE_INSTANCE_APP":"true"},
        "upgradeStrategy":{"minimumHealthCapacity":0,"maximumOverCapacity":0}}"#;
    node.api("POST", "/v2/apps", Some(singleton_app)).expect(201);
    let tasks = node.running("web", 4);
    assert_eq!((count_on_host(&tasks, &name), count_on_host(&tasks, "second")), (2, 2));
    let from = node.running("only", 1)[0]["host"].as_str().expect("a host").to_string();
    let to = if from == name { "second" } else { name.as_str() };

    let mut drain_process = node.command(&["node", "drain", &from, "--wait"]);
    let mut drain_process = drain_process.stdout(Stdio::piped()).spawn().expect("drain starts");
    let (mut min_running, mut max_total) = (usize::MAX, 0);
    let exit = eventually(&format!("the drain finishes\n{}", node.log()), || {
        let (tasks, singleton_app) = (node.tasks("web"), node.tasks("only"));
        (min_running, max_total) =
            (min_running.min(count_running(&tasks)), max_total.max(tasks.len()));
        assert!(singleton_app.len() <= 1, "never two: {singleton_app:?}");
        drain_process.try_wait().expect("it is ours")
    });
    assert!(exit.success(), "{exit}");
    let stdout = drain_process.wait_with_output().expect("its output").stdout;
    let stdout = String::from_utf8_lossy(&stdout).into_owned();
    assert!(stdout.ends_with(&format!("{from}: 0 tasks left\n")), "{stdout}");
    assert!(min_running >= 4 && max_total <= 5, "between {min_running} and {max_total} tasks");
    assert_eq!(count_on_host(&node.running("web", 4), to), 4);
    assert_eq!(count_on_host(&node.running("only", 1), to), 1);
    let row = |status: &str| {
        let table = run_ok(&node, &["node", "resources"]);
        table.lines().any(|line| line.starts_with(&from) && line.contains(status))
    };
    assert!(row("DRAINED"));

    // The node stays drained after everything was killed, and shows why it takes no tasks.
    node.stop(Signal::SIGKILL);
    node.up();
    node.until_connected("second", true);
    let pinned_app = format!(
        r#"{{"id":"bound","cmd":"sleep 100000","cpus":0.1,"mem":16,
            "constraints":[["hostname","IS","{from}"]]}}"#
    );
    node.api("POST", "/v2/apps", Some(&pinned_app)).expect(201);
    eventually("the reason in the queue", || {
        let queue = node.get("/v2/queue?embed=lastUnusedOffers");
        let offers = queue["queue"][0]["lastUnusedOffers"].as_array()?.clone();
        let offer = offers.iter().find(|o| o["offer"]["hostname"] == from.as_str())?;
        (offer["reason"][0] == "AgentMaintenance").then_some(())
    });
    let why = run_ok(&node, &["why", "bound"]);
    assert!(why.contains(&format!("node is draining (bramble node undrain {from})")), "{why}");

    let undrain_output = run_ok(&node, &["node", "undrain", &from]);
    assert_eq!(undrain_output, format!("{from} is schedulable\n"));
    assert_eq!(node.running("bound", 1)[0]["host"], from.as_str());
    assert!(
        run_ok(&node, &["node", "resources"])
            .lines()
            .any(|l| l.starts_with(&from) && l.contains("connected"))
    );
    drop(second);
}

#[e2e]
fn tasks_that_cannot_migrate_are_reported_and_keep_running() {
    let node = Node::start();
    let name = node.name.clone();
    let db = json!({
        "id": "db", "cmd": "sleep 100000", "cpus": 0.1, "mem": 16,
        "container": { "type": "MESOS", "volumes": [{
            "containerPath": "data", "mode": "RW", "persistent": { "size": 1 },
        }]},
    });
    node.api("POST", "/v2/apps", Some(&db.to_string())).expect(201);
    let web = r#"{"id":"web","cmd":"sleep 100000","cpus":0.1,"mem":16}"#;
    node.api("POST", "/v2/apps", Some(web)).expect(201);
    let before = (node.running("db", 1), node.running("web", 1));
    let output = node.bramble(&["node", "drain", &name, "--wait", "--timeout", "1"]);
    assert_eq!(output.status.code(), Some(4), "{output:?}");
    let (stdout, error) =
        (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert!(stdout.starts_with(&format!("{name}: 2 tasks left\n")), "{stdout}");
    for reason in ["its app has a volume on this node", "there is no other agent"] {
        assert!(stdout.contains(reason) && error.contains(reason), "{stdout}{error}");
    }
    let ids = |tasks: &[Value]| tasks.iter().map(|t| t["id"].clone()).collect::<Vec<_>>();
    assert_eq!(ids(&node.running("db", 1)), ids(&before.0));
    assert_eq!(ids(&node.running("web", 1)), ids(&before.1));
    let view: Value =
        serde_json::from_str(&run_ok(&node, &["--json", "node", "undrain", &name])).expect("JSON");
    assert_eq!((&view["state"], &view["host"]), (&json!("open"), &json!(name)));
    let unknown = node.bramble(&["node", "drain", "nobody"]);
    assert_eq!(unknown.status.code(), Some(1));
    assert!(String::from_utf8_lossy(&unknown.stderr).contains("Agent 'nobody' does not exist"));
}

#[e2e(seconds = 30)]
fn an_app_is_rebalanced_when_a_node_returns() {
    let node = Node::builder().arg("--agent-timeout").arg("1s").start();
    let quic = ["--quic", "127.0.0.1:0"];
    let second = node.add_joined_agent(&node, "second", "127.0.0.1:7443", &quic);
    let web = r#"{"id":"web","cmd":"sleep 100000","cpus":0.1,"mem":16,"instances":4,
        "unreachableStrategy":{"inactiveAfterSeconds":0,"expungeAfterSeconds":0}}"#;
    node.api("POST", "/v2/apps", Some(web)).expect(201);
    assert_eq!(count_on_host(&node.running("web", 4), "second"), 2);
    drop(second);
    eventually(&format!("all on one\n{}", node.log()), || {
        let tasks = node.tasks("web");
        (count_running(&tasks) == 4 && count_on_host(&tasks, &node.name) == 4 && tasks.len() == 4)
            .then_some(())
    });
    let _second = node.add_joined_agent(&node, "second", "127.0.0.1:7443", &quic);
    let mut min_running = usize::MAX;
    eventually(&format!("two on each\n{}", node.log()), || {
        let tasks = node.tasks("web");
        min_running = min_running.min(count_running(&tasks));
        (count_running(&tasks) == 4 && tasks.len() == 4 && count_on_host(&tasks, "second") == 2)
            .then_some(())
    });
    assert!(min_running >= 4, "{min_running} tasks");
}
