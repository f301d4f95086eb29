//! A full disk: the commands that free space on it still work.

use bramble_tests::{Node, e2e, eventually};
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sys::signal::Signal;
use serde_json::json;
use std::io::Write;
use std::path::Path;

/// A file system for one test, unmounted at its end.
pub struct Disk(pub tempfile::TempDir);

impl Disk {
    pub fn of_megabytes(size: usize) -> Self {
        Self::with_limits(&format!("size={size}m"))
    }

    fn with_limits(limits: &str) -> Self {
        bramble_tests::require_root();
        let dir = tempfile::tempdir().expect("a directory");
        let options = format!("{limits},mode=755");
        let (kind, flags) = (Some("tmpfs"), MsFlags::empty());
        mount(kind, dir.path(), kind, flags, Some(options.as_str())).expect("root may mount");
        Self(dir)
    }

    /// Use all space that is left.
    fn fill(&self, name: &str) {
        let mut file = std::fs::File::create(self.0.path().join(name)).expect("an inode is left");
        let mut chunk = 1 << 20;
        while chunk > 0 {
            if file.write_all(&vec![1; chunk]).is_err() {
                chunk /= 2;
            }
        }
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        umount2(self.0.path(), MntFlags::MNT_DETACH).expect("it is mounted");
    }
}

#[e2e]
fn apps_and_the_node_can_be_stopped_on_a_full_disk_and_it_starts_again() {
    let disk = Disk::of_megabytes(300);
    let data: &Path = &disk.0.path().join("data");
    let mut node = Node::builder().data_dir(data).start();
    for id in ["one", "two"] {
        let app = format!(r#"{{"id":"{id}","cmd":"exec sleep 1000","cpus":0.1,"mem":16}}"#);
        node.api("POST", "/v2/apps", Some(&app)).expect(201);
        node.running(id, 1);
    }
    disk.fill("filler");
    node.doctor_reports("nearly full: 0 MiB");
    node.succeeds(&["rm", "one", "--wait"]);
    disk.fill("more");
    let down = node.down();
    assert!(down.status.success(), "{}", String::from_utf8_lossy(&down.stderr));
    node.wait_clean();
    // Nobody freed any space: the node still starts and responds.
    node.up();
    eventually("the node responds", || node.try_api("GET", "/v2/apps/two", None).map(drop));
}

#[e2e(slots = 3)]
fn an_app_that_keeps_the_disk_full_can_be_removed() {
    let disk = Disk::of_megabytes(150);
    let mut node = Node::builder().data_dir(&disk.0.path().join("data")).start();
    let greedy = json!({"id": "greedy", "cpus": 0.5, "mem": 256,
        "cmd": "while :; do cat /dev/zero >> data/all 2> /dev/null; done",
        "container": {"type": "MESOS", "volumes": [
            {"containerPath": "data", "mode": "RW", "persistent": {"size": 5}}]}});
    node.api("POST", "/v2/apps", Some(&greedy.to_string())).expect(201);
    node.doctor_reports("nearly full");
    eventually("new apps are refused", || {
        let response = node.api("PUT", "/v2/apps/new", Some(r#"{"cmd": "true", "instances": 0}"#));
        node.api("DELETE", "/v2/apps/new?force=true", None);
        (response.status == 503).then_some(())
    });
    // The task takes every block that a restart frees. Without the ballast, there is none to free.
    for signal in [Signal::SIGTERM, Signal::SIGKILL] {
        node.stop(signal);
        let _released = std::fs::remove_file(node.data_dir().join("agent/ledger/ballast"));
        eventually("a full disk", || {
            let disk = nix::sys::statvfs::statvfs(disk.0.path()).expect("it is mounted");
            (disk.blocks_available() == 0).then_some(())
        });
        node.up();
        node.running("greedy", 1);
    }
    node.succeeds(&["rm", "greedy", "--volumes", "--wait"]);
    eventually("new apps are accepted", || {
        let response = node.api("PUT", "/v2/apps/new", Some(r#"{"cmd": "true", "instances": 0}"#));
        (response.status == 201).then_some(())
    });
    // Both stores are intact when they are next opened with free space.
    node.stop(Signal::SIGTERM);
    node.up();
    eventually("the app", || node.try_api("GET", "/v2/apps/new", None).filter(|r| r.status == 200));
    node.until_connected(&node.name, true);
    assert!(
        !node.log().contains("damaged") && !node.log().contains("rebuilding"),
        "{}",
        node.log()
    );
}

#[e2e]
fn a_disk_without_inodes_is_an_alert_and_the_node_still_starts() {
    let disk = Disk::with_limits("size=2g,nr_inodes=2000");
    let mut node = Node::builder().data_dir(&disk.0.path().join("data")).start();
    let app = r#"{"cmd": "exec sleep 1000", "cpus": 0.1, "mem": 16}"#;
    node.api("PUT", "/v2/apps/old", Some(app)).expect(201);
    node.running("old", 1);
    let filler = tempfile::tempdir_in(disk.0.path()).unwrap();
    for _ in 0..2 {
        node.stop(Signal::SIGKILL);
        (0..2000).for_each(|name| drop(std::fs::write(filler.path().join(name.to_string()), "")));
        node.up();
    }
    node.doctor_reports("running out of inodes");
    assert!(node.api("PUT", "/v2/apps/new", Some(app)).expect(503).body.contains("inodes"));
    node.succeeds(&["rm", "old", "--wait"]);
    drop(filler);
    node.api("PUT", "/v2/apps/new", Some(app)).expect(201);
    node.running("new", 1);
}
