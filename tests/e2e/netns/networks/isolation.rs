//! The paths that could lead around a network's isolation.

use super::{
    PORT, SECRET, configure_host, curl, deploy, on_host, overlay_objects, responder, server,
    wait_connected, wait_tunnels,
};
use crate::netns::cluster::{Cluster, hosts};
use bramble_tests::e2e;
use serde_json::{Value, json};

/// The host that runs no bramble.
const LAN: usize = 3;

/// Returns the number of UDP datagrams that have arrived at closed ports of a task.
fn stray_datagrams(task: &super::Task) -> u64 {
    let snmp =
        std::fs::read_to_string(format!("/proc/{}/net/snmp", task.pid)).expect("the task runs");
    let counters = snmp.lines().filter(|line| line.starts_with("Udp:")).nth(1).expect("counters");
    counters.split(' ').nth(2).and_then(|count| count.parse().ok()).expect("a number")
}

#[e2e(slots = 2)]
fn only_members_and_published_ports_reach_a_task() {
    let mut cluster = Cluster::of(hosts(1, 3), 1);
    cluster.start_some(3);
    let with_port = |mut app: Value, mapping: Value| {
        app["container"] = json!({"type": "MESOS", "portMappings": [mapping]});
        app
    };
    let unpublished = json!({"containerPort": PORT, "servicePort": 9001});
    let db = with_port(server(&cluster, "/db", &["back"], &[1]), unpublished);
    let db = deploy(&cluster, &db)[&1].clone();
    let api = deploy(&cluster, &server(&cluster, "/api", &["front", "back"], &[2]))[&2].clone();
    let web = deploy(&cluster, &server(&cluster, "/web", &["front"], &[1, 2]));
    wait_connected(&cluster, [&db, &api]);
    wait_connected(&cluster, [&api, &web[&1], &web[&2]]);
    assert_eq!(api.fetch("db"), Some("/db".into()));
    assert!(web[&1].resolve("db").is_empty() && !web[&1].reaches(&db) && !web[&2].reaches(&db));
    // A node that needs no tunnel has none.
    wait_tunnels(&cluster, 1, json!({"agent2": "direct"}));
    assert_eq!(overlay_objects(&cluster, 0), Vec::<String>::new());

    // Forged packets, sent from the same node and from the node of the address's owner.
    let send = |source: &str| {
        let program = format!(
            "import socket; s = socket.socket(type=socket.SOCK_DGRAM); \
             s.setsockopt(socket.SOL_IP, socket.IP_TRANSPARENT, 1); s.bind(('{source}', 0)); \
             s.sendto(b'x', ('{}', 9))",
            db.address
        );
        format!("python3 -c \"{program}\"")
    };
    let before = stray_datagrams(&db);
    for task in web.values() {
        assert!(task.run(&send(&api.address)).status.success());
    }
    let (db_node, db_address) = (cluster.lab.address(1), &db.address);
    configure_host(&cluster, LAN, &format!("ip route add {db_address} via {db_node}"));
    configure_host(&cluster, LAN, &send(&api.address));
    assert!(api.run(&send(&api.address)).status.success());
    assert!(api.reaches(&db));
    assert_eq!(stray_datagrams(&db), before + 1, "only the member's datagram arrives");

    // Neither the LAN, nor another node, nor a bridged container reaches an unpublished port.
    let mut bridged = server(&cluster, "/bridged", &[], &[1]);
    bridged["networks"] = json!([{"mode": "container/bridge"}]);
    let bridged = deploy(&cluster, &bridged)[&1].clone();
    assert!(!bridged.reaches(&db) && !db.reaches(&bridged));
    let from_host = |host: usize, target: &str| responder(&on_host(&cluster, host, &curl(target)));
    for target in [format!("{db_address}:{PORT}"), format!("{db_node}:9001")] {
        assert_eq!([LAN, 2].map(|host| from_host(host, &target)), [None, None], "{target}");
    }

    // A restricted port has a closed host port, and its route travels through the tunnel.
    let mapping = json!({"containerPort": PORT, "hostPort": 0, "servicePort": 9002});
    let mut site = with_port(server(&cluster, "/site", &["site"], &[1]), mapping);
    site["labels"] = json!({"BRAMBLE_SERVICE": "route", "HAPROXY_0_VHOST": cluster.lab.address(0)});
    deploy(&cluster, &site);
    cluster.wait_for("the route", || from_host(LAN, cluster.lab.address(0)));
    let capture = cluster.lab.capture();
    cluster.wait_for("the node's own access", || from_host(0, "127.0.0.1:9002"));
    assert_eq!(capture.count([SECRET.as_bytes()]), [0]);
    let host_port = &cluster.lab.node(0).running("site", 1)[0]["ports"][0];
    for target in [format!("{db_node}:{host_port}"), format!("{db_node}:9002")] {
        assert_eq!(from_host(LAN, &target), None, "{target}");
        for task in [&bridged, &web[&1], &web[&2]] {
            assert_eq!(responder(&task.run(&curl(&target))), None, "{task:?} to {target}");
        }
    }

    // A published port works from everywhere, except from an internal network.
    let mapping = json!({"containerPort": PORT, "hostPort": 0, "servicePort": 9003});
    let shop = deploy(&cluster, &with_port(server(&cluster, "/shop", &["shop"], &[1]), mapping));
    let host_port = &cluster.lab.node(0).running("shop", 1)[0]["ports"][0];
    cluster.lab.node(0).succeeds(&["network", "create", "--internal", "vault"]);
    let vault = deploy(&cluster, &server(&cluster, "/vault", &["vault"], &[1, 2]));
    wait_connected(&cluster, [&vault[&1], &vault[&2]]);
    assert_eq!(vault[&1].fetch("vault"), Some("/vault".into()));
    let service_ports = [0, 1].map(|host| format!("{}:9003", cluster.lab.address(host)));
    for target in service_ports.into_iter().chain([format!("{db_node}:{host_port}")]) {
        cluster.wait_for(&target, || from_host(LAN, &target));
        for task in [&bridged, &web[&2], &shop[&1]] {
            cluster.wait_for(&format!("{task:?} to {target}"), || {
                responder(&task.run(&curl(&target)))
            });
        }
        assert_eq!(responder(&vault[&1].run(&curl(&target))), None, "{target}");
    }
    assert_eq!(from_host(1, &format!("127.0.0.1:{host_port}")), Some("/shop".into()));

    // The leader reads an autoscaling metric from a port that is not published.
    let mut worker = server(&cluster, "/worker", &["work"], &[1, 2]);
    worker["cmd"] = json!(format!(
        "mkdir -p www; echo queue 100 > www/metrics; exec busybox httpd -f -p {PORT} -h www"
    ));
    worker["labels"] = json!({"BRAMBLE_AUTOSCALE_MIN": "1", "BRAMBLE_AUTOSCALE_MAX": "2",
        "BRAMBLE_AUTOSCALE_METRIC": "queue=10"});
    worker["instances"] = json!(1);
    let worker = with_port(worker, json!({"containerPort": PORT}));
    cluster.write(&[0], "POST", "/v2/apps", &worker.to_string());
    cluster.lab.node(0).running("worker", 2);

    // A firewall that flushes all rules opens the node only briefly.
    configure_host(&cluster, 1, "nft flush ruleset");
    cluster.wait_for("isolation", || (!web[&1].reaches(&db)).then_some(()));
    assert!(api.reaches(&db));
}
