//! A third-party registry (Debian's `docker-registry`), and `skopeo` to fill it.
//!
//! Both run inside a node's network namespace, so they use no host port. The registry's data is in
//! the node's directory. This module makes no assertions about bramble.

use crate::{Node, eventually, require_programs};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

/// Programs that these tests need, all from Debian's packages.
const TOOLS: [&str; 6] = ["docker-registry", "skopeo", "htpasswd", "openssl", "zstd", "python3"];

/// How a registry is protected.
#[derive(Clone, Debug, Default)]
pub struct Protection {
    /// Users and bcrypt hashes, as `htpasswd` writes them.
    pub users: Option<PathBuf>,
    /// Certificate and key, PEM.
    pub certificate: Option<(PathBuf, PathBuf)>,
    /// The address where clients get tokens, and the certificate (PEM) that signs them.
    pub tokens: Option<(String, PathBuf)>,
}

/// A third-party server inside a node's network. It is killed when dropped.
pub struct Server(Child);

/// A running registry.
pub struct RunningRegistry {
    /// `host:port`, as image references name it.
    pub address: String,
    log: PathBuf,
    _server: Server,
}

/// Skips the test unless the registry and its tools are installed.
pub fn require_registry() {
    require_programs(&TOOLS);
}

impl RunningRegistry {
    /// Starts a registry at `address` inside the node's network and waits until it responds.
    pub fn start(node: &Node, address: &str, protection: &Protection) -> Self {
        let directory = node.root().join(format!("registry-{}", address.replace(':', "-")));
        std::fs::create_dir_all(&directory).expect("a directory can be made");
        let file = directory.join("config.json");
        let config = configuration(&directory, address, protection);
        std::fs::write(&file, config).expect("a configuration can be written");
        let scheme = if protection.certificate.is_some() { "https" } else { "http" };
        let mut command = Server::command(node, "docker-registry");
        command.arg("serve").arg(&file);
        let url = format!("{scheme}://{address}/v2/");
        let log = directory.join("log");
        let server = Server::start(node, command, &log, &url);
        Self { address: address.into(), log, _server: server }
    }

    /// The number of manifest requests with this method that bramble has completed.
    pub fn manifest_requests(&self, method: &str) -> usize {
        self.requests(method, "/manifests/")
    }

    /// The number of blobs that bramble has downloaded.
    pub fn blob_downloads(&self) -> usize {
        self.requests("GET", "/blobs/")
    }

    fn requests(&self, method: &str, path: &str) -> usize {
        let log = std::fs::read_to_string(&self.log).unwrap_or_default();
        let parts = ["response completed", &format!("method={method} "), path, "bramble/"];
        log.lines().filter(|line| parts.iter().all(|part| line.contains(part))).count()
    }

    /// The name of an image at this registry.
    pub fn image(&self, name: &str) -> String {
        format!("{}/{name}", self.address)
    }
}

impl Server {
    /// A command for [`Server::start`], to which arguments can be added.
    pub fn command(node: &Node, program: &str) -> Command {
        let mut command = node.inside("setpriv");
        // The server must end, even if the test is killed.
        command.args(["--pdeathsig", "KILL", program]);
        command
    }

    /// Starts a server and waits for any response at `url`.
    pub fn start(node: &Node, mut command: Command, log: &Path, url: &str) -> Self {
        let file = std::fs::File::create(log).expect("a log opens");
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(file);
        let mut server = Self(command.spawn().expect("the server starts"));
        eventually(&format!("a server at {url}"), || {
            if let Ok(Some(status)) = server.0.try_wait() {
                let log_text = std::fs::read_to_string(log).unwrap_or_default();
                panic!("{command:?} ended with {status}: {log_text}");
            }
            let mut curl = node.inside("curl");
            let output = curl.args(["-k", "-sS", "-m", "5", url]).output().expect("curl runs");
            output.status.success().then_some(())
        });
        server
    }

    /// The pid of its process.
    pub fn pid(&self) -> u32 {
        self.0.id()
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// The registry reads YAML, and JSON is a subset of YAML.
fn configuration(directory: &Path, address: &str, protection: &Protection) -> String {
    let mut http = serde_json::json!({ "addr": address, "secret": "only for tests" });
    if let Some((certificate, key)) = &protection.certificate {
        http["tls"] = serde_json::json!({ "certificate": certificate, "key": key });
    }
    let mut config = serde_json::json!({
        "version": "0.1",
        "log": { "level": "info" },
        "storage": { "filesystem": { "rootdirectory": directory.join("data") } },
        "http": http,
        // An old format, which no program pushes any more, but which some registries still have.
        "compatibility": { "schema1": { "enabled": true } },
    });
    if let Some(users) = &protection.users {
        config["auth"] = serde_json::json!({ "htpasswd": { "realm": "tests", "path": users } });
    }
    if let Some((realm, certificate)) = &protection.tokens {
        let tokens = serde_json::json!({
            "realm": realm, "service": "tests", "issuer": "tests", "rootcertbundle": certificate,
        });
        config["auth"] = serde_json::json!({ "token": tokens });
    }
    config.to_string()
}

/// Run `skopeo copy` inside the node's network; panics with its output when it fails.
pub fn skopeo_copy(node: &Node, options: &[&str], from: &str, to: &str) {
    let mut command = node.inside("skopeo");
    // Without this option, skopeo needs a policy file, which the host may not have.
    command.args(["--insecure-policy", "copy", "--quiet"]).args(options).args([from, to]);
    succeed(command);
}

/// Run a command; returns its standard output, or panics with all its output if it fails.
pub fn succeed(mut command: Command) -> String {
    let output = command.output().unwrap_or_else(|error| panic!("{command:?}: {error}"));
    let stderr = String::from_utf8_lossy(&output.stderr);
    let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(output.status.success(), "{command:?}: {}: {stderr}\n{stdout}", output.status);
    stdout
}
