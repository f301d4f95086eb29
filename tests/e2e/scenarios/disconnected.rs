//! Disconnected agents keep running tasks, restart crashed tasks, start tasks after a power cut,
//! and stop tasks that must not run without a master.

use bramble_tests::{
    JoinedAgent, Node, alive, cgroup_processes, e2e, eventually, processes_with_argument,
    throughout,
};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::{Value, json};
use std::time::{Duration, Instant};

/// Longer than a lease, so that leases must be renewed.
const LONGER_THAN_A_LEASE: Duration = Duration::from_secs(12);

/// An app for any node except the first, whose master will be killed.
fn app(first: &Node, id: &str, labels: Value) -> String {
    let constraints = json!([["hostname", "UNLIKE", first.name]]);
    json!({"id": id, "cmd": "sleep 100000", "cpus": 0.1, "mem": 16, "backoffSeconds": 1,
        "constraints": constraints, "labels": labels})
    .to_string()
}

fn deploy(first: &Node, id: &str, labels: Value) -> String {
    first.api("POST", "/v2/apps", Some(&app(first, id, labels))).expect(201);
    task_id(&first.running(id, 1))
}

fn task_id(tasks: &[Value]) -> String {
    tasks[0]["id"].as_str().expect("an id").to_string()
}

fn join(first: &Node, name: &str) -> JoinedAgent {
    first.add_joined_agent(first, name, "127.0.0.1:7443", &[])
}

/// The processes of a task on an agent: the name of its cgroup is the task's id.
fn processes(agent: &JoinedAgent, task: &str) -> Vec<i32> {
    cgroup_processes(&format!("{}/{task}", agent.cgroup_parent))
}

/// Executors of an agent: their command line names a directory below its run dir.
fn executors(agent: &JoinedAgent) -> Vec<i32> {
    let run_dir = agent.run_dir.display().to_string();
    let belongs_to_agent = |pid: &i32| {
        let line = std::fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        String::from_utf8_lossy(&line).contains(&run_dir)
    };
    processes_with_argument("executor").into_iter().filter(belongs_to_agent).collect()
}

fn kill_all(pids: &[i32]) {
    for pid in pids {
        let _ended = kill(Pid::from_raw(*pid), Signal::SIGKILL);
    }
}

fn log(first: &Node, agent: &JoinedAgent) -> String {
    let path = first.root().join(&agent.name).join("log");
    std::fs::read_to_string(path).unwrap_or_default()
}

/// Wait until a task runs again with processes that are not in `before`. New processes alone are
/// not enough: they may belong to a start that fails.
fn wait_for_restart(first: &Node, agent: &JoinedAgent, task: &str, before: &[i32]) -> Vec<i32> {
    eventually(&format!("{task} runs again\n{}", log(first, agent)), || {
        let agent_log = log(first, agent);
        let mut task_lines =
            agent_log.lines().filter(|line| line.contains(task) && line.contains("state="));
        task_lines.next_back().filter(|line| line.contains("TASK_RUNNING"))?;
        let now = processes(agent, task);
        (!now.is_empty() && now.iter().all(|pid| !before.contains(pid))).then_some(now)
    })
}

/// Start the first node again; the same tasks run, in the same processes.
fn assert_tasks_survive_reconnect(
    first: &mut Node,
    agent: &JoinedAgent,
    app: &str,
    task: &str,
    pids: &[i32],
) {
    first.up();
    first.until_connected(&agent.name, true);
    for round in 0..3 {
        let marker = deploy(first, &format!("{app}-marker{round}"), json!({}));
        eventually("the marker", || (!processes(agent, &marker).is_empty()).then_some(()));
        assert_eq!(task_id(&first.running(app, 1)), task);
    }
    assert!(pids.iter().all(|pid| alive(*pid)), "{}", log(first, agent));
    let failure = &first.get(&format!("/v2/apps/{app}"))["app"]["lastTaskFailure"];
    assert!(failure.is_null(), "{failure}");
}

#[e2e]
fn a_disconnected_agent_restarts_a_crashed_task_and_the_master_adopts_it() {
    let mut first = Node::start();
    let remote = join(&first, "far");
    let task = deploy(&first, "lonely", json!({}));
    let pids = processes(&remote, &task);
    first.stop(Signal::SIGKILL);
    // Kill the task immediately, before the agent notices that the master is gone.
    kill_all(&pids);
    let pids = wait_for_restart(&first, &remote, &task, &pids);
    kill_all(&pids);
    let pids = wait_for_restart(&first, &remote, &task, &pids);
    assert_tasks_survive_reconnect(&mut first, &remote, "lonely", &task, &pids);
    let running = first.running("lonely", 1);
    let reported = first.get("/v2/apps/lonely/tasks")["tasks"][0].clone();
    assert_eq!(reported["id"], running[0]["id"]);
}

#[e2e]
fn after_a_power_cut_with_no_network_tasks_start_from_the_ledger() {
    let mut first = Node::start();
    let mut remote = join(&first, "far");
    let task = deploy(&first, "lonely", json!({}));
    let singleton = deploy(&first, "single", json!({"MARATHON_SINGLE_INSTANCE_APP": "true"}));
    assert!(!processes(&remote, &singleton).is_empty());
    let stopped = deploy(&first, "stopped", json!({}));
    first.api("DELETE", "/v2/apps/stopped", None).expect(200);
    eventually("its end", || processes(&remote, &stopped).is_empty().then_some(()));
    first.stop(Signal::SIGKILL);
    // All processes die at once, and the run dir (a tmpfs) is lost.
    remote.kill();
    let before = [executors(&remote), cgroup_processes(&remote.cgroup_parent)].concat();
    kill_all(&before);
    eventually("all processes exit", || {
        let remaining = [executors(&remote), cgroup_processes(&remote.cgroup_parent)].concat();
        remaining.is_empty().then_some(())
    });
    std::fs::remove_dir_all(&remote.run_dir).expect("the run dir can be removed");
    let start = Instant::now();
    remote.spawn();
    let pids = wait_for_restart(&first, &remote, &task, &before);
    eprintln!("cold boot to running: {:?}", start.elapsed());
    // A task that must not run twice waits for a master, and a stopped task stays stopped.
    assert!(processes(&remote, &singleton).is_empty() && processes(&remote, &stopped).is_empty());
    assert_tasks_survive_reconnect(&mut first, &remote, "lonely", &task, &pids);
    let replacement = eventually("the singleton as a new task", || {
        let tasks = first.tasks("single");
        let is_running = tasks.len() == 1 && tasks[0]["state"] == "TASK_RUNNING";
        is_running.then(|| task_id(&tasks)).filter(|id| *id != singleton)
    });
    assert!(
        !processes(&remote, &replacement).is_empty() && processes(&remote, &singleton).is_empty()
    );
}

#[e2e(seconds = 30)]
fn singletons_and_apps_that_opt_in_stop_when_disconnected() {
    let mut first = Node::start();
    let remote = join(&first, "far");
    let retained = deploy(&first, "kept", json!({"BRAMBLE_ON_PARTITION": "keep"}));
    let stopping = deploy(&first, "stops", json!({"BRAMBLE_ON_PARTITION": "stop:1s"}));
    let singleton = deploy(&first, "single", json!({"MARATHON_SINGLE_INSTANCE_APP": "true"}));
    let pids = processes(&remote, &retained);
    // Leases are renewed: with a master, all tasks run for longer than one lease.
    let all = [&retained, &stopping, &singleton];
    throughout(LONGER_THAN_A_LEASE, &format!("all run\n{}", log(&first, &remote)), || {
        all.iter().all(|task| !processes(&remote, task).is_empty())
    });
    first.stop(Signal::SIGKILL);
    eventually("tasks that need a master stop", || {
        (processes(&remote, &stopping).is_empty() && processes(&remote, &singleton).is_empty())
            .then_some(())
    });
    assert_tasks_survive_reconnect(&mut first, &remote, "kept", &retained, &pids);
    for (id, before) in [("stops", &stopping), ("single", &singleton)] {
        let tasks = first.running(id, 1);
        assert_ne!(task_id(&tasks), *before, "{id}");
        let failure = &first.get(&format!("/v2/apps/{id}"))["app"]["lastTaskFailure"];
        assert!(failure.is_null(), "{id} was stopped on purpose: {failure}");
    }
    assert!(!processes(&remote, &retained).is_empty());
}

#[e2e(seconds = 30)]
fn a_singleton_never_runs_twice_though_its_agent_is_frozen() {
    let first = Node::builder().arg("--agent-timeout").arg("1s").start();
    let agents = [join(&first, "far"), join(&first, "near")];
    let singleton = deploy(&first, "single", json!({"MARATHON_SINGLE_INSTANCE_APP": "true"}));
    let [frozen, other] = if !processes(&agents[0], &singleton).is_empty() {
        [&agents[0], &agents[1]]
    } else {
        [&agents[1], &agents[0]]
    };
    assert!(!processes(frozen, &singleton).is_empty());
    frozen.signal(Signal::SIGSTOP);
    eventually(&format!("a replacement\n{}", first.log()), || {
        let old = !processes(frozen, &singleton).is_empty();
        let new = cgroup_processes(&other.cgroup_parent);
        assert!(!old || new.is_empty(), "both run");
        (!new.is_empty()).then_some(())
    });
    let replacement = task_id(&first.running("single", 1));
    assert_ne!(replacement, singleton);
    frozen.signal(Signal::SIGCONT);
    first.until_connected(&frozen.name, true);
    eventually("no processes on the resumed agent", || {
        cgroup_processes(&frozen.cgroup_parent).is_empty().then_some(())
    });
    assert_eq!(task_id(&first.running("single", 1)), replacement);
    assert!(!processes(other, &replacement).is_empty());
}
