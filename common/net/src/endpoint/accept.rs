//! Accepts incoming links. A slow or hostile handshake never delays other handshakes.

use super::{
    Alpn, CLOSE_BUSY, CLOSE_NO_CERTIFICATE, CLOSE_ROLE, EndpointError, HANDSHAKE_TIMEOUT, Link,
    authenticated_peer,
};
use crate::PeerAddress;
use crate::transport::{self, Path};
use quinn::{ConnectionError, VarInt};
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::sync::{Semaphore, mpsc, watch};

/// Maximum number of concurrent incoming handshakes. Further connections are refused.
const HANDSHAKES_MAX: usize = 256;
/// Above this many concurrent handshakes, a peer must first validate its address with a QUIC retry.
const HANDSHAKES_RETRY_THRESHOLD: usize = 32;
/// Maximum number of concurrent links from joining nodes, which are unauthenticated until admitted.
pub(super) const JOINS_MAX: usize = 32;

/// Accepts connections and runs each handshake in its own task.
pub(super) async fn accept_loop(
    quic: quinn::Endpoint,
    server_configs: watch::Receiver<Option<transport::ServerConfigs>>,
    ready: mpsc::Sender<Link>,
    last_caller: watch::Sender<Option<SocketAddr>>,
) {
    let handshakes = Arc::new(Semaphore::new(HANDSHAKES_MAX));
    let joins = Arc::new(Semaphore::new(JOINS_MAX));
    while let Some(incoming) = quic.accept().await {
        let Ok(permit) = handshakes.clone().try_acquire_owned() else {
            incoming.refuse();
            continue;
        };
        let busy = HANDSHAKES_MAX - handshakes.available_permits() > HANDSHAKES_RETRY_THRESHOLD;
        if busy && !incoming.remote_address_validated() && incoming.may_retry() {
            // Fails only if `may_retry` is false.
            let _ = incoming.retry();
            continue;
        }
        let (ready, joins) = (ready.clone(), joins.clone());
        let last_caller = last_caller.clone();
        let addr = incoming.peer_address();
        let path = Path::of(&incoming);
        let config = server_configs.borrow().as_ref().and_then(|configs| configs.of(path));
        let (connecting, path) = match config {
            Some(config) => (incoming.accept_with(config), path),
            None => (incoming.accept(), Path::Network),
        };
        tokio::spawn(async move {
            let accepted = accept_link(connecting, (addr, path), joins).await;
            // A forged sender never responds.
            if !matches!(
                accepted,
                Err(EndpointError::TimedOut { .. }
                    | EndpointError::Handshake { source: ConnectionError::TimedOut, .. })
            ) {
                last_caller.send_replace(Some(addr));
            }
            match accepted {
                // Sending fails only if the endpoint is closed, in which case the link is not
                // needed.
                Ok(link) => drop(ready.send(link).await),
                Err(error) => {
                    let error: &dyn std::error::Error = &error;
                    tracing::debug!(%addr, error, "rejected incoming link");
                }
            }
            drop(permit);
        });
        // Start one handshake per round of the runtime. When all agents connect to a new leader,
        // its existing links then stay responsive.
        tokio::task::yield_now().await;
    }
}

async fn accept_link(
    connecting: Result<quinn::Connecting, quinn::ConnectionError>,
    (addr, path): (SocketAddr, Path),
    joins: Arc<Semaphore>,
) -> Result<Link, EndpointError> {
    let handshake = |source| EndpointError::Handshake { addr, source };
    let connecting = connecting.map_err(handshake)?;
    let connection = tokio::time::timeout(HANDSHAKE_TIMEOUT, connecting)
        .await
        .map_err(|_| EndpointError::TimedOut { addr })?
        .map_err(handshake)?;
    let close = |code, reason: &str| connection.close(VarInt::from_u32(code), reason.as_bytes());
    let alpn = negotiated_protocol(&connection).ok_or(EndpointError::NoProtocol { addr })?;
    let mut join_permit = None;
    let authenticated = authenticated_peer(&connection)?;
    let peer = match (alpn, authenticated) {
        (Alpn::Join, _) => {
            join_permit = Some(joins.try_acquire_owned().map_err(|_| {
                close(CLOSE_BUSY, "too many joiners");
                EndpointError::TooManyJoiners { addr }
            })?);
            None
        }
        (_, None) => {
            close(CLOSE_NO_CERTIFICATE, "a certificate is needed");
            return Err(EndpointError::NoCertificate { addr });
        }
        (_, Some(peer)) if !alpn.allows(&peer, true) => {
            close(CLOSE_ROLE, "role");
            return Err(EndpointError::Role { addr, peer, alpn });
        }
        (_, Some(peer)) => Some(peer),
    };
    transport::raise_limits(&connection, alpn, path, false);
    Ok(Link { connection, alpn, peer, _join_permit: join_permit })
}

fn negotiated_protocol(connection: &quinn::Connection) -> Option<Alpn> {
    let data = connection.handshake_data()?;
    let data = data.downcast::<quinn::crypto::rustls::HandshakeData>().ok()?;
    Alpn::of(&data.protocol?)
}
