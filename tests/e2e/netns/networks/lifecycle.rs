//! The removal of networks from the hosts.

use super::overlay_objects;
use crate::netns::cluster::Cluster;
use bramble_tests::e2e;
use serde_json::json;

#[e2e(full, slots = 7, seconds = 50)]
fn nothing_is_left_after_200_tasks() {
    let cluster = Cluster::form(1, 1);
    let app = json!({"id": "/many", "cmd": "exec sleep 77380", "cpus": 0.001, "mem": 8,
        "instances": 200, "networks": [{"mode": "container", "name": "crowd"}]});
    cluster.write(&[0], "POST", "/v2/apps", &app.to_string());
    cluster.wait_for_sleepers("77380", 200);
    assert_eq!(cluster.try_get(0, "/v2/apps/many").unwrap()["app"]["lastTaskFailure"], json!(null));
    assert!(overlay_objects(&cluster, 1).len() > 100);
    cluster.write(&[0], "DELETE", "/v2/apps/many?force=true", "");
    for host in cluster.lab.all_hosts() {
        cluster
            .wait_for("an empty host", || overlay_objects(&cluster, host).is_empty().then_some(()));
    }
    cluster.lab.node(0).succeeds(&["network", "rm", "crowd"]);
}
