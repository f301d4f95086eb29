//! Three masters on SD cards and 10 Mbit/s links. `make bench` measures how long they take.

use crate::netns::cluster::{Cluster, REQUEST_TIMEOUT, hosts, sleep_app};
use bramble_tests::lab::SdCard;
use bramble_tests::{e2e, throughout};
use serde_json::json;
use std::time::Duration;

const MARK: &str = "77501";
const KILOBITS: u32 = 10_000;
/// Longer than a lease, and than the time after which a leader considers its disk stuck.
const LONG_PAUSE: Duration = Duration::from_secs(12);
/// The product's default, which the harness raises.
const SLOW_SYNC: Duration = Duration::from_secs(3);

/// A single-instance app that keeps writing to its log.
fn leased_app(host: &str) -> String {
    let cmd = format!("while :; do echo alive; sleep 0.5; done & exec sleep {MARK}");
    json!({"id": "leased", "cmd": cmd, "cpus": 0.1, "mem": 16,
        "labels": {"MARATHON_SINGLE_INSTANCE_APP": "true"},
        "upgradeStrategy": {"minimumHealthCapacity": 0, "maximumOverCapacity": 0},
        "constraints": [["hostname", "CLUSTER", host]]})
    .to_string()
}

/// A group of about 1 MB.
fn large_group() -> String {
    let app = |n| json!({"id": format!("app{n}"), "cmd": "true", "instances": 0, "env": {"A": "x".repeat(50_000)}});
    json!({"id": "large", "apps": (0..20).map(app).collect::<Vec<_>>()}).to_string()
}

/// Sends a write once.
fn post(cluster: &Cluster, host: usize, path: &str, body: &str) {
    let response = cluster.lab.node(host).api("POST", path, Some(body));
    assert_eq!(response.status, 201, "{path}: {}", response.body);
}

fn serves_current_reads(cluster: &Cluster, host: usize) -> bool {
    let response = cluster.lab.node(host).request("GET", "/v2/apps/leased", None, REQUEST_TIMEOUT);
    response.is_ok_and(|response| {
        response.status == 200 && response.header("x-bramble-stale").is_none()
    })
}

#[e2e(full, alone, seconds = 55)]
fn slow_disks_and_links_only_cause_delays_and_a_stuck_disk_causes_a_handover() {
    let cards = [(); 3].map(|()| SdCard::mount());
    let on_cards = hosts(3, 0).into_iter().zip(&cards).map(|(host, card)| host.on_card(card));
    let mut cluster = Cluster::of(on_cards.collect(), 3);
    (0..3).for_each(|host| cluster.lab.node_mut(host).set_timer("slow-sync", SLOW_SYNC));
    cluster.start_all();
    let leader = cluster.leader();
    let others: Vec<usize> = (0..3).filter(|host| *host != leader).collect();
    post(&cluster, leader, "/v2/apps", &leased_app(&cluster.lab.node(leader).name));
    let tasks = cluster.wait_for_sleepers(MARK, 1);
    let term = cluster.term();

    (0..3).for_each(|host| cluster.lab.slow(host, Some(KILOBITS)));
    post(&cluster, others[0], "/v2/groups", &large_group());
    assert_eq!(cluster.term(), term, "a large write caused an election");

    // The leader's disk keeps working at first, so that the write reaches the other disks.
    for paused in [&others[..], &[0, 1, 2]] {
        let pauses: Vec<_> = paused.iter().map(|host| cards[*host].pause()).collect();
        std::thread::scope(|scope| {
            let app = sleep_app(&format!("during-{}", paused.len()), "77502", 3);
            let (cluster, host) = (&cluster, others[0]);
            scope.spawn(move || post(cluster, host, "/v2/apps", &app));
            let duration = if paused.len() == 3 { LONG_PAUSE } else { LONG_PAUSE / 4 };
            throughout(duration, "current reads", || {
                (0..3).all(|node| serves_current_reads(cluster, node))
            });
            drop(pauses);
        });
    }
    assert_eq!((cluster.term(), cluster.sleepers(MARK)), (term, tasks.clone()));
    let node = cluster.lab.node(leader);
    let report = node.doctor_reports(&format!("a sync of {} on loop", node.data_dir().display()));
    assert!(report.contains("vm.dirty_bytes"), "{report}");
    assert!(node.get("/v1/bramble/status")["attention"].to_string().contains("slow-disk"));

    let pause = cards[leader].pause();
    let _stuck =
        cluster.lab.node(leader).request("DELETE", "/v2/groups/large", None, REQUEST_TIMEOUT);
    let successor = cluster.leader_among(&others);
    cluster.wait_for("the old leader to follow", || {
        (cluster.leader_seen_by(leader) == Some(successor)).then_some(())
    });
    let metrics = cluster.lab.node(successor).api("GET", "/metrics/prometheus", None).body;
    assert!(metrics.contains("\nbramble_raft_leader_changes_total 1\n"), "{metrics}");
    post(&cluster, leader, "/v2/apps", &sleep_app("after", "77503", 0));
    throughout(LONG_PAUSE, "the lease is renewed", || cluster.sleepers(MARK) == tasks);

    // The executor cannot write the task's log, but must still enforce the lease.
    cluster.lab.cut(leader);
    cluster.wait_for_sleepers(MARK, 0);
    drop(pause);
    cluster.lab.reconnect(leader);
    cluster.wait_healthy();
}
