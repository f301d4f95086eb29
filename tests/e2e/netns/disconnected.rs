//! A disconnected node still runs and reports its own tasks.

use crate::netns::cluster::{Cluster, sleep_app};
use bramble_tests::e2e;
use serde_json::json;

#[e2e(slots = 2, seconds = 50)]
fn a_disconnected_node_serves_its_task_states_and_logs() {
    let cluster = Cluster::form(3, 1);
    let app = |id: &str, labels: serde_json::Value| {
        json!({"id": id, "instances": 4, "cpus": 0.05, "mem": 16, "labels": labels,
            "cmd": "echo said by $HOST; touch up; exec sleep 7900",
            "constraints": [["hostname", "UNIQUE"]],
            "healthChecks": [{"protocol": "COMMAND", "command": {"value": "test -e up"},
                "intervalSeconds": 1, "gracePeriodSeconds": 1}]})
    };
    let stop_labels = json!({"BRAMBLE_ON_PARTITION": "stop:1s"});
    for app in [app("stays", json!({})), app("stops", stop_labels)] {
        cluster.write(&[0], "POST", "/v2/apps", &app.to_string());
    }
    for id in ["stays", "stops"] {
        cluster.wait_for("all are healthy", || {
            (cluster.try_get(0, &format!("/v2/apps/{id}"))?["app"]["tasksHealthy"] == 4)
                .then_some(())
        });
    }
    // A master that knows the cluster's state, and an agent that knows only its own tasks.
    let follower = (0..3).find(|host| *host != cluster.leader()).expect("there are two followers");
    for host in [follower, 3] {
        cluster.lab.cut(host);
    }
    for host in [follower, 3] {
        let address = cluster.lab.address(host);
        let local_task = |id: &str| {
            let tasks = cluster.try_get(host, &format!("/v2/apps/{id}/tasks"))?;
            tasks["tasks"].as_array()?.iter().find(|task| task["host"] == address).cloned()
        };
        let retained = cluster.wait_for("the node reports its task", || local_task("stays"));
        assert_eq!(retained["state"], "TASK_RUNNING");
        cluster.wait_for("the other is stopped, and not healthy", || {
            let alive = |task: &serde_json::Value| {
                let results = task["healthCheckResults"].as_array().cloned().unwrap_or_default();
                results.iter().any(|result| result["alive"] == true)
            };
            match local_task("stops") {
                Some(task) => (task["state"] != "TASK_RUNNING" && !alive(&task)).then_some(()),
                None => Some(()),
            }
        });
        let id = retained["id"].as_str().expect("an id");
        let logs = cluster.lab.node(host).bramble(&["logs", "--stdout", id]);
        let errors = String::from_utf8_lossy(&logs.stderr);
        assert_eq!(
            String::from_utf8_lossy(&logs.stdout),
            format!("said by {address}\n"),
            "{errors}"
        );
        let exec = cluster.lab.node(host).bramble(&["exec", id, "--", "cat", "stdout"]);
        let errors = String::from_utf8_lossy(&exec.stderr);
        assert!(exec.status.success(), "{errors}");
    }
}

#[e2e(slots = 2, seconds = 20)]
fn an_agent_restarts_its_tasks_after_a_power_cut_without_a_master() {
    let mut cluster = Cluster::form(1, 1);
    cluster.lab.node(0).succeeds(&["node", "drain", "master1"]);
    cluster.write(&[0], "POST", "/v2/apps", &sleep_app("lonely", "77141", 2));
    let before = cluster.lab.node(0).running("lonely", 2);
    for host in cluster.lab.all_hosts() {
        cluster.lab.power_off(host);
    }
    cluster.lab.power_on(1);
    let restarted = cluster.wait_for_sleepers("77141", 2);
    cluster.lab.power_on(0);
    cluster.wait_healthy();
    let ids =
        |tasks: &[serde_json::Value]| Vec::from_iter(tasks.iter().map(|task| task["id"].clone()));
    assert_eq!(ids(&cluster.lab.node(0).running("lonely", 2)), ids(&before));
    assert_eq!(cluster.sleepers("77141"), restarted);
}

#[e2e(slots = 2, seconds = 25)]
fn a_task_gets_its_device_back_without_a_master() {
    use crate::scenarios::devices::{plug_as, unplug};
    let sysfs = tempfile::tempdir().unwrap();
    plug_as(sysfs.path(), "4");
    let mut hosts = crate::netns::cluster::hosts(1, 1);
    let agent = hosts.pop().unwrap().env("BRAMBLE_SYSFS", &sysfs.path().display().to_string());
    hosts.push(agent);
    let mut cluster = Cluster::form_with_hosts(hosts, 1);
    let app = serde_json::json!({"id": "gps", "cpus": 0.1, "mem": 16, "cmd": ": > /dev/gps && exec sleep 77142",
        "labels": {"BRAMBLE_DEVICES": "usb:10c4:ea60@1-1.4=/dev/gps"}});
    cluster.write(&[0], "POST", "/v2/apps", &app.to_string());
    cluster.lab.node(0).running("gps", 1);
    cluster.lab.power_off(0);
    unplug(sysfs.path());
    cluster.wait_for_sleepers("77142", 0);
    plug_as(sysfs.path(), "5");
    cluster.wait_for_sleepers("77142", 1);
    cluster.lab.power_on(0);
    cluster.wait_healthy();
    cluster.lab.node(0).running("gps", 1);
    cluster.wait_for_sleepers("77142", 1);
}
