//! Tests with real containers and the real executor. This binary doubles as the executor: the
//! runtime runs it as `executor DIR` and `exec-in DIR`. It therefore has its own `main`, which
//! implements as much of libtest's command line as cargo and nextest need.

mod crowd;
mod fixture;
mod isolation;
mod lifecycle;
mod limits;
mod pods;

use fixture::{Fixture, Outcome};
use std::path::Path;
use std::process::ExitCode;

/// One test: its name, and a function that gets a new `Fixture`.
pub struct Case {
    pub name: &'static str,
    pub run: fn(Fixture) -> Outcome,
}

fn cases() -> impl Iterator<Item = &'static Case> {
    let single = lifecycle::CASES.iter().chain(isolation::CASES).chain(limits::CASES);
    single.chain(pods::CASES).chain(crowd::CASES)
}

fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    // Dispatch to the executor before any other thread can start.
    match (args.first().map(String::as_str), args.get(1)) {
        (Some("executor"), Some(dir)) => exit_with(bramble_agent::executor::main(Path::new(dir))),
        (Some("exec-in"), Some(dir)) => {
            exit_with(bramble_agent::executor::exec_main(Path::new(dir)))
        }
        (Some("bind-dev"), Some(dir)) => {
            exit_with(bramble_agent::executor::devices_main(Path::new(dir)))
        }
        _ => {}
    }
    if args.iter().any(|a| a == "--list") {
        if !args.iter().any(|a| a == "--ignored") {
            cases().for_each(|case| println!("{}: test", case.name));
        }
        return ExitCode::SUCCESS;
    }
    let exact = args.iter().any(|a| a == "--exact");
    let filters: Vec<&String> = args.iter().filter(|a| !a.starts_with('-')).collect();
    let is_selected = |case: &&Case| {
        filters.is_empty()
            || filters.iter().any(|w| if exact { case.name == *w } else { case.name.contains(*w) })
    };
    if !fixture::is_usable() {
        return skip();
    }
    let failed: Vec<&str> =
        cases().filter(is_selected).filter(|c| !passes(c)).map(|c| c.name).collect();
    if failed.is_empty() {
        return ExitCode::SUCCESS;
    }
    eprintln!("failed: {}", failed.join(", "));
    ExitCode::FAILURE
}

fn exit_with(code: i32) -> ! {
    std::process::exit(code)
}

fn skip() -> ExitCode {
    eprintln!(
        "*** SKIPPED: container tests need root, cgroups and /bin/busybox (busybox-static) ***"
    );
    match std::env::var("CI").as_deref() {
        Ok("true") => ExitCode::FAILURE,
        _ => ExitCode::SUCCESS,
    }
}

fn passes(case: &Case) -> bool {
    let started_at = std::time::Instant::now();
    let outcome = Fixture::new(case.name).and_then(|fixture| {
        let leak_check = fixture.watch();
        let outcome = (case.run)(fixture);
        outcome.and(leak_check.assert_no_leaks())
    });
    match outcome {
        Ok(()) => {
            println!("test {} ... ok ({} ms)", case.name, started_at.elapsed().as_millis());
            true
        }
        Err(reason) => {
            eprintln!("test {} ... FAILED: {reason}", case.name);
            false
        }
    }
}
