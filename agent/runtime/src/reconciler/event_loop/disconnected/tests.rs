//! Agent behavior while disconnected from the masters. To show that a task is not restarted, a test
//! waits until another task has been restarted.

use super::*;
use crate::clock::uptime_ms;
use crate::ledger::UNHEALTHY;
use crate::reconciler::ContainerExit;
use crate::reconciler::fake::{Agent, FakeHost, exited, within};
use crate::reconciler::key_of;
use crate::reconciler::terminal_status::LEASE_EXPIRED;
use crate::samples::{assignment, check, image};
use bramble_core::model::{HealthCheck, HealthCheckKind, TaskImage, TaskState, TaskStatus};
use bramble_protocol::executor::ExitRecord;

fn count(host: &FakeHost, line: &str) -> usize {
    host.log().iter().filter(|l| *l == line).count()
}

fn crash(host: &FakeHost, id: &str) {
    host.exit(id, ContainerExit::Exited(exited(3, false)));
}

/// Waits until the task is running with the given restart count.
async fn restarted(agent: &Agent, id: &str, times: u32) -> TaskStatus {
    let is_match = |s: &TaskStatus| {
        s.task_id.as_str() == id && s.state == TaskState::Running && s.restarts == times
    };
    let all = agent.until(|all| all.iter().any(is_match)).await;
    let statuses: Vec<TaskStatus> =
        all.into_iter().filter(|status| status.task_id.as_str() == id).collect();
    assert_eq!(statuses.len(), 1, "the terminal status must be withdrawn: {statuses:?}");
    statuses.into_iter().next().unwrap()
}

/// Crashes a task and waits for its restart. Any other restart that was due has happened by then.
async fn wait_out_restart_delay(agent: &Agent, host: &FakeHost, id: &str) {
    crash(host, id);
    restarted(agent, id, 1).await;
}

#[tokio::test]
async fn a_task_that_exits_while_disconnected_restarts_under_its_id() {
    let directory = tempfile::tempdir().unwrap();
    let host = Arc::default();
    let mut agent = Agent::start(directory.path(), &host, "boot").await;
    agent.assign(vec![assignment("a", true)]).await;
    let before = agent.until_state("a", TaskState::Running).await;
    agent.handle.acknowledge(vec![key_of(&before)]).await;
    agent.handle.set_connected(false).await;
    crash(&host, "a");
    let status = restarted(&agent, "a", 1).await;
    assert!(status.sequence > before.sequence);
    assert!(status.message.contains("Command exited with status 3"), "{}", status.message);
    // A task is restarted regardless of its exit status, even 0.
    host.exit("a", ContainerExit::Exited(exited(0, false)));
    restarted(&agent, "a", 2).await;
    assert_eq!(count(&host, "create a"), 3);
    assert_eq!(count(&host, "clean a"), 2);
    // A master returns and assigns the same task: the container keeps running.
    agent.handle.set_connected(true).await;
    agent.assign(vec![assignment("a", true)]).await;
    agent.settle().await;
    assert_eq!(agent.handle.task_states.state_of(&TaskId::new("a")), Some(ObservedState::Running));
    assert_eq!(count(&host, "create a"), 3);
    agent.leave().await;
}

#[tokio::test]
async fn acknowledged_exits_and_ordered_stops_are_not_restarted() {
    let directory = tempfile::tempdir().unwrap();
    let host = Arc::default();
    let mut agent = Agent::start(directory.path(), &host, "boot").await;
    let ids = ["heard", "unheard", "unwanted", "other"];
    agent.assign(ids.map(|id| assignment(id, true)).to_vec()).await;
    for id in ids {
        agent.until_state(id, TaskState::Running).await;
    }
    crash(&host, "heard");
    let status = agent.until_state("heard", TaskState::Failed).await;
    agent.handle.acknowledge(vec![key_of(&status)]).await;
    crash(&host, "unheard");
    let unacknowledged = agent.until_state("unheard", TaskState::Failed).await;
    let assignment_for = |id| assignment(id, id != "unwanted");
    agent.assign(ids.map(assignment_for).to_vec()).await;
    agent.until_state("unwanted", TaskState::Killed).await;
    agent.handle.set_connected(false).await;
    // No master acknowledged this task's exit, so none will replace it.
    let after_restart = restarted(&agent, "unheard", 1).await;
    assert!(after_restart.sequence > unacknowledged.sequence);
    wait_out_restart_delay(&agent, &host, "other").await;
    assert_eq!(count(&host, "create heard"), 1);
    assert_eq!(count(&host, "create unwanted"), 1);
    agent.leave().await;
}

#[tokio::test]
async fn an_unhealthy_task_is_restarted_while_disconnected() {
    let directory = tempfile::tempdir().unwrap();
    let host = Arc::default();
    let mut agent = Agent::start(directory.path(), &host, "boot").await;
    let mut task = assignment("a", true);
    task.spec.health_checks = vec![HealthCheck {
        command: Some("false".into()),
        interval_ms: 1,
        max_consecutive_failures: 1,
        ..check(HealthCheckKind::Command)
    }];
    agent.handle.set_connected(false).await;
    agent.assign(vec![task]).await;
    let killed = agent.until_state("a", TaskState::Killed).await;
    assert_eq!(killed.message, UNHEALTHY);
    within(host.until(|state| state.log.iter().filter(|line| *line == "create a").count() >= 2))
        .await;
    agent.leave().await;
}

#[tokio::test]
async fn after_a_disconnected_reboot_tasks_start_from_local_images() {
    let directory = tempfile::tempdir().unwrap();
    let host: Arc<FakeHost> = Arc::default();
    let mut agent = Agent::start(directory.path(), &host, "first boot").await;
    let mut task = assignment("a", true);
    task.spec.image = Some(TaskImage { force_pull: true, ..image("nginx") });
    agent.assign(vec![task.clone(), assignment("told", true)]).await;
    let running = agent.until_state("a", TaskState::Running).await;
    agent.handle.acknowledge(vec![key_of(&running)]).await;
    crash(&host, "told");
    let status = agent.until_state("told", TaskState::Failed).await;
    agent.handle.acknowledge(vec![key_of(&status)]).await;
    agent.settle().await;
    agent.leave().await;

    host.with(|state| state.log.clear());
    let agent = Agent::start_disconnected(directory.path(), &host, "second boot").await;
    let after_restart = restarted(&agent, "a", 1).await;
    assert!(after_restart.message.contains("the node rebooted"), "{}", after_restart.message);
    assert_eq!((count(&host, "create a"), count(&host, "create told")), (1, 0));
    let offline = super::without_downloads(Arc::new(task));
    assert!(!offline.spec.image.as_ref().unwrap().force_pull);
    // The same after another boot without a session.
    agent.leave().await;
    let agent = Agent::start_disconnected(directory.path(), &host, "third boot").await;
    restarted(&agent, "a", 2).await;
    agent.leave().await;
}

#[tokio::test]
async fn after_a_connected_reboot_the_cluster_replaces_tasks() {
    let directory = tempfile::tempdir().unwrap();
    let host: Arc<FakeHost> = Arc::default();
    let mut agent = Agent::start(directory.path(), &host, "first boot").await;
    agent.assign(vec![assignment("a", true), assignment("b", true)]).await;
    agent.until_state("a", TaskState::Running).await;
    agent.until_state("b", TaskState::Running).await;
    agent.leave().await;
    let agent = Agent::start(directory.path(), &host, "second boot").await;
    let killed = agent.until_state("a", TaskState::Killed).await;
    agent.handle.acknowledge(vec![key_of(&killed)]).await;
    agent.handle.set_connected(false).await;
    // The exit of `b` was not acknowledged.
    restarted(&agent, "b", 1).await;
    assert_eq!(count(&host, "create a"), 1);
    agent.leave().await;
}

#[tokio::test]
async fn tasks_stopped_by_a_shutdown_are_not_restarted() {
    let directory = tempfile::tempdir().unwrap();
    let host: Arc<FakeHost> = Arc::default();
    let mut agent = Agent::start(directory.path(), &host, "boot").await;
    agent.assign(vec![assignment("a", true)]).await;
    agent.until_state("a", TaskState::Running).await;
    agent.handle.set_connected(false).await;
    within(agent.handle.stop_all()).await.unwrap();
    agent.leave().await;
    let mut agent = Agent::start_disconnected(directory.path(), &host, "boot").await;
    agent.assign(vec![assignment("a", true), assignment("b", true)]).await;
    agent.until_state("b", TaskState::Running).await;
    wait_out_restart_delay(&agent, &host, "b").await;
    assert_eq!(count(&host, "create a"), 1);
    agent.until_state("a", TaskState::Killed).await;
    agent.leave().await;
}

#[tokio::test]
async fn an_app_can_be_stopped_on_disconnect() {
    let directory = tempfile::tempdir().unwrap();
    let host: Arc<FakeHost> = Arc::default();
    let mut agent = Agent::start(directory.path(), &host, "boot").await;
    let mut task = assignment("a", true);
    task.spec.disconnect.stop_after_ms = Some(1);
    agent.assign(vec![task.clone(), assignment("b", true)]).await;
    agent.until_state("a", TaskState::Running).await;
    agent.until_state("b", TaskState::Running).await;
    assert_eq!(count(&host, "stop(3000) a"), 0);
    agent.handle.set_connected(false).await;
    let killed = agent.until_state("a", TaskState::Killed).await;
    assert_eq!(killed.message, crate::ledger::DISCONNECTED);
    assert_eq!(count(&host, "stop(3000) a"), 1);
    wait_out_restart_delay(&agent, &host, "b").await;
    assert_eq!(count(&host, "create a"), 1);
    // After reconnecting, the agent reports the exit and the cluster replaces the task.
    agent.handle.set_connected(true).await;
    agent.settle().await;
    assert_eq!(agent.until_state("a", TaskState::Killed).await, killed);
    agent.leave().await;
}

#[tokio::test]
async fn a_leased_task_runs_only_with_a_valid_lease() {
    let directory = tempfile::tempdir().unwrap();
    let host: Arc<FakeHost> = Arc::default();
    let mut agent = Agent::start(directory.path(), &host, "boot").await;
    let mut task = assignment("a", true);
    task.spec.disconnect.leased = true;
    assert!(!agent.handle.allocated.borrow().leased);
    agent.assign(vec![task.clone(), assignment("b", true)]).await;
    assert!(agent.handle.allocated.borrow().leased);
    agent.until_state("b", TaskState::Running).await;
    // A lease that is about to expire does not count.
    agent.handle.renew(uptime_ms() + 1);
    agent.settle().await;
    assert_eq!(count(&host, "create a"), 0);
    let until = uptime_ms() + 3_600_000;
    agent.handle.renew(until);
    agent.until_state("a", TaskState::Running).await;
    let leased = |until: u64| {
        let host = Arc::clone(&host);
        async move {
            let id = TaskId::new("a");
            within(host.until(|state| state.leases.get(&id) == Some(&until))).await;
        }
    };
    leased(until).await;
    agent.handle.renew(until + 5);
    agent.handle.renew(until);
    leased(until + 5).await;
    assert!(!host.with(|state| state.leases.contains_key(&TaskId::new("b"))));

    agent.handle.set_connected(false).await;
    let lease_expired = ExitRecord { lease_over: true, ..exited(143, true) };
    host.exit("a", ContainerExit::Exited(lease_expired));
    let killed = agent.until_state("a", TaskState::Killed).await;
    assert_eq!(killed.message, LEASE_EXPIRED);
    wait_out_restart_delay(&agent, &host, "b").await;
    assert_eq!(count(&host, "create a"), 1, "not started again, even under a lease");
    agent.leave().await;

    // After a reboot, such tasks are not started without a lease either.
    let mut agent = Agent::start_disconnected(directory.path(), &host, "next boot").await;
    let mut fresh = task.clone();
    fresh.task_id = TaskId::new("fresh");
    agent.assign(vec![task, fresh.clone(), assignment("b", true)]).await;
    restarted(&agent, "b", 2).await;
    assert_eq!((count(&host, "create a"), count(&host, "create fresh")), (1, 0));
    agent.assign(vec![Assignment { run: false, ..fresh }]).await;
    agent.until_state("fresh", TaskState::Killed).await;
    agent.leave().await;
}

fn stateful(id: &str) -> Assignment {
    let mut task = assignment(id, true);
    let id = bramble_core::model::VolumeId::new("db#data#1");
    let volume =
        bramble_core::model::LocalVolume { id, container_path: "data".into(), size_bytes: 1 };
    task.spec.local_volumes = vec![volume];
    (task.spec.disconnect.leased, task.spec.disconnect.irreplaceable) = (true, true);
    task
}

#[tokio::test]
async fn a_successor_starts_only_after_the_task_on_its_volume_has_exited() {
    let directory = tempfile::tempdir().unwrap();
    let host: Arc<FakeHost> = Arc::default();
    let mut agent = Agent::start(directory.path(), &host, "boot").await;
    agent.assign(vec![stateful("db.1")]).await;
    agent.until_state("db.1", TaskState::Running).await;
    assert!(!agent.handle.allocated.borrow().leased);
    agent.assign(vec![stateful("db.2")]).await;
    agent.until_state("db.2", TaskState::Running).await;
    let at = |line: &str| host.log().iter().position(|logged| logged == line).unwrap();
    assert!(at("release db.1") < at("create db.2"), "{:?}", host.log());
}

#[tokio::test]
async fn a_task_that_was_started_under_a_lease_keeps_it() {
    let directory = tempfile::tempdir().unwrap();
    let mut agent = Agent::start(directory.path(), &Arc::default(), "boot").await;
    let mut legacy_task = stateful("db.1");
    legacy_task.spec.disconnect.irreplaceable = false;
    agent.assign(vec![legacy_task]).await;
    agent.assign(vec![stateful("db.1")]).await;
    assert!(agent.handle.allocated.borrow().leased);
}

#[tokio::test]
async fn a_fenced_run_keeps_its_lease_under_an_older_leader() {
    let directory = tempfile::tempdir().unwrap();
    let mut agent = Agent::start(directory.path(), &Arc::default(), "boot").await;
    let mut run = assignment("run", true);
    run.spec.disconnect.fenced = true;
    agent.assign(vec![run]).await;
    agent.assign(vec![assignment("run", true)]).await;
    assert!(agent.handle.allocated.borrow().leased);
}
