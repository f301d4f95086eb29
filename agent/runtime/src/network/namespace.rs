//! Runs operations inside a container's network namespace, on a dedicated thread.
//!
//! `setns` affects only the calling thread, so that thread is never reused. The namespace is
//! neither named nor mounted, so it is destroyed with the container's last process.

use super::link::CONTAINER_INTERFACE;
use bramble_core::model::{Ipv4Cidr, OverlayAddress};
use bramble_net::overlay::DOCKER_RESOLVER;
use bramble_net::{Netlink, NetlinkError, Route};
use nix::sched::{CloneFlags, setns};
use std::fs::{self, File};
use std::future::Future;
use std::io;
use std::net::{Ipv4Addr, TcpListener};
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use thiserror::Error;
use tokio::sync::oneshot;

/// Stack size of the namespace thread in bytes. Netlink messages are small.
const STACK_BYTES: usize = 512 * 1024;

/// Sysctls under the container's `/proc/sys/net`. ICMP redirects are ignored: when a container
/// connects to a neighbor's published port at the host's address, the host redirects it to the
/// neighbor, which does not have that address. IPv6 is disabled because the bridge does not carry
/// it.
const SYSCTLS: [(&str, &str); 3] = [
    ("ipv4/conf/all/accept_redirects", "0"),
    ("ipv4/conf/eth0/accept_redirects", "0"),
    ("ipv6/conf/eth0/disable_ipv6", "1"),
];

#[derive(Debug, Error)]
pub enum NamespaceError {
    #[error("failed to open the network namespace of process {pid}, which may have exited")]
    Open {
        pid: i32,
        #[source]
        source: io::Error,
    },
    #[error("process {pid} is in the host's network namespace")]
    HostNamespace { pid: i32 },
    #[error("failed to start a thread for the network namespace")]
    Thread(#[source] io::Error),
    #[error("failed to enter the network namespace")]
    Enter(#[source] nix::Error),
    #[error("failed to start a runtime in the network namespace")]
    Runtime(#[source] io::Error),
    #[error("the network namespace thread exited without a result")]
    Lost,
    #[error("failed to configure the container's network namespace")]
    Link(#[source] NetlinkError),
    #[error("there is no interface {0} in the network namespace")]
    NoInterface(&'static str),
    #[error("failed to listen on 127.0.0.1:{0} in the container")]
    Listen(u16, #[source] io::Error),
}

/// An open handle to a network namespace, which stays valid even if the pid is reused.
#[derive(Debug)]
pub struct Namespace {
    file: File,
}

impl Namespace {
    /// Opens the network namespace of process `pid`.
    ///
    /// # Errors
    /// The process has exited, or it is in the host's namespace (its pid was reused, or it is not a
    /// bridge container).
    pub fn of_process(pid: i32) -> Result<Namespace, NamespaceError> {
        let open_error = |source| NamespaceError::Open { pid, source };
        let file = File::open(format!("/proc/{pid}/ns/net")).map_err(open_error)?;
        let target_ns = file.metadata().map_err(open_error)?;
        let current_ns = fs::metadata("/proc/thread-self/ns/net").map_err(open_error)?;
        if (target_ns.dev(), target_ns.ino()) == (current_ns.dev(), current_ns.ino()) {
            return Err(NamespaceError::HostNamespace { pid });
        }
        Ok(Namespace { file })
    }

    /// Assigns the container's `eth0` its address and default route, and brings `eth0` and `lo` up.
    ///
    /// # Errors
    /// The namespace cannot be entered, or the kernel rejects a request.
    pub async fn configure(
        &self,
        address: Ipv4Addr,
        prefix: u8,
        gateway: Ipv4Addr,
    ) -> Result<(), NamespaceError> {
        self.enter(move |links| async move {
            let lo = interface(&links, "lo").await?;
            let eth0 = interface(&links, CONTAINER_INTERFACE).await?;
            for (key, value) in SYSCTLS {
                set_sysctl(key, value);
            }
            links.set_up(lo).await.map_err(NamespaceError::Link)?;
            links.configure(eth0, address, prefix).await.map_err(NamespaceError::Link)?;
            links.set_default_route(gateway).await.map_err(NamespaceError::Link)
        })
        .await
    }

    /// Like [`Namespace::configure`], for a task on networks. Its node is its only neighbor, so the
    /// node's rules see every packet.
    ///
    /// # Errors
    /// The namespace cannot be entered, or the kernel rejects a request.
    pub async fn configure_routed(&self, at: OverlayAddress) -> Result<(), NamespaceError> {
        self.enter(move |links| async move {
            let lo = interface(&links, "lo").await?;
            let eth0 = interface(&links, CONTAINER_INTERFACE).await?;
            for (key, value) in SYSCTLS {
                set_sysctl(key, value);
            }
            let gateway = at.subnet.gateway();
            let configure = async {
                links.set_up(lo).await?;
                links.configure(eth0, at.address, 32).await?;
                links.add_route(&Route::on_link(Ipv4Cidr::from(gateway), eth0)).await?;
                links.set_default_route(gateway).await?;
                // Queries to Docker's resolver address leave for the node, so that they work without
                // a process in the namespace.
                set_sysctl("ipv4/conf/eth0/route_localnet", "1");
                let resolver = Route::on_link(DOCKER_RESOLVER.into(), eth0);
                links
                    .add_overriding_route(&Route {
                        via: Some(gateway),
                        source: Some(at.address),
                        ..resolver
                    })
                    .await?;
                // The host's `arp_ignore` setting may keep it from answering for that address.
                links.add_neighbor(eth0, gateway).await
            };
            configure.await.map_err(NamespaceError::Link)
        })
        .await
    }

    /// Reads the address of the container's `eth0`.
    ///
    /// # Errors
    /// The namespace cannot be entered, or `eth0` is missing or has no address.
    pub async fn address(&self) -> Result<Ipv4Addr, NamespaceError> {
        self.enter(|links| async move {
            let eth0 = interface(&links, CONTAINER_INTERFACE).await?;
            let found = links.address_of(eth0).await.map_err(NamespaceError::Link)?;
            found
                .map(|(address, _)| address)
                .ok_or(NamespaceError::NoInterface(CONTAINER_INTERFACE))
        })
        .await
    }

    async fn enter<T, F>(
        &self,
        work: impl FnOnce(Netlink) -> F + Send + 'static,
    ) -> Result<T, NamespaceError>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, NamespaceError>>,
    {
        let file = self.file.try_clone().map_err(NamespaceError::Thread)?;
        let (sender, receiver) = oneshot::channel();
        std::thread::Builder::new()
            .name("netns".to_string())
            .stack_size(STACK_BYTES)
            .spawn(move || {
                // Fails only if the caller has stopped waiting for the result.
                let _ = sender.send(work_inside(&file, work));
            })
            .map_err(NamespaceError::Thread)?;
        receiver.await.map_err(|_| NamespaceError::Lost)?
    }
}

/// Listens on loopback ports in the network namespace of process `pid`.
///
/// # Errors
/// The namespace cannot be entered, or a port is in use.
pub async fn listen_on_loopback(
    pid: i32,
    ports: &'static [u16],
) -> Result<Vec<TcpListener>, NamespaceError> {
    let listen = |port: &u16| {
        let bound = TcpListener::bind((Ipv4Addr::LOCALHOST, *port));
        bound.map_err(|error| NamespaceError::Listen(*port, error))
    };
    let namespace = Namespace::of_process(pid)?;
    namespace.enter(move |_| std::future::ready(ports.iter().map(listen).collect())).await
}

impl AsFd for Namespace {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.file.as_fd()
    }
}

/// Sets a sysctl in this thread's namespace. `/proc/sys/net` is scoped to the thread that opens it.
fn set_sysctl(key: &str, value: &str) {
    match fs::write(Path::new("/proc/sys/net").join(key), value) {
        Ok(()) => {}
        // A kernel without IPv6 has nothing to turn off.
        Err(e) if e.kind() == io::ErrorKind::NotFound => {}
        Err(error) => tracing::warn!(key, %error, "failed to set sysctl in container"),
    }
}

async fn interface(links: &Netlink, name: &'static str) -> Result<u32, NamespaceError> {
    let found = links.index_of(name).await.map_err(NamespaceError::Link)?;
    found.ok_or(NamespaceError::NoInterface(name))
}

fn work_inside<T, F>(file: &File, work: impl FnOnce(Netlink) -> F) -> Result<T, NamespaceError>
where
    F: Future<Output = Result<T, NamespaceError>>,
{
    setns(file, CloneFlags::CLONE_NEWNET).map_err(NamespaceError::Enter)?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_io()
        .build()
        .map_err(NamespaceError::Runtime)?;
    runtime.block_on(async {
        let links = Netlink::open().map_err(NamespaceError::Link)?;
        work(links).await
    })
}
