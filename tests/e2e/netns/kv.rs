//! The key-value store while leaders and the quorum are lost.

use crate::netns::cluster::{Cluster, hosts};
use crate::netns::consistency::assert_consistent;
use bramble_tests::{EVENTUALLY_TIMEOUT, Response, e2e, request, throughout};
use std::time::{Duration, Instant};

const MASTERS: [usize; 3] = [0, 1, 2];
const AGENT: usize = 3;

fn form() -> Cluster {
    let hosts = hosts(MASTERS.len(), 1).into_iter().map(|host| host.arg("--host-kv"));
    Cluster::form_with_hosts(hosts.collect(), MASTERS.len())
}

fn call(cluster: &Cluster, host: usize, method: &str, key: &str) -> Response {
    let path = format!("/v2/keys/{key}");
    cluster.lab.node(host).request(method, &path, None, EVENTUALLY_TIMEOUT).expect("a response")
}

#[e2e(slots = 3)]
fn writes_and_quorum_reads_are_linearizable_through_leader_losses() {
    let mut cluster = form();
    let clients = cluster.lab.key_clients(4);
    let network = cluster.lab.node(AGENT).network_pid();
    let watch = std::thread::spawn(move || {
        request(network, ("GET", "/v2/keys/last?wait=true"), None, 3 * EVENTUALLY_TIMEOUT)
    });
    for fault in ["kill", "partition", "power"] {
        let leader = cluster.leader();
        match fault {
            "kill" => cluster.lab.kill(leader),
            "partition" => cluster.lab.cut(leader),
            _ => cluster.lab.power_off(leader),
        }
        println!("{fault}: writable after {:?}", clients.until_writable(clients.now()));
        clients.wait_for_requests(20);
        match fault {
            "kill" => cluster.lab.start([leader]),
            "partition" => cluster.lab.reconnect(leader),
            _ => cluster.lab.power_on(leader),
        }
        cluster.wait_healthy();
        clients.wait_for_requests(50);
    }
    assert_consistent(&cluster, clients);
    call(&cluster, AGENT, "PUT", "last?value=seen").expect(201);
    assert_eq!(
        watch.join().unwrap().expect("the watch has survived").json()["node"]["value"],
        "seen"
    );
}

#[e2e(slots = 2, seconds = 30)]
fn without_a_quorum_reads_work_writes_fail_and_no_key_expires() {
    const TTL: Duration = Duration::from_secs(10);
    let mut cluster = form();
    let leader = cluster.leader();
    let survivor = (leader + 1) % MASTERS.len();
    let lost = MASTERS.into_iter().filter(|host| *host != survivor);
    call(&cluster, survivor, "PUT", &format!("lease?value=held&ttl={}", TTL.as_secs())).expect(201);
    let index =
        call(&cluster, survivor, "GET", "lease").expect(200).json()["node"]["modifiedIndex"]
            .as_u64()
            .unwrap();
    lost.clone().for_each(|host| cluster.lab.kill(host));
    for host in [survivor, AGENT] {
        cluster.wait_for("a read", || {
            (call(&cluster, host, "GET", "lease").status == 200).then_some(())
        });
        call(&cluster, host, "PUT", "other?value=x").expect(500);
        call(&cluster, host, "GET", "lease?quorum=true").expect(500);
    }
    throughout(TTL, "the key outlives its TTL", || {
        call(&cluster, AGENT, "GET", "lease").status == 200
    });

    let restarted = Instant::now();
    cluster.lab.start(lost);
    let expiry = call(&cluster, AGENT, "GET", &format!("lease?wait=true&waitIndex={}", index + 1));
    assert_eq!(expiry.json()["action"], "expire");
    assert!(restarted.elapsed() >= TTL, "the new leader must give the key its whole TTL");
}

#[e2e(slots = 2)]
fn a_restart_of_the_master_keeps_ttls_and_idle_watches() {
    let hosts = hosts(1, 1).into_iter().map(|host| host.arg("--host-kv"));
    let mut cluster = Cluster::form_with_hosts(hosts.collect(), 1);
    let network = cluster.lab.node(1).network_pid();
    call(&cluster, 1, "PUT", "lease?value=held&ttl=3600").expect(201);
    let watch = std::thread::spawn(move || {
        request(network, ("GET", "/v2/keys/last?wait=true&waitIndex=2"), None, EVENTUALLY_TIMEOUT)
    });
    let ttl = |cluster: &Cluster| call(cluster, 0, "GET", "lease").json()["node"]["ttl"].as_u64();
    let before = cluster.wait_for("some seconds", || ttl(&cluster).filter(|ttl| *ttl < 3597));
    // These values are more than the history holds.
    let large = format!("other?value={}", "x".repeat(60_000));
    (0..25).for_each(|_| assert!(call(&cluster, 0, "PUT", &large).status < 300));
    assert_eq!(call(&cluster, 0, "GET", "last?wait=true&waitIndex=2").json()["errorCode"], 401);
    cluster.lab.node_mut(0).stop(nix::sys::signal::SIGTERM);
    cluster.lab.start([0]);
    cluster.wait_for("a write", || {
        let response = cluster.lab.node(0).try_api("PUT", "/v2/keys/last?value=seen", None)?;
        (response.status < 300).then_some(())
    });
    assert_eq!(
        watch.join().unwrap().expect("the watch has survived").json()["node"]["value"],
        "seen"
    );
    assert!((3000..=before).contains(&ttl(&cluster).unwrap()));

    assert!(call(&cluster, 1, "PUT", "a?ttl=4294967296").expect(413).body.contains("4294967295"));
    assert_eq!(cluster.lab.node(1).get("/v2/stats/leader")["followers"], serde_json::json!({}));
}
