//! Wall clocks that are decades wrong, and that jump.

use crate::netns::cluster::{Cluster, hosts, sleep_app};
use crate::netns::consistency::assert_consistent;
use bramble_tests::e2e;
use std::time::{SystemTime, UNIX_EPOCH};

/// Seconds that bramble adds to the wall clock.
const OFFSET: &str = "BRAMBLE_TEST_CLOCK_OFFSET_S";
const SEVENTY_YEARS_S: u64 = 70 * 365 * 24 * 3600;

#[e2e(slots = 4)]
fn clocks_decades_apart_form_elect_and_run() {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).expect("after 1970").as_secs();
    let mut all = hosts(3, 1);
    // The first node's clock shows 1970, as on a Pi without a network. Another clock is far ahead.
    for (host, offset) in [(0, format!("-{now}")), (1, SEVENTY_YEARS_S.to_string())] {
        all[host] = all[host].clone().env(OFFSET, &offset);
    }
    let mut cluster = Cluster::form_with_hosts(all, 3);
    let clients = cluster.lab.clients(2);
    cluster.write(&[0], "POST", "/v2/apps", &sleep_app("timeless", "77031", 4));
    cluster.wait_for_sleepers("77031", 4);
    // Kill each leader in turn, whatever its clock shows, and restart it with a different time.
    for offset_s in [30 * SEVENTY_YEARS_S, 0, 7] {
        let leader = cluster.leader();
        cluster.lab.kill(leader);
        let since = clients.now();
        clients.until_writable(since);
        cluster.lab.node_mut(leader).set_env(OFFSET, &offset_s.to_string());
        cluster.lab.start([leader]);
        cluster.wait_healthy();
    }
    cluster.wait_for_sleepers("77031", 4);
    let version = |host| {
        cluster.try_get(host, "/v2/apps/timeless").expect("the app")["app"]["version"].clone()
    };
    let before = version(0);
    cluster.write(&[0], "PUT", "/v2/apps/timeless?force=true", r#"{"instances":5}"#);
    cluster.wait_for_sleepers("77031", 5);
    let after = version(0);
    assert!(before.as_str() < after.as_str(), "{before} {after}");
    // Cluster time still derives from the first node: no later leader used its own clock.
    assert!(after.as_str() < Some("1971"), "{after}");
    assert_consistent(&cluster, clients);
}
