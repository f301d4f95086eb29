//! Third-party clients, installed once for these tests and run inside a node's network.
//!
//! The clients and their scripts check the responses; this module does not.

use crate::{Node, Server, has_tools, report_skipped, succeed};
use std::path::{Path, PathBuf};
use std::process::Command;

/// Longest run of one script, in seconds; the scripts' own time limits are far shorter.
const SCRIPT_SECONDS_MAX: &str = "500";

/// A client that `install.sh` can install.
pub struct Client {
    name: &'static str,
    directory: PathBuf,
}

/// The directory of this test's sources.
fn sources() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("conformance")
}

/// A directory below the target directory that cargo uses.
fn install_dir() -> PathBuf {
    let test_exe = std::env::current_exe().expect("a test knows its own path");
    let target = test_exe.ancestors().nth(3).expect("test binaries are in target/<profile>/deps");
    target.join("conformance")
}

impl Client {
    /// The PyPI client, for the host's own Python.
    pub fn python(test: &str) -> Option<Self> {
        Self::install(test, "python", &["python3"])
    }

    /// DC/OS' command line, for the host's own Python.
    pub fn dcos(test: &str) -> Option<Self> {
        Self::install(test, "dcos", &["python3"])
    }

    /// The tool that deploys blue-green, for the host's own Python.
    pub fn shpkpr(test: &str) -> Option<Self> {
        Self::install(test, "shpkpr", &["python3"])
    }

    /// Docker Compose from conda-forge.
    pub fn docker_compose(test: &str) -> Option<Self> {
        Self::install(test, "compose", &[])
    }

    /// Mesos frameworks from PyPI, with their own Python.
    pub fn mesos(test: &str) -> Option<Self> {
        Self::install(test, "mesos", &[])
    }

    /// Returns the path of a file of the installation.
    pub fn path(&self, file: &str) -> PathBuf {
        self.directory.join(file)
    }

    /// Chronos' client from PyPI, for the host's own Python.
    pub fn chronos(test: &str) -> Option<Self> {
        Self::install(test, "chronos", &["python3"])
    }

    /// python-etcd from PyPI, for the host's own Python.
    pub fn etcd(test: &str) -> Option<Self> {
        Self::install(test, "etcd", &["python3"])
    }

    /// A scripted browser for the web UI.
    pub fn browser(test: &str) -> Option<Self> {
        Self::install(test, "page", &["python3", "chromium"])
    }

    /// The npm client, for the host's own Node.js.
    pub fn npm(test: &str) -> Option<Self> {
        Self::install(test, "npm", &["node", "npm"])
    }

    /// Install the client, unless it is there. If this host cannot, print that the test is
    /// skipped, and return `None`.
    fn install(test: &str, name: &'static str, tools: &[&str]) -> Option<Self> {
        if !has_tools(test, tools) {
            return None;
        }
        let dir = install_dir();
        let mut command = Command::new(sources().join("install.sh"));
        let output = command.arg(name).arg(&dir).output().expect("bash runs");
        if output.status.success() {
            return Some(Self { name, directory: dir.join(name) });
        }
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(
            std::env::var("CI").as_deref() != Ok("true"),
            "{test} could not install its client, and CI skips nothing: {stderr}"
        );
        report_skipped(test, &format!("its client cannot be installed here: {stderr}"));
        None
    }

    /// A command that runs a script of this client inside a node's network; arguments can be added.
    pub fn command(&self, node: &Node, script: &str) -> Command {
        let mut command = Server::command(node, "timeout");
        command.args(["--kill-after=5", SCRIPT_SECONDS_MAX]);
        match self.name {
            "python" | "dcos" | "shpkpr" | "chronos" | "etcd" | "page" => command
                .env("PYTHONPATH", &self.directory)
                .env("PYTHONDONTWRITEBYTECODE", "1")
                .arg("python3"),
            "mesos" => {
                command.env("PYTHONDONTWRITEBYTECODE", "1").arg(self.path("venv/bin/python"))
            }
            _ => command.env("NODE_PATH", self.directory.join("node_modules")).arg("node"),
        };
        command.arg(sources().join(self.name).join(script));
        // The host's proxy settings apply only to remote hosts.
        command.env("NO_PROXY", "*").env("no_proxy", "*");
        command
    }

    /// Run a script of this client against a node; panics with its output if it fails.
    pub fn run(&self, node: &Node, script: &str) {
        self.run_at(node, script, "http://localhost:8080");
    }

    /// The same with another URL of the node.
    pub fn run_at(&self, node: &Node, script: &str, url: &str) {
        let mut command = self.command(node, script);
        command.arg(url);
        println!("{}", succeed(command));
    }
}
