//! Networks during a rolling upgrade, and their removal from the hosts.

use super::{deploy, marker, overlay_objects, server, tasks, wait_connected};
use crate::netns::cluster::{Cluster, hosts};
use bramble_tests::{Release, bramble, e2e};
use nix::sys::signal::Signal;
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

#[e2e(full, slots = 2)]
fn apps_of_the_previous_release_stay_on_the_bridge_until_they_are_redeployed() {
    let previous = Release::BeforeNetworks.binary();
    let mut cluster = Cluster::of(hosts(1, 1), 1);
    for host in cluster.lab.all_hosts() {
        cluster.lab.node_mut(host).set_program(&previous);
    }
    cluster.start_all();
    // This host's route makes the cluster choose another range than the default.
    super::configure_host(&cluster, 0, "ip route add 10.176.8.0/24 dev eth0");
    let mut old = server(&cluster, "/old", &["back"], &[0, 1]);
    old["labels"] = json!({});
    let before = deploy(&cluster, &old);
    let upgrade = |cluster: &mut Cluster, host: usize| {
        cluster.lab.node_mut(host).stop(Signal::SIGTERM);
        cluster.lab.node_mut(host).set_program(&bramble());
        cluster.lab.node_mut(host).set_env("BRAMBLE_UPDATE_GRACE", "1s");
        cluster.lab.start([host]);
        cluster.wait_healthy();
    };
    upgrade(&mut cluster, 0);
    cluster.wait_for("networks", || {
        cluster.lab.node(0).bramble(&["network", "create", "back"]).status.success().then_some(())
    });

    // The old agent cannot isolate tasks, so it gets none.
    let new = server(&cluster, "/new", &["back"], &[0, 1]);
    cluster.write(&[0], "POST", "/v2/apps", &new.to_string());
    assert!(cluster.wait_for_sleepers(&marker("/new"), 1).contains_key(&0));
    cluster.wait_for("the reason", || {
        let why = cluster.lab.node(0).bramble(&["why", "new"]).stdout;
        String::from_utf8_lossy(&why).contains("does not support networks").then_some(())
    });
    upgrade(&mut cluster, 1);
    let new = tasks(&cluster, "/new", 2);
    wait_connected(&cluster, [&new[&0], &new[&1]]);
    assert!(new[&0].address.starts_with("10.112."), "{new:?}");
    let unchanged = tasks(&cluster, "/old", 2);
    assert!((0..2).all(|host| unchanged[&host].pid == before[&host].pid));

    cluster.write(&[0], "POST", "/v2/apps/old/restart?force=true", "");
    cluster.lab.node(0).running("old", 2);
    let moved = tasks(&cluster, "/old", 2);
    wait_connected(&cluster, [&moved[&0], &new[&1]]);
    cluster.wait_for("its name", || (new[&1].fetch("old")? == "/old").then_some(()));
}
