//! All nodes lose power, or change their addresses, at once.

use crate::netns::cluster::{Cluster, hosts, sleep_app};
use crate::netns::consistency::assert_consistent;
use bramble_tests::{OBSERVATION_PERIOD, e2e, throughout};
use std::time::Instant;

#[e2e(slots = 5)]
fn every_task_runs_exactly_once_after_a_blackout() {
    let mut cluster = Cluster::form(3, 3);
    // A move to a node that has returned late would start a thirteenth task.
    cluster.lab.node(0).succeeds(&["settings", "rebalance=false"]);
    let clients = cluster.lab.clients(2);
    cluster.write(&[0], "POST", "/v2/apps", &sleep_app("back", "77021", 12));
    cluster.wait_for_sleepers("77021", 12);
    for host in cluster.lab.all_hosts() {
        cluster.lab.power_off(host);
    }
    assert!(cluster.sleepers("77021").is_empty());
    let start = Instant::now();
    for host in cluster.lab.all_hosts() {
        cluster.lab.power_on(host);
    }
    cluster.wait_healthy();
    println!("cluster healthy after {:?}", start.elapsed());
    cluster.wait_for_sleepers("77021", 12);
    println!("all tasks again after {:?}", start.elapsed());
    let since = clients.now();
    clients.until_writable(since);
    assert_consistent(&cluster, clients);
    throughout(OBSERVATION_PERIOD, "12 run", || {
        cluster.sleepers("77021").values().map(Vec::len).sum::<usize>() == 12
    });
}

#[e2e(slots = 3)]
fn every_address_changes_at_once() {
    // The first network interface has the same, fixed address on every host.
    let hosts = hosts(3, 2).into_iter().map(|host| host.nat()).collect();
    let mut cluster = Cluster::form_with_hosts(hosts, 3);
    let clients = cluster.lab.clients(2);
    cluster.write(&[0], "POST", "/v2/apps", &sleep_app("still", "77022", 5));
    let before = cluster.wait_for_sleepers("77022", 5);
    // First move to another subnet, then rotate the addresses among the hosts.
    for round in 1..=2 {
        let since = clients.now();
        match round {
            1 => cluster.lab.renumber(round),
            _ => cluster.lab.rotate_addresses(),
        }
        let wait = clients.until_writable(since);
        println!("round {round}: writable again after {wait:?}");
        cluster.wait_healthy();
    }
    assert_consistent(&cluster, clients);
    assert_eq!(cluster.sleepers("77022"), before, "the same processes");
}

/// The hardest case: one of five masters is dead when all addresses change.
#[e2e(slots = 3)]
fn every_address_changes_while_a_master_is_dead() {
    let hosts = hosts(5, 0).into_iter().map(|host| host.nat()).collect();
    let mut cluster = Cluster::form_with_hosts(hosts, 5);
    let clients = cluster.lab.clients(2);
    cluster.lab.kill(4);
    let survivors = [0, 1, 2, 3];
    for round in 1..=4 {
        cluster.leader_among(&survivors);
        let since = clients.now();
        clients.until_writable(since);
        let since = clients.now();
        cluster.lab.renumber(round);
        let wait = clients.until_writable(since);
        println!("round {round}: writable again after {wait:?}");
    }
    cluster.lab.start([4]);
    cluster.wait_healthy();
    assert_consistent(&cluster, clients);
}
