//! A cluster of the previous release is upgraded node by node while clients use it.

use crate::netns::cluster::{Cluster, hosts, sleep_app};
use crate::netns::consistency::assert_consistent;
use bramble_tests::{Release, bramble, e2e};
use nix::sys::signal::Signal;
use serde_json::Value;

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
    let previous = Release::Previous.binary();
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
    // Laptops keep the old client for longer than nodes keep the old server.
    let node = cluster.lab.node(0);
    for (command, expected) in
        [("status", "leader"), ("apps", "/stays"), ("ps", "stays."), ("agents", "agent1")]
    {
        let mut client = node.inside(&previous.display().to_string());
        let output = client.arg("--run-dir").arg(node.run_dir()).arg(command).output().unwrap();
        let printed = String::from_utf8_lossy(&output.stdout);
        assert!(output.status.success() && printed.contains(expected), "{command}: {output:?}");
    }
    clients.wait_for_requests(MORE_REQUESTS);
    assert_consistent(&cluster, clients);
}
