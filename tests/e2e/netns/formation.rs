//! Nodes form a cluster without any configured address.

use crate::netns::cluster::{Cluster, hosts, sleep_app};
use bramble_tests::e2e;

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
