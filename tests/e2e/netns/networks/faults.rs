//! Tunnels under restarts, address changes, wrong clocks and broken underlays.

use super::{
    SECRET, configure_host, curl, deploy, on_host, responder, server, tasks, wait_connected,
    wait_tunnels,
};
use crate::netns::cluster::Cluster;
use bramble_tests::{
    OBSERVATION_PERIOD, bramble, e2e, processes_with_argument, require_programs, throughout,
};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::json;
use std::time::Instant;

fn gateway_pids(cluster: &Cluster, host: usize) -> Vec<i32> {
    let run_dir = cluster.lab.node(host).run_dir().display().to_string();
    let is_gateway = |pid: &i32| {
        std::fs::read_to_string(format!("/proc/{pid}/comm"))
            .is_ok_and(|name| name == "bramble-gateway\n")
    };
    processes_with_argument(&run_dir).into_iter().filter(is_gateway).collect()
}

/// Waits until a host serves DNS to other hosts, and lists its current address among the agents.
fn wait_for_own_address_in_dns(cluster: &Cluster, host: usize) {
    let address = cluster.lab.address(host);
    cluster.wait_for("DNS on the node's address", || {
        let output =
            on_host(cluster, 0, &format!("busybox nslookup -type=a slave.mesos {address}"));
        let output = String::from_utf8_lossy(&output.stdout);
        output.split_once("Name:")?.1.contains(address).then_some(())
    });
}

#[e2e(slots = 2)]
fn traffic_continues_without_a_master_across_restarts_renumbering_and_a_wrong_clock() {
    require_programs(&["faketime"]);
    let mut cluster = Cluster::form(1, 2);
    let db = deploy(&cluster, &server(&cluster, "/db", &["back"], &[1, 2]));
    let pair = [&db[&1], &db[&2]];
    wait_connected(&cluster, pair);
    let since = Instant::now();
    cluster.lab.renumber(1);
    wait_connected(&cluster, pair);
    println!("reconnected {:?} after renumbering", since.elapsed());
    cluster.wait_healthy();
    let db = tasks(&cluster, "/db", 2);
    let pair = [&db[&1], &db[&2]];
    wait_connected(&cluster, pair);
    wait_for_own_address_in_dns(&cluster, 1);

    cluster.lab.kill(0);
    cluster.lab.kill(1);
    // A killed agent may not have saved its latest table.
    std::fs::remove_file(cluster.lab.node(1).data_dir().join("agent/services.cbor")).unwrap();
    cluster.lab.node_mut(2).stop(Signal::SIGTERM);
    let works = || db[&1].reaches(&db[&2]) && db[&2].fetch("db").is_some();
    throughout(OBSERVATION_PERIOD, "traffic while bramble is stopped", works);
    cluster.lab.start([1, 2]);
    throughout(OBSERVATION_PERIOD, "traffic while bramble starts", works);
    wait_for_own_address_in_dns(&cluster, 1);

    let since = Instant::now();
    cluster.lab.renumber(2);
    wait_connected(&cluster, pair);
    println!("reconnected {:?} after renumbering without a master", since.elapsed());

    for pid in gateway_pids(&cluster, 1) {
        kill(Pid::from_raw(pid), Signal::SIGKILL).unwrap();
    }
    wait_connected(&cluster, pair);

    // The agent adopts a gateway that runs its binary, here one whose clock is a year behind.
    cluster.lab.power_off(2);
    cluster.lab.boot(2);
    let run_dir = cluster.lab.node(2).run_dir();
    std::fs::create_dir_all(&run_dir).unwrap();
    let mut gateway = cluster.lab.node(2).inside("faketime");
    gateway.args(["-m", "--exclude-monotonic", "-f", "-1y"]).arg(bramble()).arg("gateway");
    let mut gateway = gateway.arg(&run_dir).spawn().unwrap();
    cluster.wait_for("the gateway", || run_dir.join("gateway.sock").exists().then_some(()));
    let adopted = gateway_pids(&cluster, 2);
    cluster.lab.start([2]);
    let rebooted = tasks(&cluster, "/db", 2);
    assert_eq!(rebooted[&2].address, db[&2].address);
    wait_connected(&cluster, [&rebooted[&1], &rebooted[&2]]);
    assert_eq!(gateway_pids(&cluster, 2), adopted);
    cluster.lab.power_off(2);
    gateway.wait().unwrap();
}

#[e2e(slots = 2, seconds = 50)]
fn doctor_explains_a_broken_underlay_and_nothing_else_breaks() {
    let cluster = Cluster::form(1, 1);
    let master = cluster.lab.node(0);
    let drop_from_all =
        |expression| (0..2).for_each(|node| cluster.lab.drop_matching(node, expression));
    drop_from_all(Some("udp dport 7444"));
    let db = deploy(&cluster, &server(&cluster, "/db", &["back"], &[0, 1]));
    let mut web = server(&cluster, "/web", &["back"], &[1]);
    let mapping = json!({"containerPort": super::PORT, "hostPort": 0, "servicePort": 9001});
    web["container"] = json!({"type": "MESOS", "portMappings": [mapping]});
    let web = deploy(&cluster, &web);
    master.doctor_reports("agent1 (UDP port 7444) is down");
    assert!(!master.bramble(&["network", "check"]).status.success());
    assert!(db[&1].reaches(&web[&1]));
    cluster
        .wait_for("the service port", || responder(&on_host(&cluster, 0, &curl("127.0.0.1:9001"))));

    // The switch silently drops packets that are larger than a PPPoE link with a VPN carries.
    for host in 0..2 {
        configure_host(&cluster, host, "ip link set eth0 gso_max_segs 1");
    }
    drop_from_all(Some("udp dport 7444 ip length > 1400"));
    master.doctor_reports("drops full-size packets");
    wait_connected(&cluster, [&db[&0], &db[&1]]);
    drop_from_all(None);
    master.doctor_passes();
    master.succeeds(&["network", "check"]);

    master.succeeds(&["settings", "network-transport=plain"]);
    cluster.wait_for("plain routing", || {
        let capture = cluster.lab.capture();
        let reached = db[&0].reaches(&db[&1]);
        (capture.count([SECRET.as_bytes()]) != [0] && reached).then_some(())
    });
    wait_tunnels(&cluster, 0, json!({"agent1": "direct"}));
    master.succeeds(&["settings", "network-transport=wireguard"]);
    cluster.wait_for("encryption", || {
        let capture = cluster.lab.capture();
        let reached = db[&0].reaches(&db[&1]);
        (capture.count([SECRET.as_bytes()]) == [0] && reached).then_some(())
    });

    // A VPN client adds a route into the cluster range.
    configure_host(&cluster, 1, "ip route add 10.176.0.0/16 dev eth0");
    let report = master.doctor_reports("overlaps its route to 10.176.0.0/16");
    assert!(report.contains("network-range="), "{report}");
    assert!(db[&0].reaches(&db[&1]));
    // A narrower route wins over the tunnel, but gets no plaintext.
    let (lan_address, master_ip) = (&db[&0].address, cluster.lab.address(0));
    configure_host(&cluster, 1, &format!("ip route add {lan_address} via {master_ip}"));
    let capture = cluster.lab.capture();
    assert!(!db[&1].reaches(&db[&0]));
    assert_eq!(capture.count([&lan_address.parse::<std::net::Ipv4Addr>().unwrap().octets()]), [0]);
    assert!(!master.bramble(&["settings", "network-range=10.64.0.0/14"]).status.success());
    master.succeeds(&["settings", "--force", "network-range=10.64.0.0/14"]);
    let db = cluster.wait_for("tasks in the new range", || {
        let running = master.running("db", 2);
        let has_moved = |task: &serde_json::Value| {
            task["ipAddresses"][0]["ipAddress"]
                .as_str()
                .is_some_and(|address| address.starts_with("10.64."))
        };
        running.iter().all(has_moved).then(|| tasks(&cluster, "/db", 2))
    });
    wait_connected(&cluster, [&db[&0], &db[&1]]);
    master.doctor_passes();
}
