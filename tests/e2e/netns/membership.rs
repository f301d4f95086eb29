//! Nodes that are removed, cloned, or have a duplicate name.

use crate::netns::cluster::{Cluster, REQUEST_TIMEOUT, hosts, sleep_app};
use bramble_tests::lab::{Host, Lab};
use bramble_tests::{EVENTUALLY_TIMEOUT, OBSERVATION_PERIOD, e2e, throughout, within};
use std::path::Path;
use std::process::Command;

/// The number of apps created before other masters join. Each adds two entries to the log.
const EXISTING_APPS: usize = 400;
/// The maximum number of data key copies per master: the first, plus one if the leader changed
/// meanwhile.
const COPIES_MAX: usize = 2;

impl Cluster {
    /// Runs a command that must succeed, and returns its output.
    fn run_ok(&self, host: usize, arguments: &[&str]) -> String {
        let output = self.lab.node(host).bramble(arguments);
        let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{arguments:?}: {stdout}{errors}");
        stdout
    }

    /// The output of `bramble status` on a node.
    fn status(&self, host: usize) -> String {
        let output = self.lab.node(host).bramble(&["status"]);
        String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
    }

    /// Wait until a node's log contains this text.
    fn wait_for_log(&self, host: usize, text: &str) {
        self.wait_for(&format!("{text:?} in the log"), || {
            self.lab.node(host).log().contains(text).then_some(())
        });
    }

    /// Returns the id of the agent with this name, according to this host.
    fn agent_id(&self, host: usize, name: &str) -> String {
        let agents = self.try_get(host, "/v1/bramble/agents").expect("agents");
        let mut agents = agents.as_array().expect("a list").iter();
        let agent = agents.find(|agent| agent["name"] == name);
        agent.expect("listed")["id"].as_str().expect("text").to_string()
    }
}

#[e2e(slots = 2)]
fn a_removed_agent_stops_and_its_tasks_go_elsewhere() {
    let mut cluster = Cluster::form(1, 2);
    let removed = cluster.lab.named("agent1");
    // At most two per host, so that all three hosts are needed.
    let app = sleep_app("moved", "77101", 5);
    let spread = app.replacen('{', r#"{"constraints":[["hostname","MAX_PER","2"]],"#, 1);
    cluster.write(&[0], "POST", "/v2/apps", &spread);
    let sleepers = cluster.wait_for_sleepers("77101", 5);
    assert!(sleepers.contains_key(&removed), "{sleepers:?}");
    let before = cluster.token();

    // Any node accepts the command, including another agent.
    let stdout = cluster.run_ok(2, &["node", "rm", "agent1", "--yes"]);
    assert!(stdout.contains("agent1") && stdout.contains("token"), "{stdout}");
    cluster.wait_for("four tasks, none on the removed node", || {
        let sleepers = cluster.sleepers("77101");
        let migrated: usize = sleepers.values().map(Vec::len).sum();
        (migrated == 4 && !sleepers.contains_key(&removed)).then_some(())
    });
    cluster.wait_for("status reports the removal", || {
        cluster.status(removed).contains("removed from the cluster").then_some(())
    });
    let agents = cluster.try_get(0, "/v1/bramble/agents").expect("agents");
    assert_eq!(agents.as_array().expect("a list").len(), 2, "{agents}");

    // The node stays removed, and the token that it knew is no longer valid.
    cluster.lab.kill(removed);
    cluster.lab.start([removed]);
    cluster.wait_for("status still reports the removal", || {
        cluster.status(removed).contains("removed from the cluster").then_some(())
    });
    let token = cluster.token();
    assert_ne!(token, before);

    // An operator can add it again, with a new identity and the current token.
    cluster.lab.node_mut(removed).down();
    let data = cluster.lab.node(removed).data_dir();
    let reset = ["reset-identity", "--yes", "--data-dir", data.to_str().expect("text")];
    cluster.run_ok(removed, &reset);
    cluster.lab.node_mut(removed).spawn_with(&["--token", &before]);
    cluster.wait_for_log(removed, "token");
    assert_eq!(cluster.connected(0), Some(2));
    cluster.lab.kill(removed);
    cluster.lab.node_mut(removed).spawn_with(&["--token", &token]);
    cluster.wait_for("the node reconnects", || (cluster.connected(0)? == 3).then_some(()));
}

#[e2e(slots = 2)]
fn removing_a_master_rotates_the_keys() {
    let mut cluster = Cluster::form(3, 2);
    let (offline_agent, online_agent) = (cluster.lab.named("agent1"), cluster.lab.named("agent2"));
    let secret = r#"{"value":"open sesame"}"#;
    cluster.write(&[0], "PUT", "/v1/bramble/secrets/door", secret);
    let before = cluster.token();
    cluster.lab.power_off(offline_agent);

    // Remove the leader itself: another master must lead first.
    let leader = cluster.leader();
    let other_masters: Vec<usize> = (0..3).filter(|host| *host != leader).collect();
    let name = cluster.lab.node(leader).name.clone();
    let stdout = cluster.run_ok(online_agent, &["node", "rm", &name, "--yes"]);
    assert!(stdout.contains("CA"), "{stdout}");
    cluster.leader_among(&other_masters);
    // The token contains a hash of the CA.
    let token = cluster.wait_for("another CA", || {
        let output = cluster.lab.node(other_masters[0]).bramble(&["token"]);
        let token = String::from_utf8_lossy(&output.stdout).trim().to_string();
        let ca = |token: &str| token.split('-').nth(2).map(str::to_string);
        (output.status.success() && ca(&token) != ca(&before)).then_some(token)
    });
    cluster.wait_for("status reports the removal on the master", || {
        cluster.status(leader).contains("removed from the cluster").then_some(())
    });
    let masters = cluster.run_ok(online_agent, &["node", "masters"]);
    assert!(!masters.contains(&name) && masters.contains(" yes "), "{masters}");

    // Apps still get secrets; the removed master can neither lead nor change anything.
    let app = r#"{"id":"opens","cmd":"test \"$DOOR\" = 'open sesame' && exec sleep 77102",
        "cpus":0.05,"mem":16,"env":{"DOOR":{"secret":"door"}},
        "secrets":{"door":{"source":"door"}}}"#;
    cluster.write(&other_masters, "POST", "/v2/apps", app);
    cluster.wait_for_sleepers("77102", 1);
    let response = cluster.lab.node(leader).request(
        "PUT",
        "/v2/apps/opens",
        Some(r#"{"mem":20}"#),
        REQUEST_TIMEOUT,
    );
    let response = response.expect("a response");
    let reports_removal =
        response.status == 503 && response.body.contains("no changes were made: this node was");
    assert!(reports_removal, "a removed master did not reject the write: {response:?}");

    // After a restart, every master rejects the node again, and it logs that once.
    cluster.lab.kill(leader);
    cluster.lab.start([leader]);
    cluster.wait_for("status still reports the removal", || {
        cluster.status(leader).contains("removed from the cluster").then_some(())
    });
    let message = "the cluster rejected this node, stopping its tasks";
    cluster.wait_for("a second rejection in the log", || {
        (cluster.lab.node(leader).log().matches(message).count() == 2).then_some(())
    });
    throughout(
        OBSERVATION_PERIOD,
        "the rejection is logged once per start, and rarely by other masters",
        || {
            let log = cluster.lab.node(leader).log();
            let log_count = |host: &usize| {
                cluster
                    .lab
                    .node(*host)
                    .log()
                    .matches("rejected connection from a removed node")
                    .count()
            };
            log.matches(message).count() == 2
                && !log.contains("no session with the leader, retrying error=this node was removed")
                && other_masters.iter().all(|host| log_count(host) <= 2)
        },
    );

    // An agent that was off all the time comes back with its old key; then all nodes restart from
    // their disks.
    cluster.lab.power_on(offline_agent);
    cluster.wait_for("the powered-off agent is back", || {
        (cluster.connected(other_masters[0])? == 4).then_some(())
    });
    for host in [other_masters[0], other_masters[1], offline_agent, online_agent] {
        cluster.lab.kill(host);
        cluster.lab.start([host]);
    }
    cluster.leader_among(&other_masters);
    cluster.wait_for("all are back", || (cluster.connected(other_masters[0])? == 4).then_some(()));
    let (prefix, _secret) = token.rsplit_once('-').unwrap();
    assert!(cluster.run_ok(other_masters[0], &["token"]).starts_with(prefix));
}

#[e2e(slots = 2)]
fn removing_the_only_voter_hands_over_to_the_learner() {
    // The number of voters is kept odd, so the second master is a learner.
    let cluster = Cluster::form_with_hosts(hosts(2, 0), 1);
    cluster.write(&[0], "POST", "/v2/apps", &sleep_app("stays", "77103", 1));
    cluster.wait_for_sleepers("77103", 1);
    cluster.wait_for("a master that could lead", || {
        let masters = cluster.try_get(0, "/v1/bramble/masters")?;
        let learner = |m: &serde_json::Value| m["standing"] == "learner" && m["lag"] == 0;
        masters.as_array()?.iter().any(learner).then_some(())
    });
    cluster.run_ok(0, &["node", "rm", "master1", "--yes"]);
    assert_eq!(cluster.leader_among(&[1]), 1);
    cluster.write(&[1], "POST", "/v2/apps", &sleep_app("after", "77104", 1));
    let running = cluster.wait_for_sleepers("77104", 1);
    assert!(running.contains_key(&1), "{running:?}");
    // The last master cannot be removed.
    let output = cluster.lab.node(1).bramble(&["node", "rm", "master2", "--yes"]);
    let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(!output.status.success() && stderr.contains("last master"), "{stderr}");
}

#[e2e(full, slots = 7)]
fn a_new_master_catches_up_on_a_long_log() {
    let mut cluster = Cluster::of(hosts(3, 0), 1);
    cluster.lab.start([0]);
    let token = cluster.token();
    for n in 0..EXISTING_APPS {
        let app = format!(r#"{{"id":"many/app{n}","cmd":"true","instances":0}}"#);
        cluster.write(&[0], "POST", "/v2/apps", &app);
    }
    let start = std::time::Instant::now();
    for host in 1..3 {
        cluster.lab.node_mut(host).spawn_with(&["--token", &token]);
    }
    cluster.masters = 3;
    cluster.wait_healthy();
    println!("voting after {:?}", start.elapsed());
    for host in 1..3 {
        cluster.wait_for("all apps", || {
            let apps = cluster.try_get(host, "/v2/apps")?;
            (apps["apps"].as_array()?.len() == EXISTING_APPS).then_some(())
        });
        // A master requests its copy of the data key once, instead of repeatedly until it arrives.
        let copies = cluster
            .lab
            .node(host)
            .log()
            .matches("stored this master's copy of the data key")
            .count();
        assert!(copies <= COPIES_MAX, "{copies} copies");
    }
}

/// Clones a node's data directory.
fn copy(from: &Path, to: &Path) {
    let copied = Command::new("cp").arg("-aT").args([from, to]).status();
    assert!(copied.expect("cp runs").success());
}

#[e2e(slots = 2)]
fn cloned_disks_and_duplicate_names_are_detected() {
    let mut plans = hosts(1, 1);
    plans.push(Host::new("copy", "agent"));
    plans.push(Host::new("agent1", "agent"));
    let mut cluster = Cluster { lab: Lab::new(plans), masters: 1 };
    let (first, second, duplicate_name) = (1, 2, 3);
    cluster.lab.start([0]);
    let token = cluster.token();
    cluster.lab.node_mut(first).spawn_with(&["--token", &token]);
    cluster.wait_for("two nodes are connected", || (cluster.connected(0)? == 2).then_some(()));
    cluster.write(&[0], "POST", "/v2/apps", &sleep_app("kept", "77103", 4));
    cluster.wait_for_sleepers("77103", 4);
    let id = cluster.agent_id(0, "agent1");

    copy(&cluster.lab.node(first).data_dir(), &cluster.lab.node(second).data_dir());
    cluster.lab.start([second]);
    cluster.wait_for_log(second, "reset-identity");
    let status = cluster.status(0);
    assert!(status.contains("agent1: another host is using the key"), "{status}");
    // The original agent is unaffected, and the clone ran nothing.
    assert_eq!(cluster.agent_id(0, "agent1"), id);
    let sleepers = cluster.wait_for_sleepers("77103", 4);
    assert!(!sleepers.contains_key(&second), "{sleepers:?}");

    let data = cluster.lab.node(second).data_dir();
    let reset = ["reset-identity", "--yes", "--data-dir", data.to_str().expect("text")];
    within(EVENTUALLY_TIMEOUT, "the clone exits", || {
        (!cluster.lab.node_mut(second).is_up()).then_some(())
    });
    cluster.run_ok(second, &reset);
    cluster.lab.node_mut(second).spawn_with(&["--token", &token]);
    cluster.wait_for("three nodes are connected", || (cluster.connected(0)? == 3).then_some(()));

    // Another node is configured with a name that is already taken.
    cluster.lab.node_mut(duplicate_name).spawn_with(&["--token", &token]);
    cluster.wait_for_log(duplicate_name, "agent1");
    cluster.wait_for("an error that suggests --name", || {
        let log = cluster.lab.node(duplicate_name).log();
        log.contains("--name").then_some(())
    });
    assert_eq!(cluster.connected(0), Some(3));

    // `bramble up` would be refused on a node that joined as an agent.
    let advice = String::from_utf8(cluster.lab.node_mut(second).down().stdout).unwrap();
    assert!(advice.contains("bramble agent"), "{advice}");
}
