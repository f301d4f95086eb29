//! Recovery and cleanup after a power cut, or `kill -9` of each kind of process.

use bramble_tests::{
    BusyboxImage, Node, alive, cgroup_processes, e2e, eventually, processes_with_argument,
};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::{Value, json};
use std::net::TcpListener;
use std::time::Instant;

const SLEEPER: &str = r#"{"id":"sleeper","cmd":"exec sleep 100000","cpus":0.1,"mem":16,"instances":2,"backoffSeconds":0}"#;

fn ids(tasks: &[Value]) -> Vec<String> {
    let mut ids: Vec<String> =
        tasks.iter().filter_map(|t| t["id"].as_str()).map(str::to_string).collect();
    ids.sort();
    ids
}

/// Executors of one node: their command line names a directory below its run dir.
fn executors(node: &Node) -> Vec<i32> {
    let run_dir = node.run_dir().display().to_string();
    let belongs_to_node = |pid: &i32| {
        let line = std::fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        String::from_utf8_lossy(&line).contains(&run_dir)
    };
    processes_with_argument("executor").into_iter().filter(belongs_to_node).collect()
}

/// Wait until two tasks run that are not in `before`.
fn wait_for_replacements(node: &Node, before: &[String]) {
    eventually("two other tasks", || {
        let tasks = node.tasks("sleeper");
        let running = tasks.iter().filter(|t| t["state"] == "TASK_RUNNING").count();
        (running == 2 && ids(&tasks).iter().all(|id| !before.contains(id))).then_some(())
    });
}

/// Check several times that the tasks stay the same, while another app is created and deleted: each
/// change goes the whole way from the API to the container.
fn assert_tasks_unchanged(node: &Node, app: &str, expected: &[String]) {
    for round in 0..3 {
        let marker = format!(r#"{{"id":"marker{round}","cmd":"sleep 1000","cpus":0.1,"mem":16}}"#);
        node.api("POST", "/v2/apps", Some(&marker)).expect(201);
        node.running(&format!("marker{round}"), 1);
        node.api("DELETE", &format!("/v2/apps/marker{round}"), None).expect(200);
        assert_eq!(ids(&node.tasks(app)), expected);
    }
}

#[e2e(slots = 2)]
fn containers_survive_a_killed_bramble_and_are_adopted() {
    let mut node = Node::start();
    node.api("POST", "/v2/apps", Some(SLEEPER)).expect(201);
    let before = ids(&node.running("sleeper", 2));
    let pids = cgroup_processes(&node.cgroup_parent);
    node.stop(Signal::SIGKILL);
    assert_eq!(cgroup_processes(&node.cgroup_parent), pids, "containers exited with bramble");
    node.up();
    assert_eq!(ids(&node.running("sleeper", 2)), before);
    assert_tasks_unchanged(&node, "sleeper", &before);
    assert!(pids.iter().all(|pid| alive(*pid)));
    // The new process can still stop them.
    node.api("DELETE", "/v2/apps/sleeper", None).expect(200);
    node.wait_clean();
}

/// Bramble must be able to read its files even if they were only partially written.
#[e2e(seconds = 40)]
fn bramble_recovers_from_a_kill_at_any_point_of_startup() {
    const KILLS: u32 = 100;
    let mut node = Node::start();
    node.api("POST", "/v2/apps", Some(SLEEPER)).expect(201);
    let before = ids(&node.running("sleeper", 2));
    node.stop(Signal::SIGKILL);
    let started = Instant::now();
    node.up();
    let start = started.elapsed();
    for step in 0..KILLS {
        node.stop(Signal::SIGKILL);
        node.spawn();
        // This sleep spreads the kills over the startup time; it does not wait for an event.
        std::thread::sleep(start * step / KILLS);
    }
    node.stop(Signal::SIGKILL);
    node.up();
    assert_eq!(ids(&node.running("sleeper", 2)), before);
}

#[e2e]
fn tasks_that_exited_while_bramble_was_down_are_replaced() {
    let mut node = Node::start();
    node.api("POST", "/v2/apps", Some(SLEEPER)).expect(201);
    let before = ids(&node.running("sleeper", 2));
    node.stop(Signal::SIGKILL);
    for pid in cgroup_processes(&node.cgroup_parent) {
        let _ = kill(Pid::from_raw(pid), Signal::SIGKILL);
    }
    eventually("the containers exit", || {
        cgroup_processes(&node.cgroup_parent).is_empty().then_some(())
    });
    node.up();
    wait_for_replacements(&node, &before);
}

#[e2e]
fn killing_an_executor_replaces_its_container() {
    let node = Node::start();
    let single_instance = SLEEPER.replace("\"instances\":2", "\"instances\":1");
    node.api("POST", "/v2/apps", Some(&single_instance)).expect(201);
    let first = ids(&node.running("sleeper", 1));
    let pids = cgroup_processes(&node.cgroup_parent);
    let executor = executors(&node);
    assert_eq!(executor.len(), 1);
    kill(Pid::from_raw(executor[0]), Signal::SIGKILL).expect("the process is alive");
    eventually("the container exits", || pids.iter().all(|pid| !alive(*pid)).then_some(()));
    eventually("another task", || {
        let tasks = node.running("sleeper", 1);
        (ids(&tasks) != first).then_some(())
    });
    let failure = node.get("/v2/apps/sleeper")["app"]["lastTaskFailure"].clone();
    assert_eq!(failure["taskId"].as_str(), Some(first[0].as_str()), "{failure}");
    assert!(failure["message"].as_str().is_some_and(|m| m.contains("executor")), "{failure}");
    node.api("DELETE", "/v2/apps/sleeper", None).expect(200);
    node.wait_clean();
}

#[e2e]
fn ctrl_c_leaves_apps_running_and_down_stops_them() {
    let mut node = Node::start();
    node.api("POST", "/v2/apps", Some(SLEEPER)).expect(201);
    let before = ids(&node.running("sleeper", 2));
    let pids = cgroup_processes(&node.cgroup_parent);
    node.stop(Signal::SIGINT);
    let printed = node.banner() + &node.log();
    assert!(printed.contains("keep running") && printed.contains("bramble down"), "{printed}");
    assert_eq!(cgroup_processes(&node.cgroup_parent), pids);
    node.up();
    assert_eq!(ids(&node.running("sleeper", 2)), before);
    let output = node.down();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    assert!(output.stdout.starts_with(b"down: stopped the node and its apps"), "{output:?}");
    assert!(node.leftovers().is_empty(), "{:?}", node.leftovers());
    assert!(node.cgroups().is_empty(), "{:?}", node.cgroups());
    // A new start with the same data starts the apps again, as new tasks and without a delay.
    node.up();
    wait_for_replacements(&node, &before);
}

#[e2e]
fn down_works_when_bramble_does_not_run() {
    let mut node = Node::start();
    node.api("POST", "/v2/apps", Some(SLEEPER)).expect(201);
    let before = ids(&node.running("sleeper", 2));
    node.stop(Signal::SIGKILL);
    assert!(!cgroup_processes(&node.cgroup_parent).is_empty());
    let output = node.down();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    assert!(node.leftovers().is_empty(), "{:?}", node.leftovers());
    assert!(node.cgroups().is_empty(), "{:?}", node.cgroups());
    node.up();
    wait_for_replacements(&node, &before);
}

#[e2e]
fn a_power_cut_brings_apps_back() {
    let mut node = Node::builder().own_boot().start();
    node.api("POST", "/v2/apps", Some(SLEEPER)).expect(201);
    let before = ids(&node.running("sleeper", 2));
    node.power_off();
    node.reboot();
    node.up();
    wait_for_replacements(&node, &before);
    node.api("DELETE", "/v2/apps/sleeper", None).expect(200);
    node.wait_clean();
}

#[e2e]
fn no_acknowledged_deploy_is_lost() {
    let mut node = Node::builder().own_boot().start();
    let mut acknowledged = Vec::new();
    for round in 0..5 {
        for number in 0..4 {
            let id = format!("kept-{round}-{number}");
            let app =
                format!(r#"{{"id":"{id}","cmd":"sleep 1","cpus":0.1,"mem":16,"instances":0}}"#);
            node.api("POST", "/v2/apps", Some(&app)).expect(201);
            acknowledged.push(format!("/{id}"));
        }
        node.power_off();
        node.reboot();
        node.up();
        let apps = node.get("/v2/apps");
        let app_ids: Vec<&str> = apps["apps"]
            .as_array()
            .expect("apps")
            .iter()
            .filter_map(|a| a["id"].as_str())
            .collect();
        for id in &acknowledged {
            assert!(app_ids.contains(&id.as_str()), "{id} is lost in round {round}: {app_ids:?}");
        }
    }
}

#[e2e(seconds = 20)]
fn the_previous_version_returns_after_a_power_cut_while_an_update_pulls_its_image() {
    let mut node = Node::builder().own_boot().start();
    node.load(&BusyboxImage::new("pos", &["sleep", "1000"]).file("version", b"old"));
    let apps = |image: &str| {
        let app = |id: &str, minimum: u8| {
            json!({"id": id, "cpus": 0.1, "mem": 16, "container": {"docker": {"image": image}},
                "upgradeStrategy": {"minimumHealthCapacity": minimum, "maximumOverCapacity": minimum}})
        };
        json!([app("stop-first", 0), app("start-first", 1)]).to_string()
    };
    node.api("PUT", "/v2/apps", Some(&apps("pos"))).expect(200);
    node.deployed();

    let silent_registry =
        |node: &Node| node.in_network(|| TcpListener::bind("127.0.0.1:5000")).unwrap();
    let registry = silent_registry(&node);
    node.api("PUT", "/v2/apps", Some(&apps("localhost:5000/pos:2"))).expect(200);
    for app in ["stop-first", "start-first"] {
        eventually("the pull", || node.succeeds(&["why", app]).find("localhost:5000/pos:2"));
    }
    node.power_off();
    drop(registry);
    node.reboot();
    let _registry = silent_registry(&node);
    node.up();
    for app in ["stop-first", "start-first"] {
        assert_eq!(node.shell(app, "cat /version"), "old");
    }
    assert_eq!(node.get("/v2/deployments").as_array().map(Vec::len), Some(1));
}
