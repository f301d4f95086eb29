//! Runs each seed in its own process and checks the results.

use bramble_simulation::Planted;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::iter;
use std::ops::Range;
use std::path::Path;
use std::process::{Command, ExitCode, Output};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

/// The number of seeds for `make test`, and for `make test-full`.
const SEEDS_QUICK: u64 = 20;
const SEEDS_FULL: u64 = 200;
/// Seeds that run twice, to check that a replay gives the same trace.
const REPLAYED: usize = 6;
/// Maximum number of seeds to catch a planted bug, and the batch size in which they run.
const PLANTED_SEEDS_MAX: u64 = 300;
const PLANTED_SEEDS_AT_ONCE: usize = 10;

/// The seeds and checks to run.
pub struct Plan {
    pub seeds: u64,
    pub from: u64,
    /// The bug that was patched into this binary. Some seed must catch it.
    pub caught: Option<Planted>,
}

impl Default for Plan {
    fn default() -> Self {
        Self { seeds: SEEDS_QUICK, from: 1, caught: None }
    }
}

fn child(seed: u64, planted: Option<Planted>) -> Output {
    let binary = std::env::current_exe().expect("a program knows its own path");
    let mut command = Command::new(binary);
    command.args(["--seed", &seed.to_string()]);
    if let Some(planted) = planted {
        command.args(["--planted", planted.name()]);
    }
    command.output().expect("the child process starts")
}

/// The last line that a child printed.
fn result_line(output: &Output) -> String {
    let stdout = String::from_utf8_lossy(&output.stdout);
    let last = stdout.lines().last().unwrap_or_default().to_string();
    if output.status.success() || last.starts_with("FAILED") {
        return last;
    }
    let stderr = String::from_utf8_lossy(&output.stderr);
    format!("FAILED {}: {}", output.status, stderr.trim())
}

/// Runs seeds in parallel, one per CPU, optionally with a planted bug. Returns the result of each.
fn run_seeds(seeds: Range<u64>, planted: Option<Planted>) -> BTreeMap<u64, String> {
    run_on_threads(std::thread::available_parallelism().map_or(1, usize::from), seeds, planted)
}

fn run_on_threads(
    threads: usize,
    seeds: Range<u64>,
    planted: Option<Planted>,
) -> BTreeMap<u64, String> {
    let next = AtomicU64::new(seeds.start);
    let results = Mutex::new(BTreeMap::new());
    std::thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(|| {
                loop {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if seed >= seeds.end {
                        return;
                    }
                    let verdict = result_line(&child(seed, planted));
                    results.lock().insert(seed, verdict);
                }
            });
        }
    });
    results.into_inner()
}

pub fn run(plan: &Plan) -> ExitCode {
    exit_code(match plan.caught {
        Some(planted) => caught(planted, None),
        None => seeds_pass(plan.from..plan.from + plan.seeds),
    })
}

/// Prints the tests in the format of Rust's test harness. The runner leaves those that start with
/// `full::` to `make test-full`.
pub fn list() -> ExitCode {
    for seed in 1..=SEEDS_FULL {
        println!("{}seed::{seed}: test", if seed > SEEDS_QUICK { "full::" } else { "" });
    }
    println!("full::replays: test");
    Planted::ALL.iter().for_each(|bug| println!("full::planted::{}: test", bug.name()));
    ExitCode::SUCCESS
}

/// Runs one of the tests that [`list`] prints.
pub fn run_test(name: &str) -> ExitCode {
    let path: Vec<&str> = name.trim_start_matches("full::").split("::").collect();
    let passed = match path[..] {
        ["seed", seed] => seed.parse().ok().map(|seed| seeds_pass(seed..seed + 1)),
        ["replays"] => Some(replays_are_identical()),
        ["planted", bug] => Planted::named(bug).map(is_caught_and_has_a_patch),
        _ => None,
    };
    exit_code(passed.unwrap_or_else(|| panic!("there is no test {name}")))
}

fn exit_code(passed: bool) -> ExitCode {
    if passed { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn seeds_pass(seeds: Range<u64>) -> bool {
    let started = Instant::now();
    let results = run_seeds(seeds, None);
    let failed: Vec<_> =
        results.iter().filter(|(_, verdict)| verdict.starts_with("FAILED")).collect();
    for (seed, verdict) in &failed {
        println!("seed {seed}: {verdict}\n  replay it with: make soak SEED={seed}");
    }
    let count = results.len();
    println!("{} of {count} seeds passed in {:.1?}", count - failed.len(), started.elapsed());
    failed.is_empty() && count > 0
}

/// Runs some seeds twice, which must produce identical traces. The second time they all run
/// concurrently, to show that other processes do not affect the result.
fn replays_are_identical() -> bool {
    let [first, second] = [1, REPLAYED].map(|n| run_on_threads(n, 1..1 + REPLAYED as u64, None));
    println!("first run: {first:#?}\nreplay: {second:#?}");
    first == second
}

/// Checks that a planted bug is caught and also exists as a patch of the real code (planted.sh).
fn is_caught_and_has_a_patch(bug: Planted) -> bool {
    let patch = format!("{}/planted/{}.patch", env!("CARGO_MANIFEST_DIR"), bug.name());
    assert!(Path::new(&patch).exists(), "{patch} is missing");
    caught(bug, Some(bug))
}

/// Returns whether some seed catches `bug`, which is either enabled at run time or patched into
/// this binary.
fn caught(bug: Planted, planted: Option<Planted>) -> bool {
    let name = bug.name();
    let likely = bug.likely_seed()..bug.likely_seed() + 1;
    let all = (1..=PLANTED_SEEDS_MAX).step_by(PLANTED_SEEDS_AT_ONCE);
    let all = all.map(|from| from..from + PLANTED_SEEDS_AT_ONCE as u64);
    for seeds in iter::once(likely).chain(all) {
        for (seed, verdict) in run_seeds(seeds, planted) {
            // Only a violation of an invariant that this bug breaks counts, not any other failure.
            let mut invariants = bug.breaks().iter();
            let Some(failure) = verdict.strip_prefix("FAILED ") else { continue };
            if let Some(invariant) =
                invariants.find(|name| failure.starts_with(&format!("{name},")))
            {
                println!("the planted bug {name} is caught by seed {seed}: {invariant}");
                return true;
            }
        }
    }
    println!("the planted bug {name} is not caught by {PLANTED_SEEDS_MAX} seeds");
    false
}
