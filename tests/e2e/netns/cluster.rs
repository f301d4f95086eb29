//! A cluster in a lab, and helpers that observe it from the outside.

use bramble_tests::lab::{Host, Lab};
use bramble_tests::{EVENTUALLY_TIMEOUT, cgroup_processes, eventually, is_connected, within};
use serde_json::Value;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// Timeout for a single request.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// Masters (which also run tasks) and agents. The masters have the lowest host indexes.
pub struct Cluster {
    pub lab: Lab,
    pub masters: usize,
}

/// Returns host definitions for masters and agents, which callers can adjust before creating the
/// lab.
pub fn hosts(masters: usize, agents: usize) -> Vec<Host> {
    let master = |n| Host::new(&format!("master{n}"), "up");
    let agent = |n| Host::new(&format!("agent{n}"), "agent");
    (1..=masters).map(master).chain((1..=agents).map(agent)).collect()
}

impl Cluster {
    /// Set up and form a cluster; returns when all hosts have joined, with as many voters as
    /// masters.
    pub fn form(masters: usize, agents: usize) -> Self {
        Self::form_with_hosts(hosts(masters, agents), masters)
    }

    /// Set up the hosts, but form no cluster.
    pub fn of(hosts: Vec<Host>, masters: usize) -> Self {
        Self { lab: Lab::new(hosts), masters }
    }

    /// Like [`Cluster::form`], for hosts with special settings.
    pub fn form_with_hosts(hosts: Vec<Host>, masters: usize) -> Self {
        let mut cluster = Self::of(hosts, masters);
        cluster.start_all();
        cluster
    }

    /// Starts the first host, then the others, and waits until they have joined.
    pub fn start_all(&mut self) {
        self.start_some(self.lab.all_hosts().end);
    }

    /// Like [`Cluster::start_all`], for the first `count` hosts.
    pub fn start_some(&mut self, count: usize) {
        let start = Instant::now();
        self.lab.start([0]);
        let token = self.token();
        for host in 1..count {
            // The token is needed only for the first start.
            self.lab.node_mut(host).spawn_with(&["--token", &token]);
        }
        self.wait_joined(count);
        println!("{count} hosts formed in {:?}", start.elapsed());
    }

    /// Waits for the first node's join token and returns it.
    pub fn token(&self) -> String {
        eventually(&format!("a token\n{}", self.lab.node(0).log()), || {
            let output = self.lab.node(0).bramble(&["token"]);
            let token = String::from_utf8(output.stdout).expect("text").trim().to_string();
            (output.status.success() && !token.is_empty()).then_some(token)
        })
    }

    /// Returns a host's response to a GET request, if its status is 200.
    pub fn try_get(&self, host: usize, path: &str) -> Option<Value> {
        let response = self.lab.node(host).request("GET", path, None, REQUEST_TIMEOUT).ok()?;
        (response.status == 200).then(|| response.json())
    }

    /// Returns the leader according to this host.
    pub fn leader_seen_by(&self, host: usize) -> Option<usize> {
        let leader = self.try_get(host, "/v2/leader")?["leader"].as_str()?.to_string();
        let leader_host = leader.rsplit_once(':').map_or(leader.as_str(), |(host, _)| host);
        self.lab.all_hosts().find(|host| {
            self.lab.node(*host).name == leader_host || self.lab.address(*host) == leader_host
        })
    }

    /// Waits until one of these hosts reports a leader among them, and that leader agrees.
    pub fn leader_among(&self, hosts: &[usize]) -> usize {
        self.wait_for(&format!("a leader among {hosts:?}"), || {
            let reported = hosts.iter().find_map(|host| self.leader_seen_by(*host));
            reported
                .filter(|leader| hosts.contains(leader) && self.leader_seen_by(*leader) == reported)
        })
    }

    pub fn leader(&self) -> usize {
        self.leader_among(&(0..self.masters).collect::<Vec<_>>())
    }

    /// Returns the number of masters that vote according to this host.
    fn voters(&self, host: usize) -> Option<usize> {
        let masters = self.try_get(host, "/v1/bramble/masters")?;
        Some(masters.as_array()?.iter().filter(|master| master["standing"] == "voter").count())
    }

    /// The latest term in which a master saw a leader, from the masters' logs.
    pub fn term(&self) -> u64 {
        let of = |host: usize| {
            let log = self.lab.node(host).log();
            let changes = log.lines().filter(|line| line.contains("leadership changed"));
            let terms = changes.filter_map(|line| {
                line.split("term=").nth(1)?.split_whitespace().next()?.parse::<u64>().ok()
            });
            terms.max()
        };
        (0..self.masters).filter_map(of).max().expect("leaders are logged")
    }

    /// Returns the number of connected agents according to this host.
    pub fn connected(&self, host: usize) -> Option<usize> {
        let agents = self.try_get(host, "/v1/bramble/agents")?;
        Some(agents.as_array()?.iter().filter(|agent| is_connected(agent)).count())
    }

    /// Wait until there is one leader, every master votes and every host is connected.
    pub fn wait_healthy(&self) {
        self.wait_joined(self.lab.all_hosts().len());
    }

    fn wait_joined(&self, hosts: usize) {
        let all = (0..hosts).filter(|host| self.lab.node(*host).has_agent()).count();
        self.wait_for("a healthy cluster", || {
            let leader = self.leader_seen_by(0)?;
            let all_joined = self.voters(leader)? == self.masters && self.connected(leader)? == all;
            (all_joined && (0..self.masters).all(|host| self.leader_seen_by(host) == Some(leader)))
                .then_some(())
        });
    }

    /// Waits for a condition. On timeout, every node prints its log when it is dropped.
    pub fn wait_for<T>(&self, description: &str, poll: impl FnMut() -> Option<T>) -> T {
        within(EVENTUALLY_TIMEOUT, description, poll)
    }

    /// Sends a write to any of these hosts. Panics if none of them accepts it.
    pub fn write(&self, hosts: &[usize], method: &str, path: &str, body: &str) {
        let mut last_status = String::new();
        self.wait_for(&format!("{method} {path} accepted"), || {
            let responses = hosts.iter().map(|host| {
                (host, self.lab.node(*host).request(method, path, Some(body), REQUEST_TIMEOUT))
            });
            let accepted = responses.map(|(host, response)| match response {
                Ok(response) if response.status < 300 => true,
                other => {
                    let now = format!("{host}: {other:?}");
                    if last_status != now {
                        println!("{method} {path} at {now}");
                        last_status = now;
                    }
                    false
                }
            });
            accepted.into_iter().any(|accepted| accepted).then_some(())
        });
    }

    /// Returns the PIDs of `sleep MARK` processes by host. These are the tasks that really run,
    /// regardless of what the masters report.
    pub fn sleepers(&self, marker: &str) -> BTreeMap<usize, Vec<i32>> {
        let of = |host: usize| {
            let mut pids = cgroup_processes(&self.lab.node(host).cgroup_parent);
            pids.retain(|pid| {
                let line = std::fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
                line == format!("sleep\0{marker}\0").as_bytes()
            });
            (host, pids)
        };
        self.lab.all_hosts().map(of).filter(|(_, pids)| !pids.is_empty()).collect()
    }

    /// Waits until exactly `count` `sleep MARK` processes run, and returns them by host.
    pub fn wait_for_sleepers(&self, marker: &str, count: usize) -> BTreeMap<usize, Vec<i32>> {
        self.wait_for(&format!("{count} `sleep {marker}` processes"), || {
            let found = self.sleepers(marker);
            (found.values().map(Vec::len).sum::<usize>() == count).then_some(found)
        })
    }
}

/// Returns the definition of an app whose instances run `sleep MARK`.
pub fn sleep_app(id: &str, marker: &str, instances: usize) -> String {
    format!(
        r#"{{"id":"{id}","cmd":"exec sleep {marker}","cpus":0.05,"mem":16,"instances":{instances}}}"#
    )
}
