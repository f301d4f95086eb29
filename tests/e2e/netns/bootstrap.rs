//! Bootstrapping a cluster from one bootstrap file and one token, with nodes starting in any order.
//!
//! Eight nodes have 40,320 start orders. The cases cover the bootstrap node starting first, last,
//! or in a random order with pauses; being killed right after bootstrapping; and two nodes having
//! the file.

use crate::netns::cluster::{Cluster, hosts};
use bramble_tests::{
    EVENTUALLY_TIMEOUT, OBSERVATION_PERIOD, bramble, e2e, eventually, throughout, within,
};
use nix::sys::signal::Signal;
use serde_json::Value;
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

/// The log line of a node that bootstraps a cluster.
const BOOTSTRAP_MESSAGE: &str = "no existing cluster found, bootstrapping";
/// Longest random pause before the next node is switched on, in milliseconds.
const GAP_MS_MAX: usize = 700;
/// Between one and two times the period for which a node listens before it bootstraps.
const LONGER_THAN_DISCOVERY_WINDOW: Duration = Duration::from_secs(13);

/// Hosts on a switch, and the output of `bramble cluster new` for them.
struct BootstrapLab {
    cluster: Cluster,
    id: String,
    token: String,
    file: PathBuf,
    start: Instant,
}

impl BootstrapLab {
    fn new(count: usize) -> Self {
        let cluster = Cluster::of(hosts(count, 0), count);
        let out = cluster.lab.node(0).root().join("new");
        let mut new = Command::new(bramble());
        let output = new.args(["cluster", "new", "home", "--json", "--out"]).arg(&out).output();
        let output = output.expect("it runs");
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        let created: Value = serde_json::from_slice(&output.stdout).expect("JSON");
        let text = |key: &str| created[key].as_str().expect("a string").to_string();
        let (id, token, file) = (text("cluster"), text("token"), text("foundingFile").into());
        Self { cluster, id, token, file, start: Instant::now() }
    }

    /// For tests in which no other cluster exists that a node would have to discover in time.
    fn with_short_quiet_period(mut self) -> Self {
        for host in self.cluster.lab.all_hosts() {
            self.cluster.lab.node_mut(host).set_timer("bootstrap-quiet", Duration::from_secs(2));
        }
        self
    }

    /// Copies the bootstrap file to a host.
    fn copy(&self, host: usize) -> PathBuf {
        let path = self.cluster.lab.node(host).root().join("boot/any.name");
        std::fs::create_dir_all(path.parent().expect("the path has a parent"))
            .expect("a directory");
        std::fs::copy(&self.file, &path).expect("copied");
        path
    }

    fn start_with_token(&mut self, host: usize) {
        let token = self.token.clone();
        self.cluster.lab.node_mut(host).spawn_with(&["--token", &token]);
    }

    /// Starts a host with the bootstrap file, and returns the file's path.
    fn start_with_file(&mut self, host: usize) -> PathBuf {
        let path = self.copy(host);
        self.start_with_file_at(host, &path);
        path
    }

    fn start_with_file_at(&mut self, host: usize, file: &std::path::Path) {
        let file = file.display().to_string();
        self.cluster.lab.node_mut(host).spawn_with(&["--founding", &file]);
    }

    fn has_logged(&self, host: usize, message: &str) -> bool {
        self.cluster.lab.node(host).log().contains(message)
    }

    fn wait_for_log(&self, host: usize, message: &str) {
        eventually(&format!("host {host}: {message:?}"), || {
            self.has_logged(host, message).then_some(())
        });
    }

    /// Returns the total number of bootstraps on all hosts.
    fn bootstrap_count(&self) -> usize {
        let all = self.cluster.lab.all_hosts();
        all.map(|host| self.cluster.lab.node(host).log().matches(BOOTSTRAP_MESSAGE).count()).sum()
    }

    /// The cluster that a host belongs to.
    fn cluster_of(&self, host: usize) -> Option<String> {
        let status = self.cluster.try_get(host, "/v1/bramble/status")?;
        status["cluster"].as_str().map(str::to_string)
    }

    fn serves_api(&self, host: usize) -> bool {
        // Check the log: the port is open from the start, but a request would block until the node
        // has joined.
        self.has_logged(host, "API listening")
    }

    /// Waits until every host reports the same leader and sees all hosts connected.
    fn wait_for_one_cluster(&self) {
        let all = self.cluster.lab.all_hosts();
        self.cluster.wait_for("all hosts form one cluster", || {
            let leader = self.cluster.leader_seen_by(0)?;
            let converged = all.clone().all(|host| {
                self.cluster.leader_seen_by(host) == Some(leader)
                    && self.cluster.connected(host) == Some(all.len())
            });
            converged.then_some(())
        });
        println!("{} hosts are one cluster after {:?}", all.len(), self.start.elapsed());
        for host in all {
            assert_eq!(self.cluster_of(host).as_deref(), Some(self.id.as_str()), "host {host}");
            assert!(self.serves_api(host));
        }
    }
}

#[e2e(slots = 2)]
fn eight_nodes_form_a_cluster_when_the_bootstrap_node_starts_first() {
    let mut eight = BootstrapLab::new(8).with_short_quiet_period();
    let file = eight.start_with_file(0);
    for host in 1..8 {
        eight.start_with_token(host);
    }
    eight.wait_for_one_cluster();
    assert_eq!(eight.bootstrap_count(), 1);
    assert!(!file.exists(), "a used bootstrap file is removed");
}

#[e2e(slots = 2)]
fn eight_nodes_form_a_cluster_when_the_bootstrap_node_starts_last() {
    let mut eight = BootstrapLab::new(8).with_short_quiet_period();
    for host in (0..7).rev() {
        eight.start_with_token(host);
    }
    for host in 0..7 {
        eight.wait_for_log(host, "waiting to discover a cluster node");
        assert!(!eight.serves_api(host), "host {host} has a cluster of its own");
    }
    // A read-only bootstrap file works too.
    let file = eight.copy(7);
    let boot = file.parent().expect("a directory").display().to_string();
    let script = format!("mount --bind {boot} {boot} && mount -o remount,bind,ro {boot}");
    let mounted = eight.cluster.lab.node(7).inside("sh").args(["-c", &script]).status();
    assert!(mounted.expect("sh runs").success(), "{script}");
    eight.start_with_file_at(7, &file);
    eight.wait_for_one_cluster();
    assert_eq!(eight.bootstrap_count(), 1);
    assert!(file.exists() && eight.has_logged(7, "failed to delete used bootstrap file"));
    assert!(eight.cluster.lab.node(7).data_dir().join("founding-used").exists());
    // Passing the file again has no effect.
    eight.cluster.lab.kill(7);
    eight.start_with_file_at(7, &file);
    eight.wait_for_one_cluster();
    assert_eq!(eight.bootstrap_count(), 1);
}

#[e2e(slots = 2, seconds = 30)]
fn eight_nodes_survive_a_crash_right_after_bootstrap() {
    let mut eight = BootstrapLab::new(8);
    // Start the nodes, including the bootstrap node, in a random order with pauses.
    let mut rng_state = 0x9e37_79b9_7f4a_7c15_u64;
    let mut random_below = |bound: usize| {
        rng_state ^= rng_state << 13;
        rng_state ^= rng_state >> 7;
        rng_state ^= rng_state << 17;
        (rng_state % bound as u64) as usize
    };
    let mut order: Vec<usize> = (0..8).collect();
    (1..8).rev().for_each(|n| order.swap(n, random_below(n + 1)));
    let bootstrap_host = random_below(8);
    println!("order {order:?}, founder {bootstrap_host}");
    let mut file = PathBuf::new();
    for host in order {
        if host == bootstrap_host {
            file = eight.start_with_file(host)
        } else {
            eight.start_with_token(host)
        }
        // This sleep randomizes the start times; it does not wait for an event.
        std::thread::sleep(Duration::from_millis(random_below(GAP_MS_MAX) as u64));
    }
    // Kill the node before others discover it: none has joined, and the file may or may not still
    // exist.
    eight.wait_for_log(bootstrap_host, BOOTSTRAP_MESSAGE);
    eight.cluster.lab.node_mut(bootstrap_host).stop(Signal::SIGKILL);
    throughout(OBSERVATION_PERIOD, "no host has a cluster of its own", || {
        (0..8).filter(|host| *host != bootstrap_host).all(|host| !eight.serves_api(host))
    });
    eight.start_with_file_at(bootstrap_host, &file);
    eight.wait_for_one_cluster();
    assert!(!file.exists(), "a used bootstrap file is removed");
    let others = (0..8).filter(|host| *host != bootstrap_host);
    assert!(others.clone().all(|host| !eight.has_logged(host, BOOTSTRAP_MESSAGE)));
}

#[e2e(slots = 2)]
fn only_one_node_with_the_same_file_bootstraps() {
    let mut lab = BootstrapLab::new(4);
    lab.start_with_token(3);
    // One node has no network, so it must not conclude that no cluster exists.
    lab.cluster.lab.cut(2);
    let files: Vec<PathBuf> = (0..3).map(|host| lab.start_with_file(host)).collect();
    lab.wait_for_log(2, "no network");
    for host in [0, 1, 3] {
        lab.cluster.wait_for("a cluster of the connected nodes", || lab.cluster_of(host));
    }
    assert_eq!(lab.bootstrap_count(), 1);
    assert!((0..2).any(|host| lab.has_logged(host, "has priority; waiting to join it")));
    let remaining = LONGER_THAN_DISCOVERY_WINDOW.saturating_sub(lab.start.elapsed());
    throughout(
        remaining.max(OBSERVATION_PERIOD),
        "a node without a network does not bootstrap",
        || !lab.serves_api(2),
    );
    lab.cluster.lab.reconnect(2);
    lab.wait_for_one_cluster();
    assert_eq!(lab.bootstrap_count(), 1);
    assert!(files.iter().all(|file| !file.exists()), "nodes that joined also remove the file");
}

#[e2e(slots = 2)]
fn a_reflashed_bootstrap_node_rejoins_its_cluster() {
    let mut lab = BootstrapLab::new(3);
    lab.start_with_file(0);
    (1..3).for_each(|host| lab.start_with_token(host));
    lab.wait_for_one_cluster();
    lab.cluster.wait_healthy();
    lab.cluster.lab.power_off(0);
    let data = lab.cluster.lab.node(0).data_dir();
    std::fs::remove_dir_all(data).expect("removed");
    lab.cluster.lab.boot(0);
    let file = lab.start_with_file(0);
    within(EVENTUALLY_TIMEOUT, "the bootstrap node rejoins", || {
        // While the cluster still counts the old node as connected, it may reject a new node with
        // the same name, which then exits. Restart it, as a service manager would.
        if !lab.cluster.lab.node_mut(0).is_up() {
            lab.start_with_file_at(0, &file);
        }
        (lab.cluster_of(0)? == lab.id && !file.exists()).then_some(())
    });
    // The log still contains the original bootstrap.
    assert_eq!(lab.bootstrap_count(), 1);
}

#[e2e(slots = 2)]
fn partitioned_bootstrap_nodes_merge_when_the_partition_heals() {
    let mut lab = BootstrapLab::new(2).with_short_quiet_period();
    lab.cluster.lab.split(&[&[0], &[1]]);
    (0..2).for_each(|host| drop(lab.start_with_file(host)));
    for host in 0..2 {
        lab.cluster.wait_for("a cluster of one", || lab.cluster_of(host));
    }
    assert_eq!(lab.bootstrap_count(), 2, "neither node can know of the other");
    lab.cluster.lab.unite();
    lab.wait_for_one_cluster();
    assert!((0..2).any(|host| lab.has_logged(host, "abandoning this node's bootstrap")));
}

#[e2e(slots = 2)]
fn a_waiting_node_bootstraps_when_the_preferred_node_disappears() {
    let mut lab = BootstrapLab::new(2);
    (0..2).for_each(|host| drop(lab.start_with_file(host)));
    let waiting_host = lab.cluster.wait_for("a node that defers bootstrapping", || {
        (0..2).find(|host| lab.has_logged(*host, "has priority; waiting to join it"))
    });
    assert_eq!(lab.bootstrap_count(), 0);
    // Cut the power, so that the node cannot announce its shutdown.
    lab.cluster.lab.power_off(1 - waiting_host);
    lab.cluster.wait_for("the waiting node bootstraps", || lab.cluster_of(waiting_host));
    lab.cluster.lab.boot(1 - waiting_host);
    lab.start_with_file(1 - waiting_host);
    lab.wait_for_one_cluster();
    assert_eq!(lab.bootstrap_count(), 1);
}
