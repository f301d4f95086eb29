//! Helpers for tests of volumes.

use crate::{Node, eventually, require_programs, require_root, skip};
use serde_json::{Value, json};

/// Skips the test unless this host can store replicated volumes.
pub fn require_btrfs() {
    require_root();
    require_programs(&["btrfs", "mkfs.btrfs"]);
    let is_loaded = || std::path::Path::new("/sys/fs/btrfs").exists();
    if !is_loaded() {
        // The check below reports a failure.
        let _ = std::process::Command::new("modprobe").arg("btrfs").output();
    }
    if !is_loaded() || !std::path::Path::new("/dev/loop-control").exists() {
        skip("needs a kernel with btrfs and loop devices");
    }
}

/// Returns an app that runs `cmd` with the named volume `volume` at `data`.
pub fn volume_app(id: &str, volume: &str, cmd: &str) -> Value {
    let mount = json!({"containerPath": "data", "mode": "RW", "external": {"name": volume}});
    json!({"id": id, "cmd": cmd, "cpus": 0.1, "mem": 32, "taskKillGracePeriodSeconds": 1,
        "labels": {"BRAMBLE_READY_AFTER": "0s"}, "container": {"type": "MESOS", "volumes": [mount]}})
}

impl Node {
    /// Returns a volume's view, or null if the API does not respond.
    pub fn volume(&self, name: &str) -> Value {
        let response =
            self.try_api("GET", &format!("/v1/bramble/volumes/{name}?usage=false"), None);
        response
            .filter(|response| response.status == 200)
            .map(|response| response.json())
            .unwrap_or_default()
    }

    /// Waits until a volume has all its copies and they have its newest snapshot. Returns its view.
    pub fn replicated(&self, name: &str) -> Value {
        eventually(&format!("the copies of {name}"), || {
            let volume = self.volume(name);
            let is_current =
                |replica: &&Value| replica["state"] == "in-sync" && replica["current"] == true;
            let copies = 1 + volume["replicas"].as_array()?.iter().filter(is_current).count();
            (volume["replication"]["copies"] == copies).then_some(volume)
        })
    }

    /// Runs a command that must fail, and returns its error output.
    pub fn fails(&self, arguments: &[&str]) -> String {
        let output = self.bramble(arguments);
        assert!(!output.status.success(), "{arguments:?}: {output:?}");
        String::from_utf8_lossy(&output.stderr).into_owned()
    }

    /// Runs a shell line in an app's task, waiting until it succeeds, and returns its output.
    pub fn shell(&self, app: &str, line: &str) -> String {
        eventually(&format!("`{line}` in {app}"), || {
            let output = self.bramble(&["exec", app, "--", "sh", "-c", line]);
            output.status.success().then(|| String::from_utf8_lossy(&output.stdout).into_owned())
        })
    }
}
