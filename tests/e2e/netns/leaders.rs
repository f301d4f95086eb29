//! Leaders that crash or are partitioned, in one or both directions, while clients write.

use crate::netns::cluster::{Cluster, REQUEST_TIMEOUT, hosts, sleep_app};
use crate::netns::consistency::assert_consistent;
use bramble_tests::{e2e, throughout};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::time::Duration;

/// Clients that write and read all the time.
const CLIENTS: usize = 4;
/// Requests that clients make after a fault was repaired, before their history is checked.
const MORE_REQUESTS: usize = 100;
/// A bandwidth that delays heartbeats but still delivers them.
const SLOW_KILOBITS: u32 = 512;
const SLOW_FOR: Duration = Duration::from_secs(10);
/// The maximum number of elections in twice `SLOW_FOR`. A busy host may cause one. A follower that
/// keeps campaigning, or a timeout shorter than the link's delay, causes two per second.
const ELECTIONS_MAX: u64 = 8;

/// All masters except one.
fn others(cluster: &Cluster, excluded: usize) -> Vec<usize> {
    (0..cluster.masters).filter(|host| *host != excluded).collect()
}

#[e2e(slots = 4)]
fn a_killed_leader_is_replaced_and_nothing_acknowledged_is_lost() {
    let mut cluster = Cluster::form(3, 0);
    let clients = cluster.lab.clients(CLIENTS);
    for round in 0..3 {
        let leader = cluster.leader();
        let killed = clients.now();
        match round {
            // A signal closes the leader's sockets, whereas a power cut is silent.
            0 | 1 => cluster.lab.kill(leader),
            _ => cluster.lab.power_off(leader),
        }
        let rest = others(&cluster, leader);
        let next = cluster.leader_among(&rest);
        assert_ne!(next, leader);
        println!("leader killed: writable after {:?}", clients.until_writable(killed));
        match round {
            0 | 1 => cluster.lab.start([leader]),
            _ => cluster.lab.power_on(leader),
        }
        cluster.wait_healthy();
    }
    clients.wait_for_requests(MORE_REQUESTS);
    assert_consistent(&cluster, clients);
}

#[e2e(slots = 3)]
fn a_new_leader_announces_itself_to_an_agent() {
    let mut cluster = Cluster::form(3, 1);
    // After a slow election, the agent may find the leader first.
    let is_announced = (0..3).any(|_| {
        let announcements =
            |cluster: &Cluster| cluster.lab.node(3).log().matches("new leader announced").count();
        let (leader, before) = (cluster.leader(), announcements(&cluster));
        let sessions =
            |cluster: &Cluster| cluster.lab.node(3).log().matches("connected to leader").count();
        let sessions_before = sessions(&cluster);
        cluster.lab.power_off(leader);
        cluster.wait_for("a new session", || (sessions(&cluster) > sessions_before).then_some(()));
        let is_announced = announcements(&cluster) > before;
        cluster.lab.power_on(leader);
        cluster.wait_healthy();
        is_announced
    });
    assert!(is_announced, "{}", cluster.lab.node(3).log());
}

#[e2e(slots = 2)]
fn a_leader_without_a_quorum_reports_no_leader() {
    let mut cluster = Cluster::form(3, 0);
    let leader = cluster.leader();
    let rest = others(&cluster, leader);
    rest.iter().for_each(|other| cluster.lab.kill(*other));
    cluster.wait_for("no leader", || {
        let response =
            cluster.lab.node(leader).request("GET", "/v2/leader", None, REQUEST_TIMEOUT).ok()?;
        (response.status == 404).then_some(())
    });
    let masters =
        cluster.try_get(leader, "/v1/bramble/masters").expect("stale is better than none");
    assert!(masters.as_array().expect("a list").iter().all(|m| m["leader"] == false), "{masters}");
    let body = r#"{"env":{"NEVER":"1"}}"#;
    let rejected =
        cluster.lab.node(leader).request("PUT", "/v2/apps/nothing", Some(body), REQUEST_TIMEOUT);
    let rejected = rejected.expect("a response before the timeout");
    assert!(rejected.status == 503 && !rejected.body.is_empty(), "{rejected:?}");
    cluster.lab.start(rest);
    cluster.wait_healthy();
    cluster.write(&[leader], "POST", "/v2/apps", &sleep_app("after", "77061", 1));
    cluster.wait_for_sleepers("77061", 1);
}

#[e2e(slots = 3)]
fn a_leader_that_is_cut_off_steps_down() {
    let cluster = Cluster::form(3, 0);
    let clients = cluster.lab.clients(CLIENTS);
    let leader = cluster.leader();
    let rest = others(&cluster, leader);
    let partitioned_at = clients.now();
    cluster.lab.cut(leader);
    cluster.leader_among(&rest);
    println!("leader cut off: writable after {:?}", clients.until_writable(partitioned_at));
    // The old leader must refuse writes, because they would be lost.
    cluster.wait_for("the old leader to reject writes", || {
        let body = r#"{"env":{"NEVER":"1"}}"#;
        let response = cluster.lab.node(leader).request(
            "PUT",
            "/v2/apps/nothing",
            Some(body),
            REQUEST_TIMEOUT,
        );
        response.ok().filter(|response| response.status == 503 && !response.body.is_empty())
    });
    assert_ne!(cluster.leader_seen_by(leader), Some(leader));
    cluster.lab.reconnect(leader);
    cluster.wait_healthy();
    clients.wait_for_requests(MORE_REQUESTS);
    assert_consistent(&cluster, clients);
}

#[e2e(slots = 3)]
fn a_leader_behind_a_one_way_partition_is_replaced() {
    let cluster = Cluster::form(3, 0);
    let clients = cluster.lab.clients(CLIENTS);
    type Fault = fn(&Cluster, usize, bool);
    let faults: [(&str, Fault); 2] = [
        ("mute", |cluster, host, enabled| cluster.lab.drop_outgoing(host, enabled)),
        ("deaf", |cluster, host, enabled| cluster.lab.drop_incoming(host, enabled)),
    ];
    for (name, fault) in faults {
        let leader = cluster.leader();
        let rest = others(&cluster, leader);
        let since = clients.now();
        fault(&cluster, leader, true);
        cluster.leader_among(&rest);
        println!("{name} leader: writable after {:?}", clients.until_writable(since));
        fault(&cluster, leader, false);
        cluster.wait_healthy();
    }
    clients.wait_for_requests(MORE_REQUESTS);
    assert_consistent(&cluster, clients);
}

#[e2e(slots = 4, seconds = 20)]
fn slow_links_do_not_cause_repeated_elections() {
    let cluster = Cluster::form(3, 0);
    let clients = cluster.lab.clients(1);
    let leader = cluster.leader();
    let before = cluster.term();
    let since = clients.now();
    // First slow down one follower, which could depose a healthy leader by campaigning; then all
    // masters.
    for slow in [&others(&cluster, leader)[..1], &[0, 1, 2]] {
        slow.iter().for_each(|host| cluster.lab.slow(*host, Some(SLOW_KILOBITS)));
        throughout(SLOW_FOR, "few elections", || cluster.term() - before <= ELECTIONS_MAX);
        slow.iter().for_each(|host| cluster.lab.slow(*host, None));
    }
    let elections = cluster.term() - before;
    let operation_count =
        clients.so_far().iter().filter(|operation| operation.invoked > since).count();
    println!("slow links: {elections} elections, {operation_count} requests");
    assert!(elections <= ELECTIONS_MAX, "{elections} elections");
    clients.until_writable(clients.now());
    assert_consistent(&cluster, clients);
}

#[e2e(slots = 4, seconds = 30)]
fn a_leader_in_its_second_term_notices_a_dead_node_without_the_agent_timeout() {
    let hosts = hosts(3, 0).into_iter().map(|host| host.arg("--agent-timeout=1h"));
    let mut cluster = Cluster::form_with_hosts(hosts.collect(), 3);
    cluster.write(&[0], "POST", "/v2/apps", &sleep_app("spread", "77062", 6));
    cluster.wait_for_sleepers("77062", 6);
    let first = cluster.leader();
    let paused = Pid::from_raw(cluster.lab.node(first).pid());
    kill(paused, Signal::SIGSTOP).unwrap();
    let second = cluster.leader_among(&others(&cluster, first));
    kill(paused, Signal::SIGCONT).unwrap();
    cluster.wait_healthy();

    // The third master misses a write, so only the first can win the next election.
    let third = 3 - first - second;
    cluster.lab.cut(third);
    cluster.write(&[second], "POST", "/v2/apps", &sleep_app("missed", "77063", 0));
    cluster.lab.power_off(second);
    cluster.lab.reconnect(third);
    cluster.leader_among(&[first, third]);
    cluster.wait_for("the dead node is unreachable", || {
        let agents = cluster.try_get(first, "/v1/bramble/agents")?;
        let dead = agents
            .as_array()?
            .iter()
            .find(|agent| agent["name"] == *cluster.lab.node(second).name)?;
        (dead["reachable"] == false).then_some(())
    });
    cluster.wait_for_sleepers("77062", 6);
}
