//! Identifies the local user or task at the other end of a loopback connection.
//!
//! An API client can run code as root. Every local user and every task on the host network can
//! reach 127.0.0.1, so this module reads the owner of the client's socket from the kernel, and
//! looks for a task that holds the socket open. A node's own processes are not trusted either,
//! because users choose the URLs of their downloads, checks and callbacks.

use bramble_core::model::TaskId;
use bramble_net::{connection_owner, find_socket, holds_socket};
use nix::unistd::geteuid;
use std::fs;
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use tokio::sync::OnceCell;

/// The subcommands of the processes that make up a node.
const NODE_SUBCOMMANDS: [&str; 5] = ["up", "master", "agent", "gateway", "executor"];

/// A client such as curl is usually among this many processes with the highest PIDs, which spares the search of all tasks.
const NEWEST_PROCESSES: usize = 4;

/// Defines which local clients may use this node's API.
#[derive(Clone, Debug)]
pub struct LocalAccess {
    /// The user who started the node. This user is trusted in addition to root.
    pub owner: Option<u32>,
    /// The cgroup that holds all tasks of this node.
    pub tasks: String,
    /// The process that serves the API. `None` in tests, which are their own clients.
    pub own_pid: Option<u32>,
}

/// The kind of a local client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LocalClient {
    Trusted,
    Task,
    /// A process of a node on this host.
    Node,
    User(u32),
    /// The kernel does not list the socket, usually because the client has exited.
    Unknown,
}

/// Remembers the task at the other end of a connection, because finding it is slow.
#[derive(Clone, Debug, Default)]
pub(crate) struct ConnectionTask(Arc<OnceCell<Option<TaskId>>>);

impl LocalAccess {
    /// Identifies the process that connected from `client` to `server`. Blocks on file reads.
    pub(crate) fn identify(&self, client: SocketAddr, server: SocketAddr) -> LocalClient {
        // The exact lookup fails if a firewall rule has redirected the connection.
        let find = || connection_owner(client, server).or_else(|| find_socket(client));
        let Some(entry) = find() else { return LocalClient::Unknown };
        if entry.uid != 0 && entry.uid != geteuid().as_raw() && Some(entry.uid) != self.owner {
            return LocalClient::User(entry.uid);
        }
        match find_holder(entry.inode, |process| self.untrusted_kind(process)) {
            Ok(Some(kind)) => kind,
            // If the socket has disappeared, the client may have been a task that did not wait for
            // the response.
            Ok(None) if find() == Some(entry) => LocalClient::Trusted,
            _ => LocalClient::Unknown,
        }
    }

    /// Returns the task that connected from the local address `client`, whatever its user.
    pub(crate) async fn task_of(
        &self,
        client: SocketAddr,
        cache: &ConnectionTask,
    ) -> Option<TaskId> {
        let access = self.clone();
        let find = move || {
            find_holder(find_socket(client)?.inode, |process| access.task_of_process(process))
                .ok()?
        };
        cache.0.get_or_init(async || tokio::task::spawn_blocking(find).await.ok()?).await.clone()
    }

    fn untrusted_kind(&self, process: &Path) -> Option<LocalClient> {
        if self.task_of_process(process).is_some() {
            return Some(LocalClient::Task);
        }
        let is_own = self.own_pid.is_some_and(|pid| process.ends_with(pid.to_string()));
        (is_own || is_part_of_node(process)).then_some(LocalClient::Node)
    }

    /// Returns the task whose cgroup a process is in, in any hierarchy.
    fn task_of_process(&self, process: &Path) -> Option<TaskId> {
        let cgroups = fs::read_to_string(process.join("cgroup")).unwrap_or_default();
        cgroups.lines().filter_map(|line| line.splitn(3, ':').nth(2)).find_map(|path| {
            let rest = path
                .strip_prefix(&self.tasks)
                .filter(|rest| rest.is_empty() || rest.starts_with('/'))?;
            Some(TaskId::new(rest.split('/').nth(1).unwrap_or_default()))
        })
    }
}

/// Finds the holder of a socket among the processes for which `classify` returns a value.
fn find_holder<T>(inode: u64, classify: impl Fn(&Path) -> Option<T>) -> io::Result<Option<T>> {
    let names = fs::read_dir("/proc")?.flatten().map(|process| process.file_name());
    let processes = names.filter(|name| name.as_encoded_bytes().iter().all(u8::is_ascii_digit));
    let paths = Vec::from_iter(processes.map(|name| Path::new("/proc").join(name)));
    let (older, newest) = paths.split_at(paths.len().saturating_sub(NEWEST_PROCESSES));
    if let Some(holder) = newest.iter().rfind(|path| holds_socket(path, inode)) {
        return Ok(classify(holder));
    }
    Ok(older.iter().find_map(|path| classify(path).filter(|_| holds_socket(path, inode))))
}

/// Recognizes a node's processes by their command lines, because they may have an earlier version
/// or belong to another node on this host.
fn is_part_of_node(process: &Path) -> bool {
    // Reading a command line waits for the process's memory, so the name is checked first. A process
    // that was started through /proc/self/exe is named `exe`.
    let name = fs::read_to_string(process.join("comm")).unwrap_or_default();
    if !name.starts_with("bramble") && name != "exe\n" {
        return false;
    }
    let line = fs::read(process.join("cmdline")).unwrap_or_default();
    let line = String::from_utf8_lossy(&line);
    line.split('\0').nth(1).is_some_and(|subcommand| NODE_SUBCOMMANDS.contains(&subcommand))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::{TcpListener, TcpStream};

    #[test]
    fn a_client_is_identified_by_its_user_and_cgroup() {
        for server in ["127.0.0.1:0", "[::1]:0"] {
            let listener = TcpListener::bind(server).unwrap();
            let server = listener.local_addr().unwrap();
            let stream = TcpStream::connect(server).unwrap();
            let client = stream.local_addr().unwrap();
            let access =
                LocalAccess { owner: None, tasks: "/no such cgroup".into(), own_pid: None };
            let of_node = LocalAccess { own_pid: Some(std::process::id()), ..access.clone() };
            assert_eq!(of_node.identify(client, server), LocalClient::Node);
            assert_eq!(access.identify(client, server), LocalClient::Trusted);
            let redirected = SocketAddr::new(server.ip(), 1);
            assert_eq!(access.identify(client, redirected), LocalClient::Trusted);
            let cgroups = fs::read_to_string("/proc/self/cgroup").unwrap();
            let tasks = cgroups.lines().next().unwrap().splitn(3, ':').nth(2).unwrap().to_string();
            assert_eq!(
                LocalAccess { tasks, ..access.clone() }.identify(client, server),
                LocalClient::Task
            );
            drop(stream);
            assert_eq!(access.identify(client, server), LocalClient::Unknown);
        }
    }
}
