//! How long `jobs::due` takes with 10,000 jobs. Run by `make bench`.
#![allow(clippy::disallowed_types, clippy::disallowed_methods, reason = "it measures time")]

use bramble_core::jobs::{ScheduleError, due, parse};
use bramble_core::model::{App, AppId, Job, JobName, JobRecord, State, Time, Trigger};
use std::hint::black_box;
use std::time::Instant;

const JOBS: usize = 10_000;
const ROUNDS: usize = 101;
/// 2027-01-01T00:00:00Z.
const NOW: Time = Time(1_798_761_600_000);

fn main() -> Result<(), ScheduleError> {
    let mut state = State::default();
    let rules = ["0 3 * * *", "*/15 * * * *", "R/2026-01-31T08:00/P1D"];
    for (number, rule) in (0..JOBS).zip(rules.iter().cycle()) {
        let schedule = parse(rule, "Europe/Berlin", NOW)?;
        let (name, next) = (JobName(format!("job{number}")), schedule.next_after(NOW));
        let app = App::with_defaults(AppId::new("/job"));
        let job = Job::new(name.clone(), Trigger::Schedule(schedule), app);
        let (remaining, counts, succeeded_parents, runs) = Default::default();
        state.jobs.insert(
            name,
            JobRecord {
                job,
                next,
                left: remaining,
                counts,
                succeeded_parents,
                runs,
                skips: <_>::default(),
            }
            .into(),
        );
    }
    for (label, at) in [("none", NOW), ("all", NOW.plus_ms(86_400_000))] {
        let mut took = [(); ROUNDS].map(|()| {
            let started = Instant::now();
            black_box(due(black_box(&state), at, at));
            started.elapsed()
        });
        took.sort();
        let median = took[ROUNDS / 2];
        println!("jobs: one look at {JOBS} jobs, {label} due: {median:.2?} (target <= 5 ms)");
    }
    Ok(())
}
