//! The journal and logs across nodes, power cuts and the loss of the leader.

use crate::netns::cluster::{Cluster, hosts, sleep_app};
use crate::scenarios::backup_items::schedule;
use crate::scenarios::volumes::sh;
use bramble_tests::{Client, ResticServer, e2e};
use serde_json::Value;
use std::time::Duration;

fn events(cluster: &Cluster, host: usize, query: &str) -> Option<Vec<Value>> {
    cluster.try_get(host, &format!("/v1/bramble/events?{query}"))?.as_array().cloned()
}

#[e2e(slots = 4, seconds = 30)]
fn the_journal_survives_a_power_cut_and_the_loss_of_the_leader() {
    let mut cluster = Cluster::form(3, 1);
    cluster.write(&[0], "POST", "/v2/apps", &sleep_app("gone", "77041", 0));
    cluster.lab.node(3).succeeds(&["rm", "gone", "--force"]);
    cluster.wait_for("the entry on the disks of all masters", || {
        let read = |host| {
            std::fs::read_to_string(
                cluster.lab.node(host).data_dir().join("master/journal/audit/00000000"),
            )
        };
        (0..3).all(|host| read(host).is_ok_and(|text| text.contains("deleted"))).then_some(())
    });
    let lost = cluster.leader();
    (0..4).for_each(|host| cluster.lab.power_off(host));
    (0..4).filter(|host| *host != lost).for_each(|host| cluster.lab.power_on(host));
    cluster.wait_for("an unclean start of each remaining node", || {
        let errors = events(&cluster, 3, "severity=error")?;
        let cuts =
            errors.iter().filter(|event| event["message"].as_str().unwrap().contains("power cut"));
        (cuts.count() == 3).then_some(())
    });
    let agent = cluster.lab.node(3);
    let listed = agent.succeeds(&["events", "gone", "--since", "1h"]);
    assert_eq!(listed.matches("/gone was deleted by tests").count(), 1, "{listed}");
}

#[e2e(slots = 3)]
fn the_stop_of_a_master_is_listed_while_it_is_down() {
    let mut cluster = Cluster::form(3, 0);
    let leader = cluster.leader();
    let other = (leader + 1) % 3;
    cluster.wait_for("the other master's first entry", || {
        let query = format!("node={}", cluster.lab.node(other).name);
        events(&cluster, leader, &query)?
            .iter()
            .any(|event| event["kind"] == "node-started")
            .then_some(())
    });
    cluster.lab.node_mut(other).stop(nix::sys::signal::Signal::SIGTERM);
    let listed = cluster.lab.node(leader).succeeds(&["events", "--since", "1h"]);
    assert!(listed.contains("stopped bramble"), "{listed}");
}

#[e2e(slots = 3)]
fn the_last_follower_reports_the_loss_of_quorum() {
    let mut cluster = Cluster::of(hosts(3, 0), 3);
    (0..3).for_each(|host| {
        cluster.lab.node_mut(host).set_timer("webhook-delay", Duration::from_secs(1))
    });
    cluster.start_all();
    let leader = cluster.leader();
    let (follower, survivor) = ((leader + 1) % 3, (leader + 2) % 3);
    cluster.lab.power_off(follower);
    cluster.lab.power_off(leader);
    let saved = cluster.lab.node(survivor).data_dir().join("master/journal/cluster/00000000");
    cluster.wait_for("the alert", || std::fs::read_to_string(&saved).ok()?.find("no-quorum"));
}

#[e2e(slots = 2)]
fn logs_span_restarts_updates_and_nodes() {
    let mut cluster = Cluster::form(1, 1);
    let deploy = |host: usize, command: &str| {
        let app = serde_json::json!({"cmd": command, "cpus": 0.1, "mem": 16, "backoffSeconds": 0,
            "constraints": [["hostname", "IS", cluster.lab.node(host).name]]});
        cluster.write(&[0], "PUT", "/v2/apps/web?force=true", &app.to_string());
    };
    let node = cluster.lab.node(0);
    let logs =
        |flags: &[&str]| node.succeeds(&[&["logs", "web", "--no-log-prefix"], flags].concat());
    deploy(
        1,
        "case $MESOS_TASK_ID in *.1) echo Index corrupt;; *.9) echo up; exec sleep 1000;; *) echo stale lock;; esac; exit 1",
    );
    cluster.wait_for("the ninth task", || logs(&["--since", "1h"]).find("up\n"));
    let followed = node.root().join("followed");
    let mut follower = node
        .command(&["logs", "web", "-f", "-n", "1", "--since", "1h"])
        .stdout(std::fs::File::create(&followed).unwrap())
        .spawn()
        .unwrap();
    let has_followed = |text: &str| {
        cluster.wait_for(text, || (std::fs::read_to_string(&followed).ok()? == text).then_some(()))
    };
    has_followed("up\n");
    deploy(0, "echo moved; exec sleep 1000");
    has_followed("up\nmoved\n");
    node.running("web", 1);
    assert_eq!(
        logs(&["--since", "1h"]),
        format!("Index corrupt\n{}up\nmoved\n", "stale lock\n".repeat(7))
    );
    assert_eq!(logs(&["--since", "1h", "-n", "2"]), "up\nmoved\n");
    assert_eq!(logs(&["--grep", "INDEX"]), "Index corrupt\n");
    assert_eq!(logs(&["--until", "1h"]), "");
    assert_eq!(logs(&[]), logs(&["--since", "1h"]));
    node.succeeds(&["stop", "web"]);
    assert!(follower.wait().unwrap().success());
    node.succeeds(&["rm", "web", "--wait"]);
    assert_eq!(logs(&["--grep", "INDEX"]), "Index corrupt\n");
    node.fails(&["logs", "other", "--since", "1h"]);

    cluster.lab.power_off(1);
    let output = cluster.lab.node(0).bramble(&["logs", "web", "--since", "1h"]);
    let notice = format!("{} cannot be reached", cluster.lab.node(1).name);
    assert!(
        output.stdout == b"moved\n" && String::from_utf8_lossy(&output.stderr).contains(&notice),
        "{output:?}"
    );
}

#[e2e(full, slots = 4, seconds = 70)]
fn a_browser_shows_what_happened_during_the_night() {
    let browser = Client::browser();
    let mut cluster = Cluster::form(1, 1);
    let node = cluster.lab.node(0);
    // The repository listens on the loopback address of the master.
    node.succeeds(&["node", "drain", "agent1"]);
    let server = ResticServer::start(node, &node.root().join("server"));
    schedule(node, ResticServer::URL, "--live");
    let app = serde_json::json!({"id": "web", "cpus": 0.1, "mem": 16, "labels": {"HAPROXY_0_VHOST": "shop.test"},
        "cmd": "case $MESOS_TASK_ID in *.1) echo index corrupt;; *) echo stale lock;; esac; exit 3"});
    cluster.write(&[0], "POST", "/v2/apps", &app.to_string());
    sh(&server.directory, "rm keys/*");
    node.fails(&["backup", "run"]);
    cluster.wait_for("many crashes", || {
        (node.succeeds(&["logs", "web", "--since", "1h"]).lines().count() > 7).then_some(())
    });
    let saved = node.data_dir().join("master/journal/cluster/00000000");
    cluster.wait_for("the saved alert", || {
        std::fs::read_to_string(&saved).ok()?.find("the last backup failed")
    });
    drop(server);
    // Within a night, the kernel would have written the tasks' output.
    sh(&node.data_dir(), "sync -f .");
    (0..2).for_each(|host| cluster.lab.power_off(host));
    (0..2).for_each(|host| cluster.lab.power_on(host));
    cluster.wait_healthy();
    let added = cluster
        .lab
        .node(0)
        .bramble_with_input(&["user", "create", "ann", "admin"], b"ann-password");
    assert!(added.status.success(), "{added:?}");
    browser.run(cluster.lab.node(0), "night.py");
}
