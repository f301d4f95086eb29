//! Starts and stops many containers concurrently. Timings are printed but not asserted.

use super::fixture::Fixture;
use crate::agent::{Outcome, expect, text};
use bramble_tests::e2e;
use std::time::Instant;

/// Number of containers, unless [`COUNT_VARIABLE`] overrides it. An emulated host needs minutes to
/// start this many containers.
const CONTAINERS: usize = 40;
const COUNT_VARIABLE: &str = "BRAMBLE_TEST_CROWD";

#[e2e(with = Fixture::run_test)]
fn many_containers_start_and_stop(fixture: Fixture) -> Outcome {
    let crowd = match std::env::var(COUNT_VARIABLE) {
        Ok(count) => {
            count.parse().map_err(|_| format!("{COUNT_VARIABLE} is not a number: {count:?}"))?
        }
        Err(_) => CONTAINERS,
    };
    let single_start = Instant::now();
    let mut first = fixture.start(fixture.command("first", "sleep 1000; true"))?;
    println!("    one container created and started: {} ms", single_start.elapsed().as_millis());
    fixture.block(first.stop(0))?.map_err(text)?;
    fixture.exited(&mut first)?;
    fixture.clean("first")?;

    let started_at = Instant::now();
    let launches: Vec<_> =
        (0..crowd).map(|n| fixture.command(&format!("t{n}"), "sleep 1000; true")).collect();
    let runtime = fixture.runtime.clone();
    let handles = fixture.block(async move {
        let mut starting = tokio::task::JoinSet::new();
        for launch in launches {
            let runtime = runtime.clone();
            starting.spawn(async move {
                let handle = runtime.create(launch).await.map_err(text)?;
                handle.start().await.map_err(text)?;
                Ok::<_, String>(handle)
            });
        }
        starting.join_all().await
    })?;
    let mut handles = handles.into_iter().collect::<Outcome<Vec<_>>>()?;
    println!("    {crowd} containers running: {} ms", started_at.elapsed().as_millis());
    let started_at = Instant::now();
    let result = fixture.block(async {
        for handle in &handles {
            handle.stop(0).await.map_err(text)?;
        }
        for handle in &mut handles {
            handle.wait().await;
        }
        for n in 0..crowd {
            fixture.runtime.clean(&format!("t{n}")).await.map_err(text)?;
        }
        Ok::<(), String>(())
    })?;
    println!("    all gone: {} ms", started_at.elapsed().as_millis());
    result?;
    expect(fixture.runtime.list().map_err(text)?.is_empty(), "nothing is listed")
}
