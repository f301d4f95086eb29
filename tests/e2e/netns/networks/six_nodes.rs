//! Two networks on six nodes, two of which are behind NAT routers.

use super::{SECRET, deploy, overlay_objects, server, wait_connected, wait_tunnels};
use crate::netns::cluster::{Cluster, hosts};
use bramble_tests::{OBSERVATION_PERIOD, e2e, throughout};
use serde_json::json;
use std::collections::BTreeSet;
use std::net::Ipv4Addr;

#[e2e(slots = 2, seconds = 40)]
fn networks_span_nat_are_isolated_and_encrypted_and_survive_partitions() {
    let mut plans = hosts(1, 5);
    for host in [4, 5] {
        plans[host] = plans[host].clone().behind_router();
    }
    let mut cluster = Cluster::form_with_hosts(plans, 1);
    let (capture, all) = (cluster.lab.capture(), [0, 1, 2, 3, 4, 5]);
    let red = deploy(&cluster, &server(&cluster, "/red/db", &["red"], &all));
    let blue = deploy(&cluster, &server(&cluster, "/blue/db", &["blue"], &all));
    wait_connected(&cluster, &red.values().cloned().collect::<Vec<_>>());
    wait_connected(&cluster, [&blue[&0], &blue[&4], &blue[&5]]);
    let direct = "direct";
    let expected = json!({"master1": direct, "agent1": direct, "agent2": direct, "agent3": direct,
        "agent5": "relayed"});
    wait_tunnels(&cluster, 4, expected);
    for (from, to) in red.values().flat_map(|from| blue.values().map(move |to| (from, to))) {
        assert_eq!(from.fetch(&to.address), None, "{from:?} to {to:?}");
    }

    // Each network has its own `db` on the same port.
    for tasks in [&red, &blue] {
        let addresses: BTreeSet<String> = tasks.values().map(|task| task.address.clone()).collect();
        for task in tasks.values() {
            cluster.wait_for("all addresses", || (task.resolve("db") == addresses).then_some(()));
            assert_eq!(task.fetch("db").as_ref(), Some(&task.app));
        }
        let reported = cluster.lab.node(0).running(&tasks[&0].app[1..], all.len());
        let address = |entry: &serde_json::Value| {
            entry["ipAddresses"][0]["ipAddress"].as_str().unwrap().into()
        };
        assert_eq!(reported.iter().map(address).collect::<BTreeSet<String>>(), addresses);
    }
    let address = red[&1].address.parse::<Ipv4Addr>().unwrap().octets();
    let pair = [address, red[&2].address.parse::<Ipv4Addr>().unwrap().octets()].concat();
    let [payloads, headers, wireguard] =
        capture.count([SECRET.as_bytes(), &pair, &7444_u16.to_be_bytes()]);
    assert_eq!((payloads, headers), (0, 0), "plaintext on the switch");
    assert!(wireguard > 100, "the capture saw only {wireguard} WireGuard packets");
    cluster.lab.node(0).doctor_passes();

    // The side without a master keeps working too.
    cluster.lab.split(&[&[0, 1], &[2, 3, 4, 5]]);
    assert!(!red[&1].reaches(&red[&2]));
    assert!(red[&2].reaches(&red[&3]) && red[&4].reaches(&red[&2]) && red[&0].reaches(&red[&1]));
    cluster.lab.unite();
    cluster.wait_healthy();
    // Tasks that were replaced meanwhile have new addresses.
    cluster.lab.node(0).running("red/db", all.len());
    let red = super::tasks(&cluster, "/red/db", all.len());
    wait_connected(&cluster, [&red[&1], &red[&2], &red[&4], &red[&5]]);

    // A removed node keeps its tasks and keys if it never hears of its removal.
    cluster.lab.kill(3);
    assert!(red[&3].reaches(&red[&1]));
    cluster.lab.node(0).succeeds(&["node", "rm", "agent3", "--yes"]);
    cluster.wait_for("the end of its access", || (!red[&3].reaches(&red[&1])).then_some(()));
    throughout(OBSERVATION_PERIOD, "it stays out", || !red[&3].reaches(&red[&2]));

    for host in [3, 4] {
        assert_ne!(overlay_objects(&cluster, host), Vec::<String>::new());
        let output = cluster.lab.node_mut(host).uninstall(&["--yes"]);
        assert!(output.status.success(), "{output:?}");
        assert_eq!(overlay_objects(&cluster, host), Vec::<String>::new());
    }
}
