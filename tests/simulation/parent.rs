//! Runs each seed in its own process and checks the results.

use bramble_simulation::Planted;
use std::collections::BTreeMap;
use std::iter;
use std::ops::Range;
use std::path::Path;
use std::process::{Command, ExitCode, Output};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

/// Number of seeds for `make test`.
const SEEDS: u64 = 200;
/// Seeds that run twice, to check that a replay gives the same trace.
const REPLAYED: usize = 6;
/// Maximum number of seeds to catch a planted bug, and the batch size in which they run.
const PLANTED_SEEDS_MAX: u64 = 300;
const PLANTED_SEEDS_AT_ONCE: usize = 10;

/// The seeds and checks to run.
pub struct Plan {
    /// The number of seeds, or 0 for the default run of `make test`.
    pub seeds: u64,
    pub from: u64,
    /// The bug that was patched into this binary. Some seed must catch it.
    pub caught: Option<Planted>,
}

impl Default for Plan {
    fn default() -> Self {
        Self { seeds: 0, from: 1, caught: None }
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
                    results.lock().expect("no thread panics").insert(seed, verdict);
                }
            });
        }
    });
    results.into_inner().expect("no thread panics")
}

pub fn run(plan: &Plan) -> ExitCode {
    if let Some(planted) = plan.caught {
        return exit_code(u64::from(!caught(planted, None)));
    }
    let started = Instant::now();
    let count = if plan.seeds == 0 { SEEDS } else { plan.seeds };
    let results = run_seeds(plan.from..plan.from + count, None);
    let mut failures = 0;
    for (seed, verdict) in &results {
        if verdict.starts_with("FAILED") {
            failures += 1;
            println!("seed {seed}: {verdict}\n  replay it with: make soak SEED={seed}");
        }
    }
    println!("{} of {count} seeds passed in {:.1?}", count - failures, started.elapsed());
    if plan.seeds == 0 {
        failures += replays(&results) + planted();
    }
    exit_code(failures)
}

fn exit_code(failures: u64) -> ExitCode {
    if failures == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Replays some seeds, which must produce identical traces. They all run concurrently, to show that
/// other processes do not affect the result.
fn replays(results: &BTreeMap<u64, String>) -> u64 {
    let replayed = run_on_threads(REPLAYED, 1..1 + REPLAYED as u64, None);
    let mut failures = 0;
    for (seed, verdict) in &replayed {
        if results.get(seed) != Some(verdict) {
            failures += 1;
            println!("seed {seed} is not deterministic:\n  {:?}\n  {verdict}", results.get(seed));
        }
    }
    println!("{} of {REPLAYED} replays give the same trace", REPLAYED as u64 - failures);
    failures
}

/// Checks that every planted bug is caught and also exists as a patch of the real code
/// (planted.sh). Returns the number of failures.
fn planted() -> u64 {
    let missed = Planted::ALL.into_iter().filter(|planted| {
        let patch = format!("{}/planted/{}.patch", env!("CARGO_MANIFEST_DIR"), planted.name());
        let exists = Path::new(&patch).exists();
        if !exists {
            println!("{patch} is missing");
        }
        !exists || !caught(*planted, Some(*planted))
    });
    missed.count() as u64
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
