//! Identifies the local user or task at the other end of a loopback connection.
//!
//! An API client can run code as root. Every local user and every task on the host network can
//! reach 127.0.0.1, so this module reads the owner of the client's socket from the kernel, and
//! looks for a task that holds the socket open.

use bramble_core::model::TaskId;
use bramble_net::{connection_owner, find_socket, holds_socket};
use nix::unistd::geteuid;
use std::fs;
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use tokio::sync::OnceCell;

/// Defines which local clients may use this node's API.
#[derive(Clone, Debug)]
pub struct LocalAccess {
    /// The user who started the node. This user is trusted in addition to root.
    pub owner: Option<u32>,
    /// The cgroup that holds all tasks of this node.
    pub tasks: String,
}

/// The kind of a local client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LocalClient {
    Trusted,
    Task,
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
        match self.task_with_socket(entry.inode) {
            Ok(Some(_)) => LocalClient::Task,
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
        let find = move || access.task_with_socket(find_socket(client)?.inode).ok()?;
        cache.0.get_or_init(async || tokio::task::spawn_blocking(find).await.ok()?).await.clone()
    }

    fn task_with_socket(&self, inode: u64) -> io::Result<Option<TaskId>> {
        let processes = fs::read_dir("/proc")?.flatten().filter(|process| {
            process.file_name().as_encoded_bytes().iter().all(u8::is_ascii_digit)
        });
        let mut paths = processes.map(|process| process.path());
        Ok(paths
            .find_map(|path| self.task_of_process(&path).filter(|_| holds_socket(&path, inode))))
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
            let access = LocalAccess { owner: None, tasks: "/no such cgroup".into() };
            assert_eq!(access.identify(client, server), LocalClient::Trusted);
            let redirected = SocketAddr::new(server.ip(), 1);
            assert_eq!(access.identify(client, redirected), LocalClient::Trusted);
            let cgroups = fs::read_to_string("/proc/self/cgroup").unwrap();
            let tasks = cgroups.lines().next().unwrap().splitn(3, ':').nth(2).unwrap().to_string();
            assert_eq!(
                LocalAccess { owner: None, tasks }.identify(client, server),
                LocalClient::Task
            );
            drop(stream);
            assert_eq!(access.identify(client, server), LocalClient::Unknown);
        }
    }
}
