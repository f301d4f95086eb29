//! Publishes ports without nftables, through the userspace proxy. It is about five times slower than the
//! kernel, and the ports work only while the agent runs.

use super::{PortMaps, PublishError, Transport};
use crate::network::port_retry::retry_while_in_use;
use bramble_net::{ProxiedPort, Router, forward_tcp, set_socket_options};
use std::collections::BTreeMap;
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV4};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::sync::{Mutex, Semaphore};
use tokio::time::Instant;

/// Maximum concurrent connections per published TCP port.
const CONNECTIONS_MAX: usize = 1024;
/// Maximum wait for the container to accept a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// How long after publishing a port its connections wait for the container to start listening.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(60);
const CONNECT_RETRY_DELAY: Duration = Duration::from_millis(25);

/// Publishes ports by proxying them in this process.
#[derive(Debug, Default)]
pub struct ProxyPublisher {
    /// Whether to proxy only IPv6, leaving the rest to nftables.
    only_ipv6: bool,
    served: Mutex<BTreeMap<(Transport, u16), (SocketAddrV4, ProxiedPort)>>,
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
        let stopped =
            Vec::from_iter(proxies.extract_if(.., |key, (to, _)| maps.get(key) != Some(to)));
        for (_, (_, mut port)) in stopped {
            port.close().await;
        }
        for (&(transport, port), &to) in &maps {
            if proxies.contains_key(&(transport, port)) {
                continue;
            }
            let open = || async { self.open(transport, port, to) };
            let proxied = retry_while_in_use(in_use, open).await.map_err(|source| {
                if in_use(&source) {
                    PublishError::PortTaken { transport, port }
                } else {
                    PublishError::Listen { transport, port, source }
                }
            })?;
            proxies.insert((transport, port), (to, proxied));
        }
        Ok(())
    }

    fn open(&self, transport: Transport, port: u16, to: SocketAddrV4) -> io::Result<ProxiedPort> {
        let backend = Arc::new(Backend {
            address: to,
            published: Instant::now(),
            has_accepted: false.into(),
            slots: Semaphore::new(CONNECTIONS_MAX).into(),
        });
        let mut proxied = ProxiedPort::default();
        if !self.only_ipv6 {
            proxied.listen(transport, (Ipv4Addr::UNSPECIFIED, port).into(), backend.clone())?;
        }
        match proxied.listen(transport, (Ipv6Addr::UNSPECIFIED, port).into(), backend) {
            Err(error) if self.only_ipv6 => Err(error),
            // The host may have no IPv6.
            _ => Ok(proxied),
        }
    }
}

fn in_use(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::AddrInUse
}

/// The container behind a published port.
struct Backend {
    address: SocketAddrV4,
    published: Instant,
    /// Whether it has ever accepted a connection.
    has_accepted: AtomicBool,
    slots: Arc<Semaphore>,
}

impl Backend {
    /// The client is already accepted, so it cannot tell a starting container from a broken one
    /// and would not retry. The connection is therefore held until the container listens.
    async fn open(&self) -> io::Result<TcpStream> {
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

impl Router for Backend {
    fn connection_slots(&self) -> &Arc<Semaphore> {
        &self.slots
    }

    async fn connect(&self, client: TcpStream, _: SocketAddr) -> io::Result<()> {
        let server = self.open().await?;
        set_socket_options(&client)?;
        set_socket_options(&server)?;
        forward_tcp(client, server).await
    }

    fn udp_server(&self, _: SocketAddr, _: Option<SocketAddr>) -> Option<SocketAddr> {
        Some(self.address.into())
    }
}
