//! QUIC transport settings, tuned for low memory per link so that one master can serve thousands of
//! agents.
//!
//! Measured: 10,000 agents use 28 KB each with these settings. A link gets larger windows only
//! after its peer is authenticated.

use super::endpoint::{Alpn, EndpointOptions};
use crate::PeerAddress;
use bramble_protocol::heartbeat::Heartbeat;
use quinn::{
    ConnectionId, ConnectionIdGenerator, EndpointConfig, IdleTimeout, MtuDiscoveryConfig,
    TimeSource, TransportConfig, VarInt,
};
use ring::hmac;
use socket2::{Domain, Protocol, SockAddr, Socket, Type};
use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant, SystemTime};

/// Idle timeout with the shortest keep-alive interval. It spans several keep-alives, because packets
/// get lost and small hosts stall.
const IDLE_TIMEOUT: Duration = Duration::from_secs(5);
/// Receive window of one stream.
const STREAM_WINDOW_BYTES: u32 = 256 * 1024;
/// Receive windows of a link: the initial size, the size for an agent (image loads), and the size
/// for Raft (snapshots).
const LINK_WINDOW_BYTES: u32 = 64 * 1024;
const LINK_WINDOW_AGENT_BYTES: u32 = 512 * 1024;
const LINK_WINDOW_RAFT_BYTES: u32 = 1024 * 1024;
/// Receive window of a link that carries images, volumes or keys.
const LINK_WINDOW_PEER_BYTES: u32 = 2 * 1024 * 1024;
/// A stream carries one window per round trip. Above this time, that would limit a fast network.
pub(super) const LONG_ROUND_TRIP: Duration = Duration::from_millis(10);
/// The windows of [`Path::Long`].
const STREAM_WINDOW_LONG_BYTES: u32 = 3 * 1024 * 1024;
const LINK_WINDOW_LONG_BYTES: u32 = 3 * STREAM_WINDOW_LONG_BYTES;
const SEND_WINDOW_LONG_BYTES: u64 = 4 * 1024 * 1024;
/// The most links with those windows on one node, which then buffer at most 78 MiB together.
pub(super) const LONG_LINKS_MAX: usize = 6;
/// The start of the first connection ID on [`Path::Long`], because a server must choose its stream windows
/// before the handshake. The link window still limits a peer until it is authenticated.
const LONG_ID_PREFIX: &[u8] = b"long";
/// Receive window of a link that carries API requests. It is the sum of all stream windows, so that
/// a client that stops reading cannot block other clients.
const LINK_WINDOW_API_BYTES: u32 = STREAMS_API_MAX * STREAM_WINDOW_BYTES;
/// Maximum unacknowledged bytes per link.
const SEND_WINDOW_BYTES: u64 = 1024 * 1024;
/// Maximum concurrent streams that the peer may open: before authentication, between agent and
/// master, for Raft, and for the API.
const STREAMS_MAX: u32 = 4;
const STREAMS_AGENT_MAX: u32 = 64;
const STREAMS_RAFT_MAX: u32 = 256;
const STREAMS_API_MAX: u32 = 256;
/// One stream for each connection that a node's key-value endpoints accept.
const STREAMS_KV_MAX: u32 = 2048;
/// Size of the datagram buffers.
const DATAGRAM_BYTES: usize = 4 * 1024;
/// Requested socket buffer size in bytes. The kernel may grant less (net.core.rmem_max).
const SOCKET_BUFFER_BYTES: usize = 8 * 1024 * 1024;
/// Length of a QUIC connection ID.
const CONNECTION_ID_BYTES: usize = 8;
/// Maximum number of incoming handshakes whose first packet has not been read yet.
const INCOMING_MAX: usize = 1024;
/// The largest packet on loopback. Segmentation offload sends ten at once, which must fit into 64 KiB.
const LOOPBACK_PACKET_BYTES: u16 = 6400;

/// The way to a peer.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Path {
    Network,
    /// Most of QUIC's cost is per packet, so a master and its own agent use larger ones.
    Loopback,
    /// A network with a long round trip, for images and volumes.
    Long,
}

impl Path {
    pub fn to(addr: SocketAddr) -> Self {
        if addr.ip().to_canonical().is_loopback() { Self::Loopback } else { Self::Network }
    }

    pub fn of(incoming: &quinn::Incoming) -> Self {
        if incoming.orig_dst_cid().starts_with(LONG_ID_PREFIX) {
            Self::Long
        } else {
            Self::to(incoming.peer_address())
        }
    }

    fn mtu_discovery(self) -> Option<MtuDiscoveryConfig> {
        let mut discovery = MtuDiscoveryConfig::default();
        // The size is probed here too, because a loopback port can be forwarded to another host.
        if self == Self::Loopback {
            discovery.upper_bound(LOOPBACK_PACKET_BYTES).minimum_change(LOOPBACK_PACKET_BYTES / 8);
        }
        (self != Self::Network).then_some(discovery)
    }

    /// Returns the receive window of a stream, and the send window of the link.
    fn windows(self) -> (u32, u64) {
        match self {
            Self::Network | Self::Loopback => (STREAM_WINDOW_BYTES, SEND_WINDOW_BYTES),
            Self::Long => (STREAM_WINDOW_LONG_BYTES, SEND_WINDOW_LONG_BYTES),
        }
    }
}

/// A node's memory budget for links on [`Path::Long`], in either direction.
///
/// quinn holds a link's settings until it frees its buffers, so they show which links exist. A handle of the link
/// would keep it open.
#[derive(Debug, Default)]
pub(super) struct LongLinks(parking_lot::Mutex<Vec<Weak<TransportConfig>>>);

impl LongLinks {
    /// Returns the settings for one more link, if the budget allows it.
    fn admit(&self, transport: Arc<TransportConfig>) -> Option<Arc<TransportConfig>> {
        let mut links = self.0.lock();
        links.retain(|link| link.strong_count() > 0);
        (links.len() < LONG_LINKS_MAX).then(|| {
            links.push(Arc::downgrade(&transport));
            transport
        })
    }
}

/// Binds a UDP socket. A socket on the IPv6 wildcard address also serves IPv4.
pub(super) fn socket(addr: SocketAddr) -> io::Result<UdpSocket> {
    let socket = Socket::new(Domain::for_address(addr), Type::DGRAM, Some(Protocol::UDP))?;
    if addr.is_ipv6() {
        socket.set_only_v6(false)?;
    }
    // Small buffers drop packets during bursts, but QUIC retransmits them, so a failure here is not
    // fatal.
    if socket.set_recv_buffer_size(SOCKET_BUFFER_BYTES).is_err()
        || socket.set_send_buffer_size(SOCKET_BUFFER_BYTES).is_err()
    {
        tracing::debug!(%addr, "failed to resize socket buffers, using the default size");
    }
    socket.bind(&SockAddr::from(addr))?;
    socket.set_nonblocking(true)?;
    Ok(socket.into())
}

/// Returns the endpoint configuration. With the same seed, a restarted node sends stateless resets
/// for its earlier links (RFC 9000, 10.3), so peers close them immediately instead of waiting for
/// their timeout.
pub(super) fn endpoint_config(seed: Option<&[u8; 32]>) -> EndpointConfig {
    let mut config = EndpointConfig::default();
    if let Some(seed) = seed {
        config.reset_key(Arc::new(hmac::Key::new(hmac::HMAC_SHA256, seed)));
        config.cid_generator(|| Box::new(RandomIdGenerator));
    }
    let _within_quics_range = config.max_udp_payload_size(LOOPBACK_PACKET_BYTES);
    config
}

/// Generates random connection IDs. With quinn's default generator, packets for an earlier process
/// would get no stateless reset.
struct RandomIdGenerator;

impl ConnectionIdGenerator for RandomIdGenerator {
    fn generate_cid(&mut self) -> ConnectionId {
        ConnectionId::new(&rand::random::<[u8; CONNECTION_ID_BYTES]>())
    }

    fn cid_len(&self) -> usize {
        CONNECTION_ID_BYTES
    }

    fn cid_lifetime(&self) -> Option<Duration> {
        None
    }
}

fn transport_config(options: EndpointOptions, heartbeat: Heartbeat, path: Path) -> TransportConfig {
    let (stream_window, send_window) = path.windows();
    let mut transport = TransportConfig::default();
    transport
        .max_idle_timeout(IdleTimeout::try_from(IDLE_TIMEOUT + heartbeat.extra_silence()).ok())
        .stream_receive_window(VarInt::from_u32(stream_window))
        .receive_window(VarInt::from_u32(LINK_WINDOW_BYTES))
        .send_window(send_window)
        .max_concurrent_bidi_streams(VarInt::from_u32(STREAMS_MAX))
        .max_concurrent_uni_streams(VarInt::from_u32(0))
        .datagram_receive_buffer_size(Some(DATAGRAM_BYTES))
        .datagram_send_buffer_size(DATAGRAM_BYTES)
        .mtu_discovery_config(path.mtu_discovery())
        .enable_segmentation_offload(options.segmentation_offload);
    transport
}

/// Only the connecting side sends keep-alives. The peer acknowledges each, so it needs no timer.
pub(super) fn client_transport(
    options: EndpointOptions,
    heartbeat: Heartbeat,
    path: Path,
) -> Arc<TransportConfig> {
    let mut transport = transport_config(options, heartbeat, path);
    transport.keep_alive_interval(Some(heartbeat.interval()));
    Arc::new(transport)
}

pub(super) fn client_config(
    crypto: Arc<quinn::crypto::rustls::QuicClientConfig>,
    options: EndpointOptions,
) -> quinn::ClientConfig {
    let mut config = quinn::ClientConfig::new(crypto);
    config.transport_config(client_transport(options, Heartbeat::MIN, Path::Network));
    config
}

pub(super) fn long_client_config(
    mut config: quinn::ClientConfig,
    options: EndpointOptions,
    budget: &LongLinks,
) -> Option<quinn::ClientConfig> {
    let id = || ConnectionId::new(&[LONG_ID_PREFIX, &rand::random::<[u8; 16]>()].concat());
    config
        .transport_config(budget.admit(client_transport(options, Heartbeat::MIN, Path::Long))?)
        .initial_dst_cid_provider(Arc::new(id));
    Some(config)
}

pub(super) fn server_config(
    crypto: Arc<quinn::crypto::rustls::QuicServerConfig>,
    options: EndpointOptions,
) -> quinn::ServerConfig {
    let mut config = quinn::ServerConfig::with_crypto(crypto);
    config
        // QUIC uses the shorter of the two idle timeouts, so the connecting side decides.
        .transport_config(Arc::new(transport_config(options, Heartbeat::MAX, Path::Network)))
        .max_incoming(INCOMING_MAX)
        .time_source(Arc::new(MonotonicTimeSource(Instant::now())));
    config
}

/// The server configurations for the paths other than [`Path::Network`].
#[derive(Debug)]
pub(super) struct ServerConfigs {
    base: quinn::ServerConfig,
    options: EndpointOptions,
    long_links: Arc<LongLinks>,
}

impl ServerConfigs {
    pub fn new(
        base: &quinn::ServerConfig,
        options: EndpointOptions,
        long_links: Arc<LongLinks>,
    ) -> Self {
        Self { base: base.clone(), options, long_links }
    }

    /// Returns `None` if the link gets the settings of [`Path::Network`].
    pub fn of(&self, path: Path) -> Option<Arc<quinn::ServerConfig>> {
        let transport = || Arc::new(transport_config(self.options, Heartbeat::MAX, path));
        let transport = match path {
            Path::Network => return None,
            Path::Loopback => transport(),
            Path::Long => self.long_links.admit(transport())?,
        };
        let mut config = self.base.clone();
        config.transport_config(transport);
        Some(Arc::new(config))
    }
}

/// Raises the limits of a link once its peer is authenticated.
pub(super) fn raise_limits(connection: &quinn::Connection, alpn: Alpn, path: Path, dialled: bool) {
    let (streams, window) = match alpn {
        Alpn::Agent if dialled => (STREAMS_AGENT_MAX, LINK_WINDOW_AGENT_BYTES),
        Alpn::Agent => (STREAMS_AGENT_MAX, LINK_WINDOW_BYTES),
        Alpn::Api => (STREAMS_API_MAX, LINK_WINDOW_API_BYTES),
        Alpn::Peer if path == Path::Long => (STREAMS_AGENT_MAX, LINK_WINDOW_LONG_BYTES),
        Alpn::Peer => (STREAMS_AGENT_MAX, LINK_WINDOW_PEER_BYTES),
        Alpn::Raft => (STREAMS_RAFT_MAX, LINK_WINDOW_RAFT_BYTES),
        Alpn::Kv => (STREAMS_KV_MAX, LINK_WINDOW_PEER_BYTES),
        Alpn::Join => return,
    };
    connection.set_max_concurrent_bi_streams(VarInt::from_u32(streams));
    connection.set_receive_window(VarInt::from_u32(window));
}

/// Gives each stream from an agent its own share of the link's window. Otherwise, a client that reads
/// an export or a log slowly would hold up the session's status updates and lease requests.
pub fn widen_agent_link(connection: &quinn::Connection) {
    connection.set_receive_window(VarInt::from_u32(STREAMS_AGENT_MAX * STREAM_WINDOW_BYTES));
}

/// Timestamps address validation tokens with the monotonic clock. With the wall clock, tokens would
/// appear expired when the time jumps after boot.
struct MonotonicTimeSource(Instant);

impl TimeSource for MonotonicTimeSource {
    fn now(&self) -> SystemTime {
        SystemTime::UNIX_EPOCH + self.0.elapsed()
    }
}
