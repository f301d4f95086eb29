//! The runner's command line. It accepts the common options of Rust's own test harness.

use super::area::Area;
use super::job::Job;
use clap::{Parser, ValueEnum};
use std::path::PathBuf;

/// Slots for each CPU. With more, nodes are starved for so long that their timeouts expire.
const SLOTS_PER_CPU: usize = 8;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Tier {
    /// The tests of `make test`
    Quick,
    /// The tests of `make test-full` that CI runs too
    Ci,
    /// The tests that `make test-full` adds
    Extra,
    /// All of these
    Full,
    /// The tests that only `make soak` runs
    Soak,
}

#[derive(Parser)]
#[command(about = "Run bramble's tests, each in its own process")]
pub struct Options {
    /// Run only the tests whose names contain one of these strings
    pub filters: Vec<String>,
    /// Match the filters against whole names
    #[arg(long)]
    exact: bool,
    /// Leave out the tests whose names contain this string
    #[arg(long)]
    skip: Vec<String>,
    /// Run only the tests of these areas
    #[arg(long, value_delimiter = ',')]
    area: Vec<Area>,
    /// The tests to select from
    #[arg(long, default_value = "full")]
    tier: Tier,
    /// List the selected tests instead of running them
    #[arg(long)]
    pub list: bool,
    /// Print the output of tests that pass, too
    #[arg(long, aliases = ["nocapture", "no-capture"])]
    pub show_output: bool,
    /// The total cost of the tests that run at once [default: 8 for each CPU]
    #[arg(long, alias = "test-threads", value_parser = clap::value_parser!(u16).range(1..))]
    slots: Option<u16>,
    /// Fail a test that runs for longer than this many seconds
    #[arg(long, default_value_t = 900)]
    pub timeout: u64,
    /// Run each test this many times
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
    pub repeat: u32,
    /// Keep every CPU busy while the tests run
    #[arg(long)]
    pub cpu_load: bool,
    /// Repeat failed tests to see whether they are flaky; they fail the run either way
    #[arg(long)]
    pub label_flaky: bool,
    /// Also run the test binaries that this output of `cargo build --message-format json` lists
    #[arg(long, value_name = "FILE")]
    pub cargo_messages: Option<PathBuf>,
    /// Write the duration of every test, and the output of failed tests, to this directory
    #[arg(long, value_name = "DIRECTORY")]
    pub logs: Option<PathBuf>,
    /// Print this file, with the times of earlier stages, in the summary
    #[arg(long, value_name = "FILE")]
    pub stages: Option<PathBuf>,
    /// Run this test in the current process, for example in a debugger
    #[arg(long, value_name = "TEST")]
    pub child: Option<String>,
}

pub fn cpus() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

impl Options {
    pub fn selects(&self, job: &Job) -> bool {
        let matches = |filter: &String| {
            if self.exact { job.name == *filter } else { job.name.contains(filter) }
        };
        let is_in_tier = match self.tier {
            Tier::Full => job.tier != Tier::Soak,
            Tier::Extra => matches!(job.tier, Tier::Extra | Tier::Ci),
            tier => tier == job.tier,
        };
        is_in_tier
            && (self.area.is_empty() || self.area.iter().any(|area| area.contains(&job.name)))
            && (self.filters.is_empty() || self.filters.iter().any(matches))
            && !self.skip.iter().any(matches)
    }

    pub fn slots(&self) -> usize {
        self.slots.map_or_else(|| SLOTS_PER_CPU * cpus(), usize::from)
    }
}
