use super::fake::{Agent, FakeHost, exited, within};
use super::*;
use crate::ledger::{Change, Contents, Ledger, UNHEALTHY};
use crate::samples::{assignment, image};
use bramble_core::converge::ObservedState;
use bramble_core::model::{Assignment, TaskId, TaskState, Time};
use bramble_core::model::{HealthCheck, HealthCheckKind, TaskStatus};
use bramble_protocol::executor::ExitRecord;
use bramble_protocol::message::AssignmentSet;
use std::sync::Arc;

#[tokio::test]
async fn a_task_is_cleaned_up_after_its_exit_is_persisted() {
    let directory = tempfile::tempdir().unwrap();
    let host = Arc::default();
    let mut agent = Agent::start(directory.path(), &host, "boot").await;
    agent.assign(vec![assignment("a", true)]).await;
    let running = agent.until_state("a", TaskState::Running).await;
    assert_eq!(running.ip.as_deref(), Some("172.30.0.2"));
    host.exit("a", ContainerExit::Exited(exited(3, false)));
    let failed = agent.until_state("a", TaskState::Failed).await;
    assert_eq!(failed.message, "Command exited with status 3");
    assert_eq!(failed.exit_code, Some(3));
    assert!(failed.sequence > running.sequence);
    agent.until_logged("clean a").await;
    assert_eq!(host.log(), ["create a", "start a", "release a", "clean a"]);
    assert_eq!(agent.handle.task_states.state_of(&TaskId::new("a")), Some(ObservedState::Exited));

    // The same set again changes nothing; when the cluster removes the task, the agent forgets it.
    agent.assign(vec![assignment("a", true)]).await;
    agent.assign(vec![]).await;
    assert_eq!(host.log().len(), 4);
    assert_eq!(agent.handle.task_states.state_of(&TaskId::new("a")), None);
    agent.leave().await;
    let (_ledger, contents) =
        Ledger::open(directory.path(), &directory.path().join("run")).unwrap();
    assert_eq!(contents, Contents { generation: 3, ..Contents::default() });
}

#[tokio::test]
async fn a_stop_uses_the_grace_period_and_is_reported_as_killed() {
    let directory = tempfile::tempdir().unwrap();
    let host = Arc::default();
    let mut agent = Agent::start(directory.path(), &host, "boot").await;
    agent.assign(vec![assignment("a", true)]).await;
    agent.until_state("a", TaskState::Running).await;
    agent.assign(vec![assignment("a", false)]).await;
    let killed = agent.until_state("a", TaskState::Killed).await;
    assert_eq!(killed.message, "Command terminated with signal Terminated");
    assert!(host.log().contains(&"stop(3000) a".to_string()));
    // A task that never ran is reported too, so that the cluster can remove it.
    agent.assign(vec![assignment("b", false)]).await;
    agent.until_state("b", TaskState::Killed).await;
    assert!(!host.log().contains(&"create b".to_string()));
    agent.leave().await;
}

#[tokio::test]
async fn a_fetch_is_reported_and_can_be_cancelled() {
    let directory = tempfile::tempdir().unwrap();
    let host: Arc<FakeHost> = Arc::default();
    host.with(|state| state.hold_fetch = true);
    let mut agent = Agent::start(directory.path(), &host, "boot").await;
    let mut task = assignment("a", true);
    task.spec.image = Some(image("nginx"));
    agent.assign(vec![task.clone()]).await;
    let staging = agent.until_state("a", TaskState::Staging).await;
    assert_eq!(staging.message, "pulling nginx");
    agent.assign(vec![Assignment { run: false, ..task }]).await;
    agent.until_state("a", TaskState::Killed).await;
    assert!(!host.log().contains(&"create a".to_string()));
    agent.leave().await;
}

#[tokio::test]
async fn slow_pulls_do_not_block_command_tasks() {
    let directory = tempfile::tempdir().unwrap();
    let host: Arc<FakeHost> = Arc::default();
    host.with(|state| state.hold_images = true);
    let mut agent = Agent::start(directory.path(), &host, "boot").await;
    let mut tasks: Vec<Assignment> = (0..20).map(|n| assignment(&format!("i{n}"), true)).collect();
    for task in &mut tasks {
        task.spec.image = Some(image("nginx"));
    }
    agent.assign(tasks.clone()).await;
    agent.until_state("i0", TaskState::Staging).await;
    tasks.push(assignment("command", true));
    agent.assign(tasks).await;
    agent.until_state("command", TaskState::Running).await;
    agent.leave().await;
}

#[tokio::test]
async fn a_rejected_task_reports_the_reason() {
    let directory = tempfile::tempdir().unwrap();
    let host: Arc<FakeHost> = Arc::default();
    host.with(|state| state.refuse = Some(TerminalStatus::error("privileged is not allowed here")));
    let mut agent = Agent::start(directory.path(), &host, "boot").await;
    agent.assign(vec![assignment("a", true)]).await;
    let status = agent.until_state("a", TaskState::Error).await;
    assert_eq!(status.message, "privileged is not allowed here");
    agent.leave().await;
}

#[tokio::test]
async fn starts_are_bounded_and_all_happen() {
    let directory = tempfile::tempdir().unwrap();
    let host: Arc<FakeHost> = Arc::default();
    host.with(|state| state.hold_create = true);
    let mut agent = Agent::start(directory.path(), &host, "boot").await;
    let ids: Vec<String> = (0..40).map(|n| format!("t{n:02}")).collect();
    agent.assign(ids.iter().map(|id| assignment(id, true)).collect()).await;
    within(host.until(|state| state.creating == 8)).await;
    host.with(|state| state.hold_create = false);
    let all = |waiting: &[TaskStatus]| {
        waiting.iter().filter(|s| s.state == TaskState::Running).count() == ids.len()
    };
    agent.until(all).await;
    assert_eq!(host.with(|state| state.creating_max), 8);
    agent.leave().await;
}

#[tokio::test]
async fn statuses_survive_restarts_until_acknowledged() {
    let directory = tempfile::tempdir().unwrap();
    let host = Arc::default();
    let mut agent = Agent::start(directory.path(), &host, "boot").await;
    agent.assign(vec![assignment("a", true)]).await;
    agent.until_state("a", TaskState::Running).await;
    host.exit("a", ContainerExit::Exited(exited(0, false)));
    let finished = agent.until_state("a", TaskState::Finished).await;
    let before = agent.waiting();
    agent.until_logged("clean a").await;
    agent.leave().await;

    let agent = Agent::start(directory.path(), &host, "boot").await;
    assert_eq!(agent.waiting(), before);
    let running = before.iter().find(|s| s.state == TaskState::Running).unwrap();
    agent.handle.acknowledge(vec![key_of(running)]).await;
    agent.handle.acknowledge(vec![key_of(running)]).await;
    agent.settle().await;
    assert_eq!(agent.waiting(), std::slice::from_ref(&finished));
    agent.leave().await;

    let agent = Agent::start(directory.path(), &host, "boot").await;
    assert_eq!(agent.waiting(), [finished]);
    assert_eq!(host.log().iter().filter(|line| *line == "create a").count(), 1);
    agent.leave().await;
}

#[tokio::test]
async fn a_container_that_outlives_its_task_does_not_erase_the_terminal_status() {
    let directory = tempfile::tempdir().unwrap();
    let host: Arc<FakeHost> = Arc::default();
    let mut agent = Agent::start(directory.path(), &host, "boot").await;
    agent.assign(vec![assignment("a", true)]).await;
    agent.until_state("a", TaskState::Running).await;
    agent.leave().await;
    let agent = Agent::start(directory.path(), &host, "boot").await;
    let killed = agent.until_state("a", TaskState::Killed).await;
    agent.leave().await;
    host.with(|state| {
        state.log.clear();
        state.found = vec![(TaskId::new("a"), "running")];
    });

    let agent = Agent::start(directory.path(), &host, "boot").await;
    agent.until_logged("clean a").await;
    agent.settle().await;
    assert_eq!(agent.waiting().last(), Some(&killed));
    assert_eq!(host.log(), ["stop(0) a", "release a", "clean a"]);
    agent.leave().await;
}

#[tokio::test]
async fn a_restart_adopts_reports_and_discards() {
    let directory = tempfile::tempdir().unwrap();
    let host: Arc<FakeHost> = Arc::default();
    let mut agent = Agent::start(directory.path(), &host, "boot").await;
    let ids = ["lives", "ended", "died", "vanished"];
    agent.assign(ids.map(|id| assignment(id, true)).to_vec()).await;
    for id in ids {
        let running = agent.until_state(id, TaskState::Running).await;
        agent.handle.acknowledge(vec![key_of(&running)]).await;
    }
    agent.settle().await;
    agent.leave().await;
    host.with(|state| {
        state.log.clear();
        state.found = [("lives", "running"), ("ended", "exited"), ("died", "dead")]
            .map(|(id, kind)| (TaskId::new(id), kind))
            .to_vec();
        state.found.push((TaskId::new("stranger"), "running"));
    });

    let agent = Agent::start(directory.path(), &host, "boot").await;
    let status = agent.until_state("ended", TaskState::Failed).await;
    assert_eq!(status.message, "Command exited with status 1");
    assert_eq!(agent.until_state("died", TaskState::Failed).await.message, "executor died");
    assert_eq!(agent.until_state("vanished", TaskState::Killed).await.message, "the node rebooted");
    assert_eq!(
        agent.handle.task_states.state_of(&TaskId::new("lives")),
        Some(ObservedState::Running)
    );
    agent.until_logged("clean stranger").await;
    let log = host.log();
    assert!(!log.iter().any(|line| line.starts_with("create")), "{log:?}");
    // Limits are reapplied, because the container may have missed the latest ones.
    let done: Vec<&String> = log.iter().filter(|line| line.ends_with("lives")).collect();
    assert_eq!(done, ["resize(1048576) lives"], "{log:?}");
    assert!(log.contains(&"stop(0) stranger".to_string()));
    assert!(
        agent.waiting().iter().all(|s| s.task_id.as_str() != "lives"),
        "nothing new is reported"
    );
    // The adopted task is still watched.
    host.exit("lives", ContainerExit::Exited(exited(0, false)));
    agent.until_state("lives", TaskState::Finished).await;
    agent.leave().await;
}

#[tokio::test]
async fn adopting_many_created_containers_leaves_room_for_starts() {
    let directory = tempfile::tempdir().unwrap();
    let host: Arc<FakeHost> = Arc::default();
    host.with(|state| state.hold_fetch = true);
    let mut agent = Agent::start(directory.path(), &host, "boot").await;
    let ids: Vec<String> = (0..=concurrency::STARTS_MAX).map(|n| format!("made{n}")).collect();
    let mut tasks: Vec<Assignment> = ids.iter().map(|id| assignment(id, true)).collect();
    agent.assign(tasks.clone()).await;
    agent.leave().await;
    host.with(|state| {
        state.hold_fetch = false;
        state.found = ids.iter().map(|id| (TaskId::new(id.as_str()), "created")).collect();
    });

    let mut agent = Agent::start(directory.path(), &host, "boot").await;
    tasks.push(assignment("fresh", true));
    agent.assign(tasks).await;
    for id in ids.iter().map(String::as_str).chain(["fresh"]) {
        agent.until_state(id, TaskState::Running).await;
    }
    assert_eq!(host.log().iter().filter(|line| line.starts_with("create")).count(), 1);
    agent.leave().await;
}

#[tokio::test]
async fn a_reboot_is_reported_as_killed_and_pending_tasks_start() {
    let directory = tempfile::tempdir().unwrap();
    let host: Arc<FakeHost> = Arc::default();
    let mut agent = Agent::start(directory.path(), &host, "first boot").await;
    agent.assign(vec![assignment("ran", true)]).await;
    agent.until_state("ran", TaskState::Running).await;
    host.with(|state| state.hold_fetch = true);
    agent.assign(vec![assignment("ran", true), assignment("waited", true)]).await;
    agent.leave().await;

    host.with(|state| state.hold_fetch = false);
    let agent = Agent::start(directory.path(), &host, "second boot").await;
    let killed = agent.until_state("ran", TaskState::Killed).await;
    assert_eq!(killed.message, "the node rebooted");
    agent.until_state("waited", TaskState::Running).await;
    agent.leave().await;
}

#[tokio::test]
async fn shutdown_stops_everything_starts_nothing_and_keeps_the_assignments() {
    let directory = tempfile::tempdir().unwrap();
    let host: Arc<FakeHost> = Arc::default();
    let mut agent = Agent::start(directory.path(), &host, "boot").await;
    agent.assign(vec![assignment("a", true), assignment("b", true)]).await;
    agent.until_state("a", TaskState::Running).await;
    agent.until_state("b", TaskState::Running).await;
    within(agent.handle.stop_all()).await.unwrap();
    for id in ["a", "b"] {
        let killed = agent.until_state(id, TaskState::Killed).await;
        assert_eq!(killed.message, crate::ledger::NODE_SHUTDOWN);
        assert!(host.log().contains(&format!("clean {id}")));
    }
    let assignments = vec![assignment("a", true), assignment("b", true), assignment("c", true)];
    agent.assign(assignments).await;
    assert_eq!(
        agent.handle.task_states.state_of(&TaskId::new("c")),
        None,
        "nothing starts during shutdown"
    );
    agent.leave().await;

    let agent = Agent::start(directory.path(), &host, "boot").await;
    agent.until_state("c", TaskState::Running).await;
    assert_eq!(agent.handle.task_states.state_of(&TaskId::new("a")), Some(ObservedState::Exited));
    agent.leave().await;
}

#[tokio::test]
async fn an_unhealthy_task_is_stopped_with_the_reason() {
    let directory = tempfile::tempdir().unwrap();
    let host = Arc::default();
    let mut agent = Agent::start(directory.path(), &host, "boot").await;
    let mut task = assignment("a", true);
    task.spec.health_checks = vec![HealthCheck {
        command: Some("false".into()),
        interval_ms: 1,
        max_consecutive_failures: 1,
        ..crate::samples::check(HealthCheckKind::Command)
    }];
    agent.assign(vec![task]).await;
    let killed = agent.until_state("a", TaskState::Killed).await;
    assert_eq!((killed.message.as_str(), killed.healthy), (UNHEALTHY, Some(false)));
    agent.leave().await;
}

#[tokio::test]
async fn a_healthy_task_is_reported_once() {
    let directory = tempfile::tempdir().unwrap();
    let host = Arc::default();
    let mut agent = Agent::start(directory.path(), &host, "boot").await;
    let mut task = assignment("a", true);
    task.spec.health_checks = vec![HealthCheck {
        command: Some("true".into()),
        interval_ms: 1,
        ..crate::samples::check(HealthCheckKind::Command)
    }];
    agent.assign(vec![task]).await;
    let healthy = |waiting: &[TaskStatus]| waiting.iter().any(|s| s.healthy == Some(true));
    let waiting = agent.until(healthy).await;
    assert_eq!(waiting.len(), 1, "the earlier Running status is superseded");
    assert_eq!(waiting[0].state, TaskState::Running);
    assert!(waiting[0].ip.is_some());
    agent.leave().await;
}

#[tokio::test]
async fn a_generation_gap_requires_a_resync() {
    let directory = tempfile::tempdir().unwrap();
    let agent = Agent::start(directory.path(), &Arc::default(), "boot").await;
    let set = AssignmentSet {
        generation: 9,
        base: Some(8),
        put: vec![assignment("a", true)],
        ..AssignmentSet::default()
    };
    assert_eq!(agent.handle.apply_assignments(set).await.unwrap(), ApplyOutcome::Gap);
    assert_eq!(agent.handle.allocated.borrow().generation, 0);
    agent.leave().await;
}

/// Task `a` with the size of a later version of its app.
fn resized(bytes: u64) -> Assignment {
    let mut task = assignment("a", true);
    task.app_version = Time(2);
    task.spec.mem_limit_bytes = Some(bytes);
    task
}

fn size_of(status: &TaskStatus) -> Option<(u64, Option<&str>)> {
    let size = status.size.as_ref()?;
    Some((size.version.0, size.refused.as_deref()))
}

#[tokio::test]
async fn a_running_task_is_resized_and_reports_it() {
    let directory = tempfile::tempdir().unwrap();
    let host: Arc<FakeHost> = Arc::default();
    let mut agent = Agent::start(directory.path(), &host, "boot").await;
    agent.assign(vec![assignment("a", true)]).await;
    let running = agent.until_state("a", TaskState::Running).await;
    assert_eq!(size_of(&running), Some((1, None)));
    agent.assign(vec![resized(5 << 20)]).await;
    let statuses = agent.until(|all| all.iter().any(|s| size_of(s) == Some((2, None)))).await;
    assert_eq!(statuses.len(), 1, "the earlier status is superseded: {statuses:?}");
    assert_eq!(host.log(), ["create a", "start a", "resize(5242880) a"]);
    // The OOM message names the current limit.
    host.exit("a", ContainerExit::Exited(ExitRecord { oom: true, ..exited(137, false) }));
    let failed = agent.until_state("a", TaskState::Failed).await;
    assert_eq!(failed.message, "Memory limit exceeded: Requested: 5MB");
    agent.leave().await;
}

#[tokio::test]
async fn a_failed_resize_is_reported_and_keeps_the_old_size() {
    let directory = tempfile::tempdir().unwrap();
    let host: Arc<FakeHost> = Arc::default();
    host.with(|state| state.refuse_resize = Some(TerminalStatus::failed("in use")));
    let mut agent = Agent::start(directory.path(), &host, "boot").await;
    agent.assign(vec![assignment("a", true)]).await;
    agent.until_state("a", TaskState::Running).await;
    agent.assign(vec![resized(1 << 10)]).await;
    agent.until(|all| all.iter().any(|s| size_of(s) == Some((2, Some("in use"))))).await;
    host.exit("a", ContainerExit::Exited(ExitRecord { oom: true, ..exited(137, false) }));
    let failed = agent.until_state("a", TaskState::Failed).await;
    assert_eq!(failed.message, "Memory limit exceeded: Requested: 1MB");
    agent.leave().await;
}

/// The agent exits after writing the new size to the ledger but before updating the cgroup. The
/// next agent applies it.
#[tokio::test]
async fn a_persisted_resize_is_applied_after_a_restart() {
    let directory = tempfile::tempdir().unwrap();
    let host: Arc<FakeHost> = Arc::default();
    let mut agent = Agent::start(directory.path(), &host, "boot").await;
    agent.assign(vec![assignment("a", true)]).await;
    agent.until_state("a", TaskState::Running).await;
    agent.leave().await;
    let (ledger, _) = Ledger::open(directory.path(), &directory.path().join("run")).unwrap();
    ledger.write(vec![Change::PutAssignment(Arc::new(resized(5 << 20)))]).await.unwrap();
    drop(ledger);
    host.with(|state| {
        state.log.clear();
        state.found = vec![(TaskId::new("a"), "running")];
    });
    let agent = Agent::start(directory.path(), &host, "boot").await;
    agent.until(|all| all.iter().any(|s| size_of(s) == Some((2, None)))).await;
    assert_eq!(host.log(), ["resize(5242880) a"]);
    agent.leave().await;
}
