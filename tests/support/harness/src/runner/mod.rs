//! The test runner: the `main` of the end-to-end binary, which `make test` also gives the other
//! test binaries.
//!
//! Each test runs in its own process. Most end-to-end tests wait far more than they compute, so
//! many run at once, limited by their declared cost. Rust's own harness has no costs and no skips
//! at run time. cargo-nextest has costs, but it cannot skip at run time either.

mod area;
mod job;
mod options;
mod report;
mod sandbox;
mod schedule;

pub use inventory::submit;
pub use sandbox::test_id;

use anyhow::{Result, bail};
use clap::Parser;
use job::Job;
use options::{Options, Tier};
use report::Report;
use std::path::Path;
use std::process::ExitCode;

/// Maximum number of failed tests that `--label-flaky` repeats. More failures than that usually
/// have a common cause.
const RETRIES_MAX: usize = 4;

/// An end-to-end test, registered by [`e2e`](crate::e2e), which documents the options.
pub struct Test {
    module: &'static str,
    function: &'static str,
    run: fn(),
    tier: Tier,
    slots: usize,
    seconds: u32,
}

inventory::collect!(Test);

impl Test {
    pub const fn new(module: &'static str, function: &'static str, run: fn()) -> Self {
        Self { module, function, run, tier: Tier::Quick, slots: 1, seconds: 0 }
    }

    pub const fn full(self) -> Self {
        Self { tier: Tier::Extra, ..self }
    }

    pub const fn ci(self) -> Self {
        Self { tier: Tier::Ci, ..self }
    }

    pub const fn soak(self) -> Self {
        Self { tier: Tier::Soak, ..self }
    }

    pub const fn slots(self, slots: usize) -> Self {
        Self { slots, ..self }
    }

    /// Such tests start first, so that no slot stays empty while they wait for the others.
    pub const fn alone(self) -> Self {
        Self { slots: usize::MAX, seconds: u32::MAX, ..self }
    }

    pub const fn seconds(self, seconds: u32) -> Self {
        Self { seconds, ..self }
    }

    /// The path of the function, without the name of the crate.
    fn name(&self) -> String {
        let module = self.module.split_once("::").map_or("", |(_, rest)| rest);
        format!("{module}::{}", self.function)
    }
}

/// Runs the tests that the command line selects, against the `bramble` binary at `binary`.
pub fn main(binary: &Path) -> ExitCode {
    crate::binary::set_built(binary);
    match run(&Options::parse()) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

/// Returns whether the run succeeded.
fn run(options: &Options) -> Result<bool> {
    if let Some(name) = &options.child {
        let Some(test) = inventory::iter::<Test>().find(|test| test.name() == *name) else {
            bail!("there is no test {name}");
        };
        (test.run)();
        return Ok(true);
    }
    let mut jobs = Job::end_to_end()?;
    if let Some(messages) = &options.cargo_messages {
        jobs.extend(Job::of_other_binaries(messages)?);
    }
    jobs.retain(|job| options.selects(job));
    if options.list {
        jobs.iter().for_each(|job| println!("{}: test", job.name));
        return Ok(true);
    }
    if jobs.is_empty() {
        bail!("no test matches {:?}; --list shows the names", options.filters);
    }
    let runs: Vec<&Job> = (0..options.repeat).flat_map(|_| &jobs).collect();
    let mut report = Report::new(options, runs.len())?;
    sandbox::catch_interrupts()?;
    if options.cpu_load {
        schedule::occupy_all_cpus();
    }
    schedule::run(runs, options, |job, outcome| report.record(job, outcome))?;

    let failed = report.failed_tests();
    if options.label_flaky && failed.len() <= RETRIES_MAX && !sandbox::is_interrupted() {
        let again = jobs.iter().filter(|job| failed.contains(&job.name)).collect();
        schedule::run(again, options, |job, outcome| report.record_retry(job, &outcome))?;
    }
    Ok(report.finish())
}
