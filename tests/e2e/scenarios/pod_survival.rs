//! Pods when bramble, one executor or one container is killed.

use bramble_tests::{Node, alive, cgroup_processes, e2e, eventually};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::Value;

const POD: &str = r#"{
    "id": "/pair",
    "networks": [{"mode": "container/bridge"}],
    "scheduling": {"backoff": {"backoff": 0}},
    "volumes": [{"name": "shared"}],
    "containers": [
        {"name": "first", "resources": {"cpus": 0.1, "mem": 16},
         "exec": {"command": {"shell": "echo up > shared/first; exec sleep 100000"}},
         "volumeMounts": [{"name": "shared", "mountPath": "shared"}]},
        {"name": "second", "resources": {"cpus": 0.1, "mem": 16},
         "exec": {"command": {"shell": "until grep up both/first; do sleep 0.1; done; exec sleep 100000"}},
         "volumeMounts": [{"name": "shared", "mountPath": "both"}]}
    ]
}"#;

/// The ids of the instance's two containers, when both run and none of them is in `before`.
fn containers(node: &Node, before: &[String]) -> Vec<String> {
    eventually("a stable pod", || {
        let status = node.get("/v2/pods/pair::status");
        let instances = status["instances"].as_array()?;
        let [instance] = instances.as_slice() else { return None };
        let containers: Vec<&Value> = instance["containers"].as_array()?.iter().collect();
        let both_running =
            containers.len() == 2 && containers.iter().all(|c| c["status"] == "TASK_RUNNING");
        let ids: Vec<String> = containers
            .iter()
            .filter_map(|c| c["containerId"].as_str())
            .map(str::to_string)
            .collect();
        (both_running && ids.len() == 2 && ids.iter().all(|id| !before.contains(id))).then_some(ids)
    })
}

fn deploy_pod(node: &Node) -> Vec<String> {
    node.api("POST", "/v2/pods", Some(POD)).expect(201);
    containers(node, &[])
}

/// The executor of one container, found by the directory in its command line.
fn executor_of(node: &Node, container: &str) -> i32 {
    let directory = node.run_dir().join("tasks").join(container).display().to_string();
    let matches_task = |pid: &i32| {
        let line = std::fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        String::from_utf8_lossy(&line).contains(&directory)
    };
    let executors = bramble_tests::processes_with_argument("executor");
    executors.into_iter().find(matches_task).expect("it has an executor")
}

fn network_of(pid: i32) -> Option<std::path::PathBuf> {
    std::fs::read_link(format!("/proc/{pid}/ns/net")).ok()
}

fn remove(node: &Node) {
    node.api("DELETE", "/v2/pods/pair", None).expect(202);
    node.deployed();
    node.wait_clean();
}

#[e2e]
fn pods_survive_a_killed_bramble_and_are_adopted() {
    let mut node = Node::start();
    let before = deploy_pod(&node);
    // Select only each container's final `sleep`, not the setup commands that run before it.
    let pids = eventually("both containers' last programs", || {
        let mut pids = cgroup_processes(&node.cgroup_parent);
        pids.retain(|pid| {
            let line = std::fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
            line == b"sleep\x00100000\0"
        });
        (pids.len() == 2).then_some(pids)
    });
    let networks: std::collections::BTreeSet<_> = pids.iter().map(|pid| network_of(*pid)).collect();
    assert_eq!(networks.len(), 1, "one network: {networks:?}");
    node.stop(Signal::SIGKILL);
    node.up();
    assert_eq!(containers(&node, &[]), before);
    assert!(pids.iter().all(|pid| alive(*pid)), "the same processes");
    // The new process watches the pod and can stop it.
    remove(&node);
    assert!(pids.iter().all(|pid| !alive(*pid)));
}

#[e2e]
fn killing_an_executor_replaces_its_whole_pod() {
    let node = Node::start();
    let before = deploy_pod(&node);
    let pids = cgroup_processes(&node.cgroup_parent);
    kill(Pid::from_raw(executor_of(&node, &before[0])), Signal::SIGKILL)
        .expect("the process is alive");
    eventually("both containers exit", || pids.iter().all(|pid| !alive(*pid)).then_some(()));
    containers(&node, &before);
    remove(&node);
}

#[e2e]
fn a_container_that_exits_while_bramble_is_down_stops_its_pod() {
    let mut node = Node::start();
    let before = deploy_pod(&node);
    let pids = cgroup_processes(&node.cgroup_parent);
    node.stop(Signal::SIGKILL);
    kill(Pid::from_raw(executor_of(&node, &before[1])), Signal::SIGKILL)
        .expect("the process is alive");
    node.up();
    containers(&node, &before);
    eventually("both containers exit", || pids.iter().all(|pid| !alive(*pid)).then_some(()));
    remove(&node);
}

#[e2e]
fn a_pod_whose_creation_was_interrupted_starts_completely() {
    let mut node = Node::start();
    for _ in 0..4 {
        node.api("POST", "/v2/pods", Some(POD)).expect(201);
        // Between the creation of the first container and the start of the last one.
        eventually("a first process", || {
            (!cgroup_processes(&node.cgroup_parent).is_empty()).then_some(())
        });
        node.stop(Signal::SIGKILL);
        node.up();
        let ids = containers(&node, &[]);
        let networks = ids.iter().map(|id| network_of(init_of(&node, id)));
        let networks: std::collections::BTreeSet<_> = networks.collect();
        assert_eq!(networks.len(), 1, "one network: {networks:?}");
        remove(&node);
    }
}

/// The first process of one container: the child of its executor.
fn init_of(node: &Node, container: &str) -> i32 {
    let executor = executor_of(node, container);
    let path = format!("/proc/{executor}/task/{executor}/children");
    let children = std::fs::read_to_string(path).expect("its children");
    children.split_whitespace().next().expect("a child").parse().expect("a pid")
}
