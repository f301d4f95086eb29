//! Which changes of labels replace an app's tasks.

use crate::harness::{TestCluster, app, pod};
use crate::networks::{cluster_of, deploy, on, with_port};
use bramble_core::level::LEVEL;
use bramble_core::model::*;

fn labelled(mut app: App, name: &str, value: &str) -> App {
    app.labels.insert(name.into(), value.into());
    app
}

/// Deploys both definitions. `finish` fails if a rollout waits for promotion.
fn restarts(level: u32, before: App, after: App) -> bool {
    let mut cluster = cluster_of(1);
    cluster.state.level = level;
    let task = |cluster: &TestCluster| cluster.instances("/a")[0].task.clone().expect("a task").id;
    deploy(&mut cluster, before);
    let first = task(&cluster);
    deploy(&mut cluster, after);
    assert!(cluster.state.is_current(cluster.instances("/a")[0]));
    task(&cluster) != first
}

#[test]
fn policy_labels_change_in_place_from_their_feature_level() {
    for before in [
        app("/a", 1),
        pod("/a", 1, "sleep 9", false),
        labelled(app("/a", 1), LABEL_RESIZE, "restart"),
    ] {
        for (name, value) in [
            ("HAPROXY_0_VHOST", "shop.example.com"),
            ("HAPROXY_GROUP", "external"),
            ("BRAMBLE_CERTIFICATE", "tls"),
            ("BRAMBLE_HTTP_TIMEOUT", "5m"),
            ("BRAMBLE_DRAIN_TIMEOUT", "5m"),
            ("BRAMBLE_SERVICE", "cluster"),
            ("BRAMBLE_REBALANCE", "never"),
            ("BRAMBLE_ROLLBACK_AFTER", "1h"),
        ] {
            let after = labelled(before.clone(), name, value);
            assert!(!restarts(LEVEL, before.clone(), after.clone()), "{name}");
            assert!(restarts(10, before.clone(), after), "{name}");
        }
    }
}

#[test]
fn other_labels_restart_tasks() {
    for name in ["team", "BRAMBLE_UNKNOWN", "BRAMBLE_FRAMEWORK", "BRAMBLE_OMIT_ENV", "VHOST"] {
        assert!(restarts(LEVEL, app("/a", 1), labelled(app("/a", 1), name, "true")), "{name}");
    }
}

#[test]
fn a_change_of_only_labels_does_not_wait_for_promotion() {
    for (name, value) in [(LABEL_CANARY, "1"), (LABEL_BLUE_GREEN, "true")] {
        let staged = labelled(app("/a", 1), name, value);
        assert!(!restarts(LEVEL, app("/a", 1), staged.clone()));
        assert!(!restarts(LEVEL, staged.clone(), labelled(staged, "HAPROXY_0_VHOST", "a.test")));
    }
}

#[test]
fn a_task_on_a_network_restarts_only_to_close_or_open_a_host_port() {
    let web = |host_port, service| with_port(on("back", app("/a", 1)), host_port, service);
    assert!(!restarts(LEVEL, web(None, None), web(None, Some("cluster"))));
    assert!(!restarts(LEVEL, web(Some(0), None), web(Some(0), Some("network"))));
    assert!(restarts(LEVEL, web(Some(0), None), web(Some(0), Some("cluster"))));
    let protected =
        labelled(web(Some(0), None), "HAPROXY_0_BACKEND_NETWORK_ALLOWED_ACL", "10.0.0.1");
    assert!(restarts(LEVEL, web(Some(0), None), protected.clone()));
    assert!(restarts(LEVEL, protected, web(Some(0), None)));
}
