//! Automatic failover from an owner whose host stays on the network.

use crate::netns::cluster::Cluster;
use bramble_tests::{e2e, require_btrfs, require_programs, skip, volume_app};
use nix::sys::signal::Signal;
use std::path::PathBuf;
use std::process::Command;

/// Makes every write to the loop files in a directory fail, as on a dying disk, until it is dropped.
struct FailedDisk(PathBuf);

impl FailedDisk {
    fn change_attribute(&self, change: &str) -> bool {
        let mut chattr = Command::new("sh");
        chattr.args(["-c", &format!("chattr {change} volume*")]).current_dir(&self.0);
        chattr.status().is_ok_and(|status| status.success())
    }

    fn at(directory: PathBuf) -> Self {
        let disk = Self(directory);
        if !disk.change_attribute("+i") {
            skip(format_args!("the temporary directory does not support immutable files"));
        }
        disk
    }
}

impl Drop for FailedDisk {
    fn drop(&mut self) {
        self.change_attribute("-i");
    }
}

#[e2e(full, slots = 4, seconds = 60)]
fn a_volume_leaves_an_owner_whose_disk_or_agent_has_failed() {
    require_btrfs();
    require_programs(&["chattr"]);
    let mut cluster = Cluster::form(3, 0);
    let create =
        "volume create db --size 32M --copies 3 --interval 1s --failover auto --failover-after 15s";
    cluster.lab.node(0).succeeds(&create.split(' ').collect::<Vec<_>>());
    let writer = "echo $MESOS_TASK_ID >> data/tasks; while sleep 0.5; do date > data/now; sync -f data; done";
    cluster.write(&[0], "POST", "/v2/apps", &volume_app("app", "db", writer).to_string());
    let owner = |cluster: &Cluster, observer: usize| {
        let volume = cluster.lab.node(observer).volume("db");
        volume["host"].as_str().filter(|host| !host.is_empty()).map(|host| cluster.lab.named(host))
    };
    // Waits until a task on a node other than `previous` has added its line to the `earlier` ones.
    // On a busy host, a task may also restart because its lease expires, so lines are not counted.
    let settled = |cluster: &Cluster, previous: Option<usize>, earlier: &str| {
        let observer = previous.map_or(0, |previous| (previous + 1) % 3);
        let node = cluster.lab.node(observer);
        let next = cluster.wait_for("a new owner", || {
            owner(cluster, observer).filter(|next| Some(*next) != previous)
        });
        node.running("app", 1);
        let lines = node.shell("app", "grep -qxF $MESOS_TASK_ID data/tasks && cat data/tasks");
        assert!(lines.strip_prefix(earlier).is_some_and(|new| !new.is_empty()), "{lines}");
        (next, lines)
    };
    let wait_for_copies = |cluster: &Cluster| {
        let node = cluster.lab.node(0);
        let newest = || {
            node.replicated("db")["replicas"]
                .as_array()
                .unwrap()
                .iter()
                .map(|replica| replica["sentBytes"].as_u64())
                .collect::<Vec<_>>()
        };
        // The second round began after the task's line was written.
        for _ in 0..2 {
            let before = newest();
            cluster.wait_for("a round", || {
                newest().iter().zip(&before).all(|(now, then)| now > then).then_some(())
            });
        }
    };
    let (first, lines) = settled(&cluster, None, "");
    wait_for_copies(&cluster);

    let disk = FailedDisk::at(cluster.lab.node(first).data_dir().join("volumes"));
    cluster.wait_for("an alert about the owner", || {
        cluster.lab.node(0).succeeds(&["why", "app"]).find("may have a failed disk")
    });
    let (second, lines) = settled(&cluster, Some(first), &lines);
    drop(disk);
    wait_for_copies(&cluster);

    cluster.lab.node_mut(second).stop(Signal::SIGKILL);
    let observer = (second + 1) % 3;
    cluster.wait_for("a failover", || owner(&cluster, observer).filter(|next| *next != second));
    let agents = cluster.lab.node(observer).get("/v1/bramble/agents");
    assert!(
        agents.as_array().unwrap().iter().all(|agent| agent["reachable"] == true),
        "the agent timeout is not needed"
    );
    settled(&cluster, Some(second), &lines);
    cluster.lab.node_mut(second).spawn();
}
