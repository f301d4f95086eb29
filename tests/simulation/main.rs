//! Runs the simulation. Each seed gets its own process, because some code picks its random values
//! only once per process.
//!
//! ```text
//!     simulation --list                  list the tests: seeds, replays and planted bugs
//!     simulation --exact TEST            run one of them, as `make test` does
//!     simulation --seeds N [--from S]    run N seeds (default 20)
//!     simulation --seed S [--planted NAME] [--trace]    run one seed, optionally with its trace
//!     simulation --caught NAME           check that the bug patched into this build is caught
//!                                        (planted.sh)
//! ```

mod c_library;
mod parent;

use bramble_simulation::{Planted, run};
use std::process::ExitCode;

fn main() -> ExitCode {
    let mut arguments = std::env::args().skip(1);
    let (mut seed, mut planted, mut traced) = (None, None, false);
    let mut plan = parent::Plan::default();
    while let Some(argument) = arguments.next() {
        let mut value = || arguments.next().unwrap_or_default();
        match argument.as_str() {
            "--list" => return parent::list(),
            "--exact" => return parent::run_test(&value()),
            "--seed" => seed = value().parse::<u64>().ok(),
            "--planted" => planted = Planted::named(&value()),
            "--trace" => traced = true,
            "--seeds" => plan = parent::Plan { seeds: value().parse().unwrap_or(0), ..plan },
            "--caught" => plan = parent::Plan { caught: Planted::named(&value()), ..plan },
            "--from" => plan = parent::Plan { from: value().parse().unwrap_or(0), ..plan },
            // Arguments that `cargo test` passes on: filters and options of the usual harness.
            _ => {}
        }
    }
    match seed {
        Some(seed) => child(seed, planted, traced),
        None => parent::run(&plan),
    }
}

#[allow(unsafe_code)]
fn child(seed: u64, planted: Option<Planted>, traced: bool) -> ExitCode {
    // SAFETY: the process has only this thread.
    unsafe { std::env::set_var("BRAMBLE_TEST_TIMERS", "volume-verification=8000") };
    if let Ok(filter) = std::env::var("SIMULATION_LOG") {
        tracing_subscriber::fmt()
            .with_max_level(filter.parse::<tracing::Level>().unwrap_or(tracing::Level::DEBUG))
            .with_writer(std::io::stdout)
            .without_time()
            .with_ansi(false)
            .init();
    }
    // Without this hook, a panic in a spawned task would go unnoticed.
    std::panic::set_hook(Box::new(|panic| {
        let by_raft = panic.location().is_some_and(|location| location.file().contains("openraft"));
        let name = if by_raft { "raft's own assertions" } else { "no panic" };
        println!("FAILED {name}, {}", panic.to_string().replace('\n', " "));
        std::process::exit(1);
    }));
    match run(seed, planted, traced) {
        Ok(outcome) => {
            println!(
                "ok trace {:016x} events {} acknowledged {} framework-tasks {} volume-writes-and-owners {:?} seconds {:.1}",
                outcome.digest,
                outcome.events,
                outcome.acknowledged,
                outcome.framework_tasks,
                outcome.volumes,
                outcome.took.as_secs_f64()
            );
            ExitCode::SUCCESS
        }
        Err(why) => {
            println!("FAILED {why}");
            ExitCode::FAILURE
        }
    }
}
