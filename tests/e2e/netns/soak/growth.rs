//! Detects resources that a node leaks.

use crate::scenarios::volumes::sh;
use bramble_tests::{Node, processes_with_argument, succeed};
use serde_cbor::Value;
use std::collections::BTreeMap;
use std::fs;

/// A small heap grows in steps that exceed a fifth of its size.
const ALLOCATOR_SLACK_KIB: usize = 4096;

/// The size of each resource, by its name. Names of sizes that vary slightly end with `KiB`.
#[derive(Debug)]
pub struct Usage(pub BTreeMap<String, usize>);

impl Usage {
    pub fn of(node: &Node) -> Self {
        let mut usage = Self(BTreeMap::new());
        usage.add_processes("node", &[node.pid()]);
        usage.set(
            "mounts",
            fs::read_to_string(format!("/proc/{}/mounts", node.pid())).unwrap().lines().count(),
        );
        usage.set("firewall rules", lines(node, "nft list ruleset"));
        usage.set("cgroups", node.cgroups().len());
        usage
    }

    /// Also measures what only a node with a constant set of tasks keeps constant.
    pub fn of_steady(node: &Node) -> Self {
        let mut usage = Self::of(node);
        let helpers = ["executor", "gateway", "exec-in"].map(processes_with_argument).concat();
        let processes = [node.leftovers().processes, helpers].concat();
        usage.set("processes", processes.len());
        usage.add_processes("other", &processes);
        usage.set("links and routes", lines(node, "ip -o link; ip route show table all; ip rule"));
        usage.set(
            "metric series",
            node.api("GET", "/metrics/prometheus", None).expect(200).body.lines().count(),
        );
        for (suffix, flag) in [("inodes", "--inodes"), ("KiB", "-k")] {
            // A file may disappear during the count.
            let script =
                format!("du -sx {flag} data/master/* data/agent/* data/* run/* run || true");
            for (size, path) in
                sh(node.root(), &script).lines().filter_map(|line| line.split_once('\t'))
            {
                usage.set(&format!("{path} {suffix}"), size.parse().unwrap());
            }
        }
        for (name, table) in state(node) {
            usage.set(&format!("state/{name}"), values(&table));
        }
        usage
    }

    fn set(&mut self, name: &str, size: usize) {
        self.0.insert(name.into(), size);
    }

    fn add_processes(&mut self, name: &str, pids: &[i32]) {
        let memory = pids.iter().filter_map(|pid| {
            let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
            let text = status.lines().find_map(|line| line.strip_prefix("RssAnon:"))?;
            text.trim_end_matches("kB").trim().parse::<usize>().ok()
        });
        self.set(&format!("{name} memory KiB"), memory.sum());
        let descriptors =
            pids.iter().flat_map(|pid| fs::read_dir(format!("/proc/{pid}/fd"))).flatten();
        self.set(&format!("{name} descriptors"), descriptors.count());
    }
}

fn lines(node: &Node, script: &str) -> usize {
    let mut shell = node.inside("sh");
    shell.args(["-ec", script]);
    succeed(shell).lines().count()
}

/// Reads the replicated state without its type, so that a new table is measured too.
fn state(node: &Node) -> BTreeMap<String, Value> {
    #[derive(serde::Deserialize)]
    struct Envelope<'a> {
        contents: &'a [u8],
    }
    #[derive(serde::Deserialize)]
    struct Contents {
        state: BTreeMap<String, Value>,
    }
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("state");
    node.succeeds(&["backup", "create", file.to_str().unwrap(), "--unencrypted"]);
    let snapshot = bramble_io::backup::open(&fs::read(file).unwrap(), None).unwrap().snapshot;
    let envelope: Envelope = serde_cbor::from_slice(&snapshot).unwrap();
    serde_cbor::from_slice::<Contents>(envelope.contents).unwrap().state
}

/// Counts the values in a table. An array of numbers is a key or a digest, and counts once.
fn values(value: &Value) -> usize {
    match value {
        Value::Array(all) if !matches!(all.first(), Some(Value::Integer(0..=255))) => {
            all.iter().map(values).sum()
        }
        Value::Map(all) => all.values().map(|value| values(value).max(1)).sum(),
        _ => 1,
    }
}

/// Usage varies with the node's tasks and its role, within bounds. A leak raises the late minimum
/// above the early maximum. Caches fill during the first quarter.
pub fn assert_none(samples: &[Usage]) {
    let quarter = samples.len() / 4;
    let (early, late) = (&samples[quarter..2 * quarter], &samples[samples.len() - quarter..]);
    let grown = late[0].0.keys().filter_map(|name| {
        let size = |usage: &Usage| usage.0.get(name).copied().unwrap_or(0);
        let (before, after) = (early.iter().map(size).max()?, late.iter().map(size).min()?);
        let percent = if name.ends_with("KiB") { 120 } else { 100 };
        let slack = if name.contains("memory") { ALLOCATOR_SLACK_KIB } else { 0 };
        (after * 100 > before * percent && after > before + slack)
            .then(|| format!("{name} grew from {before} to {after}"))
    });
    assert_eq!(Vec::from_iter(grown), [""; 0]);
}
