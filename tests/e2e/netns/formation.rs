//! Nodes form a cluster without any configured address.

use crate::netns::cluster::{Cluster, hosts, sleep_app};
use bramble_tests::{e2e, succeed};

#[e2e(slots = 2)]
fn three_nodes_with_one_token_form_a_cluster_of_three_voters() {
    // As in virtual machines, the first network interface of each host has the same address and
    // cannot reach the others.
    let hosts = hosts(3, 0).into_iter().map(|host| host.nat()).collect();
    let cluster = Cluster::form_with_hosts(hosts, 3);
    let clusters: Vec<_> = (0..3)
        .map(|host| {
            cluster.try_get(host, "/v1/bramble/status").expect("a status")["cluster"].clone()
        })
        .collect();
    assert!(
        clusters[0].is_string() && clusters.iter().all(|id| *id == clusters[0]),
        "{clusters:?}"
    );
    // An app posted to one node runs on several.
    cluster.write(&[2], "POST", "/v2/apps", &sleep_app("spread", "77001", 6));
    let sleepers = cluster.wait_for_sleepers("77001", 6);
    assert!(sleepers.len() > 1, "{sleepers:?}");
}

#[e2e(slots = 2, seconds = 15)]
fn nodes_on_a_lan_with_only_ipv6_find_each_other() {
    let mut cluster = Cluster::of(hosts(1, 1), 1);
    for host in cluster.lab.all_hosts() {
        let mut shell = cluster.lab.node(host).inside("sh");
        shell.arg("-c").arg(format!(
            "ip -4 address flush dev eth0; ip address add fd00::1{host}/64 dev eth0 nodad"
        ));
        succeed(shell);
    }
    cluster.lab.start([0]);
    let token = cluster.token();
    cluster.lab.node_mut(1).spawn_with(&["--token", &token]);
    let master = cluster.lab.node(0);
    cluster.wait_for("the agent", || {
        master.try_api("GET", "/master/slaves", None)?.body.find("fd00::11")
    });
    master.api("POST", "/v2/apps", Some(&sleep_app("spread", "77002", 4))).expect(201);
    assert_eq!(cluster.wait_for_sleepers("77002", 4).len(), 2);
}
