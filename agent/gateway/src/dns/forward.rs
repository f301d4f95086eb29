//! Forwards queries to upstream DNS servers byte for byte, so that every record type works.

use super::lock;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UdpSocket};
use tokio::time::{Instant, timeout};

/// Timeout for a query. It equals the default timeout of glibc and musl.
const QUERY_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a server may stay silent before the next server is queried as well.
const FAILOVER_DELAY: Duration = Duration::from_millis(1500);
/// Delay before a query is first retransmitted, because datagrams can be lost. It then doubles.
const RETRANSMIT_DELAY: Duration = Duration::from_millis(600);
/// A server that was slow this many times in a row is queried last for a while. It is never
/// skipped, because the delays may be those of a single name.
const TIMEOUTS_MAX: u32 = 3;
const DEMOTION_DURATION: Duration = Duration::from_secs(10);
/// Maximum number of servers whose timeouts are remembered.
const TRACKED_SERVERS_MAX: usize = 64;
/// Maximum size of a response.
pub(super) const RESPONSE_BYTES_MAX: usize = 65_535;

#[derive(Default)]
pub(super) struct Forwarder {
    timeouts: Mutex<BTreeMap<SocketAddr, Timeouts>>,
}

/// Consecutive timeouts of one upstream server.
struct Timeouts {
    count: u32,
    last: Instant,
}

impl Forwarder {
    /// Returns the response of the first server that can answer the query.
    pub async fn forward(
        &self,
        servers: &[SocketAddr],
        request: &[u8],
        tcp: bool,
    ) -> Option<Vec<u8>> {
        let mut servers = servers.to_vec();
        servers.sort_by_key(|server| self.is_unresponsive(*server));
        let exchange = |server| async move {
            if tcp {
                (server, over_tcp(server, request).await)
            } else {
                (server, over_udp(server, request).await)
            }
        };
        let (mut servers, mut pending) = (servers.into_iter(), FuturesUnordered::new());
        let (deadline, mut error_response) = (Instant::now() + QUERY_TIMEOUT, None);
        while Instant::now() < deadline {
            let latest = servers.next();
            pending.extend(latest.map(exchange));
            let remaining = deadline.saturating_duration_since(Instant::now());
            let wait = if latest.is_some() { FAILOVER_DELAY.min(remaining) } else { remaining };
            match timeout(wait, pending.next()).await {
                Ok(Some((server, Ok(response)))) => {
                    self.record_result(server, true);
                    if !is_server_failure(&response) {
                        return Some(response);
                    }
                    // Another server may be able to answer.
                    error_response = error_response.or(Some(response));
                }
                // The server is unreachable or refused the connection.
                Ok(Some((_, Err(_)))) => {}
                Ok(None) => break,
                Err(_) => {
                    if let Some(server) = latest {
                        self.record_result(server, false);
                    }
                }
            }
        }
        error_response
    }

    fn is_unresponsive(&self, server: SocketAddr) -> bool {
        lock(&self.timeouts).get(&server).is_some_and(|timeouts| {
            timeouts.count >= TIMEOUTS_MAX && timeouts.last.elapsed() < DEMOTION_DURATION
        })
    }

    fn record_result(&self, server: SocketAddr, responded: bool) {
        let mut timeouts = lock(&self.timeouts);
        let count = timeouts.remove(&server).map_or(0, |before| before.count);
        if responded {
            return;
        }
        if timeouts.len() >= TRACKED_SERVERS_MAX {
            timeouts.clear();
        }
        timeouts.insert(server, Timeouts { count: count.saturating_add(1), last: Instant::now() });
    }
}

/// Returns whether the response is SERVFAIL or REFUSED.
fn is_server_failure(response: &[u8]) -> bool {
    const SERVFAIL: u8 = 2;
    const REFUSED: u8 = 5;
    response.get(3).is_some_and(|flags| [SERVFAIL, REFUSED].contains(&(flags & 0xf)))
}

/// Returns the wildcard address with an ephemeral port, in the server's address family.
fn wildcard_address(server: IpAddr) -> SocketAddr {
    match server {
        IpAddr::V4(_) => (Ipv4Addr::UNSPECIFIED, 0).into(),
        IpAddr::V6(_) => (Ipv6Addr::UNSPECIFIED, 0).into(),
    }
}

async fn over_udp(server: SocketAddr, request: &[u8]) -> io::Result<Vec<u8>> {
    let socket = UdpSocket::bind(wildcard_address(server.ip())).await?;
    // A connected socket receives only this server's responses, and its ICMP errors.
    socket.connect(server).await?;
    let (packet, id) = with_random_id(request);
    socket.send(&packet).await?;
    let mut bytes = vec![0; RESPONSE_BYTES_MAX];
    let mut delay = RETRANSMIT_DELAY;
    loop {
        let Ok(received) = timeout(delay, socket.recv(&mut bytes)).await else {
            delay = delay.saturating_mul(2);
            socket.send(&packet).await?;
            continue;
        };
        let count = received?;
        if bytes[..count].starts_with(&id) {
            return Ok(with_client_id(request, &bytes[..count]));
        }
    }
}

async fn over_tcp(server: SocketAddr, request: &[u8]) -> io::Result<Vec<u8>> {
    let mut stream = TcpStream::connect(server).await?;
    let length = u16::try_from(request.len()).map_err(io::Error::other)?;
    stream.write_all(&[&length.to_be_bytes()[..], request].concat()).await?;
    let mut response = vec![0; stream.read_u16().await?.into()];
    stream.read_exact(&mut response).await?;
    Ok(response)
}

/// Gives the query a random ID to prevent spoofing. Returns the new query and the ID.
pub(super) fn with_random_id(request: &[u8]) -> (Vec<u8>, [u8; 2]) {
    let id: [u8; 2] = rand::random();
    ([&id, request.get(2..).unwrap_or_default()].concat(), id)
}

/// Returns the response with the ID of the client's query.
pub(super) fn with_client_id(request: &[u8], response: &[u8]) -> Vec<u8> {
    [request.get(..2).unwrap_or_default(), response.get(2..).unwrap_or_default()].concat()
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::net::TcpListener;

    const QUERY: &[u8] = b"\x12\x34question";

    #[tokio::test]
    async fn responses_carry_the_query_id_of_the_client() {
        let server = UdpSocket::bind("127.0.0.1:0").await.expect("binds");
        let address = server.local_addr().expect("bound");
        let respond = async {
            let mut bytes = [0; 100];
            let (count, client) = server.recv_from(&mut bytes).await.expect("a query");
            assert_eq!(&bytes[2..count], b"question");
            // A response with the wrong ID arrives first and is ignored.
            let wrong_id = [bytes[0] ^ 1, bytes[1]];
            for id in [&wrong_id[..], &bytes[..2]] {
                server.send_to(&[id, b"answer"].concat(), client).await.expect("sent");
            }
        };
        let (response, ()) = tokio::join!(over_udp(address, QUERY), respond);
        assert_eq!(response.expect("a response"), b"\x12\x34answer");

        let listener = TcpListener::bind("127.0.0.1:0").await.expect("binds");
        let address = listener.local_addr().expect("bound");
        let respond = async {
            let (mut stream, _) = listener.accept().await.expect("a client");
            let mut request = vec![0; stream.read_u16().await.expect("a length").into()];
            stream.read_exact(&mut request).await.expect("a query");
            assert_eq!(request, QUERY);
            stream.write_all(b"\0\x03yes").await.expect("sent");
        };
        let (response, ()) = tokio::join!(over_tcp(address, QUERY), respond);
        assert_eq!(response.expect("a response"), b"yes");
    }

    #[tokio::test]
    async fn a_lost_query_is_retransmitted_and_one_timeout_is_tolerated() {
        let server = UdpSocket::bind("127.0.0.1:0").await.expect("binds");
        let address = server.local_addr().expect("bound");
        let respond = async {
            let mut bytes = [0; 100];
            server.recv_from(&mut bytes).await.expect("the query that is dropped");
            let (_, client) = server.recv_from(&mut bytes).await.expect("the retransmission");
            server.send_to(&[&bytes[..2], b"answer"].concat(), client).await.expect("sent");
        };
        let (response, ()) = tokio::join!(over_udp(address, QUERY), respond);
        assert_eq!(response.expect("a response"), b"\x12\x34answer");

        let forwarder = Forwarder::default();
        for _ in 1..TIMEOUTS_MAX {
            forwarder.record_result(address, false);
            assert!(!forwarder.is_unresponsive(address));
        }
        forwarder.record_result(address, false);
        assert!(forwarder.is_unresponsive(address));
        forwarder.record_result(address, true);
        assert!(!forwarder.is_unresponsive(address));
    }

    /// Receives a query and responds to it.
    async fn answer(server: &UdpSocket) {
        let mut bytes = [0; 100];
        let (_, client) = server.recv_from(&mut bytes).await.expect("a query");
        server.send_to(&[&bytes[..2], b"\x80\0yes"].concat(), client).await.expect("sent");
    }

    #[tokio::test]
    async fn a_server_that_ignored_some_names_is_still_queried() {
        let server = UdpSocket::bind("127.0.0.1:0").await.expect("binds");
        let (servers, forwarder) = ([server.local_addr().expect("bound")], Forwarder::default());
        (0..TIMEOUTS_MAX).for_each(|_| forwarder.record_result(servers[0], false));
        let respond = timeout(QUERY_TIMEOUT, answer(&server));
        let (response, _) = tokio::join!(forwarder.forward(&servers, QUERY, false), respond);
        assert_eq!(response.expect("a response"), b"\x12\x34\x80\0yes");
    }

    #[tokio::test]
    async fn a_slow_server_may_respond_after_the_next_server_was_queried() {
        let slow = UdpSocket::bind("127.0.0.1:0").await.expect("binds");
        let silent = UdpSocket::bind("127.0.0.1:0").await.expect("binds");
        let servers = [&slow, &silent].map(|server| server.local_addr().expect("bound"));
        let respond = async {
            silent.recv_from(&mut [0; 100]).await.expect("a query");
            answer(&slow).await;
        };
        let forwarder = Forwarder::default();
        let (response, ()) = tokio::join!(forwarder.forward(&servers, QUERY, false), respond);
        assert_eq!(response.expect("a response"), b"\x12\x34\x80\0yes");
    }

    #[tokio::test]
    async fn a_closed_port_fails_immediately() {
        // A connected socket reserves the port, and the kernel refuses all other senders.
        let reserved = UdpSocket::bind("127.0.0.1:0").await.expect("binds");
        let closed_address = reserved.local_addr().expect("bound");
        reserved.connect(closed_address).await.expect("connects");
        let result = timeout(QUERY_TIMEOUT, over_udp(closed_address, QUERY)).await;
        assert!(result.expect("in time").is_err());
    }
}
