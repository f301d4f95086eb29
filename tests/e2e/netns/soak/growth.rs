//! Detects resources that a node leaks.

use bramble_tests::{Node, succeed};
use std::fs;

#[derive(Debug)]
pub struct Usage {
    memory_kib: usize,
    descriptors: usize,
    mounts: usize,
    rule_lines: usize,
    cgroups: usize,
}

impl Usage {
    pub fn of(node: &Node) -> Self {
        let read = |file| fs::read_to_string(format!("/proc/{}/{file}", node.pid())).unwrap();
        let status = read("status");
        let memory = status.lines().find_map(|line| line.strip_prefix("RssAnon:")).unwrap();
        let mut nft = node.inside("nft");
        nft.args(["list", "ruleset"]);
        Self {
            memory_kib: memory.trim_end_matches("kB").trim().parse().unwrap(),
            descriptors: fs::read_dir(format!("/proc/{}/fd", node.pid())).unwrap().count(),
            mounts: read("mounts").lines().count(),
            rule_lines: succeed(nft).lines().count(),
            cgroups: node.cgroups().len(),
        }
    }
}

/// Usage varies with the node's tasks and its role, within bounds. A leak raises the late minimum
/// above the early maximum. Caches fill during the first quarter.
pub fn assert_none(samples: &[Usage]) {
    let quarter = samples.len() / 4;
    let (early, late) = (&samples[quarter..2 * quarter], &samples[samples.len() - quarter..]);
    let check = |name: &str, value: fn(&Usage) -> usize, percent: usize| {
        let before = early.iter().map(value).max().unwrap();
        let after = late.iter().map(value).min().unwrap();
        assert!(after * 100 <= before * percent, "{name} grew from {before} to {after}");
    };
    check("memory", |usage| usage.memory_kib, 120);
    check("file descriptors", |usage| usage.descriptors, 100);
    check("mounts", |usage| usage.mounts, 100);
    check("firewall rules", |usage| usage.rule_lines, 100);
    check("cgroups", |usage| usage.cgroups, 100);
}
