//! Wall clocks that are decades wrong, and that jump.

use crate::netns::cluster::{Cluster, hosts, sleep_app};
use crate::netns::consistency::assert_consistent;
use bramble_protocol::timestamp;
use bramble_tests::{e2e, eventually};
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
    assert_consistent(&cluster, clients);
}

#[e2e(slots = 3)]
fn the_date_is_right_after_a_long_outage_although_the_old_leader_is_not() {
    let stale = (-79 * 3600).to_string();
    let all = hosts(3, 0).into_iter().map(|host| host.env(OFFSET, &stale));
    let mut cluster = Cluster::form_with_hosts(all.collect(), 3);
    let began = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis() as u64;
    let old_leader = cluster.leader();
    (0..3).for_each(|host| cluster.lab.kill(host));
    let followers = [(old_leader + 1) % 3, (old_leader + 2) % 3];
    followers.iter().for_each(|host| cluster.lab.node_mut(*host).set_env(OFFSET, "0"));
    cluster.lab.start(followers);
    cluster.lab.start([old_leader]);
    cluster.wait_healthy();
    let is_current =
        |time: &serde_json::Value| timestamp::parse(time.as_str().unwrap()).unwrap().0 >= began;
    eventually("the right date, and an alert for the old leader", || {
        let status = cluster.try_get(old_leader, "/v1/bramble/status")?;
        let alerts =
            status["attention"].as_array()?.iter().filter(|alert| alert["kind"] == "clock");
        (alerts.count() == 1 && is_current(&status["date"])).then_some(())
    });
    eventually("a version with that date", || {
        cluster.write(&[0], "PUT", "/v2/apps/dated?force=true", &sleep_app("dated", "77032", 0));
        cluster.write(&[0], "POST", "/v2/apps/dated/restart?force=true", "{}");
        is_current(&cluster.try_get(0, "/v2/apps/dated")?["app"]["version"]).then_some(())
    });
}
