//! Starts the longest tests first, and as many at once as the slots allow.

use super::job::{Job, Kind};
use super::options::{Options, cpus};
use super::sandbox::{Outcome, POLL_INTERVAL, Priority, Sandbox, is_interrupted};
use anyhow::Result;
use std::cmp::Reverse;
use std::collections::VecDeque;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::time::Duration;

/// Tests that share a number of slots.
struct Queue<'a> {
    waiting: VecDeque<&'a Job>,
    slots: usize,
    free: usize,
}

impl<'a> Queue<'a> {
    fn new(mut jobs: Vec<&'a Job>, slots: usize) -> Self {
        // A fixed, scattered order mixes tests that compute with tests that wait.
        let hasher = BuildHasherDefault::<DefaultHasher>::default();
        jobs.sort_by_cached_key(|job| (Reverse(job.seconds), hasher.hash_one(&job.name)));
        Self { waiting: jobs.into(), slots, free: slots }
    }

    /// A test that asks for more slots than there are runs alone.
    fn cost(&self, job: &Job) -> usize {
        job.slots.min(self.slots)
    }

    /// Takes the next test if it fits. Cheaper tests do not overtake it, so it cannot starve.
    fn take(&mut self) -> Option<&'a Job> {
        self.free = self.free.checked_sub(self.cost(self.waiting.front()?))?;
        self.waiting.pop_front()
    }

    fn release(&mut self, job: &Job) {
        self.free += self.cost(job);
    }

    fn is_finished(&self) -> bool {
        self.waiting.is_empty() && self.free == self.slots
    }
}

/// Runs the tests, and passes each outcome to `record`. After an interrupt, it starts no more.
pub fn run(
    jobs: Vec<&Job>,
    options: &Options,
    mut record: impl FnMut(&Job, Outcome),
) -> Result<()> {
    let (simulations, others): (Vec<&Job>, _) =
        jobs.into_iter().partition(|job| job.kind == Kind::Simulation);
    let one_per_cpu = simulations.first().map_or(0, |job| job.slots) * cpus();
    let mut queues = [Queue::new(others, options.slots()), Queue::new(simulations, one_per_cpu)];
    let mut running: Vec<(usize, &Job, Sandbox)> = Vec::new();
    loop {
        // Simulations yield only to other tests. At idle priority, a busy host would starve them.
        let yields = !queues[0].is_finished();
        let must_restart =
            |entry: &mut (_, _, Sandbox)| !yields && entry.2.priority == Priority::Idle;
        for (index, job, sandbox) in running.extract_if(.., must_restart) {
            sandbox.cancel()?;
            queues[index].release(job);
            queues[index].waiting.push_front(job);
        }
        for (index, queue) in queues.iter_mut().enumerate().filter(|_| !is_interrupted()) {
            while let Some(job) = queue.take() {
                let is_idle = yields && job.kind == Kind::Simulation;
                let priority = if is_idle { Priority::Idle } else { Priority::Normal };
                running.push((index, job, Sandbox::start(job, priority)?));
            }
        }
        if running.is_empty() {
            return Ok(());
        }
        std::thread::sleep(POLL_INTERVAL);
        for at in (0..running.len()).rev() {
            if let Some(outcome) = running[at].2.poll(Duration::from_secs(options.timeout))? {
                let (index, job, _) = running.swap_remove(at);
                queues[index].release(job);
                record(job, outcome);
            }
        }
    }
}

/// Starts a busy loop for each CPU, which runs until the process exits.
pub fn occupy_all_cpus() {
    for _ in 0..cpus() {
        std::thread::spawn(|| {
            loop {
                std::hint::spin_loop();
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::super::sandbox::Verdict;
    use super::*;

    #[test]
    fn long_tests_start_first_and_an_oversized_test_runs_alone() {
        let job = |name, slots, seconds| Job { slots, seconds, ..Job::shell(name, "") };
        let jobs = [job("short", 1, 1), job("oversized", 99, 30), job("long", 3, 60)];
        let mut queue = Queue::new(jobs.iter().collect(), 4);
        for expected in ["long", "oversized", "short"] {
            let started = queue.take().unwrap();
            assert_eq!(started.name, expected);
            assert!(queue.take().is_none(), "a test started beside {expected}");
            queue.release(started);
        }
    }

    #[test]
    fn an_unfinished_simulation_restarts_at_normal_priority_after_the_other_tests() {
        let directory = tempfile::tempdir().unwrap();
        let job = |kind, script| Job {
            kind,
            directory: Some(directory.path().into()),
            ..Job::shell(script, script)
        };
        let jobs = [
            job(Kind::Unit, "nice > normal; until [ -s idle ]; do sleep 0.01; done"),
            job(Kind::Simulation, "[ -e idle ] || { nice > idle; sleep 100; }; nice > again"),
        ];
        let mut verdicts = Vec::new();
        let options = <Options as clap::Parser>::parse_from(["e2e"]);
        run(jobs.iter().collect(), &options, |_, outcome| verdicts.push(outcome.verdict)).unwrap();
        assert_eq!(verdicts, [Verdict::Passed, Verdict::Passed]);
        let niceness = |name| std::fs::read_to_string(directory.path().join(name)).unwrap();
        assert_eq!((niceness("idle"), niceness("again")), ("19\n".into(), niceness("normal")));
    }
}
