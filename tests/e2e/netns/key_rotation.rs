//! Keys rotate without stopping a task, and a lost node's disk becomes worthless.

use crate::netns::cluster::{Cluster, hosts, sleep_app};
use bramble_tests::lab::Host;
use bramble_tests::{Node, OBSERVATION_PERIOD, e2e, eventually, previous_release, throughout};

fn outdated(node: &Node) -> Vec<String> {
    let alerts = String::from_utf8(node.bramble(&["doctor"]).stdout).unwrap();
    alerts.lines().filter(|line| line.contains("trusts a CA")).map(Into::into).collect()
}

fn cluster_ca(node: &Node) -> Vec<u8> {
    std::fs::read(node.data_dir().join("identity/ca.crt")).unwrap()
}

fn add_user_and_secret(cluster: &Cluster) {
    cluster.write(&[0], "PUT", "/v1/bramble/secrets/door", r#"{"value": "open sesame"}"#);
    cluster.write(
        &[0],
        "PUT",
        "/v1/bramble/users/ann",
        r#"{"password": "correct horse", "grant": {"/": "admin"}}"#,
    );
}

/// Whether a client that trusts `ca` accepts a node's API under this name.
fn is_valid(node: &Node, ca: &str, name: &str) -> bool {
    let file = node.root().join("ca.pem");
    std::fs::write(&file, ca).unwrap();
    let mut curl = node.inside("curl");
    curl.args(["--connect-to", "::127.0.0.1:8080", &format!("https://{name}/ping"), "--cacert"])
        .arg(file);
    curl.output().unwrap().status.success()
}

#[e2e(slots = 3)]
fn a_rotation_stops_no_task_and_an_offline_agent_follows_later() {
    let mut cluster = Cluster::form(3, 1);
    add_user_and_secret(&cluster);
    cluster.write(&[0], "POST", "/v2/apps", &sleep_app("stays", "83101", 4));
    let (tasks, token) = (cluster.wait_for_sleepers("83101", 4), cluster.token());
    let https_ca = cluster.lab.node(0).succeeds(&["ca"]);
    cluster.lab.kill(3);
    for host in [1, 2] {
        let report = cluster.lab.node(host).succeeds(&["key", "rotate"]);
        assert!(report.contains("  agent1\n"), "{report}");
    }
    assert_ne!(cluster.token(), token);
    eventually("one outdated node", || (outdated(cluster.lab.node(0)).len() == 1).then_some(()));
    cluster.lab.start([3]);
    cluster.wait_healthy();
    let (master, agent) = (cluster.lab.node(0), cluster.lab.node(3));
    eventually("no outdated node", || outdated(master).is_empty().then_some(()));
    assert_eq!(cluster_ca(agent), cluster_ca(master));
    assert_eq!(cluster.sleepers("83101"), tasks);
    eventually("HTTPS", || is_valid(agent, &https_ca, "agent1").then_some(()));
    assert!(!is_valid(agent, &https_ca, "master1"));
}

/// The agent knows neither the new master's key nor its CA.
fn restore_elsewhere(agent_release: Option<std::path::PathBuf>) {
    let mut plans = hosts(1, 1);
    plans.push(Host::new("new", "up"));
    let mut cluster = Cluster::of(plans, 1);
    if let Some(release) = agent_release {
        cluster.lab.node_mut(1).set_program(&release);
    }
    cluster.start_some(2);
    add_user_and_secret(&cluster);
    let (token, old_ca) = (cluster.token(), cluster.lab.node(0).succeeds(&["ca"]));
    let file = cluster.lab.node(2).root().join("saved").display().to_string();
    cluster.lab.node(0).succeeds(&["backup", "create", &file, "--unencrypted"]);
    cluster.lab.power_off(0);
    cluster.lab.power_off(1);
    let data = cluster.lab.node(2).data_dir().display().to_string();
    cluster.lab.node(2).succeeds(&["restore", &file, "--yes", "--confirm", "--data-dir", &data]);
    cluster.lab.start([2]);
    cluster.leader_among(&[2]);
    let report = cluster.lab.node(2).succeeds(&["node", "rm", "master1", "--lost", "--yes"]);
    for line in [":\n  agent1\nChange", "  door\n", "  ann\n", "HTTPS CA was replaced"] {
        assert!(report.contains(line), "{report}");
    }
    assert_ne!(cluster.lab.node(2).succeeds(&["token"]).trim(), token);

    cluster.lab.power_on(1);
    let (agent, master) = (cluster.lab.node(1), cluster.lab.node(2));
    let new_ca = master.succeeds(&["ca"]);
    eventually("the agent's new certificates", || {
        (cluster_ca(agent) == cluster_ca(master)
            && is_valid(agent, &new_ca, "agent1")
            && outdated(master).is_empty())
        .then_some(())
    });
    assert!(!is_valid(master, &old_ca, "new"));

    // The lost disk starts as the only master on the network, and creates a successor of the old CA.
    cluster.lab.power_off(2);
    cluster.lab.kill(1);
    cluster.lab.power_on(0);
    cluster.lab.start([1]);
    for rotates in [false, true] {
        eventually("the lost master", || (cluster.connected(0)? == 1).then_some(()));
        if rotates {
            cluster.lab.node(0).succeeds(&["key", "rotate"]);
        }
        throughout(OBSERVATION_PERIOD, "the agent refuses it", || cluster.connected(0) != Some(2));
    }
    assert_eq!(cluster_ca(cluster.lab.node(1)), cluster_ca(cluster.lab.node(2)));
}

#[e2e(slots = 2)]
fn an_agent_follows_a_restored_master_and_refuses_the_lost_one() {
    restore_elsewhere(None);
}

#[e2e(ci, slots = 2)]
fn an_agent_of_the_previous_release_follows_a_restored_master() {
    restore_elsewhere(Some(previous_release()));
}

#[e2e(full, slots = 2)]
fn an_agent_of_the_previous_release_is_listed_if_it_has_just_lost_power() {
    let mut cluster = Cluster::of(hosts(1, 1), 1);
    cluster.lab.node_mut(1).set_program(&previous_release());
    cluster.start_some(2);
    cluster.lab.power_off(1);
    let report = cluster.lab.node(0).succeeds(&["key", "rotate"]);
    assert!(report.contains("  agent1\n"), "{report}");
    cluster.lab.power_on(1);
    let (master, agent) = (cluster.lab.node(0), cluster.lab.node(1));
    eventually("its new certificate", || {
        (outdated(master).is_empty() && cluster_ca(agent) == cluster_ca(master)).then_some(())
    });
}
