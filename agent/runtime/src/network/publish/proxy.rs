//! Userspace proxy that publishes ports without nftables. It is about five times slower than the
//! kernel, and the ports work only while the agent runs.

use super::{PortMaps, PublishError, Transport};
use crate::network::port_retry::retry_while_in_use;
use bramble_net::{WildcardUdpSocket, forward_tcp, forward_udp, listen_at};
use futures_util::future::join_all;
use std::collections::BTreeMap;
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV4};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Mutex, Semaphore};
use tokio::task::JoinHandle;
use tokio::time::Instant;

/// Maximum concurrent connections per published TCP port.
const CONNECTIONS_MAX: usize = 1024;
/// Maximum wait for the container to accept a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Delay after a failed accept, for example because too many files are open.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);
/// How long after publishing a port its connections wait for the container to start listening.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(60);
const CONNECT_RETRY_DELAY: Duration = Duration::from_millis(25);

/// Publishes ports by proxying them in this process.
#[derive(Debug, Default)]
pub struct ProxyPublisher {
    /// Whether to proxy only IPv6, leaving the rest to nftables.
    only_ipv6: bool,
    served: Mutex<BTreeMap<(Transport, u16), ProxiedPort>>,
}

/// One published port; dropping it closes the port. Open TCP connections continue, so that a
/// stopping task can drain them.
#[derive(Debug)]
struct ProxiedPort {
    to: SocketAddrV4,
    task: JoinHandle<()>,
}

impl Drop for ProxiedPort {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl ProxyPublisher {
    pub fn new() -> ProxyPublisher {
        ProxyPublisher::default()
    }

    /// Creates an IPv6-only proxy, for hosts whose kernel forwards IPv4. Containers have no IPv6
    /// address.
    pub fn of_ipv6() -> ProxyPublisher {
        ProxyPublisher { only_ipv6: true, ..ProxyPublisher::default() }
    }

    /// Publishes exactly these ports.
    ///
    /// # Errors
    /// A port cannot be bound.
    pub async fn replace(&self, maps: PortMaps) -> Result<(), PublishError> {
        let mut proxies = self.served.lock().await;
        let mut stopped = Vec::new();
        proxies.retain(|key, port| {
            let keep = maps.get(key) == Some(&port.to);
            if !keep {
                // Swap in a no-op task, because a field cannot be moved out of a type that
                // implements `Drop`.
                let task = std::mem::replace(&mut port.task, tokio::spawn(async {}));
                task.abort();
                stopped.push(task);
            }
            keep
        });
        // A port is released only once its task has finished.
        for task in stopped {
            // Ignore the cancellation error from the aborted task.
            let _ = task.await;
        }
        for (&(transport, port), &to) in &maps {
            if proxies.contains_key(&(transport, port)) {
                continue;
            }
            let task = serve(transport, port, to, self.only_ipv6).await.map_err(|source| {
                if in_use(&source) {
                    PublishError::PortTaken { transport, port }
                } else {
                    PublishError::Listen { transport, port, source }
                }
            })?;
            proxies.insert((transport, port), ProxiedPort { to, task });
        }
        Ok(())
    }
}

async fn serve(
    transport: Transport,
    port: u16,
    to: SocketAddrV4,
    only_ipv6: bool,
) -> io::Result<JoinHandle<()>> {
    match transport {
        Transport::Tcp if only_ipv6 => {
            let listener =
                retry_while_in_use(in_use, || async { listen_at(of_ipv6(port)) }).await?;
            Ok(tokio::spawn(serve_tcp(listener, to)))
        }
        Transport::Tcp => {
            let bind = || TcpListener::bind((Ipv4Addr::UNSPECIFIED, port));
            let listener = retry_while_in_use(in_use, bind).await?;
            // Ignore errors, since the host may not have IPv6.
            let ipv6_listener = listen_at(of_ipv6(port)).ok();
            Ok(tokio::spawn(async move {
                tokio::join!(serve_tcp(listener, to), async {
                    if let Some(listener) = ipv6_listener {
                        serve_tcp(listener, to).await;
                    }
                });
            }))
        }
        Transport::Udp => {
            let bind =
                if only_ipv6 { WildcardUdpSocket::bind_ipv6 } else { WildcardUdpSocket::bind };
            let socket = retry_while_in_use(in_use, || async { bind(port) }).await?;
            let ipv6_socket =
                (!only_ipv6).then(|| WildcardUdpSocket::bind_ipv6(port).ok()).flatten();
            let sockets = [socket].into_iter().chain(ipv6_socket);
            let forwards =
                join_all(sockets.map(|socket| forward_udp(socket, move |_, _| Some(to.into()))));
            Ok(tokio::spawn(async move { drop(forwards.await) }))
        }
    }
}

fn of_ipv6(port: u16) -> SocketAddr {
    (Ipv6Addr::UNSPECIFIED, port).into()
}

fn in_use(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::AddrInUse
}

async fn serve_tcp(listener: TcpListener, to: SocketAddrV4) {
    let permits = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    let backend =
        Arc::new(Backend { address: to, published: Instant::now(), has_accepted: false.into() });
    loop {
        // While this waits, further clients stay in the kernel's backlog.
        let permit = permits.clone().acquire_owned().await.expect("this semaphore is never closed");
        let client = match listener.accept().await {
            Ok((client, _)) => client,
            Err(error) => {
                tracing::debug!(%error, "failed to accept connection");
                tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
                continue;
            }
        };
        let backend = backend.clone();
        tokio::spawn(async move {
            if let Err(error) = proxy_connection(client, &backend).await {
                tracing::debug!(%error, %to, "proxied connection failed");
            }
            drop(permit);
        });
    }
}

/// The container behind a published TCP port.
struct Backend {
    address: SocketAddrV4,
    published: Instant,
    /// Whether it has ever accepted a connection.
    has_accepted: AtomicBool,
}

impl Backend {
    /// The client is already accepted, so it cannot tell a starting container from a broken one
    /// and would not retry. The connection is therefore held until the container listens.
    async fn connect(&self) -> io::Result<TcpStream> {
        loop {
            let starting = !self.has_accepted.load(Ordering::Relaxed)
                && self.published.elapsed() < STARTUP_TIMEOUT;
            match tokio::time::timeout(CONNECT_TIMEOUT, TcpStream::connect(self.address)).await? {
                Err(error) if starting && error.kind() == io::ErrorKind::ConnectionRefused => {
                    tokio::time::sleep(CONNECT_RETRY_DELAY).await;
                }
                result => {
                    return result.inspect(|_| self.has_accepted.store(true, Ordering::Relaxed));
                }
            }
        }
    }
}

async fn proxy_connection(client: TcpStream, backend: &Backend) -> io::Result<()> {
    let server = backend.connect().await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    forward_tcp(client, server).await
}
