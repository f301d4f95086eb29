//! All kinds of workloads on slow hardware, while seeded operations overlap with faults.
//!
//! `BRAMBLE_SOAK_MINUTES` sets the duration, and `BRAMBLE_SOAK_SEED` the seed.

mod ageing;
mod faults;
mod growth;
mod workloads;

use crate::netns::cluster::hosts;
use crate::netns::consistency::assert_consistent;
use crate::netns::database::{Database, assert_nothing_lost};
use bramble_tests::e2e;
use bramble_tests::lab::SdCard;
use faults::Fault;
use growth::Usage;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::time::{Duration, Instant};
use workloads::{FrameworkTask, Operations};

const KILOBITS: u32 = 10_000;
/// The host that never loses power, so that its leaks add up.
const SURVIVOR: usize = 0;
/// Two rounds in each quarter that [`growth::assert_none`] compares.
const ROUNDS_MIN: usize = 8;

pub(super) fn setting(name: &str) -> Option<u64> {
    let value = std::env::var(name).ok().filter(|value| !value.is_empty())?;
    Some(value.parse().unwrap_or_else(|_| panic!("{name} must be a number")))
}

/// Checks the commits from `first` on. A failover may lose rows, but must then report it.
fn assert_losses_are_reported(database: &Database, first: usize) {
    let count = database.commits().len();
    let commits = database.cluster.wait_for("the next commit", || {
        Some(database.commits()).filter(|commits| commits.len() > count)
    });
    for pair in commits[first..].windows(2) {
        let [(task, before), (next_task, after)] = [&pair[0], &pair[1]];
        if task != next_task && (after[0] <= before[0] || after[1] <= before[1]) {
            println!("  rows {after:?} follow {before:?}");
            database.cluster.wait_for("the report of diverged data", || {
                database.node().volume("db")["snapshots"].to_string().find("diverged")
            });
        } else {
            assert_nothing_lost((pair[0].clone(), pair[1].clone()));
        }
    }
}

fn run_round(database: &mut Database, round: usize, rng: &mut StdRng) {
    let first_commit = database.commits().len() - 1;
    let cluster = &mut database.cluster;
    cluster.lab.all_hosts().for_each(|host| cluster.lab.slow(host, Some(KILOBITS)));
    let fault = Fault::choose(rng);
    let client = rng.random_range(cluster.lab.all_hosts());
    println!("round {round}: {fault:?}, commands on host {client}");

    let clients = cluster.lab.key_clients(2);
    clients.until_writable(0);
    let task = FrameworkTask::launch(cluster, round, rng);
    let operations = Operations::start(cluster.lab.node(client), round, rng);
    fault.inject(&mut cluster.lab);

    cluster.wait_healthy();
    operations.finish(cluster);
    task.assert_ends(cluster, &fault);
    clients.until_writable(clients.now());
    assert_consistent(cluster, clients);
    assert_losses_are_reported(database, first_commit);
    database.settled();
    database.assert_one_writer_at_a_time();
}

#[e2e(soak, alone)]
fn everything_converges_after_faults_and_nothing_grows() {
    let seed = setting("BRAMBLE_SOAK_SEED").unwrap_or_else(rand::random);
    let duration = Duration::from_secs(60 * setting("BRAMBLE_SOAK_MINUTES").unwrap_or(60));
    println!("seed {seed}");
    let cards = [(); 3].map(|()| SdCard::mount());
    let on_cards = hosts(3, 0).into_iter().zip(&cards);
    let mut database =
        Database::start(on_cards.map(|(host, card)| host.on_card(card).arg("--host-kv")).collect());
    workloads::deploy(&database.cluster);
    database.settled();

    let (start, mut rng, mut usage) = (Instant::now(), StdRng::seed_from_u64(seed), Vec::new());
    while start.elapsed() < duration || usage.len() < ROUNDS_MIN {
        run_round(&mut database, usage.len() + 1, &mut rng);
        let sample = Usage::of(database.cluster.lab.node(SURVIVOR));
        println!("  after {} s: {sample:?}", start.elapsed().as_secs());
        usage.push(sample);
    }
    growth::assert_none(&usage);
}
