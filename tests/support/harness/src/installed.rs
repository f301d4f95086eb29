//! Third-party clients, installed once for these tests and run inside a node's network.
//!
//! The clients and their scripts check the responses; this module does not.

use crate::binary::target_dir;
use crate::{Node, Server, repository_path, require_programs, skip, succeed};
use std::path::PathBuf;
use std::process::Command;

/// Longest run of one script, in seconds; the scripts' own time limits are far shorter.
const SCRIPT_SECONDS_MAX: &str = "500";

/// A client that `install.sh` can install.
pub struct Client {
    name: &'static str,
    directory: PathBuf,
}

/// The directory with the clients' scripts.
fn sources() -> PathBuf {
    repository_path("tests/e2e/conformance")
}

impl Client {
    /// The PyPI client, for the host's own Python.
    pub fn python() -> Self {
        Self::install("python", &["python3"])
    }

    /// DC/OS' command line, for the host's own Python.
    pub fn dcos() -> Self {
        Self::install("dcos", &["python3"])
    }

    /// The tool that deploys blue-green, for the host's own Python.
    pub fn shpkpr() -> Self {
        Self::install("shpkpr", &["python3"])
    }

    /// Docker Compose from conda-forge.
    pub fn docker_compose() -> Self {
        Self::install("compose", &[])
    }

    /// Docker's CLI from conda-forge.
    pub fn docker_cli() -> Self {
        Self::install("docker-cli", &[])
    }

    /// Docker's SDK from PyPI, for the host's own Python.
    pub fn docker_py() -> Self {
        Self::install("docker-py", &["python3"])
    }

    /// Traefik from conda-forge.
    pub fn traefik() -> Self {
        Self::install("traefik", &[])
    }

    /// The ntfy server, from conda-forge.
    pub fn ntfy() -> Self {
        Self::install("ntfy", &[])
    }

    /// The version of restic that scheduled backups use by default, from conda-forge.
    pub fn restic() -> Self {
        Self::install("restic", &[])
    }

    /// SeaweedFS from conda-forge.
    pub fn seaweedfs() -> Self {
        Self::install("seaweedfs", &[])
    }

    /// Mesos frameworks from PyPI, with their own Python.
    pub fn mesos() -> Self {
        Self::install("mesos", &[])
    }

    /// Returns the path of a file of the installation.
    pub fn path(&self, file: &str) -> PathBuf {
        self.directory.join(file)
    }

    /// Chronos' client from PyPI, for the host's own Python.
    pub fn chronos() -> Self {
        Self::install("chronos", &["python3"])
    }

    /// python-etcd from PyPI, for the host's own Python.
    pub fn etcd() -> Self {
        Self::install("etcd", &["python3"])
    }

    /// A generator of Python clients from OpenAPI descriptions.
    pub fn openapi() -> Self {
        Self::install("openapi", &["python3"])
    }

    /// A scripted browser for the web UI.
    pub fn browser() -> Self {
        Self::install("page", &["python3", "chromium"])
    }

    /// The npm client, for the host's own Node.js.
    pub fn npm() -> Self {
        Self::install("npm", &["node", "npm"])
    }

    /// Installs the client unless it is there, or skips the test if this host cannot.
    fn install(name: &'static str, programs: &[&str]) -> Self {
        require_programs(programs);
        let dir = target_dir().join("conformance");
        let mut command = Command::new(sources().join("install.sh"));
        let output = command.arg(name).arg(&dir).output().expect("bash runs");
        if !output.status.success() {
            let stderr = String::from_utf8_lossy(&output.stderr).replace('\n', " ");
            skip(format_args!("cannot install the client {name}: {stderr}"));
        }
        Self { name, directory: dir.join(name) }
    }

    /// A command that runs a script of this client inside a node's network; arguments can be added.
    pub fn command(&self, node: &Node, script: &str) -> Command {
        let mut command = Server::command(node, "timeout");
        command.args(["--kill-after=5", SCRIPT_SECONDS_MAX]);
        match self.name {
            "python" | "dcos" | "shpkpr" | "chronos" | "etcd" | "openapi" | "page"
            | "docker-py" => command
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
