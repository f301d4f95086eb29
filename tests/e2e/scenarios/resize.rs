//! A change to resources alone is applied to the running container, without a new task.

use bramble_tests::{Node, cgroup_processes, e2e, eventually};
use nix::sys::signal::Signal;
use serde_json::Value;
use std::path::PathBuf;

/// The id and version of an app's only task.
fn task(node: &Node, app: &str) -> (String, String) {
    let task = node.running(app, 1).remove(0);
    let text = |key: &str| task[key].as_str().unwrap_or_default().to_string();
    (text("id"), text("version"))
}

/// A file of the task's cgroup, whichever cgroup version the host has.
fn limit_file(node: &Node, task: &str, names: [&str; 2]) -> PathBuf {
    let files = node.cgroups().into_iter().filter(|dir| dir.ends_with(task));
    let files = files.flat_map(|dir| names.map(|name| dir.join(name)));
    files
        .into_iter()
        .find(|file| file.is_file())
        .unwrap_or_else(|| panic!("no {names:?} of {task}"))
}

const MEMORY: [&str; 2] = ["memory.limit_in_bytes", "memory.max"];

fn read(file: &PathBuf) -> String {
    std::fs::read_to_string(file).expect("a cgroup file").trim().to_string()
}

/// Uses little memory until there is a file `go` in its sandbox, then 8 MB.
fn sleeper(id: &str, mem: u32) -> String {
    let wait = "while [ ! -e go ]; do sleep 0.05; done";
    let fill = "x=$(head -c 8000000 /dev/zero | tr '\\\\0' x); echo holds ${#x}";
    format!(
        r#"{{"id":"{id}","cmd":"{wait}; {fill}; while :; do sleep 1000; done; echo ${{#x}}",
            "cpus":0.1,"mem":{mem},"backoffSeconds":0}}"#
    )
}

fn allocate_memory(node: &Node, app: &str) {
    let output = node.bramble(&["exec", app, "touch", "go"]);
    assert!(output.status.success(), "{output:?}");
    eventually("the program's memory", || {
        let output = node.bramble(&["logs", app]);
        String::from_utf8_lossy(&output.stdout).contains("holds 8000000").then_some(())
    });
}

#[e2e]
fn a_running_task_grows_in_place() {
    let mut node = Node::start();
    node.api("POST", "/v2/apps", Some(&sleeper("grows", 4))).expect(201);
    let (id, version) = task(&node, "grows");
    let pids = cgroup_processes(&node.cgroup_parent);
    let larger = r#"{"mem":96,"cpus":0.5,"disk":10}"#;
    node.api("PUT", "/v2/apps/grows", Some(larger)).expect(200);
    node.deployed();
    let (after, new_version) = task(&node, "grows");
    assert_eq!(after, id);
    assert_ne!(new_version, version);
    let app = node.get("/v2/apps/grows")["app"].clone();
    assert_eq!(app["version"], new_version.as_str());
    assert_eq!(app["versionInfo"]["lastConfigChangeAt"], new_version.as_str());
    let now = cgroup_processes(&node.cgroup_parent);
    assert!(pids.iter().any(|pid| now.contains(pid)), "the same process: {pids:?} {now:?}");
    let memory = limit_file(&node, &id, MEMORY);
    assert_eq!(read(&memory), (96 << 20).to_string());
    let quota = read(&limit_file(&node, &id, ["cpu.cfs_quota_us", "cpu.max"]));
    assert!(quota == "50000" || quota == "50000 100000", "{quota}");
    let agent = node.get("/v1/bramble/agents")[0].clone();
    assert_eq!(agent["used"], serde_json::json!({"cpus":0.5,"mem":96.0,"disk":10.0,"gpus":0}));
    allocate_memory(&node, "grows");

    // A killed agent had saved the new size but not applied it: the next process applies it.
    node.stop(Signal::SIGKILL);
    std::fs::write(&memory, (64 << 20).to_string()).expect("the earlier limit");
    node.up();
    eventually("the limit", || (read(&memory) == (96 << 20).to_string()).then_some(()));
    assert_eq!(task(&node, "grows").0, id);
    let response = node.api("PUT", "/v2/apps/grows", Some(r#"{"mem":80}"#)).expect(200);
    assert!(response.json()["deploymentId"].is_string());
    node.deployed();
    assert_eq!((read(&memory), task(&node, "grows").0), ((80 << 20).to_string(), id));
}

#[e2e(seconds = 20)]
fn a_task_that_cannot_shrink_is_replaced() {
    let node = Node::start();
    node.api("POST", "/v2/apps", Some(&sleeper("shrinks", 96))).expect(201);
    let (id, _) = task(&node, "shrinks");
    allocate_memory(&node, "shrinks");
    node.api("PUT", "/v2/apps/shrinks", Some(r#"{"mem":4}"#)).expect(200);
    node.deployed();
    let (after, _) = task(&node, "shrinks");
    assert_ne!(after, id);
    assert!(
        node.log().contains("failed to resize task, keeping its previous size"),
        "{}",
        node.log()
    );
    assert_eq!(read(&limit_file(&node, &after, MEMORY)), (4 << 20).to_string());
    let app = node.get("/v2/apps/shrinks")["app"].clone();
    assert_eq!(app["lastTaskFailure"], Value::Null, "nothing was killed for memory");

    // A program that reads its size only at its start can request a new task.
    let label = r#"{"labels":{"BRAMBLE_RESIZE":"restart"}}"#;
    node.api("PUT", "/v2/apps/shrinks", Some(label)).expect(200);
    node.deployed();
    let (labelled, _) = task(&node, "shrinks");
    node.api("PUT", "/v2/apps/shrinks", Some(r#"{"mem":8}"#)).expect(200);
    node.deployed();
    assert_ne!(task(&node, "shrinks").0, labelled);
}

#[e2e]
fn a_task_moves_when_its_agent_has_no_capacity() {
    let node = Node::builder().arg("--resources").arg("mem:100").start();
    node.api("POST", "/v2/apps", Some(&sleeper("moves", 60))).expect(201);
    let (id, _) = task(&node, "moves");
    node.api("PUT", "/v2/apps/moves", Some(r#"{"mem":120}"#)).expect(200);
    let why = eventually("a reason", || {
        let output = node.bramble(&["why", "moves"]);
        let output = String::from_utf8_lossy(&output.stdout).into_owned();
        output.contains("its agent has no capacity for the new size").then_some(output)
    });
    assert!(why.contains("needs 120 MiB"), "{why}");
    assert_eq!(node.tasks("moves")[0]["id"], id.as_str(), "the task runs until it can be replaced");
    let _second = node.add_joined_agent(
        &node,
        "second",
        "127.0.0.1:7443",
        &["--quic", "127.0.0.1:0", "--resources", "mem:500"],
    );
    node.deployed();
    let task = node.running("moves", 1).remove(0);
    assert_eq!(task["host"], "second");
    node.api("DELETE", "/v2/apps/moves", None).expect(200);
    eventually("no task", || node.tasks("moves").is_empty().then_some(()));
}
