//! The userspace port proxy. The agent publishes host ports with it, and the gateway service ports; they differ only
//! in their [`Router`].

use super::datagram::WildcardUdpSocket;
use super::tcp::listen_at;
use super::udp::forward_udp;
use socket2::{SockRef, TcpKeepalive};
use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;

/// Idle time before TCP keepalive probes start.
const KEEP_ALIVE: Duration = Duration::from_secs(60);
/// Delay after a failed accept, for example because too many files are open.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Transport {
    Tcp,
    Udp,
}

impl fmt::Display for Transport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Transport::Tcp => "tcp",
            Transport::Udp => "udp",
        })
    }
}

/// Decides where the clients of a port go.
pub trait Router: Send + Sync + 'static {
    /// Limits the concurrent connections. Further clients wait in the kernel's accept queue.
    fn connection_slots(&self) -> &Arc<Semaphore>;

    /// Serves a connection until it closes.
    fn connect(
        &self,
        client: TcpStream,
        from: SocketAddr,
    ) -> impl Future<Output = io::Result<()>> + Send;

    /// Selects the server for a UDP client, given its previous one. `None` drops the datagram.
    fn udp_server(&self, client: SocketAddr, previous: Option<SocketAddr>) -> Option<SocketAddr>;
}

/// The sockets of one port. Dropping it closes them. Open TCP connections continue, so that a stopping task can drain
/// them.
#[derive(Debug, Default)]
pub struct ProxiedPort(JoinSet<()>);

impl ProxiedPort {
    /// Binds an address and serves it. Returns the bound port.
    ///
    /// # Errors
    /// The port is in use, or the host does not have the address.
    pub fn listen(
        &mut self,
        transport: Transport,
        at: SocketAddr,
        router: Arc<impl Router>,
    ) -> io::Result<u16> {
        match transport {
            Transport::Tcp => {
                let listener = listen_at(at)?;
                let port = listener.local_addr()?.port();
                self.0.spawn(accept(listener, router));
                Ok(port)
            }
            Transport::Udp => {
                let socket = match at {
                    SocketAddr::V4(at) => WildcardUdpSocket::bind_ipv4(at)?,
                    SocketAddr::V6(at) => WildcardUdpSocket::bind_ipv6(at.port())?,
                };
                let port = socket.port()?;
                self.0.spawn(forward_udp(socket, move |client, previous| {
                    router.udp_server(client, previous)
                }));
                Ok(port)
            }
        }
    }

    /// Returns once the port can be bound again.
    pub async fn close(&mut self) {
        self.0.shutdown().await;
    }
}

async fn accept(listener: TcpListener, router: Arc<impl Router>) {
    while let Ok(permit) = router.connection_slots().clone().acquire_owned().await {
        let Ok((client, from)) = listener.accept().await else {
            tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
            continue;
        };
        let router = router.clone();
        tokio::spawn(async move {
            let _seen_by_both_peers = router.connect(client, from).await;
            drop(permit);
        });
    }
}

/// Sets the options of a proxied connection.
///
/// # Errors
/// The connection has failed.
pub fn set_socket_options(stream: &TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    SockRef::from(stream).set_tcp_keepalive(&TcpKeepalive::new().with_time(KEEP_ALIVE))
}
