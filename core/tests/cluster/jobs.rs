//! Tests of jobs: scheduling, run outcomes and dependencies.

use crate::bench::{TestCluster, agent, app};
use bramble_core::alerts::{AlertKind, AlertSubject, active_alerts};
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

fn cluster() -> TestCluster {
    let mut bench = TestCluster::with(vec![agent("n1", 4000, 4000), agent("n2", 4000, 4000)]);
    bench.clock = 10 * HOUR;
    bench
}

fn put(bench: &mut TestCluster, job: Job) -> Result<(), Rejection> {
    put_times(bench, job, None)
}

fn put_times(bench: &mut TestCluster, job: Job, remaining: Option<u32>) -> Result<(), Rejection> {
    let next = match &job.trigger {
        Trigger::Schedule(schedule) => schedule.next_after(Time(bench.clock)),
        _ => None,
    };
    let counts = RunCounts::default();
    bench.apply(Command::PutJob { job: Box::new(job), next, left: remaining, counts })?;
    Ok(())
}

fn due(state: &State, clock: u64) -> jobs::JobPass {
    jobs::due(state, Time(clock), Time(clock))
}

/// Runs the leader's job loop until it is idle, and returns the number of passes that proposed
/// commands.
fn run_job_loop(bench: &mut TestCluster) -> usize {
    let mut rounds = 0;
    loop {
        let pass = due(&bench.state, bench.clock);
        if pass.commands.is_empty() {
            return rounds;
        }
        rounds += 1;
        assert!(rounds < 100_000, "the job loop does not converge");
        pass.commands.into_iter().for_each(|command| drop(bench.must(command)));
    }
}

fn terminate_all(bench: &mut TestCluster, state: TaskState) {
    bench.place();
    let ids: Vec<InstanceId> = bench.state.instances.keys().cloned().collect();
    for id in ids {
        if bench.state.instances[&id].task.is_some() {
            bench.report(&id, TaskState::Running, None);
            bench.report(&id, state, None);
        }
    }
}

fn counts(bench: &TestCluster, job: &str) -> RunCounts {
    bench.state.jobs[&name(job)].counts
}

fn outcomes(bench: &TestCluster, job: &str) -> Vec<Outcome> {
    bench.state.jobs[&name(job)].runs.iter().map(|run| run.outcome).collect()
}

fn active(bench: &TestCluster, job: &str) -> usize {
    bench.state.runs_of(&name(job)).len()
}

#[test]
fn a_due_time_starts_one_run_even_with_two_leaders() {
    let mut bench = cluster();
    put(&mut bench, hourly("a")).expect("it is made");
    assert_eq!((run_job_loop(&mut bench), active(&bench, "a")), (0, 0));
    bench.clock += HOUR;
    // Two leaders see the same state, and the second one's commands arrive too late.
    let pass = due(&bench.state, bench.clock);
    for command in pass.commands.iter().chain(&pass.commands) {
        bench.must(command.clone());
    }
    assert_eq!(active(&bench, "a"), 1);
    terminate_all(&mut bench, TaskState::Finished);
    assert_eq!((counts(&bench, "a").successes, active(&bench, "a")), (1, 0));
    let run = &bench.state.jobs[&name("a")].runs[0];
    assert_eq!((run.due, run.tries, run.cause), (Time(11 * HOUR), 1, Cause::Schedule));
    assert_eq!(due(&bench.state, bench.clock).next, Some(Time(12 * HOUR)));
    assert!(bench.state.instances.is_empty(), "nothing of the run stays");
}

#[test]
fn missed_starts_are_skipped_made_up_at_once_or_one_by_one() {
    let jump = 100;
    for (missed, runs, skipped) in [
        (MissedRunPolicy::Skip, 0, 1),
        (MissedRunPolicy::Once, 1, 0),
        (MissedRunPolicy::All, jump, 0),
    ] {
        let mut bench = cluster();
        put(&mut bench, Job { missed, ..hourly("a") }).expect("it is made");
        // Ten minutes after the last due time.
        bench.clock += jump * HOUR + 10 * 60_000;
        let mut started = 0;
        while run_job_loop(&mut bench) > 0 {
            assert_eq!(active(&bench, "a"), usize::from(missed != MissedRunPolicy::Skip));
            started += active(&bench, "a") as u64;
            terminate_all(&mut bench, TaskState::Finished);
        }
        assert_eq!((started, counts(&bench, "a").skipped), (runs, skipped), "{missed:?}");
        let next = Some(Time((10 + jump + 1) * HOUR));
        assert_eq!(due(&bench.state, bench.clock).next, next, "{missed:?}");
    }
}

#[test]
fn a_late_start_within_its_time_is_not_skipped() {
    let mut bench = cluster();
    put(&mut bench, Job { missed: MissedRunPolicy::Skip, ..hourly("a") }).expect("it is made");
    bench.clock += 3 * HOUR + 30_000;
    run_job_loop(&mut bench);
    assert_eq!(bench.state.runs_of(&name("a")).len(), 1);
    let run = bench.state.runs_of(&name("a"))[0].owner.run().expect("it is a run").clone();
    assert_eq!(run.due, Time(13 * HOUR));
}

#[test]
fn repeats_are_counted_at_their_start_and_by_the_schedule_only() {
    let mut bench = cluster();
    put_times(&mut bench, hourly("a"), Some(2)).expect("it is made");
    bench.must(Command::RunJob { name: name("a"), app: None });
    terminate_all(&mut bench, TaskState::Finished);
    for remaining in [1, 0] {
        assert!(!bench.state.jobs[&name("a")].job.disabled);
        bench.clock += HOUR;
        run_job_loop(&mut bench);
        assert_eq!(bench.state.jobs[&name("a")].left, Some(remaining));
        terminate_all(&mut bench, TaskState::Finished);
    }
    let record = &bench.state.jobs[&name("a")];
    assert_eq!((record.next, record.job.disabled, record.counts.successes), (None, true, 3));
}

#[test]
fn a_failed_run_is_retried_up_to_the_limit() {
    let mut bench = cluster();
    put(&mut bench, Job { retries: 2, ..hourly("a") }).expect("it is made");
    bench.must(Command::RunJob { name: name("a"), app: None });
    for attempt_number in 1..=3 {
        let placed = bench.place();
        assert_eq!(placed.decisions.len(), 1);
        let id = placed.decisions[0].instance_id.clone();
        let agent_id = placed.decisions[0].agent_id.clone();
        let assignments = taskenv::assignments_on(&bench.state, &agent_id);
        assert_eq!(
            assignments[0].spec.disconnect.after_end,
            ExitPolicy::Retry { times: 3 - attempt_number }
        );
        let attempt = ("CHRONOS_JOB_RUN_ATTEMPT".to_string(), (attempt_number - 1).to_string());
        assert!(assignments[0].spec.env.contains(&attempt), "{:?}", assignments[0].spec.env);
        bench.report(&id, TaskState::Failed, None);
        assert!(bench.place().decisions.is_empty(), "there is a delay");
        bench.clock += RETRY_DELAY_MS;
    }
    assert_eq!((outcomes(&bench, "a"), counts(&bench, "a").errors), (vec![Outcome::Failed], 1));
    assert_eq!(bench.state.jobs[&name("a")].runs[0].tries, 3);
}

#[test]
fn a_run_on_an_unreachable_node_is_repeated_only_with_retries() {
    for (retries, expected) in [(0, vec![Outcome::Unknown]), (1, vec![Outcome::Succeeded])] {
        let mut bench = cluster();
        put(&mut bench, Job { retries, ..hourly("a") }).expect("it is made");
        bench.must(Command::RunJob { name: name("a"), app: None });
        let placed = bench.place().decisions.remove(0);
        bench.report(&placed.instance_id, TaskState::Running, None);
        let reachable = false;
        bench.must(Command::SetReachable { agent_id: placed.agent_id.clone(), reachable });
        bench.settle();
        assert_eq!(active(&bench, "a"), 1, "it may come back");
        bench.clock += HOUR;
        bench.settle();
        terminate_all(&mut bench, TaskState::Finished);
        assert_eq!(outcomes(&bench, "a"), expected);
        assert!(taskenv::assignments_on(&bench.state, &placed.agent_id).is_empty());
    }
}

#[test]
fn a_job_that_allows_one_run_lets_one_more_wait() {
    let mut bench = cluster();
    put(&mut bench, hourly("a")).expect("it is made");
    put(&mut bench, Job { concurrent: true, ..hourly("b") }).expect("it is made");
    for _ in 0..3 {
        bench.clock += HOUR;
        run_job_loop(&mut bench);
        bench.place();
    }
    let placed = |bench: &TestCluster, job| {
        let runs = bench.state.runs_of(&name(job));
        (runs.len(), runs.iter().filter(|run| run.task.is_some()).count())
    };
    assert_eq!((placed(&bench, "a"), placed(&bench, "b")), ((2, 1), (3, 3)));
    terminate_all(&mut bench, TaskState::Finished);
    bench.place();
    assert_eq!(placed(&bench, "a"), (1, 1));
}

#[test]
fn jobs_start_after_the_last_of_their_parents() {
    let mut bench = cluster();
    for job in ["a", "b"] {
        put(&mut bench, hourly(job)).expect("it is made");
    }
    let child =
        |job: &str, parent_names: &[&str]| Job { trigger: parents(parent_names), ..hourly(job) };
    put(&mut bench, child("c", &["a", "b"])).expect("it is made");
    let run = |bench: &mut TestCluster, job, state| {
        bench.must(Command::RunJob { name: name(job), app: None });
        terminate_all(bench, state);
    };
    run(&mut bench, "a", TaskState::Finished);
    run(&mut bench, "a", TaskState::Finished);
    run(&mut bench, "b", TaskState::Failed);
    assert_eq!(active(&bench, "c"), 0);
    run(&mut bench, "b", TaskState::Finished);
    assert_eq!(active(&bench, "c"), 1);
    terminate_all(&mut bench, TaskState::Finished);
    // Both parents must succeed again. A failure with softError counts, and so does a manual
    // success.
    run(&mut bench, "a", TaskState::Finished);
    assert_eq!(active(&bench, "c"), 0);
    put(&mut bench, Job { soft_error: true, ..hourly("b") }).expect("it is changed");
    run(&mut bench, "b", TaskState::Failed);
    assert_eq!(active(&bench, "c"), 1);
    terminate_all(&mut bench, TaskState::Finished);
    bench.must(Command::SucceedJob { name: name("a") });
    bench.must(Command::SucceedJob { name: name("b") });
    assert_eq!(active(&bench, "c"), 1);

    let cycle = put(&mut bench, child("a", &["c"]));
    assert_eq!(cycle, Err(Rejection::JobCycle(name("a"))));
    assert_eq!(put(&mut bench, child("d", &["d"])), Err(Rejection::JobCycle(name("d"))));
    let unknown = put(&mut bench, child("d", &["x"]));
    assert!(matches!(unknown, Err(Rejection::ParentUnknown { .. })), "{unknown:?}");
}

#[test]
fn children_of_a_removed_job_get_its_parents_or_its_schedule() {
    let mut bench = cluster();
    put(&mut bench, hourly("a")).expect("it is made");
    for (job, parent) in [("b", "a"), ("c", "b")] {
        let job = Job { trigger: parents(&[parent]), ..hourly(job) };
        put(&mut bench, job).expect("it is made");
    }
    bench.must(Command::RunJob { name: name("b"), app: None });
    bench.place();
    bench.must(Command::RemoveJob { name: name("b") });
    assert_eq!(bench.state.jobs[&name("c")].job.trigger, parents(&["a"]));
    let goals: BTreeSet<bool> =
        bench.state.instances.values().map(|instance| instance.goal == Goal::Running).collect();
    assert_eq!(goals, [false].into(), "its run is stopped");
    terminate_all(&mut bench, TaskState::Killed);
    assert!(bench.state.instances.is_empty());
    let before = bench.state.jobs[&name("a")].clone();
    bench.must(Command::RemoveJob { name: name("a") });
    let child = &bench.state.jobs[&name("c")];
    assert_eq!((&child.job.trigger, child.next), (&before.job.trigger, before.next));
}

#[test]
fn a_run_that_takes_too_long_is_stopped_and_has_failed() {
    let mut bench = cluster();
    put(&mut bench, Job { stop_after_ms: Some(60_000), ..hourly("a") }).expect("it is made");
    bench.must(Command::RunJob { name: name("a"), app: None });
    let id = bench.place().decisions.remove(0).instance_id;
    bench.report(&id, TaskState::Running, None);
    assert_eq!(run_job_loop(&mut bench), 0);
    let next = due(&bench.state, bench.clock).next.expect("the end of its time");
    assert_eq!(next, Time(bench.clock + 60_000));
    bench.clock = next.0;
    assert_eq!(run_job_loop(&mut bench), 1);
    bench.report(&id, TaskState::Killed, None);
    let run = &bench.state.jobs[&name("a")].runs[0];
    assert_eq!(run.outcome, Outcome::Failed);
    assert!(run.message.contains("maxCompletionTime"), "{}", run.message);
}

#[test]
fn agents_without_job_support_get_no_runs() {
    let mut bench = cluster();
    put(&mut bench, hourly("a")).expect("it is made");
    bench.must(Command::RunJob { name: name("a"), app: None });
    let offers: Vec<Offer> =
        bench.offers().into_iter().map(|offer| Offer { supports_jobs: false, ..offer }).collect();
    let demands = bench.state.demands(Time(bench.clock));
    let placement = bramble_core::scheduler::place(&offers, &demands, &Default::default());
    assert!(placement.decisions.is_empty());
    assert!(placement.refused[0].per_agent[0].1[0].describe().contains("does not support jobs"));

    let concerns = |now: u64| active_alerts(&bench.state, &Default::default(), Time(now));
    assert_eq!(concerns(bench.clock + 59_000), []);
    let alerts = concerns(bench.clock + 61_000);
    assert_eq!(alerts.len(), 1);
    assert_eq!(
        (&alerts[0].subject, alerts[0].kind),
        (&AlertSubject::Job(name("a")), AlertKind::JobPending)
    );
}

#[test]
fn run_history_is_bounded() {
    let mut bench = cluster();
    put(&mut bench, hourly("a")).expect("it is made");
    for _ in 0..70 {
        bench.must(Command::RunJob { name: name("a"), app: None });
        terminate_all(&mut bench, TaskState::Finished);
    }
    assert_eq!((outcomes(&bench, "a").len(), counts(&bench, "a").successes), (50, 70));
    for n in 0..120 {
        let job = Job { trigger: Trigger::Single, ..hourly(&format!("once-{n}")) };
        put(&mut bench, job).expect("it is made");
        bench.must(Command::RunJob { name: name(&format!("once-{n}")), app: None });
        terminate_all(&mut bench, TaskState::Finished);
        bench.clock += 1;
    }
    assert_eq!(bench.state.jobs.len(), 1 + ONE_OFF_JOBS_RETAINED_MAX as usize);
    assert!(bench.state.jobs.contains_key(&name("once-119")));
}

#[test]
fn runs_that_are_due_at_once_start_in_batches() {
    let mut bench = cluster();
    for number in 0..450 {
        put(&mut bench, hourly(&format!("a{number}"))).expect("it is made");
    }
    bench.clock = 11 * HOUR;
    assert_eq!(run_job_loop(&mut bench), 5);
    assert_eq!(bench.state.instances.len(), 450);
}

#[test]
fn a_clock_that_was_decades_ahead_does_not_stop_jobs() {
    let mut bench = cluster();
    put(&mut bench, hourly("a")).expect("it is made");
    let mut at = |hours: u64| {
        let pass = jobs::due(&bench.state, Time(hours * HOUR), Time(bench.clock));
        let commands = pass.commands.len();
        pass.commands.into_iter().for_each(|command| drop(bench.must(command)));
        terminate_all(&mut bench, TaskState::Finished);
        let record = &bench.state.jobs[&name("a")];
        (commands, record.counts.successes, record.next.map(|next| next.0 / HOUR))
    };
    assert_eq!(at(11), (1, 1, Some(12)));
    // The clock goes back by an hour, and completed runs are not repeated.
    assert_eq!(at(10), (0, 1, Some(12)));
    assert_eq!(at(600_000), (1, 2, Some(600_001)), "one run for all that was missed");
    assert_eq!(at(12), (1, 2, Some(13)), "only the next start is corrected");
    assert_eq!(at(12), (0, 2, Some(13)));
    assert_eq!(at(13), (1, 3, Some(14)));
}

#[test]
fn each_request_gets_its_own_run() {
    let mut bench = cluster();
    put(&mut bench, Job::new(name("a"), Trigger::Request, app("/x", 1))).expect("it is made");
    (0..3).for_each(|_| drop(bench.must(Command::RunJob { name: name("a"), app: None })));
    for remaining in [3, 2, 1] {
        bench.place();
        let with_task =
            bench.state.instances.values().filter(|instance| instance.task.is_some()).count();
        assert_eq!((bench.state.instances.len(), with_task), (remaining, 1), "one after the other");
        terminate_all(&mut bench, TaskState::Finished);
    }
    assert_eq!(counts(&bench, "a").successes, 3);
}

#[test]
fn resubmitting_an_unchanged_job_does_not_repeat_a_run() {
    let mut bench = cluster();
    let resubmit = |bench: &mut TestCluster| {
        let job = Box::new(hourly("a"));
        // A master that has not seen the last start yet computes this time.
        let next = Some(Time(bench.clock));
        let counts = RunCounts::default();
        bench.must(Command::PutJob { job, next, left: None, counts });
    };
    put(&mut bench, hourly("a")).expect("it is made");
    bench.clock = 11 * HOUR;
    assert_eq!(run_job_loop(&mut bench), 1);
    resubmit(&mut bench);
    assert_eq!(run_job_loop(&mut bench), 0);
    assert_eq!(bench.state.jobs[&name("a")].next, Some(Time(12 * HOUR)));
}

#[test]
fn failed_runs_take_turns_once_their_job_allows_only_one() {
    let mut bench = cluster();
    put(&mut bench, Job { concurrent: true, retries: 1, ..hourly("a") }).expect("it is made");
    (0..2).for_each(|_| drop(bench.must(Command::RunJob { name: name("a"), app: None })));
    terminate_all(&mut bench, TaskState::Failed);
    put(&mut bench, hourly("a")).expect("it is changed");
    bench.clock += RETRY_DELAY_MS;
    for remaining in [1, 0] {
        terminate_all(&mut bench, TaskState::Finished);
        assert_eq!(active(&bench, "a"), remaining);
    }
}

#[test]
fn active_runs_are_bounded_with_many_overdue() {
    for (missed, concurrent, max) in [
        (MissedRunPolicy::Once, true, 1),
        (MissedRunPolicy::All, false, 1),
        (MissedRunPolicy::All, true, ACTIVE_RUNS_MAX),
    ] {
        let mut bench = cluster();
        put(&mut bench, Job { missed, concurrent, ..hourly("a") }).expect("it is made");
        bench.clock += 100_000 * HOUR;
        run_job_loop(&mut bench);
        assert_eq!(active(&bench, "a"), max as usize, "{missed:?}");
        // The user stops catching up on missed runs.
        put(&mut bench, hourly("a")).expect("it is changed");
        run_job_loop(&mut bench);
        assert_eq!(bench.state.jobs[&name("a")].next, Some(Time(bench.clock + HOUR)));
    }
}

#[test]
fn a_result_reported_while_running_counts_for_that_attempt() {
    let mut bench = cluster();
    put(&mut bench, Job { reports_end: true, retries: 1, ..hourly("a") }).expect("it is made");
    bench.must(Command::RunJob { name: name("a"), app: None });
    for (code, expected) in [(3, vec![]), (0, vec![Outcome::Succeeded])] {
        let id = bench.place().decisions.remove(0).instance_id;
        let task_id = bench.state.instances[&id].task.as_ref().expect("a task").id.clone();
        bench.must(Command::ReportRun { name: name("a"), task_id, report: RunReport::End(code) });
        terminate_all(&mut bench, TaskState::Finished);
        assert_eq!(outcomes(&bench, "a"), expected);
        bench.clock += RETRY_DELAY_MS;
    }
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..Default::default() })]

    /// The clock jumps back and forth within two days. Every hour that it reached has exactly one
    /// run.
    #[test]
    fn however_a_clock_jumps_each_hour_that_it_reached_has_one_run(
        dates in prop::collection::vec(10 * HOUR..58 * HOUR, 1..8),
    ) {
        let mut bench = cluster();
        put(&mut bench, Job { missed: MissedRunPolicy::All, ..hourly("a") }).expect("it is made");
        let mut latest = 0;
        for date in dates {
            latest = latest.max(date);
            while let Some(command) = jobs::due(&bench.state, Time(date), Time(bench.clock)).commands.pop() {
                bench.must(command);
                terminate_all(&mut bench, TaskState::Finished);
            }
            let ran: Vec<u64> = bench.state.jobs[&name("a")].runs.iter().map(|run| run.due.0).collect();
            prop_assert_eq!(ran, (11..=latest / HOUR).map(|hour| hour * HOUR).collect::<Vec<_>>());
        }
    }
}

/// End the running task of one job.
fn end(bench: &mut TestCluster, job: &str, state: TaskState) {
    bench.place();
    let started = bench.state.runs_of(&name(job)).into_iter().find(|run| run.task.is_some());
    let id = started.expect("it runs").id.clone();
    bench.report(&id, TaskState::Running, None);
    bench.report(&id, state, None);
}

fn next_hour(bench: &mut TestCluster) {
    bench.clock += HOUR;
    run_job_loop(bench);
    bench.place();
}

#[test]
fn a_queued_run_follows_changes_of_its_job() {
    let mut bench = cluster();
    let mut huge = hourly("a");
    std::sync::Arc::make_mut(&mut huge.app).resources.mem_bytes = u64::MAX / 2;
    put_times(&mut bench, huge, Some(5)).expect("it is made");
    next_hour(&mut bench);
    put_times(&mut bench, hourly("a"), Some(5)).expect("it is changed");
    end(&mut bench, "a", TaskState::Finished);

    (0..2).for_each(|_| next_hour(&mut bench));
    assert_eq!(active(&bench, "a"), 2);
    put_times(&mut bench, Job { disabled: true, ..hourly("a") }, Some(5)).expect("it is disabled");
    assert_eq!(active(&bench, "a"), 1);
    put_times(&mut bench, hourly("a"), Some(5)).expect("it is enabled");
    assert_eq!(bench.state.jobs[&name("a")].left, Some(3));
}

#[test]
fn only_a_run_uses_up_a_repeat() {
    let mut bench = cluster();
    put_times(&mut bench, hourly("a"), Some(4)).expect("it is made");
    for _ in 0..4 {
        (0..5).for_each(|_| next_hour(&mut bench));
        end(&mut bench, "a", TaskState::Finished);
    }
    let record = &bench.state.jobs[&name("a")];
    assert_eq!((record.counts.successes, record.left, active(&bench, "a")), (4, Some(0), 0));
    assert!(!record.skips.is_empty());
}

#[test]
fn a_start_waits_for_the_previous_run_until_it_is_late() {
    let mut bench = cluster();
    put(&mut bench, Job { missed: MissedRunPolicy::Skip, ..hourly("a") }).expect("it is made");
    (0..2).for_each(|_| next_hour(&mut bench));
    end(&mut bench, "a", TaskState::Finished);
    run_job_loop(&mut bench);
    assert_eq!((active(&bench, "a"), counts(&bench, "a").skipped), (1, 0));
    next_hour(&mut bench);
    bench.clock = due(&bench.state, bench.clock).next.expect("it becomes late").0;
    run_job_loop(&mut bench);
    assert_eq!(bench.state.jobs[&name("a")].skips, [Time(13 * HOUR)]);
}

#[test]
fn a_new_run_of_a_parent_cancels_its_earlier_success() {
    let mut bench = cluster();
    put(&mut bench, hourly("a")).expect("it is made");
    for (job, after) in [("b", &["a"][..]), ("c", &["a"]), ("d", &["b", "c"])] {
        put(&mut bench, Job::new(name(job), parents(after), app("/x", 1))).expect("it is made");
    }
    next_hour(&mut bench);
    end(&mut bench, "a", TaskState::Finished);
    end(&mut bench, "b", TaskState::Finished);
    end(&mut bench, "c", TaskState::Failed);
    next_hour(&mut bench);
    end(&mut bench, "a", TaskState::Finished);
    end(&mut bench, "c", TaskState::Finished);
    assert_eq!(active(&bench, "d"), 0);
    end(&mut bench, "b", TaskState::Finished);
    assert_eq!(active(&bench, "d"), 1);
}

#[test]
fn removing_a_disabled_job_starts_none_of_its_children() {
    let mut bench = cluster();
    put(&mut bench, Job { disabled: true, ..hourly("a") }).expect("it is made");
    put(&mut bench, Job::new(name("b"), parents(&["a"]), app("/x", 1))).expect("it is made");
    bench.must(Command::RemoveJob { name: name("a") });
    next_hour(&mut bench);
    assert_eq!(active(&bench, "b"), 0);
}
