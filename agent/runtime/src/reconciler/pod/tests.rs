//! Pods on a fake host: what happens when one container exits or fails, and after an agent restart.

use crate::ledger::{NODE_SHUTDOWN, UNHEALTHY};
use crate::reconciler::exit::ContainerExit;
use crate::reconciler::fake::{Agent, FakeHost, exited};
use crate::reconciler::key_of;
use crate::reconciler::terminal_status::TerminalStatus;
use crate::samples::{check, image, pod};
use TaskState::{Failed, Finished, Killed, Running, Staging, Starting};
use bramble_core::converge::ObservedState;
use bramble_core::model::{
    Assignment, HealthCheck, HealthCheckKind, TaskId, TaskState, TaskStatus,
};
use std::collections::BTreeSet;
use std::sync::Arc;

/// Container IDs and their states on the fake host.
type HostContainers = &'static [(&'static str, &'static str)];

/// State and message of each container.
fn container_states(status: &TaskStatus) -> Vec<(&str, TaskState, &str)> {
    status.containers.iter().map(|c| (c.name.as_str(), c.state, c.message.as_str())).collect()
}

/// Starts an agent that runs pod `p` with containers `a` and `b`.
async fn running(directory: &tempfile::TempDir, host: &Arc<FakeHost>) -> Agent {
    let mut agent = Agent::start(directory.path(), host, "boot").await;
    agent.assign(vec![pod("p", &["a", "b"])]).await;
    let running = agent.until_state("p", Running).await;
    assert_eq!(container_states(&running), [("a", Running, ""), ("b", Running, "")]);
    assert_eq!(running.ip.as_deref(), Some("172.30.0.2"));
    agent
}

fn exit(host: &FakeHost, id: &str, code: i32) {
    host.exit(id, ContainerExit::Exited(exited(code, false)));
}

fn observed_state(agent: &Agent, id: &str) -> Option<ObservedState> {
    agent.handle.task_states.state_of(&TaskId::new(id))
}

async fn until_container(agent: &Agent, name: &str, state: TaskState) -> TaskStatus {
    let is_match = |s: &TaskStatus| s.containers.iter().any(|c| c.name == name && c.state == state);
    let statuses = agent.until(|waiting| waiting.iter().any(is_match)).await;
    statuses.into_iter().find(is_match).unwrap()
}

#[tokio::test]
async fn a_pod_finishes_only_when_all_containers_have_finished() {
    let directory = tempfile::tempdir().unwrap();
    let host: Arc<FakeHost> = Arc::default();
    let agent = running(&directory, &host).await;
    exit(&host, "p-a", 0);
    let status = until_container(&agent, "a", Finished).await;
    let exited = "Command exited with status 0";
    assert_eq!((status.state, status.containers[0].exit_code), (Running, Some(0)));
    assert_eq!(container_states(&status), [("a", Finished, exited), ("b", Running, "")]);
    let states = ["p", "p-a", "p-b"].map(|id| observed_state(&agent, id));
    assert_eq!(
        states,
        [Some(ObservedState::Running), Some(ObservedState::Exited), Some(ObservedState::Running)]
    );

    exit(&host, "p-b", 0);
    let finished = agent.until_state("p", Finished).await;
    assert_eq!(container_states(&finished), [("a", Finished, exited), ("b", Finished, exited)]);
    agent.until_logged("clean p").await;
    let log = host.log();
    let expected = ["create p-a", "create p-b", "start p-a", "start p-b", "release p"];
    assert_eq!(log[..5], expected);
    assert_eq!(log[5..], ["clean p-a", "clean p-b", "clean p"]);
    assert_eq!(observed_state(&agent, "p-b"), Some(ObservedState::Exited));
    agent.leave().await;
}

#[tokio::test]
async fn a_failed_container_stops_the_pod_and_is_named() {
    let cases = [
        (ContainerExit::Exited(exited(3, false)), "Command exited with status 3", Some(3)),
        (
            ContainerExit::Exited(exited(139, false)),
            { "Command terminated with signal Segmentation fault" },
            Some(139),
        ),
        (ContainerExit::ExecutorDied, "executor died", None),
    ];
    for (exit, message, exit_code) in cases {
        let directory = tempfile::tempdir().unwrap();
        let host: Arc<FakeHost> = Arc::default();
        let agent = running(&directory, &host).await;
        host.exit("p-b", exit);
        let failed = agent.until_state("p", Failed).await;
        assert_eq!(failed.message, format!("container b: {message}"));
        assert_eq!(failed.exit_code, exit_code);
        let expected = [("a", Killed, "container b failed"), ("b", Failed, message)];
        assert_eq!(container_states(&failed), expected);
        assert!(host.log().contains(&"stop(3000) p-a".to_string()));
        assert!(!host.log().contains(&"stop(3000) p-b".to_string()));
        agent.leave().await;
    }
}

#[tokio::test]
async fn each_container_is_stopped_with_its_own_grace_period() {
    let directory = tempfile::tempdir().unwrap();
    let host: Arc<FakeHost> = Arc::default();
    let mut agent = Agent::start(directory.path(), &host, "boot").await;
    let mut task = pod("p", &["done", "quick", "slow"]);
    task.spec.pod[1].spec.kill_grace_ms = 50;
    task.spec.pod[2].spec.kill_grace_ms = 60_000;
    agent.assign(vec![task.clone()]).await;
    agent.until_state("p", Running).await;
    exit(&host, "p-done", 0);
    until_container(&agent, "done", Finished).await;
    agent.assign(vec![Assignment { run: false, ..task }]).await;
    let killed = agent.until_state("p", Killed).await;
    let states: Vec<TaskState> = killed.containers.iter().map(|c| c.state).collect();
    assert_eq!(states, [Finished, Killed, Killed]);
    let stops: Vec<String> =
        host.log().into_iter().filter(|line| line.starts_with("stop")).collect();
    assert_eq!(stops, ["stop(50) p-quick", "stop(3000) p-slow"]);
    agent.leave().await;
}

#[tokio::test]
async fn a_pod_that_never_ran_reports_every_container() {
    let directory = tempfile::tempdir().unwrap();
    let host: Arc<FakeHost> = Arc::default();
    host.with(|state| state.hold_fetch = true);
    let mut agent = Agent::start(directory.path(), &host, "boot").await;
    let mut task = pod("p", &["a", "b"]);
    // The fake host only checks the image of the pod itself.
    let image = image("nginx");
    task.spec.image = Some(image);
    agent.assign(vec![task.clone()]).await;
    let staging = agent.until_state("p", Staging).await;
    assert_eq!(container_states(&staging), [("a", Staging, ""), ("b", Staging, "")]);
    agent.assign(vec![Assignment { run: false, ..task }]).await;
    let killed = agent.until_state("p", Killed).await;
    let message = "stopped before it ran";
    assert_eq!(container_states(&killed), [("a", Killed, message), ("b", Killed, message)]);

    host.with(|state| {
        state.hold_fetch = false;
        state.refuse = Some(TerminalStatus::error("container b: no such image"));
    });
    agent.assign(vec![pod("q", &["a", "b"])]).await;
    let failed_status = agent.until_state("q", TaskState::Error).await;
    assert_eq!(failed_status.message, "container b: no such image");
    assert!(failed_status.containers.iter().all(|c| c.state == TaskState::Error));
    agent.leave().await;
}

#[tokio::test]
async fn a_failed_start_stops_the_other_containers() {
    let directory = tempfile::tempdir().unwrap();
    let host: Arc<FakeHost> = Arc::default();
    host.with(|state| state.refuse_start = Some(TaskId::new("p-b")));
    let mut agent = Agent::start(directory.path(), &host, "boot").await;
    agent.assign(vec![pod("p", &["a", "b", "c"])]).await;
    let starting = agent.until(|waiting| waiting.iter().any(|s| s.state != Starting)).await;
    assert!(starting.iter().all(|s| s.state != Running), "the pod is never reported as running");
    let failed = agent.until_state("p", Failed).await;
    assert_eq!(failed.message, "container b: no such program");
    let log = host.log();
    assert!(log.contains(&"stop(0) p-a".to_string()) && log.contains(&"stop(0) p-c".to_string()));
    assert!(!log.contains(&"start p-c".to_string()), "{log:?}");
    assert!(failed.containers.iter().all(|c| c.state.is_terminal()));
    agent.until_logged("clean p").await;
    agent.leave().await;
}

fn pod_with_checks(commands: [Option<&str>; 2]) -> Assignment {
    let mut task = pod("p", &["a", "b"]);
    for (container, command) in task.spec.pod.iter_mut().zip(commands) {
        container.spec.health_checks = command
            .map(|command| HealthCheck {
                command: Some(command.into()),
                interval_ms: 1,
                max_consecutive_failures: 1,
                ..check(HealthCheckKind::Command)
            })
            .into_iter()
            .collect();
    }
    task
}

#[tokio::test]
async fn pod_health_combines_the_checks_of_all_containers() {
    let directory = tempfile::tempdir().unwrap();
    let host: Arc<FakeHost> = Arc::default();
    let mut agent = Agent::start(directory.path(), &host, "boot").await;
    agent.assign(vec![pod_with_checks([Some("true"), Some("true")])]).await;
    let healthy = |s: &TaskStatus| s.healthy == Some(true);
    let waiting = agent.until(|waiting| waiting.iter().any(healthy)).await;
    let status = waiting.iter().find(|s| healthy(s)).unwrap();
    assert!(status.containers.iter().all(|c| c.healthy == Some(true) && c.state == Running));
    assert_eq!(status.probes.as_ref().map(|p| p.health.len()), Some(2));
    let probed = host.with(|state| state.probed.clone());
    assert_eq!(probed, BTreeSet::from(["p-a", "p-b"].map(TaskId::new)));
    // An exited container is no longer probed, and its health no longer counts.
    exit(&host, "p-a", 0);
    let partial = until_container(&agent, "a", Finished).await;
    assert_eq!((partial.healthy, partial.containers[0].healthy), (Some(true), Some(true)));
    agent.leave().await;
}

#[tokio::test]
async fn an_unhealthy_container_stops_its_pod() {
    let directory = tempfile::tempdir().unwrap();
    let host: Arc<FakeHost> = Arc::default();
    let mut agent = Agent::start(directory.path(), &host, "boot").await;
    agent.assign(vec![pod_with_checks([None, Some("false")])]).await;
    let killed = agent.until_state("p", Killed).await;
    let message = format!("container b: {UNHEALTHY}");
    assert_eq!((killed.message.as_str(), killed.healthy), (message.as_str(), Some(false)));
    let healths: Vec<Option<bool>> = killed.containers.iter().map(|c| c.healthy).collect();
    assert_eq!(healths, [None, Some(false)]);
    agent.leave().await;
}

/// Restarts the agent of a running pod, with the host's containers in the states `containers`.
/// Returns the new agent, with all earlier statuses acknowledged.
async fn restarted(
    host: &Arc<FakeHost>,
    directory: &tempfile::TempDir,
    containers: HostContainers,
) -> Agent {
    let agent = running(directory, host).await;
    for status in agent.waiting() {
        agent.handle.acknowledge(vec![key_of(&status)]).await;
    }
    agent.settle().await;
    agent.leave().await;
    host.with(|state| {
        state.log.clear();
        state.found = containers.iter().map(|(id, kind)| (TaskId::new(*id), *kind)).collect();
    });
    Agent::start(directory.path(), host, "boot").await
}

#[tokio::test]
async fn a_restarted_agent_adopts_the_containers() {
    let directory = tempfile::tempdir().unwrap();
    let host: Arc<FakeHost> = Arc::default();
    let containers: HostContainers = &[("p-a", "running"), ("p-b", "running")];
    let agent = restarted(&host, &directory, containers).await;
    agent.settle().await;
    assert_eq!(agent.waiting(), [], "nothing new is reported");
    assert_eq!(host.log(), ["resize(1048576) p-a", "resize(1048576) p-b"]);
    assert_eq!(observed_state(&agent, "p-a"), Some(ObservedState::Running));
    exit(&host, "p-a", 7);
    let failed = agent.until_state("p", Failed).await;
    assert_eq!(failed.message, "container a: Command exited with status 7");
    agent.until_logged("clean p").await;
    agent.leave().await;
}

#[tokio::test]
async fn a_restarted_agent_detects_exited_containers() {
    let directory = tempfile::tempdir().unwrap();
    let host: Arc<FakeHost> = Arc::default();
    let containers: HostContainers = &[("p-a", "finished"), ("p-b", "running")];
    let agent = restarted(&host, &directory, containers).await;
    let partial = until_container(&agent, "a", Finished).await;
    assert_eq!((partial.state, partial.containers[1].state), (Running, Running));
    assert_eq!(host.log(), ["resize(1048576) p-b"]);
    exit(&host, "p-b", 0);
    agent.until_state("p", Finished).await;
    agent.leave().await;

    let cases: [(HostContainers, TaskState, &str); 5] = [
        (&[("p-a", "finished"), ("p-b", "finished")], Finished, {
            "every container exited with status 0"
        }),
        (&[("p-a", "exited"), ("p-b", "running")], Failed, {
            "container a: Command exited with status 1"
        }),
        (&[("p-a", "running"), ("p-b", "dead")], Failed, "container b: executor died"),
        (&[("p-a", "running")], Failed, "container b: executor died"),
        (&[("p-a", "dead"), ("p-b", "dead")], Failed, "executor died"),
    ];
    for (containers, state, message) in cases {
        let directory = tempfile::tempdir().unwrap();
        let host: Arc<FakeHost> = Arc::default();
        let agent = restarted(&host, &directory, containers).await;
        let status = agent.until_state("p", state).await;
        assert_eq!(status.message, message, "{containers:?}");
        assert!(status.containers.iter().all(|c| c.state.is_terminal()), "{status:?}");
        agent.until_logged("clean p-b").await;
        agent.leave().await;
        // The exit is reported once, no matter how often the agent restarts.
        let agent = Agent::start(directory.path(), &host, "boot").await;
        assert_eq!(agent.waiting().last(), Some(&status), "{containers:?}");
        assert_eq!(observed_state(&agent, "p"), Some(ObservedState::Exited));
        agent.leave().await;
    }
}

#[tokio::test]
async fn a_partially_created_pod_is_recreated_or_resumed() {
    let cases: [(HostContainers, &[&str]); 3] = [
        // No container has run: both are started from the beginning.
        (&[("p-a", "created")], &["create p-a", "create p-b", "start p-a", "start p-b"]),
        (&[("p-a", "created"), ("p-b", "created")], &["start p-a", "start p-b"]),
        (&[("p-a", "running"), ("p-b", "created")], &["start p-a", "start p-b"]),
    ];
    for (containers, expected) in cases {
        let directory = tempfile::tempdir().unwrap();
        let host: Arc<FakeHost> = Arc::default();
        host.with(|state| state.hold_create = true);
        let mut agent = Agent::start(directory.path(), &host, "boot").await;
        agent.assign(vec![pod("p", &["a", "b"])]).await;
        agent.until_state("p", Starting).await;
        agent.leave().await;
        host.with(|state| {
            state.hold_create = false;
            state.log.clear();
            state.found = containers.iter().map(|(id, kind)| (TaskId::new(*id), *kind)).collect();
        });
        let agent = Agent::start(directory.path(), &host, "boot").await;
        agent.until_state("p", Running).await;
        let log: Vec<String> = host
            .log()
            .into_iter()
            .filter(|line| line.starts_with("create") || line.starts_with("start"))
            .collect();
        assert_eq!(log, expected, "{containers:?}");
        agent.leave().await;
    }
}

#[tokio::test]
async fn containers_of_an_unassigned_pod_are_stopped() {
    let directory = tempfile::tempdir().unwrap();
    let host: Arc<FakeHost> = Arc::default();
    host.with(|state| {
        state.found = vec![(TaskId::new("p-a"), "running"), (TaskId::new("p-b"), "created")];
    });
    let agent = Agent::start(directory.path(), &host, "boot").await;
    for id in ["p-a", "p-b"] {
        agent.until_logged(&format!("clean {id}")).await;
        assert!(host.log().contains(&format!("stop(0) {id}")));
    }
    assert_eq!(agent.waiting(), []);
    agent.leave().await;
}

#[tokio::test]
async fn a_node_shutdown_stops_whole_pods() {
    let directory = tempfile::tempdir().unwrap();
    let host: Arc<FakeHost> = Arc::default();
    let agent = running(&directory, &host).await;
    agent.handle.stop_all().await.unwrap();
    let killed = agent.until_state("p", Killed).await;
    assert_eq!(killed.message, NODE_SHUTDOWN);
    assert_eq!(
        container_states(&killed),
        [("a", Killed, NODE_SHUTDOWN), ("b", Killed, NODE_SHUTDOWN)]
    );
    agent.leave().await;
}
