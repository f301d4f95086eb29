//! Generates each task's `/etc/resolv.conf` from the host's, and keeps it current: tasks start
//! before DHCP has written the host's file, and outlive a move to another network.
//!
//! As in Docker, a file that the container has modified is left alone.

use super::handle::read_file;
use super::run_dir::{TASKS_DIR, dir_name, tasks_in};
use bramble_protocol::codec;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::fs;
use std::io;
use std::net::Ipv4Addr;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::time::Duration;

/// The generated file and its [`ResolvConf`], in the task's run directory.
const FILE: &str = "resolv.conf";
const RECORD_FILE: &str = "resolv.cbor";
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// The host's resolver configuration.
const RESOLV_CONF: &str = "/etc/resolv.conf";
/// Lists the upstream DNS servers when systemd-resolved has put its stub resolver in
/// [`RESOLV_CONF`].
const RESOLVED_CONF: &str = "/run/systemd/resolve/resolv.conf";
/// Used when the host has no DNS server that a container can reach, only a local cache. Two
/// providers are listed so that DNS survives an outage of either.
const FALLBACK_NAMESERVERS: [&str; 2] = ["9.9.9.9", "1.1.1.1"];

/// Held from reading the host's files until a task's files are written, so that a task that is
/// being created cannot miss a change.
static WRITING: Mutex<()> = Mutex::new(());

/// The contents of the host's resolver files.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct HostFiles {
    resolv_conf: String,
    resolved_conf: String,
}

impl HostFiles {
    fn read() -> Self {
        let read = |path| fs::read_to_string(path).unwrap_or_default();
        Self { resolv_conf: read(RESOLV_CONF), resolved_conf: read(RESOLVED_CONF) }
    }
}

/// The settings from which a task's file is generated.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct ResolvConf {
    /// Whether the task has its own network namespace, where the host's loopback is unreachable.
    bridged: bool,
    /// The app's `dns` and `dns-search` parameters.
    servers: Vec<String>,
    search: Vec<String>,
    /// The node's DNS server, which replaces the host's servers.
    gateway: Option<Ipv4Addr>,
    /// Whether the task is on networks. The node's DNS server then forwards to `servers`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    on_networks: bool,
    /// The text that bramble wrote last.
    written: String,
}

impl ResolvConf {
    pub fn new(bridged: bool, servers: Vec<String>, search: Vec<String>) -> Self {
        Self { bridged, servers, search, ..Self::default() }
    }

    /// Writes the file in the run directory `dir`, following a symlink if there is one.
    pub fn create(self, dir: &Path) -> io::Result<()> {
        let _writing = WRITING.lock();
        self.write(dir, &HostFiles::read())
    }

    fn render(&self, host: &HostFiles) -> String {
        let bridged = || container_resolv_conf(&host.resolv_conf, || host.resolved_conf.clone());
        let mut text = match self.gateway {
            // With `ndots:0`, a name such as `db` is looked up before `db.SEARCH-DOMAIN`. The last
            // value of an option wins.
            Some(gateway) if self.on_networks => {
                with_nameserver(&bridged(), gateway) + "options ndots:0\n"
            }
            _ if !self.servers.is_empty() => {
                self.servers.iter().map(|server| format!("nameserver {server}\n")).collect()
            }
            Some(gateway) => with_nameserver(&bridged(), gateway),
            None if self.bridged => bridged(),
            None => host.resolv_conf.lines().map(|line| format!("{line}\n")).collect(),
        };
        if !self.search.is_empty() {
            text += &format!("search {}\n", self.search.join(" "));
        }
        text
    }

    fn write(mut self, dir: &Path, host: &HostFiles) -> io::Result<()> {
        self.written = self.render(host);
        let path = dir.join(FILE);
        // The file is overwritten, not replaced, because the container's mount refers to its inode.
        fs::write(&path, &self.written)?;
        fs::set_permissions(&path, fs::Permissions::from_mode(0o644))?;
        fs::write(dir.join(RECORD_FILE), codec::to_bytes(&self).map_err(io::Error::other)?)
    }
}

/// Rewrites a task's file if it is out of date. Tasks started before 0.2.0 have no record.
fn update(dir: &Path, host: &HostFiles, change: Option<NodeServer>) -> io::Result<()> {
    let Some(mut record) = read_file::<ResolvConf>(&dir.join(RECORD_FILE)) else { return Ok(()) };
    if let Some(NodeServer { address, on_networks }) = change {
        (record.gateway, record.on_networks) = (Some(address), on_networks);
    }
    let path = dir.join(FILE);
    // The length is compared first, because the container can make the file arbitrarily large.
    let unmodified = fs::metadata(&path)?.len() == record.written.len() as u64
        && fs::read(&path)? == record.written.as_bytes();
    let changed = change.is_some() || record.render(host) != record.written;
    if unmodified && changed { record.write(dir, host) } else { Ok(()) }
}

/// The node's DNS server, as a task uses it.
#[derive(Clone, Copy)]
pub(super) struct NodeServer {
    pub address: Ipv4Addr,
    pub on_networks: bool,
}

/// Points the task in `dir` at the node's DNS server. A bridge container keeps its app's servers.
pub(super) fn set_dns_server(dir: &Path, server: NodeServer) -> io::Result<()> {
    let _writing = WRITING.lock();
    update(dir, &HostFiles::read(), Some(server))
}

/// Updates every task's file whenever the host's files change. Runs until dropped.
pub(super) async fn watch_host_resolv_conf(run_dir: &Path) {
    let mut previous = None;
    loop {
        let host = Some(HostFiles::read());
        if host != previous {
            previous = host;
            let run_dir = run_dir.to_path_buf();
            let _cancelled = tokio::task::spawn_blocking(move || update_all(&run_dir)).await;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn update_all(run_dir: &Path) {
    let _writing = WRITING.lock();
    let host = HostFiles::read();
    for task_id in tasks_in(run_dir).unwrap_or_default() {
        let dir = dir_name(&task_id).map(|name| run_dir.join(TASKS_DIR).join(name));
        if let Ok(Err(error)) = dir.map(|dir| update(&dir, &host, None)) {
            tracing::warn!(task_id, %error, "failed to update a task's resolv.conf");
        }
    }
}

/// Returns the configuration with its nameservers replaced by `server`.
fn with_nameserver(resolv_conf: &str, server: Ipv4Addr) -> String {
    let other_lines =
        resolv_conf.lines().filter(|line| !line.trim_start().starts_with("nameserver"));
    let lines = other_lines.map(|line| format!("{line}\n"));
    std::iter::once(format!("nameserver {server}\n")).chain(lines).collect()
}

/// Returns the host's configuration without loopback servers, which a bridge container cannot
/// reach. If none remain, uses systemd-resolved's upstream servers, then the fallback servers.
fn container_resolv_conf(host: &str, upstream: impl FnOnce() -> String) -> String {
    let mut nameservers = reachable_nameservers(host);
    if nameservers.is_empty() {
        nameservers = reachable_nameservers(&upstream());
    }
    if nameservers.is_empty() {
        nameservers = FALLBACK_NAMESERVERS.map(str::to_string).to_vec();
    }
    let mut text: String =
        nameservers.iter().map(|server| format!("nameserver {server}\n")).collect();
    for line in host.lines().map(str::trim) {
        let key = line.split_whitespace().next();
        // `search .` is what systemd-resolved writes for "no search list".
        if matches!(key, Some("search" | "domain" | "options")) && line != "search ." {
            text.push_str(line);
            text.push('\n');
        }
    }
    text
}

fn reachable_nameservers(text: &str) -> Vec<String> {
    text.lines()
        .filter_map(|line| {
            let mut fields = line.split_whitespace();
            (fields.next() == Some("nameserver")).then(|| fields.next()).flatten()
        })
        // An IPv6 address with a zone (`fe80::1%eth0`) fails to parse and is dropped. That is
        // intended, since the container does not have that interface.
        .filter(|server| server.parse::<std::net::IpAddr>().is_ok_and(|ip| !ip.is_loopback()))
        .map(str::to_string)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_file_follows_the_host_until_the_container_edits_it() {
        let dir = tempfile::tempdir().unwrap();
        let (dir, path) = (dir.path(), dir.path().join(FILE));
        let host = |text: &str| HostFiles { resolv_conf: text.into(), ..HostFiles::default() };
        ResolvConf::new(false, vec![], vec!["own".into()]).write(dir, &host("")).unwrap();
        update(dir, &host("nameserver 10.0.0.1"), None).unwrap();
        assert_eq!(fs::read_to_string(&path).unwrap(), "nameserver 10.0.0.1\nsearch own\n");
        fs::write(&path, "nameserver 10.9.9.9\n").unwrap();
        update(dir, &host("nameserver 10.0.0.2"), None).unwrap();
        assert_eq!(fs::read_to_string(&path).unwrap(), "nameserver 10.9.9.9\n");
    }

    #[test]
    fn a_task_on_networks_uses_only_the_node_and_tries_short_names_first() {
        let dir = tempfile::tempdir().unwrap();
        let (dir, path) = (dir.path(), dir.path().join(FILE));
        let host = |text: &str| HostFiles { resolv_conf: text.into(), ..HostFiles::default() };
        ResolvConf::new(true, vec!["192.0.2.53".into()], vec![]).write(dir, &host("")).unwrap();
        let server = NodeServer { address: [10, 64, 0, 1].into(), on_networks: true };
        update(dir, &host(""), Some(server)).unwrap();
        update(dir, &host("nameserver 10.0.0.1\nsearch lan\noptions ndots:2\n"), None).unwrap();
        let expected = "nameserver 10.64.0.1\nsearch lan\noptions ndots:2\noptions ndots:0\n";
        assert_eq!(fs::read_to_string(&path).unwrap(), expected);
    }

    #[test]
    fn loopback_nameservers_are_replaced() {
        let upstream = || "nameserver 192.168.1.1\n".to_string();
        for (host, want) in [
            ("nameserver 10.0.2.3\n", "nameserver 10.0.2.3\n"),
            ("nameserver 127.0.0.53\nnameserver 10.0.2.3\n", "nameserver 10.0.2.3\n"),
            (
                "# stub\nnameserver 127.0.0.53\noptions edns0 trust-ad\nsearch .\n",
                "nameserver 192.168.1.1\noptions edns0 trust-ad\n",
            ),
            ("nameserver ::1\nsearch lan\n", "nameserver 192.168.1.1\nsearch lan\n"),
            ("nameserver fe80::1%eth0\n", "nameserver 192.168.1.1\n"),
            ("", "nameserver 192.168.1.1\n"),
        ] {
            assert_eq!(container_resolv_conf(host, upstream), want, "{host:?}");
        }
        let text = "nameserver 10.0.2.3\n nameserver fd00::1\nsearch lan\noptions ndots:2\n";
        let want = "nameserver 10.228.0.1\nsearch lan\noptions ndots:2\n";
        assert_eq!(with_nameserver(text, [10, 228, 0, 1].into()), want);
        let fallback = container_resolv_conf("", String::new);
        assert_eq!(fallback, "nameserver 9.9.9.9\nnameserver 1.1.1.1\n");
    }
}

#[cfg(test)]
bramble_golden::encodings!(resolv_conf: ResolvConf);
