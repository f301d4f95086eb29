//! Tests of jobs: scheduling, run outcomes and dependencies.

use crate::harness::{TestCluster, agent, app};
use bramble_core::command::{Command, Rejection, RunReport};
use bramble_core::jobs;
use bramble_core::model::*;
use bramble_core::taskenv;
use proptest::prelude::*;
use std::collections::BTreeSet;

const HOUR: u64 = 3_600_000;

fn name(text: &str) -> JobName {
    JobName::new(text)
}

fn parents(names: &[&str]) -> Trigger {
    Trigger::Parents(names.iter().copied().map(JobName::new).collect())
}

/// Returns a job that runs every hour.
fn hourly(job: &str) -> Job {
    let schedule = jobs::parse("R/1970-01-01T01:00:00Z/PT1H", "", Time(0)).expect("a schedule");
    Job::new(name(job), Trigger::Schedule(schedule), app("/x", 1))
}

fn new_cluster() -> TestCluster {
    let mut cluster = TestCluster::with(vec![agent("n1", 4000, 4000), agent("n2", 4000, 4000)]);
    cluster.clock = 10 * HOUR;
    cluster
}

fn put(cluster: &mut TestCluster, job: Job) -> Result<(), Rejection> {
    put_with_repeats(cluster, job, None)
}

fn put_with_repeats(
    cluster: &mut TestCluster,
    job: Job,
    remaining: Option<u32>,
) -> Result<(), Rejection> {
    let next = match &job.trigger {
        Trigger::Schedule(schedule) => schedule.next_after(Time(cluster.clock)),
        _ => None,
    };
    let counts = RunCounts::default();
    cluster.apply(Command::PutJob { job: Box::new(job), next, left: remaining, counts })?;
    Ok(())
}

fn due(state: &State, clock: u64) -> jobs::JobPass {
    jobs::due(state, Time(clock), Time(clock))
}

/// Runs the leader's job loop until it is idle, and returns the number of passes that proposed
/// commands.
fn run_job_loop(cluster: &mut TestCluster) -> usize {
    let mut rounds = 0;
    loop {
        let pass = due(&cluster.state, cluster.clock);
        if pass.commands.is_empty() {
            return rounds;
        }
        rounds += 1;
        assert!(rounds < 100_000, "the job loop does not converge");
        pass.commands.into_iter().for_each(|command| drop(cluster.must(command)));
    }
}

fn terminate_all(cluster: &mut TestCluster, state: TaskState) {
    cluster.place();
    let ids: Vec<InstanceId> = cluster.state.instances.keys().cloned().collect();
    for id in ids {
        if cluster.state.instances[&id].task.is_some() {
            cluster.report(&id, TaskState::Running, None);
            cluster.report(&id, state, None);
        }
    }
}

fn counts(cluster: &TestCluster, job: &str) -> RunCounts {
    cluster.state.jobs[&name(job)].counts
}

fn outcomes(cluster: &TestCluster, job: &str) -> Vec<Outcome> {
    cluster.state.jobs[&name(job)].runs.iter().map(|run| run.outcome).collect()
}

fn active(cluster: &TestCluster, job: &str) -> usize {
    cluster.state.runs_of(&name(job)).len()
}

#[test]
fn a_due_time_starts_one_run_even_with_two_leaders() {
    let mut cluster = new_cluster();
    put(&mut cluster, hourly("a")).expect("job is created");
    assert_eq!((run_job_loop(&mut cluster), active(&cluster, "a")), (0, 0));
    cluster.clock += HOUR;
    // Two leaders see the same state, and the second one's commands arrive too late.
    let pass = due(&cluster.state, cluster.clock);
    for command in pass.commands.iter().chain(&pass.commands) {
        cluster.must(command.clone());
    }
    assert_eq!(active(&cluster, "a"), 1);
    terminate_all(&mut cluster, TaskState::Finished);
    assert_eq!((counts(&cluster, "a").successes, active(&cluster, "a")), (1, 0));
    let run = &cluster.state.jobs[&name("a")].runs[0];
    assert_eq!((run.due, run.tries, run.cause), (Time(11 * HOUR), 1, Cause::Schedule));
    assert_eq!(due(&cluster.state, cluster.clock).next, Some(Time(12 * HOUR)));
    assert!(cluster.state.instances.is_empty(), "the run leaves no instance");
}

#[test]
fn missed_runs_follow_the_missed_run_policy() {
    let jump = 100;
    for (missed, runs, skipped) in [
        (MissedRunPolicy::Skip, 0, 1),
        (MissedRunPolicy::Once, 1, 0),
        (MissedRunPolicy::All, jump, 0),
    ] {
        let mut cluster = new_cluster();
        put(&mut cluster, Job { missed, ..hourly("a") }).expect("job is created");
        // Ten minutes after the last due time.
        cluster.clock += jump * HOUR + 10 * 60_000;
        let mut started = 0;
        while run_job_loop(&mut cluster) > 0 {
            assert_eq!(active(&cluster, "a"), usize::from(missed != MissedRunPolicy::Skip));
            started += active(&cluster, "a") as u64;
            terminate_all(&mut cluster, TaskState::Finished);
        }
        assert_eq!((started, counts(&cluster, "a").skipped), (runs, skipped), "{missed:?}");
        let next = Some(Time((10 + jump + 1) * HOUR));
        assert_eq!(due(&cluster.state, cluster.clock).next, next, "{missed:?}");
    }
}

#[test]
fn a_slightly_late_start_is_not_skipped() {
    let mut cluster = new_cluster();
    put(&mut cluster, Job { missed: MissedRunPolicy::Skip, ..hourly("a") })
        .expect("job is created");
    cluster.clock += 3 * HOUR + 30_000;
    run_job_loop(&mut cluster);
    assert_eq!(cluster.state.runs_of(&name("a")).len(), 1);
    let run = cluster.state.runs_of(&name("a"))[0].owner.run().expect("it is a run").clone();
    assert_eq!(run.due, Time(13 * HOUR));
}

#[test]
fn repeats_are_counted_at_their_start_and_by_the_schedule_only() {
    let mut cluster = new_cluster();
    put_with_repeats(&mut cluster, hourly("a"), Some(2)).expect("job is created");
    cluster.must(Command::RunJob { name: name("a"), app: None });
    terminate_all(&mut cluster, TaskState::Finished);
    for remaining in [1, 0] {
        assert!(!cluster.state.jobs[&name("a")].job.disabled);
        cluster.clock += HOUR;
        run_job_loop(&mut cluster);
        assert_eq!(cluster.state.jobs[&name("a")].left, Some(remaining));
        terminate_all(&mut cluster, TaskState::Finished);
    }
    let record = &cluster.state.jobs[&name("a")];
    assert_eq!((record.next, record.job.disabled, record.counts.successes), (None, true, 3));
}

#[test]
fn a_failed_run_is_retried_up_to_the_limit() {
    let mut cluster = new_cluster();
    put(&mut cluster, Job { retries: 2, ..hourly("a") }).expect("job is created");
    cluster.must(Command::RunJob { name: name("a"), app: None });
    for attempt_number in 1..=3 {
        let placed = cluster.place();
        assert_eq!(placed.decisions.len(), 1);
        let id = placed.decisions[0].instance_id.clone();
        let agent_id = placed.decisions[0].agent_id.clone();
        let assignments = taskenv::assignments_on(&cluster.state, &agent_id);
        assert_eq!(
            assignments[0].spec.disconnect.after_end,
            ExitPolicy::Retry { times: 3 - attempt_number }
        );
        let attempt = ("CHRONOS_JOB_RUN_ATTEMPT".to_string(), (attempt_number - 1).to_string());
        assert!(assignments[0].spec.env.contains(&attempt), "{:?}", assignments[0].spec.env);
        cluster.report(&id, TaskState::Failed, None);
        assert!(cluster.place().decisions.is_empty(), "the retry is delayed");
        cluster.clock += RETRY_DELAY_MS;
    }
    assert_eq!((outcomes(&cluster, "a"), counts(&cluster, "a").errors), (vec![Outcome::Failed], 1));
    assert_eq!(cluster.state.jobs[&name("a")].runs[0].tries, 3);
}

#[test]
fn a_run_on_an_unreachable_node_is_repeated_only_with_retries() {
    for (retries, expected) in [(0, vec![Outcome::Unknown]), (1, vec![Outcome::Succeeded])] {
        let mut cluster = new_cluster();
        put(&mut cluster, Job { retries, ..hourly("a") }).expect("job is created");
        cluster.must(Command::RunJob { name: name("a"), app: None });
        let placed = cluster.place().decisions.remove(0);
        cluster.report(&placed.instance_id, TaskState::Running, None);
        let reachable = false;
        cluster.must(Command::SetReachable { agent_id: placed.agent_id.clone(), reachable });
        cluster.settle();
        assert_eq!(active(&cluster, "a"), 1, "the node may reconnect");
        cluster.clock += HOUR;
        cluster.settle();
        terminate_all(&mut cluster, TaskState::Finished);
        assert_eq!(outcomes(&cluster, "a"), expected);
        assert!(taskenv::assignments_on(&cluster.state, &placed.agent_id).is_empty());
    }
}

#[test]
fn a_non_concurrent_job_queues_at_most_one_run() {
    let mut cluster = new_cluster();
    put(&mut cluster, hourly("a")).expect("job is created");
    put(&mut cluster, Job { concurrent: true, ..hourly("b") }).expect("job is created");
    for _ in 0..3 {
        cluster.clock += HOUR;
        run_job_loop(&mut cluster);
        cluster.place();
    }
    let placed = |cluster: &TestCluster, job| {
        let runs = cluster.state.runs_of(&name(job));
        (runs.len(), runs.iter().filter(|run| run.task.is_some()).count())
    };
    assert_eq!((placed(&cluster, "a"), placed(&cluster, "b")), ((2, 1), (3, 3)));
    terminate_all(&mut cluster, TaskState::Finished);
    cluster.place();
    assert_eq!(placed(&cluster, "a"), (1, 1));
}

#[test]
fn jobs_start_after_the_last_of_their_parents() {
    let mut cluster = new_cluster();
    for job in ["a", "b"] {
        put(&mut cluster, hourly(job)).expect("job is created");
    }
    let child =
        |job: &str, parent_names: &[&str]| Job { trigger: parents(parent_names), ..hourly(job) };
    put(&mut cluster, child("c", &["a", "b"])).expect("job is created");
    let run = |cluster: &mut TestCluster, job, state| {
        cluster.must(Command::RunJob { name: name(job), app: None });
        terminate_all(cluster, state);
    };
    run(&mut cluster, "a", TaskState::Finished);
    run(&mut cluster, "a", TaskState::Finished);
    run(&mut cluster, "b", TaskState::Failed);
    assert_eq!(active(&cluster, "c"), 0);
    run(&mut cluster, "b", TaskState::Finished);
    assert_eq!(active(&cluster, "c"), 1);
    terminate_all(&mut cluster, TaskState::Finished);
    // Both parents must succeed again. A failure with softError counts, and so does a manual
    // success.
    run(&mut cluster, "a", TaskState::Finished);
    assert_eq!(active(&cluster, "c"), 0);
    put(&mut cluster, Job { soft_error: true, ..hourly("b") }).expect("job is updated");
    run(&mut cluster, "b", TaskState::Failed);
    assert_eq!(active(&cluster, "c"), 1);
    terminate_all(&mut cluster, TaskState::Finished);
    cluster.must(Command::SucceedJob { name: name("a") });
    cluster.must(Command::SucceedJob { name: name("b") });
    assert_eq!(active(&cluster, "c"), 1);

    let cycle = put(&mut cluster, child("a", &["c"]));
    assert_eq!(cycle, Err(Rejection::JobCycle(name("a"))));
    assert_eq!(put(&mut cluster, child("d", &["d"])), Err(Rejection::JobCycle(name("d"))));
    let unknown = put(&mut cluster, child("d", &["x"]));
    assert!(matches!(unknown, Err(Rejection::ParentUnknown { .. })), "{unknown:?}");
}

#[test]
fn children_of_a_removed_job_get_its_parents_or_its_schedule() {
    let mut cluster = new_cluster();
    put(&mut cluster, hourly("a")).expect("job is created");
    for (job, parent) in [("b", "a"), ("c", "b")] {
        let job = Job { trigger: parents(&[parent]), ..hourly(job) };
        put(&mut cluster, job).expect("job is created");
    }
    cluster.must(Command::RunJob { name: name("b"), app: None });
    cluster.place();
    cluster.must(Command::RemoveJob { name: name("b") });
    assert_eq!(cluster.state.jobs[&name("c")].job.trigger, parents(&["a"]));
    let goals: BTreeSet<bool> =
        cluster.state.instances.values().map(|instance| instance.goal == Goal::Running).collect();
    assert_eq!(goals, [false].into(), "its run is stopped");
    terminate_all(&mut cluster, TaskState::Killed);
    assert!(cluster.state.instances.is_empty());
    let before = cluster.state.jobs[&name("a")].clone();
    cluster.must(Command::RemoveJob { name: name("a") });
    let child = &cluster.state.jobs[&name("c")];
    assert_eq!((&child.job.trigger, child.next), (&before.job.trigger, before.next));
}

#[test]
fn a_run_that_takes_too_long_is_stopped_and_has_failed() {
    let mut cluster = new_cluster();
    put(&mut cluster, Job { stop_after_ms: Some(60_000), ..hourly("a") }).expect("job is created");
    cluster.must(Command::RunJob { name: name("a"), app: None });
    let id = cluster.place().decisions.remove(0).instance_id;
    cluster.report(&id, TaskState::Running, None);
    assert_eq!(run_job_loop(&mut cluster), 0);
    let next = due(&cluster.state, cluster.clock).next.expect("the run's deadline");
    assert_eq!(next, Time(cluster.clock + 60_000));
    cluster.clock = next.0;
    assert_eq!(run_job_loop(&mut cluster), 1);
    cluster.report(&id, TaskState::Killed, None);
    let run = &cluster.state.jobs[&name("a")].runs[0];
    assert_eq!(run.outcome, Outcome::Failed);
    assert!(run.message.contains("maxCompletionTime"), "{}", run.message);
}

#[test]
fn run_history_is_bounded() {
    let mut cluster = new_cluster();
    put(&mut cluster, hourly("a")).expect("job is created");
    for _ in 0..70 {
        cluster.must(Command::RunJob { name: name("a"), app: None });
        terminate_all(&mut cluster, TaskState::Finished);
    }
    assert_eq!((outcomes(&cluster, "a").len(), counts(&cluster, "a").successes), (50, 70));
    for n in 0..120 {
        let job = Job { trigger: Trigger::Single, ..hourly(&format!("once-{n}")) };
        put(&mut cluster, job).expect("job is created");
        cluster.must(Command::RunJob { name: name(&format!("once-{n}")), app: None });
        terminate_all(&mut cluster, TaskState::Finished);
        cluster.clock += 1;
    }
    assert_eq!(cluster.state.jobs.len(), 1 + ONE_OFF_JOBS_RETAINED_MAX as usize);
    assert!(cluster.state.jobs.contains_key(&name("once-119")));
}

#[test]
fn runs_that_are_due_at_once_start_in_batches() {
    let mut cluster = new_cluster();
    for number in 0..450 {
        put(&mut cluster, hourly(&format!("a{number}"))).expect("job is created");
    }
    cluster.clock = 11 * HOUR;
    assert_eq!(run_job_loop(&mut cluster), 5);
    assert_eq!(cluster.state.instances.len(), 450);
}

#[test]
fn a_clock_that_was_decades_ahead_does_not_stop_jobs() {
    let mut cluster = new_cluster();
    put(&mut cluster, hourly("a")).expect("job is created");
    let mut at = |hours: u64| {
        let pass = jobs::due(&cluster.state, Time(hours * HOUR), Time(cluster.clock));
        let commands = pass.commands.len();
        pass.commands.into_iter().for_each(|command| drop(cluster.must(command)));
        terminate_all(&mut cluster, TaskState::Finished);
        let record = &cluster.state.jobs[&name("a")];
        (commands, record.counts.successes, record.next.map(|next| next.0 / HOUR))
    };
    assert_eq!(at(11), (1, 1, Some(12)));
    // The clock goes back by an hour, and completed runs are not repeated.
    assert_eq!(at(10), (0, 1, Some(12)));
    assert_eq!(at(600_000), (1, 2, Some(600_001)), "one run replaces all missed runs");
    assert_eq!(at(12), (1, 2, Some(13)), "only the next start is corrected");
    assert_eq!(at(12), (0, 2, Some(13)));
    assert_eq!(at(13), (1, 3, Some(14)));
}

#[test]
fn each_request_gets_its_own_run() {
    let mut cluster = new_cluster();
    put(&mut cluster, Job::new(name("a"), Trigger::Request, app("/x", 1))).expect("job is created");
    (0..3).for_each(|_| drop(cluster.must(Command::RunJob { name: name("a"), app: None })));
    for remaining in [3, 2, 1] {
        cluster.place();
        let with_task =
            cluster.state.instances.values().filter(|instance| instance.task.is_some()).count();
        assert_eq!(
            (cluster.state.instances.len(), with_task),
            (remaining, 1),
            "one after the other"
        );
        terminate_all(&mut cluster, TaskState::Finished);
    }
    assert_eq!(counts(&cluster, "a").successes, 3);
}

#[test]
fn resubmitting_an_unchanged_job_does_not_repeat_a_run() {
    let mut cluster = new_cluster();
    let resubmit = |cluster: &mut TestCluster| {
        let job = Box::new(hourly("a"));
        // A master that has not seen the last start yet computes this time.
        let next = Some(Time(cluster.clock));
        let counts = RunCounts::default();
        cluster.must(Command::PutJob { job, next, left: None, counts });
    };
    put(&mut cluster, hourly("a")).expect("job is created");
    cluster.clock = 11 * HOUR;
    assert_eq!(run_job_loop(&mut cluster), 1);
    resubmit(&mut cluster);
    assert_eq!(run_job_loop(&mut cluster), 0);
    assert_eq!(cluster.state.jobs[&name("a")].next, Some(Time(12 * HOUR)));
}

#[test]
fn retries_run_sequentially_once_concurrency_is_disabled() {
    let mut cluster = new_cluster();
    put(&mut cluster, Job { concurrent: true, retries: 1, ..hourly("a") }).expect("job is created");
    (0..2).for_each(|_| drop(cluster.must(Command::RunJob { name: name("a"), app: None })));
    terminate_all(&mut cluster, TaskState::Failed);
    put(&mut cluster, hourly("a")).expect("job is updated");
    cluster.clock += RETRY_DELAY_MS;
    for remaining in [1, 0] {
        terminate_all(&mut cluster, TaskState::Finished);
        assert_eq!(active(&cluster, "a"), remaining);
    }
}

#[test]
fn active_runs_are_bounded_with_many_overdue() {
    for (missed, concurrent, hours, max) in [
        (MissedRunPolicy::Once, true, 160, 1),
        (MissedRunPolicy::All, false, 160, 1),
        (MissedRunPolicy::All, true, 160, ACTIVE_RUNS_MAX),
        // A jump of years starts no flood.
        (MissedRunPolicy::All, true, 100_000, 1),
    ] {
        let mut cluster = new_cluster();
        put(&mut cluster, Job { missed, concurrent, ..hourly("a") }).expect("job is created");
        cluster.clock += hours * HOUR;
        run_job_loop(&mut cluster);
        assert_eq!(active(&cluster, "a"), max as usize, "{missed:?}");
        // The user stops catching up on missed runs.
        put(&mut cluster, hourly("a")).expect("job is updated");
        run_job_loop(&mut cluster);
        assert_eq!(cluster.state.jobs[&name("a")].next, Some(Time(cluster.clock + HOUR)));
    }
}

#[test]
fn a_result_reported_while_running_counts_for_that_attempt() {
    let mut cluster = new_cluster();
    put(&mut cluster, Job { reports_end: true, retries: 1, ..hourly("a") })
        .expect("job is created");
    cluster.must(Command::RunJob { name: name("a"), app: None });
    for (code, expected) in [(3, vec![]), (0, vec![Outcome::Succeeded])] {
        let id = cluster.place().decisions.remove(0).instance_id;
        let task_id = cluster.state.instances[&id].task.as_ref().expect("a task").id.clone();
        cluster.must(Command::ReportRun { name: name("a"), task_id, report: RunReport::End(code) });
        terminate_all(&mut cluster, TaskState::Finished);
        assert_eq!(outcomes(&cluster, "a"), expected);
        cluster.clock += RETRY_DELAY_MS;
    }
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..Default::default() })]

    /// The clock jumps back and forth within two days. Every hour that it reached has exactly one
    /// run.
    #[test]
    fn each_hour_gets_one_run_despite_clock_jumps(
        dates in prop::collection::vec(10 * HOUR..58 * HOUR, 1..8),
    ) {
        let mut cluster = new_cluster();
        put(&mut cluster, Job { missed: MissedRunPolicy::All, ..hourly("a") }).expect("job is created");
        let mut latest = 0;
        for date in dates {
            latest = latest.max(date);
            while let Some(command) = jobs::due(&cluster.state, Time(date), Time(cluster.clock)).commands.pop() {
                cluster.must(command);
                terminate_all(&mut cluster, TaskState::Finished);
            }
            let ran: Vec<u64> = cluster.state.jobs[&name("a")].runs.iter().map(|run| run.due.0).collect();
            prop_assert_eq!(ran, (11..=latest / HOUR).map(|hour| hour * HOUR).collect::<Vec<_>>());
        }
    }
}

/// Terminates the running task of one job.
fn terminate(cluster: &mut TestCluster, job: &str, state: TaskState) {
    cluster.place();
    let started = cluster.state.runs_of(&name(job)).into_iter().find(|run| run.task.is_some());
    let id = started.expect("a run has a task").id.clone();
    cluster.report(&id, TaskState::Running, None);
    cluster.report(&id, state, None);
}

fn next_hour(cluster: &mut TestCluster) {
    cluster.clock += HOUR;
    run_job_loop(cluster);
    cluster.place();
}

#[test]
fn a_queued_run_follows_changes_of_its_job() {
    let mut cluster = new_cluster();
    let mut huge = hourly("a");
    std::sync::Arc::make_mut(&mut huge.app).resources.mem_bytes = u64::MAX / 2;
    put_with_repeats(&mut cluster, huge, Some(5)).expect("job is created");
    next_hour(&mut cluster);
    put_with_repeats(&mut cluster, hourly("a"), Some(5)).expect("job is updated");
    terminate(&mut cluster, "a", TaskState::Finished);

    (0..2).for_each(|_| next_hour(&mut cluster));
    assert_eq!(active(&cluster, "a"), 2);
    put_with_repeats(&mut cluster, Job { disabled: true, ..hourly("a") }, Some(5))
        .expect("job is disabled");
    assert_eq!(active(&cluster, "a"), 1);
    put_with_repeats(&mut cluster, hourly("a"), Some(5)).expect("job is enabled");
    assert_eq!(cluster.state.jobs[&name("a")].left, Some(3));
}

#[test]
fn only_a_run_uses_up_a_repeat() {
    let mut cluster = new_cluster();
    put_with_repeats(&mut cluster, hourly("a"), Some(4)).expect("job is created");
    for _ in 0..4 {
        (0..5).for_each(|_| next_hour(&mut cluster));
        terminate(&mut cluster, "a", TaskState::Finished);
    }
    let record = &cluster.state.jobs[&name("a")];
    assert_eq!((record.counts.successes, record.left, active(&cluster, "a")), (4, Some(0), 0));
    assert!(!record.skips.is_empty());
}

#[test]
fn a_start_waits_for_the_previous_run_until_it_is_late() {
    let mut cluster = new_cluster();
    put(&mut cluster, Job { missed: MissedRunPolicy::Skip, ..hourly("a") })
        .expect("job is created");
    (0..2).for_each(|_| next_hour(&mut cluster));
    terminate(&mut cluster, "a", TaskState::Finished);
    run_job_loop(&mut cluster);
    assert_eq!((active(&cluster, "a"), counts(&cluster, "a").skipped), (1, 0));
    next_hour(&mut cluster);
    cluster.clock = due(&cluster.state, cluster.clock).next.expect("the start deadline").0;
    run_job_loop(&mut cluster);
    assert_eq!(cluster.state.jobs[&name("a")].skips, [Time(13 * HOUR)]);
}

#[test]
fn a_new_run_of_a_parent_cancels_its_earlier_success() {
    let mut cluster = new_cluster();
    put(&mut cluster, hourly("a")).expect("job is created");
    for (job, after) in [("b", &["a"][..]), ("c", &["a"]), ("d", &["b", "c"])] {
        put(&mut cluster, Job::new(name(job), parents(after), app("/x", 1)))
            .expect("job is created");
    }
    next_hour(&mut cluster);
    terminate(&mut cluster, "a", TaskState::Finished);
    terminate(&mut cluster, "b", TaskState::Finished);
    terminate(&mut cluster, "c", TaskState::Failed);
    next_hour(&mut cluster);
    terminate(&mut cluster, "a", TaskState::Finished);
    terminate(&mut cluster, "c", TaskState::Finished);
    assert_eq!(active(&cluster, "d"), 0);
    terminate(&mut cluster, "b", TaskState::Finished);
    assert_eq!(active(&cluster, "d"), 1);
}

#[test]
fn removing_a_disabled_job_starts_none_of_its_children() {
    let mut cluster = new_cluster();
    put(&mut cluster, Job { disabled: true, ..hourly("a") }).expect("job is created");
    put(&mut cluster, Job::new(name("b"), parents(&["a"]), app("/x", 1))).expect("job is created");
    cluster.must(Command::RemoveJob { name: name("a") });
    next_hour(&mut cluster);
    assert_eq!(active(&cluster, "b"), 0);
}
