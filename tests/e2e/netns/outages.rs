//! Agents that lose power or network, and clusters without any master.

use crate::netns::cluster::{Cluster, sleep_app};
use crate::netns::consistency::assert_consistent;
use bramble_tests::{OBSERVATION_PERIOD, e2e, throughout};
use std::time::Instant;

#[e2e(slots = 5)]
fn tasks_of_an_agent_without_power_run_elsewhere() {
    let mut cluster = Cluster::form(3, 3);
    cluster.write(&[0], "POST", "/v2/apps", &sleep_app("moves", "77011", 12));
    let before = cluster.wait_for_sleepers("77011", 12);
    let victim = *before.keys().rfind(|host| **host >= 3).expect("an agent has tasks");
    let start = Instant::now();
    cluster.lab.power_off(victim);
    let after = cluster.wait_for_sleepers("77011", 12);
    println!("running elsewhere after {:?}", start.elapsed());
    assert!(!after.contains_key(&victim));
    // The tasks of other agents were not touched.
    for (host, pids) in before.iter().filter(|(host, _)| **host != victim) {
        assert!(pids.iter().all(|pid| after[host].contains(pid)), "{before:?} {after:?}");
    }
    cluster.lab.power_on(victim);
    cluster.wait_healthy();
    cluster.wait_for_sleepers("77011", 12);
}

#[e2e(slots = 4)]
fn no_task_runs_twice_after_a_partitioned_agent_returns() {
    let cluster = Cluster::form(3, 3);
    cluster.write(&[0], "POST", "/v2/apps", &sleep_app("once", "77012", 8));
    let before = cluster.wait_for_sleepers("77012", 8);
    let victim = *before.keys().rfind(|host| **host >= 3).expect("an agent has tasks");
    let victim_tasks = before[&victim].len();
    cluster.lab.cut(victim);
    // The tasks are replaced elsewhere, but the originals keep running on the unreachable agent.
    let during_partition = cluster.wait_for_sleepers("77012", 8 + victim_tasks);
    assert_eq!(during_partition[&victim], before[&victim]);
    cluster.lab.reconnect(victim);
    cluster.wait_healthy();
    cluster.wait_for_sleepers("77012", 8);
    throughout(OBSERVATION_PERIOD, "no more than 8 run", || {
        cluster.sleepers("77012").values().map(Vec::len).sum::<usize>() <= 8
    });
}

#[e2e(slots = 4)]
fn tasks_survive_the_loss_and_return_of_all_masters() {
    let mut cluster = Cluster::form(3, 2);
    let clients = cluster.lab.clients(2);
    cluster.write(&[0], "POST", "/v2/apps", &sleep_app("stays", "77013", 10));
    let before = cluster.wait_for_sleepers("77013", 10);
    for master in 0..3 {
        cluster.lab.kill(master);
    }
    // If a task crashes meanwhile, its agent starts it again without a master.
    let agent = *before.keys().rfind(|host| **host >= 3).expect("an agent has tasks");
    let crashed = before[&agent][0];
    let pid = nix::unistd::Pid::from_raw(crashed);
    nix::sys::signal::kill(pid, nix::sys::signal::Signal::SIGKILL).expect("the process is alive");
    let after_restart = cluster.wait_for("the crashed task restarts", || {
        let now = cluster.sleepers("77013");
        let agent_tasks = now.get(&agent)?;
        (agent_tasks.len() == before[&agent].len() && !agent_tasks.contains(&crashed))
            .then_some(now)
    });
    cluster.lab.start(0..3);
    cluster.wait_healthy();
    let since = clients.now();
    clients.until_writable(since);
    assert_consistent(&cluster, clients);
    assert_eq!(cluster.sleepers("77013"), after_restart, "the same processes");
}
