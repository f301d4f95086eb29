//! Forwards queries to upstream DNS servers byte for byte, so that every record type works. Names
//! under `.local` are resolved with multicast DNS.

use super::upstream::Upstream;
use hickory_proto::op::{Message, Query, ResponseCode};
use hickory_proto::rr::RecordType;
use nix::ifaddrs::getifaddrs;
use nix::net::if_::InterfaceFlags;
use socket2::SockRef;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UdpSocket};
use tokio::time::{Instant, timeout};

/// Timeout for each upstream server.
const UPSTREAM_TIMEOUT: Duration = Duration::from_secs(2);
/// Delay before a query is retransmitted, because datagrams can be lost.
const RETRANSMIT_DELAY: Duration = Duration::from_millis(600);
/// A server is skipped for a while after this many consecutive timeouts, so that clients on an
/// offline host fail fast.
const TIMEOUTS_MAX: u32 = 3;
const SKIP_DURATION: Duration = Duration::from_secs(10);
/// Multicast DNS (RFC 6762).
const LOCAL: &str = "local";
const MULTICAST: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::new(224, 0, 0, 251)), 5353);
/// Timeout for a multicast query. Hosts normally respond in a fraction of this time.
const MULTICAST_TIMEOUT: Duration = Duration::from_millis(700);
/// Maximum size of a response.
const RESPONSE_BYTES_MAX: usize = 65_535;

#[derive(Default)]
pub(super) struct Forwarder {
    upstream: Mutex<Upstream>,
    own_addresses: Mutex<Vec<IpAddr>>,
    timeouts: Mutex<BTreeMap<SocketAddr, Timeouts>>,
}

/// Consecutive timeouts of one upstream server.
struct Timeouts {
    count: u32,
    last: Instant,
}

impl Forwarder {
    /// Excludes the gateway's own addresses from the upstream servers.
    pub fn set_own_addresses(&self, addresses: Vec<IpAddr>) {
        *self.own_addresses.lock().unwrap_or_else(PoisonError::into_inner) = addresses;
    }

    /// Returns the response of the first server that can answer the query.
    pub async fn forward(&self, query: &Query, request: &[u8], tcp: bool) -> Option<Vec<u8>> {
        let name = query.name().to_ascii().to_ascii_lowercase();
        if name.trim_end_matches('.').rsplit('.').next() == Some(LOCAL) {
            return multicast(query, request).await;
        }
        let own_addresses =
            self.own_addresses.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let servers =
            self.upstream.lock().unwrap_or_else(PoisonError::into_inner).servers(&own_addresses);
        let mut error_response = None;
        for server in servers.into_iter().filter(|server| !self.is_unresponsive(*server)) {
            let exchange = async {
                match tcp {
                    true => over_tcp(server, request).await,
                    false => over_udp(server, request).await,
                }
            };
            let result = timeout(UPSTREAM_TIMEOUT, exchange).await;
            self.record_result(server, result.is_ok());
            match result {
                // Another server may be able to answer.
                Ok(Ok(response)) if is_server_failure(&response) => {
                    error_response = error_response.or(Some(response))
                }
                Ok(Ok(response)) => return Some(response),
                // The server is unreachable, refused the connection or timed out.
                Ok(Err(_)) | Err(_) => {}
            }
        }
        error_response
    }

    fn is_unresponsive(&self, server: SocketAddr) -> bool {
        let timeouts = self.timeouts.lock().unwrap_or_else(PoisonError::into_inner);
        let should_skip = |timeouts: &Timeouts| {
            timeouts.count >= TIMEOUTS_MAX && timeouts.last.elapsed() < SKIP_DURATION
        };
        timeouts.get(&server).is_some_and(should_skip)
    }

    fn record_result(&self, server: SocketAddr, responded: bool) {
        let mut timeouts = self.timeouts.lock().unwrap_or_else(PoisonError::into_inner);
        match responded {
            true => drop(timeouts.remove(&server)),
            false => {
                let entry =
                    timeouts.entry(server).or_insert(Timeouts { count: 0, last: Instant::now() });
                *entry = Timeouts { count: entry.count + 1, last: Instant::now() };
            }
        }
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
    loop {
        let Ok(received) = timeout(RETRANSMIT_DELAY, socket.recv(&mut bytes)).await else {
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
fn with_random_id(request: &[u8]) -> (Vec<u8>, [u8; 2]) {
    let id: [u8; 2] = rand::random();
    ([&id, request.get(2..).unwrap_or_default()].concat(), id)
}

/// Returns the response with the ID of the client's query.
fn with_client_id(request: &[u8], response: &[u8]) -> Vec<u8> {
    [request.get(..2).unwrap_or_default(), response.get(2..).unwrap_or_default()].concat()
}

/// Sends the query to all local networks and returns the first response. No response means
/// NXDOMAIN, except for AAAA queries: many hosts have no IPv6 address and stay silent.
async fn multicast(query: &Query, request: &[u8]) -> Option<Vec<u8>> {
    let (packet, id) = with_random_id(request);
    let mut sockets = Vec::new();
    for local_ip in multicast_interfaces() {
        let Ok(socket) = UdpSocket::bind((local_ip, 0)).await else { continue };
        let ready = SockRef::from(&socket).set_multicast_if_v4(&local_ip);
        if ready.is_ok() && socket.send_to(&packet, MULTICAST).await.is_ok() {
            sockets.push(socket);
        }
    }
    let first = async {
        let responses = sockets.iter().map(|socket| Box::pin(receive_response(socket, id)));
        match sockets.is_empty() {
            true => None,
            false => Some(first_of(responses.collect()).await),
        }
    };
    match timeout(MULTICAST_TIMEOUT, first).await {
        Ok(Some(response)) => Some(with_client_id(request, &response)),
        _ => {
            let mut nxdomain = super::zone::empty_response(&Message::from_vec(request).ok()?);
            if query.query_type() != RecordType::AAAA {
                nxdomain.metadata.response_code = ResponseCode::NXDomain;
            }
            nxdomain.to_vec().ok()
        }
    }
}

async fn receive_response(socket: &UdpSocket, id: [u8; 2]) -> Vec<u8> {
    let mut bytes = vec![0; RESPONSE_BYTES_MAX];
    loop {
        match socket.recv(&mut bytes).await {
            Ok(count) if bytes[..count].starts_with(&id) => return bytes[..count].to_vec(),
            Ok(_) => {}
            Err(_) => std::future::pending().await,
        }
    }
}

/// Returns the output of the first future that completes.
async fn first_of<F: Future + Unpin>(mut futures: Vec<F>) -> F::Output {
    std::future::poll_fn(|context| {
        for future in &mut futures {
            if let std::task::Poll::Ready(output) = std::pin::Pin::new(future).poll(context) {
                return std::task::Poll::Ready(output);
            }
        }
        std::task::Poll::Pending
    })
    .await
}

/// Returns one IPv4 address per multicast interface of this host, excluding container interfaces.
fn multicast_interfaces() -> Vec<Ipv4Addr> {
    let mut seen = BTreeSet::new();
    let all = getifaddrs().into_iter().flatten();
    let usable = InterfaceFlags::IFF_UP | InterfaceFlags::IFF_MULTICAST;
    let containers = ["bramble", "veth", "docker", "br-"];
    let all = all.filter(|interface| {
        interface.flags.contains(usable) && !interface.flags.contains(InterfaceFlags::IFF_LOOPBACK)
    });
    let all = all.filter(|interface| {
        !containers.iter().any(|name| interface.interface_name.starts_with(name))
    });
    let first = all.filter_map(|interface| {
        let ip = interface.address?.as_sockaddr_in()?.ip();
        seen.insert(interface.interface_name).then_some(ip)
    });
    first.collect()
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

    #[tokio::test]
    async fn a_closed_port_fails_immediately() {
        // A connected socket reserves the port, and the kernel refuses all other senders.
        let reserved = UdpSocket::bind("127.0.0.1:0").await.expect("binds");
        let closed_address = reserved.local_addr().expect("bound");
        reserved.connect(closed_address).await.expect("connects");
        let result = timeout(UPSTREAM_TIMEOUT, over_udp(closed_address, QUERY)).await;
        assert!(result.expect("in time").is_err());
    }
}
