//! A cluster of the previous release is upgraded node by node while clients use it.

use crate::netns::cluster::{Cluster, hosts, sleep_app};
use crate::netns::consistency::assert_consistent;
use bramble_tests::{bramble, e2e, previous_release};
use nix::sys::signal::Signal;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// Masters and agents of the cluster.
const MASTERS: usize = 3;
const AGENTS: usize = 2;
const CLIENTS: usize = 2;
/// The minimum number of client requests while versions are mixed, and afterwards.
const MORE_REQUESTS: usize = 50;
const INSTANCES: usize = 10;
const MARK: &str = "77051";

#[e2e(ci, slots = 6, seconds = 30)]
fn nodes_of_the_previous_release_are_upgraded_one_by_one_and_containers_stay() {
    let previous = previous_release();
    let mut cluster = Cluster::of(hosts(MASTERS, AGENTS), MASTERS);
    for host in cluster.lab.all_hosts() {
        cluster.lab.node_mut(host).set_program(&previous);
    }
    cluster.start_all();
    let clients = cluster.lab.clients(CLIENTS);
    cluster.write(&[0], "POST", "/v2/apps", &sleep_app("stays", MARK, INSTANCES));
    let before = cluster.wait_for_sleepers(MARK, INSTANCES);
    // Masters first, as release notes say; the leader is one of them.
    for host in cluster.lab.all_hosts() {
        cluster.lab.node_mut(host).stop(Signal::SIGTERM);
        cluster.lab.node_mut(host).set_program(&bramble());
        cluster.lab.node_mut(host).set_env("BRAMBLE_UPDATE_GRACE", "1s");
        cluster.lab.start([host]);
        cluster.wait_healthy();
        clients.wait_for_requests(MORE_REQUESTS);
        // Old and new nodes can run new tasks, whichever master is the leader.
        let mixed = sleep_app(&format!("mixed{host}"), &format!("{MARK}{host}"), 1);
        cluster.write(&[host], "POST", "/v2/apps", &mixed);
        cluster.wait_for_sleepers(&format!("{MARK}{host}"), 1);
    }
    // New features are enabled once all nodes support them, including for existing tasks.
    cluster.wait_for("tasks report their host's address", || {
        let tasks = cluster.try_get(0, "/v2/apps/stays/tasks")?["tasks"].as_array()?.clone();
        let has_host_address = |task: &Value| {
            cluster.lab.all_hosts().any(|host| task["host"] == cluster.lab.address(host))
        };
        (tasks.len() == INSTANCES && tasks.iter().all(has_host_address)).then_some(())
    });
    assert_eq!(cluster.sleepers(MARK), before, "the same processes all along");
    assert_eq!(cluster.lab.node(0).shell("stays", "echo entered"), "entered\n");
    // Laptops keep the old client for longer than nodes keep the old server.
    let node = cluster.lab.node(0);
    for (command, expected) in
        [("status", "leader"), ("app ls", "/stays"), ("ps", "stays."), ("node ls", "agent1")]
    {
        let mut client = node.inside(&previous.display().to_string());
        let output =
            client.arg("--run-dir").arg(node.run_dir()).args(command.split(' ')).output().unwrap();
        let printed = String::from_utf8_lossy(&output.stdout);
        assert!(output.status.success() && printed.contains(expected), "{command}: {output:?}");
    }
    clients.wait_for_requests(MORE_REQUESTS);
    assert_consistent(&cluster, clients);
}

#[e2e(full, slots = 4, seconds = 40)]
fn clients_are_warned_during_the_upgrade_and_an_administrator_can_log_in_afterwards() {
    const CREDENTIALS: &str = "ann:long-password";
    let mut cluster = Cluster::of(hosts(MASTERS, 2), MASTERS);
    for host in 0..4 {
        cluster.lab.node_mut(host).set_program(&previous_release());
    }
    cluster.start_some(4);
    let flashed_token = cluster.token();
    let master = cluster.lab.node(0);
    let added = master.bramble_with_input(&["user", "create", "ann", "admin"], b"long-password");
    assert!(added.status.success(), "{added:?}");
    cluster.write(&[0], "POST", "/v2/apps", &sleep_app("stays", "77052", 4));
    let before = cluster.wait_for_sleepers("77052", 4);
    let status = |cluster: &Cluster, from: usize, url: &str, options: &[&str]| {
        let mut curl = cluster.lab.node(from).inside("curl");
        curl.args(["-sk", "--noproxy", "*", "-o", "/dev/null", "-w", "%{http_code}"]);
        let output = curl.args(options).arg(format!("{url}:8080/v2/apps")).output().unwrap();
        String::from_utf8(output.stdout).unwrap()
    };
    let old_clients = |cluster: &Cluster, host: usize| {
        let remote = format!("http://{}", cluster.lab.address(host));
        [
            status(cluster, host, "http://127.0.0.1", &[]),
            status(cluster, 4, &remote, &["-u", CREDENTIALS]),
        ]
    };
    let upgrade = |cluster: &mut Cluster, host: usize| {
        cluster.lab.node_mut(host).stop(Signal::SIGTERM);
        cluster.lab.node_mut(host).set_program(&bramble());
        cluster.lab.node_mut(host).set_env("BRAMBLE_UPDATE_GRACE", "1s");
        cluster.lab.start([host]);
        cluster.wait_for("all nodes", || (cluster.connected(host)? == 4).then_some(()));
    };
    for host in [3, 0, 1] {
        upgrade(&mut cluster, host);
        for host in 0..4 {
            cluster.wait_for("old clients", || {
                (old_clients(&cluster, host) == ["200"; 2]).then_some(())
            });
        }
    }
    cluster.wait_for("an upgraded leader that lists the clients", || {
        if cluster.leader() == 2 {
            cluster.lab.node(2).try_api("DELETE", "/v2/leader", None);
        }
        old_clients(&cluster, 0);
        let report = String::from_utf8(cluster.lab.node(0).bramble(&["doctor"]).stdout).unwrap();
        (report.contains("127.0.0.1") && report.contains(cluster.lab.address(4))).then_some(())
    });

    upgrade(&mut cluster, 2);
    for host in 0..4 {
        cluster
            .wait_for("refusals", || (old_clients(&cluster, host) == ["401", "403"]).then_some(()));
        let url = format!("https://{}", cluster.lab.address(host));
        cluster.wait_for("a login", || {
            (status(&cluster, 4, &url, &["-u", CREDENTIALS]) == "200").then_some(())
        });
    }
    cluster.lab.node_mut(4).spawn_with(&["--token", &flashed_token]);
    cluster.wait_healthy();
    assert_eq!(cluster.sleepers("77052"), before);
}

/// Returns the contents of a master's Raft snapshots.
fn snapshots(cluster: &Cluster, host: usize) -> BTreeSet<Vec<u8>> {
    let directory = cluster.lab.node(host).data_dir().join("master/raft/snapshots");
    let paths = std::fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    let complete = paths.filter(|path| path.extension().is_some_and(|suffix| suffix == "cbor"));
    complete.filter_map(|path| std::fs::read(path).ok()).collect()
}

/// Writes until the other masters have purged the entries that the stopped one needs, and starts it. The previous release
/// does not log a purge, so a third snapshot leaves time for it.
fn catch_up_by_snapshot(cluster: &mut Cluster, stopped: usize, logs_purges: bool) {
    let others: Vec<usize> = (0..MASTERS).filter(|host| *host != stopped).collect();
    let of_others = |cluster: &Cluster| -> Vec<_> {
        others.iter().map(|host| snapshots(cluster, *host)).collect()
    };
    let body = json!({"value": "x".repeat(60_000)}).to_string();
    let purges = |cluster: &Cluster, host: usize| {
        cluster.lab.node(host).log().matches("purged the Raft log").count()
    };
    let mut earlier_purges = BTreeMap::new();
    // The log is purged up to the older of two snapshots, but only once the request to the stopped master that
    // is in flight has failed.
    for new in [2, 1] {
        earlier_purges.extend(others.iter().map(|host| (*host, purges(cluster, *host))));
        let before = of_others(cluster);
        while !of_others(cluster).iter().zip(&before).all(|(now, old)| (now - old).len() >= new) {
            for secret in 0..40 {
                cluster.write(&others, "PUT", &format!("/v1/bramble/secrets/{secret}"), &body);
            }
        }
    }
    let leader = cluster.leader_among(&others);
    if logs_purges {
        cluster.wait_for("the purge", || {
            (purges(cluster, leader) > earlier_purges[&leader]).then_some(())
        });
    }
    cluster.lab.start([stopped]);
    cluster.wait_for("a snapshot of several chunks arrives", || {
        let sent: BTreeSet<_> = of_others(cluster).into_iter().flatten().collect();
        (&snapshots(cluster, stopped) & &sent).iter().any(|file| file.len() > 2 << 20).then_some(())
    });
    cluster.wait_healthy();
}

#[e2e(full, slots = 4, seconds = 90)]
fn masters_of_both_releases_catch_up_from_each_others_snapshots() {
    let previous = previous_release();
    let mut cluster = Cluster::of(hosts(MASTERS, 0), MASTERS);
    for host in cluster.lab.all_hosts() {
        cluster.lab.node_mut(host).set_program(&previous);
    }
    cluster.start_all();
    let upgrade = |cluster: &mut Cluster, host: usize| {
        cluster.lab.node_mut(host).stop(Signal::SIGTERM);
        cluster.lab.node_mut(host).set_program(&bramble());
    };
    upgrade(&mut cluster, 2);
    catch_up_by_snapshot(&mut cluster, 2, false);

    upgrade(&mut cluster, 1);
    cluster.lab.start([1]);
    cluster.wait_healthy();
    cluster.lab.node_mut(0).stop(Signal::SIGTERM);
    catch_up_by_snapshot(&mut cluster, 0, true);
}
