//! An additional agent in a node's cluster: a `bramble agent` with its own directories.

use crate::{EVENTUALLY_TIMEOUT, Node, bramble, eventually, within};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::Value;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

/// An agent beside a node. When dropped, it is stopped with all its tasks.
pub struct JoinedAgent {
    pub name: String,
    pub cgroup_parent: String,
    /// The directory of its local socket.
    pub run_dir: PathBuf,
    up: Command,
    down: Command,
    process: Child,
}

/// Whether an agent in the API's list has a session and has reported its hardware. Before that, no
/// task is placed on it, and new tasks go to other agents.
pub fn is_connected(agent: &Value) -> bool {
    agent["connected"] == true && agent["hardware"].is_object()
}

impl Node {
    /// Starts a local agent that joins the cluster of `self`, in the network of `host`,
    /// and waits until it is connected. `join` is the master's address.
    pub fn add_joined_agent(
        &self,
        host: &Node,
        name: &str,
        join: &str,
        extra: &[&str],
    ) -> JoinedAgent {
        let token = String::from_utf8(self.bramble(&["token"]).stdout).expect("text");
        let root = host.root().join(name);
        std::fs::create_dir_all(&root).expect("a directory");
        let binary = bramble().display().to_string();
        let directories = |command: &mut Command| {
            command.arg("--data-dir").arg(root.join("data")).arg("--run-dir").arg(root.join("run"));
            command.arg("--cgroup-parent").arg(format!("{}/{name}", host.cgroup_parent));
        };
        let mut command = host.inside(&binary);
        command.args(["agent", "--name", name, "--join", join, "--token", token.trim()]);
        // The node may use the same network, and its ports are then taken.
        for (flag, any_port) in [("--http", "127.0.0.1:0"), ("--quic", "0.0.0.0:0")] {
            if !extra.contains(&flag) {
                command.args([flag, any_port]);
            }
        }
        command
            .env("BRAMBLE_RESOURCES", crate::node::RESOURCES)
            .env("BRAMBLE_TEST_TIMERS", &host.timers);
        directories(&mut command);
        command.args(extra).stdin(Stdio::null()).stdout(Stdio::null());
        let log = std::fs::OpenOptions::new().create(true).append(true).open(root.join("log"));
        command.stderr(log.expect("a log opens"));
        let mut down = host.inside(&binary);
        down.arg("down");
        directories(&mut down);
        let process = command.spawn().expect("an agent starts");
        let agent = JoinedAgent {
            name: name.into(),
            cgroup_parent: format!("{}/{name}", host.cgroup_parent),
            run_dir: root.join("run"),
            up: command,
            down,
            process,
        };
        self.until_connected(name, true);
        agent
    }

    /// Wait until an agent is connected, or has no session.
    pub fn until_connected(&self, name: &str, connected: bool) {
        eventually(&format!("{name} connected: {connected}\n{}", self.log()), || {
            let agents = self.get("/v1/bramble/agents").as_array()?.clone();
            let has_state =
                |a: &Value| if connected { is_connected(a) } else { a["connected"] == false };
            agents.iter().any(|agent| agent["name"] == name && has_state(agent)).then_some(())
        });
    }
}

impl JoinedAgent {
    /// Send a signal to the agent's process only.
    pub fn signal(&self, signal: Signal) {
        kill(Pid::from_raw(self.process.id() as i32), signal).expect("the agent runs");
    }

    /// Kills the agent's process and waits for it to exit. Its containers keep running.
    pub fn kill(&mut self) {
        self.signal(Signal::SIGKILL);
        within(EVENTUALLY_TIMEOUT, "the agent exits", || self.process.try_wait().ok().flatten());
    }

    /// Start it again with the same arguments, without waiting.
    pub fn spawn(&mut self) {
        self.process = self.up.spawn().expect("an agent starts");
    }
}

impl Drop for JoinedAgent {
    fn drop(&mut self) {
        let pid = Pid::from_raw(self.process.id() as i32);
        if kill(pid, Signal::SIGTERM).is_ok() {
            within(EVENTUALLY_TIMEOUT, "the agent exits", || {
                self.process.try_wait().ok().flatten()
            });
        }
        let output = self.down.output().expect("bramble down runs");
        if !output.status.success() {
            eprintln!("bramble down: {}", String::from_utf8_lossy(&output.stderr));
        }
        if std::thread::panicking() {
            let log = std::fs::read_to_string(self.run_dir.with_file_name("log"));
            eprintln!("log of {}:\n{}", self.name, log.unwrap_or_default());
        }
    }
}
