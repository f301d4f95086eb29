//! The node's only QUIC socket, which dials and accepts links with mutual TLS.
//!
//! The endpoint checks the certificate chain and the role. Callers check in the Raft state whether
//! the peer is still a member.

mod accept;
mod trust_store;

pub use trust_store::MasterTrust;

use super::close_reason::CloseReason;
use super::pki::certificate::{CertificateError, Peer, peer_of};
use super::pki::identity::{Identity, IdentityError};
use super::port::Port;
use super::stream::{Stream, local_stream};
use super::tls::{self, NodeTrustStore, TlsError, Trust};
use super::transport::{self, Path};
use crate::PeerAddress;
use bramble_core::model::NodeId;
use bramble_protocol::heartbeat::Heartbeat;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use parking_lot::RwLock;
use quinn::{ConnectError, ConnectionError, VarInt};
use rustls::pki_types::CertificateDer;
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use thiserror::Error;
use tokio::sync::{Mutex, OwnedSemaphorePermit, mpsc, watch};
use tokio::task::JoinHandle;

/// Maximum number of established links waiting for [`Endpoint::accept`].
const READY_LINKS_MAX: usize = 64;
/// Handshake timeout, for both incoming and outgoing links.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for notifying peers that this endpoint is closing.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// QUIC application error codes with which this side closes a link.
const CLOSE_DONE: u32 = 0;
const CLOSE_NO_CERTIFICATE: u32 = 1;
const CLOSE_ROLE: u32 = 2;
const CLOSE_OTHER_NODE: u32 = 3;
const CLOSE_BUSY: u32 = 4;

#[derive(Debug, Error)]
pub enum EndpointError {
    #[error("failed to bind UDP {addr}")]
    Bind {
        addr: SocketAddr,
        #[source]
        source: io::Error,
    },
    #[error("failed to start QUIC on the socket")]
    Socket(#[source] io::Error),
    #[error("failed to set up TLS")]
    Tls(#[source] TlsError),
    #[error("failed to renew this node's certificate")]
    Renewal(#[source] IdentityError),
    #[error("this node has no identity yet and can only join")]
    NoIdentity,
    #[error("this node has no memory budget for another link with large windows")]
    TooManyLongLinks,
    #[error("failed to connect to {addr}")]
    Dial {
        addr: SocketAddr,
        #[source]
        source: ConnectError,
    },
    #[error("handshake with {addr} failed")]
    Handshake {
        addr: SocketAddr,
        #[source]
        source: ConnectionError,
    },
    #[error("{addr} did not complete the handshake within {} s", HANDSHAKE_TIMEOUT.as_secs())]
    TimedOut { addr: SocketAddr },
    #[error("{addr} presented no certificate")]
    NoCertificate { addr: SocketAddr },
    #[error("the certificate of {addr} is invalid")]
    Certificate {
        addr: SocketAddr,
        #[source]
        source: CertificateError,
    },
    #[error("{addr} is node {found}, not {expected}")]
    OtherNode { addr: SocketAddr, found: NodeId, expected: NodeId },
    #[error("{addr} has role {:?}, which may not use {}", peer.role, alpn.as_str())]
    Role { addr: SocketAddr, peer: Peer, alpn: Alpn },
    #[error("{addr} did not negotiate a supported protocol")]
    NoProtocol { addr: SocketAddr },
    #[error("rejected {addr}: too many nodes are joining at once")]
    TooManyJoiners { addr: SocketAddr },
}

/// The protocol of a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Alpn {
    /// An agent's session with the leader, opened by the agent.
    Agent,
    /// Raft between masters.
    Raft,
    /// Joining the cluster. The connecting side has no certificate yet.
    Join,
    /// API requests forwarded to a master, with one HTTP/1 connection per stream. Any node may
    /// connect; only masters serve it.
    Api,
    /// Image transfers and probes between any two nodes. A master without an agent serves only
    /// other masters, and only requests about its own host.
    Peer,
    /// Key-value requests of tasks, one per stream. Any node may connect; only masters serve it.
    Kv,
}

impl Alpn {
    const ALL: [Alpn; 6] = [Alpn::Agent, Alpn::Raft, Alpn::Join, Alpn::Api, Alpn::Peer, Alpn::Kv];

    /// The protocol name in the TLS handshake.
    pub fn as_str(self) -> &'static str {
        match self {
            Alpn::Agent => "bramble-agent/1",
            Alpn::Raft => "bramble-raft/1",
            Alpn::Join => "bramble-join/1",
            Alpn::Api => "bramble-api/1",
            Alpn::Peer => "bramble-peer/1",
            Alpn::Kv => "bramble-kv/1",
        }
    }

    fn of(name: &[u8]) -> Option<Alpn> {
        Alpn::ALL.into_iter().find(|alpn| alpn.as_str().as_bytes() == name)
    }

    /// Returns whether a peer with this role may use the protocol.
    fn allows(self, peer: &Peer, peer_dialled: bool) -> bool {
        match self {
            Alpn::Agent if peer_dialled => peer.is_agent(),
            Alpn::Api | Alpn::Kv if peer_dialled => true,
            Alpn::Peer => true,
            Alpn::Agent | Alpn::Raft | Alpn::Join | Alpn::Api | Alpn::Kv => peer.is_master(),
        }
    }
}

/// An open, authenticated connection.
#[derive(Debug)]
pub struct Link {
    pub connection: quinn::Connection,
    pub alpn: Alpn,
    /// `None` only on the accepting side of [`Alpn::Join`].
    pub peer: Option<Peer>,
    /// Held while the link from an unauthenticated node is open.
    _join_permit: Option<OwnedSemaphorePermit>,
}

/// Options of an endpoint.
#[derive(Clone, Copy, Debug)]
pub struct EndpointOptions {
    /// Enables generic segmentation offload (GSO). Some network cards implement it incorrectly
    /// (quinn #2399).
    pub segmentation_offload: bool,
    /// Lets a restarted node reset the links of its previous process. See [`NodeKey::link_seed`].
    pub link_seed: Option<[u8; 32]>,
}

impl Default for EndpointOptions {
    fn default() -> Self {
        EndpointOptions { segmentation_offload: true, link_seed: None }
    }
}

/// A bound QUIC socket. It closes when dropped; [`Endpoint::close`] also waits for the peers to be
/// notified.
#[derive(Debug)]
pub struct Endpoint {
    quic: quinn::Endpoint,
    server_configs: watch::Sender<Option<transport::ServerConfigs>>,
    options: EndpointOptions,
    long_links: Arc<transport::LongLinks>,
    identity: RwLock<Option<Arc<ClientConfigs>>>,
    ready: Mutex<mpsc::Receiver<Link>>,
    acceptor: JoinHandle<()>,
    incarnation: u64,
    heartbeat: watch::Sender<Heartbeat>,
    dismissal: watch::Sender<Option<CloseReason>>,
    /// The CAs and keys that this endpoint trusts in addition to its own CA.
    trust_store: RwLock<NodeTrustStore>,
    /// Held while the trust store or the identity is updated and saved, because both the node's
    /// master and its agent can update them.
    trust_update: parking_lot::Mutex<()>,
    /// Notified when this node has changed to another CA.
    renewed: watch::Sender<()>,
    last_caller: watch::Sender<Option<SocketAddr>>,
    /// Passes streams from this node's master to its agent.
    local_agent: parking_lot::Mutex<Option<mpsc::UnboundedSender<Stream>>>,
    /// Directory in which a renewed identity is stored.
    directory: OnceLock<PathBuf>,
}

/// An identity and the client configurations derived from it.
#[derive(Debug)]
struct ClientConfigs {
    identity: Identity,
    agent: quinn::ClientConfig,
    raft: quinn::ClientConfig,
    api: quinn::ClientConfig,
    peer: quinn::ClientConfig,
    kv: quinn::ClientConfig,
}

impl Endpoint {
    /// Binds `addr`. Without an identity, the endpoint can only join a cluster and accepts no links
    /// until [`Endpoint::set_identity`] is called. Must be called inside a tokio runtime.
    ///
    /// # Errors
    /// When the port is in use or the identity is invalid.
    pub fn bind(addr: SocketAddr, identity: Option<Identity>) -> Result<Endpoint, EndpointError> {
        Endpoint::bind_with(addr, identity, EndpointOptions::default())
    }

    /// Like [`Endpoint::bind`], with options.
    ///
    /// # Errors
    /// As [`Endpoint::bind`].
    pub fn bind_with(
        addr: SocketAddr,
        identity: Option<Identity>,
        options: EndpointOptions,
    ) -> Result<Endpoint, EndpointError> {
        Endpoint::from_port(Port::bind(addr)?, identity, options)
    }

    /// Like [`Endpoint::bind_with`], with a port that is already bound.
    ///
    /// # Errors
    /// When the socket is unusable or the identity is invalid.
    pub fn from_port(
        port: Port,
        identity: Option<Identity>,
        options: EndpointOptions,
    ) -> Result<Endpoint, EndpointError> {
        let config = transport::endpoint_config(options.link_seed.as_ref());
        let quic = quinn::Endpoint::new(config, None, port.0, Arc::new(quinn::TokioRuntime))
            .map_err(EndpointError::Socket)?;
        let (sender, ready) = mpsc::channel(READY_LINKS_MAX);
        let server_configs = watch::Sender::new(None);
        let last_caller = watch::Sender::new(None);
        let acceptor = tokio::spawn(accept::accept_loop(
            quic.clone(),
            server_configs.subscribe(),
            sender,
            last_caller.clone(),
        ));
        let endpoint = Endpoint {
            quic,
            options,
            long_links: Arc::default(),
            identity: RwLock::new(None),
            ready: Mutex::new(ready),
            acceptor,
            server_configs,
            incarnation: rand::random::<u64>().max(1),
            heartbeat: watch::Sender::default(),
            dismissal: watch::Sender::new(None),
            trust_store: RwLock::default(),
            trust_update: parking_lot::Mutex::default(),
            renewed: watch::Sender::default(),
            last_caller,
            local_agent: parking_lot::Mutex::default(),
            directory: OnceLock::new(),
        };
        if let Some(identity) = identity {
            endpoint.set_identity(identity)?;
        }
        Ok(endpoint)
    }

    /// Returns this process's random, nonzero incarnation number, which distinguishes it from other
    /// processes with the same key.
    pub fn incarnation(&self) -> u64 {
        self.incarnation
    }

    /// Sets the keep-alive interval of future [`Alpn::Agent`] links, and returns whether it has
    /// changed. QUIC fixes a link's idle timeout in the handshake.
    pub fn set_heartbeat(&self, heartbeat: Heartbeat) -> bool {
        self.heartbeat.send_replace(heartbeat) != heartbeat
    }

    /// Returns a receiver for the reason why the cluster rejected this node. The value is `None`
    /// while the node is accepted.
    pub fn dismissal(&self) -> watch::Receiver<Option<CloseReason>> {
        self.dismissal.subscribe()
    }

    /// Records whether the cluster has dismissed this node; `None` means that it is accepted. A new
    /// dismissal is logged once, regardless of which component learns of it first.
    pub fn set_dismissal(&self, new_dismissal: Option<CloseReason>) {
        let changed = self
            .dismissal
            .send_if_modified(|current| std::mem::replace(current, new_dismissal) != new_dismissal);
        if changed && let Some(dismissal) = new_dismissal {
            tracing::error!(
                "the cluster rejected this node, stopping its tasks: {}",
                dismissal.message()
            );
        }
    }

    /// Returns the address that this endpoint is bound to.
    ///
    /// # Errors
    /// When the socket address cannot be read.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        self.quic.local_addr()
    }

    /// Connects to `addr`. With `expected_node`, the peer must be that node. The peer may still
    /// close the link immediately if it does not accept this node.
    ///
    /// # Errors
    /// When the peer is unreachable, belongs to another cluster, is not the expected node, or has a
    /// role that does not serve `alpn`.
    pub async fn connect(
        &self,
        addr: SocketAddr,
        alpn: Alpn,
        expected_node: Option<&NodeId>,
    ) -> Result<Link, EndpointError> {
        let configs = self.identity.read().clone();
        let configs = configs.ok_or(EndpointError::NoIdentity)?;
        let config = match alpn {
            Alpn::Agent => {
                let (mut config, heartbeat) = (configs.agent.clone(), *self.heartbeat.borrow());
                config.transport_config(transport::client_transport(
                    self.options,
                    heartbeat,
                    Path::to(addr),
                ));
                config
            }
            Alpn::Raft => configs.raft.clone(),
            Alpn::Api => configs.api.clone(),
            Alpn::Peer => configs.peer.clone(),
            Alpn::Kv => configs.kv.clone(),
            Alpn::Join => self.client_config(None, alpn, own_ca(&configs.identity))?,
        };
        self.dial(addr, alpn, (config, Path::Network), expected_node).await
    }

    /// Opens an [`Alpn::Peer`] link whose windows suit a long round trip. They cost more memory.
    pub(super) async fn connect_long(
        &self,
        addr: SocketAddr,
        node: &NodeId,
    ) -> Result<Link, EndpointError> {
        let configs = self.identity.read().clone().ok_or(EndpointError::NoIdentity)?;
        let config =
            transport::long_client_config(configs.peer.clone(), self.options, &self.long_links);
        let config = config.ok_or(EndpointError::TooManyLongLinks)?;
        self.dial(addr, Alpn::Peer, (config, Path::Long), Some(node)).await
    }

    /// Dials all addresses of `node` at once, and returns the first link.
    pub async fn connect_to_any(
        &self,
        addresses: &[SocketAddr],
        alpn: Alpn,
        node: &NodeId,
    ) -> Option<Link> {
        let handshakes = addresses.iter().map(|address| self.connect(*address, alpn, Some(node)));
        let handshakes: FuturesUnordered<_> = handshakes.collect();
        handshakes.filter_map(|result| std::future::ready(result.ok())).next().await
    }

    /// Connects in order to join, trusting the CA whose certificate has this SHA-256 digest.
    pub(super) async fn connect_to_join(
        &self,
        addr: SocketAddr,
        ca_sha256: [u8; 32],
    ) -> Result<Link, EndpointError> {
        let config = self.client_config(None, Alpn::Join, Trust::Digest(ca_sha256))?;
        self.dial(addr, Alpn::Join, (config, Path::Network), None).await
    }

    /// Reports the address of each host that attempts a handshake, whether or not it is trusted.
    pub fn callers(&self) -> watch::Receiver<Option<SocketAddr>> {
        self.last_caller.subscribe()
    }

    /// Returns the next incoming link, or `None` once the endpoint is closed.
    pub async fn accept(&self) -> Option<Link> {
        self.ready.lock().await.recv().await
    }

    /// Returns the streams that [`Endpoint::open_local`] opens from now on.
    pub fn listen_locally(&self) -> mpsc::UnboundedReceiver<Stream> {
        let (sender, streams) = mpsc::unbounded_channel();
        *self.local_agent.lock() = Some(sender);
        streams
    }

    /// Opens a stream to the agent in this process, if it listens.
    pub fn open_local(&self) -> Option<Stream> {
        let (client, server) = local_stream();
        self.local_agent.lock().as_ref()?.send(server).ok().map(|()| client)
    }

    /// Closes every link and notifies the peers, waiting at most a second for them.
    pub async fn close(&self) {
        self.quic.close(VarInt::from_u32(CLOSE_DONE), b"closing");
        // A peer that misses the close frame detects the closed link through its idle timeout.
        let _ = tokio::time::timeout(CLOSE_TIMEOUT, self.quic.wait_idle()).await;
    }

    fn client_config(
        &self,
        identity: Option<&Identity>,
        alpn: Alpn,
        trust: Trust,
    ) -> Result<quinn::ClientConfig, EndpointError> {
        let crypto = tls::client_config(trust, identity, alpn.as_str().as_bytes())
            .map_err(EndpointError::Tls)?;
        Ok(transport::client_config(crypto, self.options))
    }

    async fn dial(
        &self,
        addr: SocketAddr,
        alpn: Alpn,
        (config, path): (quinn::ClientConfig, Path),
        expected_node: Option<&NodeId>,
    ) -> Result<Link, EndpointError> {
        let configs = self.identity.read().clone().filter(|_| alpn != Alpn::Join);
        let server_name =
            tls::server_name(configs.as_ref().map(|configs| &configs.identity.ca[..]));
        let connecting = self
            .quic
            .connect_with(config, addr, &server_name)
            .map_err(|source| EndpointError::Dial { addr, source })?;
        let connection = tokio::time::timeout(HANDSHAKE_TIMEOUT, connecting)
            .await
            .map_err(|_| EndpointError::TimedOut { addr })?
            .map_err(|source| EndpointError::Handshake { addr, source })?;
        let peer = authenticated_peer(&connection)?.ok_or(EndpointError::NoCertificate { addr })?;
        if let Some(expected) = expected_node.filter(|expected| **expected != peer.node_id) {
            connection.close(VarInt::from_u32(CLOSE_OTHER_NODE), b"another node was expected");
            let expected = expected.clone();
            return Err(EndpointError::OtherNode { addr, found: peer.node_id, expected });
        }
        if !alpn.allows(&peer, false) {
            connection.close(VarInt::from_u32(CLOSE_ROLE), b"role");
            return Err(EndpointError::Role { addr, peer, alpn });
        }
        transport::raise_limits(&connection, alpn, path, true);
        Ok(Link { connection, alpn, peer: Some(peer), _join_permit: None })
    }
}

impl Drop for Endpoint {
    fn drop(&mut self) {
        self.acceptor.abort();
        self.quic.close(VarInt::from_u32(CLOSE_DONE), b"closing");
    }
}

fn own_ca(identity: &Identity) -> Trust {
    Trust::Nodes(Arc::new(NodeTrustStore {
        cas: vec![identity.ca.clone()],
        ..NodeTrustStore::default()
    }))
}

/// Returns whether the peer's certificate was issued by this CA (DER).
pub fn issued_by(connection: &quinn::Connection, ca: &[u8]) -> bool {
    let chain = peer_certificates(connection);
    chain.first().is_some_and(|leaf| tls::verify_issued(leaf, ca).is_ok())
}

/// Returns the peer's verified certificate chain, leaf first.
pub(super) fn peer_certificates(connection: &quinn::Connection) -> Vec<CertificateDer<'static>> {
    connection
        .peer_identity()
        .and_then(|identity| identity.downcast::<Vec<CertificateDer<'static>>>().ok())
        .map(|certificates| *certificates)
        .unwrap_or_default()
}

fn authenticated_peer(connection: &quinn::Connection) -> Result<Option<Peer>, EndpointError> {
    let addr = connection.peer_address();
    peer_certificates(connection)
        .first()
        .map(|leaf| peer_of(leaf).map_err(|source| EndpointError::Certificate { addr, source }))
        .transpose()
}

#[cfg(test)]
mod tests;
