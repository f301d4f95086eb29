//! Prints the progress and the summary of a run, and decides whether it succeeded.

use super::job::{Job, Kind};
use super::options::Options;
use super::sandbox::{Outcome, Verdict};
use anyhow::{Context, Result};
use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

/// A passed test gets a progress line if it took this long, or if no line was printed for this long.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);
const SLOWEST_LISTED: usize = 20;
/// The number of lines that are printed from each end of a failed test's output.
const OUTPUT_LINES: usize = 200;
/// The length to which the reason for a failure is cut in the summary, in characters.
const REASON_CHARS_MAX: usize = 200;

struct Entry {
    name: String,
    kind: Kind,
    verdict: Verdict,
    elapsed: Duration,
    cpu: Duration,
}

pub struct Report<'a> {
    options: &'a Options,
    /// Whether a skipped test fails the run.
    is_ci: bool,
    expected: usize,
    entries: Vec<Entry>,
    /// Failed tests that passed when they were repeated.
    flaky: BTreeSet<String>,
    started: Instant,
    last_progress: Instant,
}

fn label(verdict: &Verdict) -> &'static str {
    match verdict {
        Verdict::Passed => "ok",
        Verdict::Skipped(_) => "skipped",
        Verdict::Failed(_) => "FAILED",
    }
}

fn print_abridged(output: &str) {
    let lines: Vec<&str> = output.lines().collect();
    let omitted = OUTPUT_LINES..lines.len().saturating_sub(OUTPUT_LINES);
    for (number, line) in lines.iter().enumerate() {
        if !omitted.contains(&number) {
            println!("    {line}");
        } else if number == omitted.start {
            println!("    [{} lines omitted]", omitted.len());
        }
    }
}

impl<'a> Report<'a> {
    pub fn new(options: &'a Options, expected: usize) -> Result<Self> {
        if let Some(logs) = &options.logs {
            std::fs::create_dir_all(logs)
                .with_context(|| format!("cannot create {}", logs.display()))?;
        }
        println!("Running {expected} tests in {} slots", options.slots());
        Ok(Self {
            options,
            is_ci: std::env::var("CI").as_deref() == Ok("true"),
            expected,
            entries: Vec::new(),
            flaky: BTreeSet::new(),
            started: Instant::now(),
            last_progress: Instant::now(),
        })
    }

    pub fn record(&mut self, job: &Job, outcome: Outcome) {
        let Outcome { verdict, output, elapsed, cpu } = outcome;
        let (number, name) = (self.entries.len() + 1, job.name.clone());
        let is_due = elapsed.max(self.last_progress.elapsed()) >= PROGRESS_INTERVAL;
        if is_due || verdict != Verdict::Passed || self.options.show_output {
            let (label, seconds) = (label(&verdict), elapsed.as_secs_f64());
            println!("[{number:4}/{}] {label:7} {seconds:5.1} s  {name}", self.expected);
            self.last_progress = Instant::now();
        }
        if let Verdict::Failed(_) = verdict {
            print_abridged(&output);
            self.save(&format!("{}.{number}.log", name.replace("::", ".")), &output);
        } else if self.options.show_output {
            print!("{output}");
        }
        self.entries.push(Entry { name, kind: job.kind, verdict, elapsed, cpu });
    }

    /// Records the repetition of a failed test, which changes only the label of the failure.
    pub fn record_retry(&mut self, job: &Job, outcome: &Outcome) {
        println!("[repeated] {:7} {}", label(&outcome.verdict), job.name);
        if outcome.verdict == Verdict::Passed {
            self.flaky.insert(job.name.clone());
        }
    }

    pub fn failed_tests(&self) -> BTreeSet<String> {
        let failed =
            self.entries.iter().filter(|entry| matches!(entry.verdict, Verdict::Failed(_)));
        failed.map(|entry| entry.name.clone()).collect()
    }

    /// Prints the summary, and returns whether the run succeeded.
    pub fn finish(mut self) -> bool {
        self.entries.sort_by_key(|entry| Reverse(entry.elapsed));
        self.print_times();
        println!();
        let (mut passed, mut failed, mut skipped) = (0, 0, 0);
        for Entry { name, verdict, .. } in &self.entries {
            match verdict {
                Verdict::Passed => passed += 1,
                Verdict::Skipped(reason) => {
                    skipped += 1;
                    println!("skipped {name}: {reason}");
                }
                Verdict::Failed(reason) => {
                    failed += 1;
                    let flaky = if self.flaky.contains(name) { " (flaky)" } else { "" };
                    println!("FAILED{flaky} {name}: {reason:.REASON_CHARS_MAX$}");
                }
            }
        }
        if let Some(logs) = self.options.logs.as_ref().filter(|_| failed > 0) {
            println!("The output of the failed tests is in {}.", logs.display());
        }
        let not_run = self.expected - self.entries.len();
        if not_run > 0 {
            println!("The run was interrupted before {not_run} tests started.");
        }
        if self.is_ci && skipped > 0 {
            println!("A skipped test fails the run when CI=true.");
        }
        println!("{passed} passed, {failed} failed, {skipped} skipped");
        failed == 0 && not_run == 0 && !(self.is_ci && skipped > 0)
    }

    fn print_times(&self) {
        let row = |elapsed: Duration, cpu: Duration, name: &str| {
            format!("{:7.1} s {:7.1} s  {name}\n", elapsed.as_secs_f64(), cpu.as_secs_f64())
        };
        let rows: Vec<String> =
            self.entries.iter().map(|entry| row(entry.elapsed, entry.cpu, &entry.name)).collect();
        self.save("times.txt", &rows.concat());
        println!("\n{:>9} {:>9}  Slowest tests", "Time", "CPU");
        rows.iter().take(SLOWEST_LISTED).for_each(|row| print!("{row}"));

        println!("\n{:>9} {:>9}  Stage", "Time", "CPU");
        let earlier = self.options.stages.as_ref().map(std::fs::read_to_string);
        print!("{}", earlier.and_then(Result::ok).unwrap_or_default());
        let cpu = self.entries.iter().map(|entry| entry.cpu).sum();
        print!("{}", row(self.started.elapsed(), cpu, "tests"));
        for (kind, name) in
            [(Kind::EndToEnd, "end-to-end"), (Kind::Unit, "unit"), (Kind::Simulation, "simulation")]
        {
            let of_kind = || self.entries.iter().filter(|entry| entry.kind == kind);
            let cpu: Duration = of_kind().map(|entry| entry.cpu).sum();
            if let count @ 1.. = of_kind().count() {
                println!("{:17.1} s    {name} ({count})", cpu.as_secs_f64());
            }
        }
    }

    fn save(&self, file: &str, text: &str) {
        let Some(path) = self.options.logs.as_ref().map(|logs| logs.join(file)) else { return };
        if let Err(error) = std::fs::write(&path, text) {
            eprintln!("cannot write {}: {error}", path.display());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    fn outcome(verdict: Verdict) -> Outcome {
        Outcome { verdict, output: String::new(), elapsed: Duration::ZERO, cpu: Duration::ZERO }
    }

    /// Returns whether a run of one test succeeds if the test has these verdicts in turn.
    fn succeeds(is_ci: bool, verdicts: &[Verdict]) -> bool {
        let (options, job) = (Options::parse_from(["e2e"]), Job::shell("test", ""));
        let mut report = Report { is_ci, ..Report::new(&options, 1).unwrap() };
        if let [first, retries @ ..] = verdicts {
            report.record(&job, outcome(first.clone()));
            retries.iter().for_each(|retry| report.record_retry(&job, &outcome(retry.clone())));
        }
        report.finish()
    }

    #[test]
    fn a_flaky_test_an_unfinished_run_and_a_skip_in_ci_fail() {
        let skipped = [Verdict::Skipped("needs root".into())];
        assert!(succeeds(true, &[Verdict::Passed]));
        assert!(succeeds(false, &skipped));
        assert!(!succeeds(true, &skipped));
        assert!(!succeeds(false, &[Verdict::Failed("wrong".into()), Verdict::Passed]));
        assert!(!succeeds(false, &[]));
    }
}
