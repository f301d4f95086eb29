//! Reaches the backends of routes that speak TLS, or that are outside the cluster.

use super::task_stream::TaskStream;
use bramble_core::model::BackendUrl;
use bramble_core::services::RouteBackend;
use bramble_net::{Trust, resolve, tls_client};
use parking_lot::Mutex;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_util::either::Either;

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the address of an external host is used without a new lookup.
const ADDRESS_LIFETIME: Duration = Duration::from_secs(30);

/// Connections are shared only between routes that trust the same certificates.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Server {
    pub address: SocketAddr,
    pub backend: Option<Arc<RouteBackend>>,
}

pub(super) type ServerStream = Either<TaskStream, Box<TlsStream<TaskStream>>>;

/// Its caches have at most one entry for each route, and are cleared when the routes change.
#[derive(Default)]
pub(super) struct Connector {
    addresses: Mutex<BTreeMap<String, (IpAddr, Instant)>>,
    configs: Mutex<BTreeMap<Arc<RouteBackend>, Arc<ClientConfig>>>,
}

impl Connector {
    pub fn clear(&self) {
        self.addresses.lock().clear();
        self.configs.lock().clear();
    }

    /// Returns the address of an external host, unless it has none that routes may reach.
    pub async fn resolve(&self, host: &str) -> Option<IpAddr> {
        let cached = self.addresses.lock().get(host).copied();
        if let Some((ip, since)) = cached
            && since.elapsed() < ADDRESS_LIFETIME
        {
            return Some(ip);
        }
        let ip = resolve(host).await.ok()?.into_iter().find(|ip| BackendUrl::may_reach(*ip))?;
        self.addresses.lock().insert(host.into(), (ip, Instant::now()));
        Some(ip)
    }

    /// Opens a connection for the ALPN protocol `protocol`. A failed handshake is [`io::ErrorKind::InvalidData`].
    pub async fn connect(&self, server: &Server, protocol: &[u8]) -> io::Result<ServerStream> {
        let stream = TaskStream::connect(server.address).await?;
        let Some(backend) = server.backend.as_ref().filter(|backend| backend.tls) else {
            return Ok(Either::Left(stream));
        };
        let name = match &backend.external {
            Some(external) => {
                ServerName::try_from(external.host.clone()).map_err(io::Error::other)?
            }
            None => server.address.ip().into(),
        };
        let connector = TlsConnector::from(self.config(backend));
        let handshake = connector.with_alpn(vec![protocol.into()]).connect(name, stream);
        let stream = timeout(HANDSHAKE_TIMEOUT, Box::pin(handshake)).await??;
        Ok(Either::Right(Box::new(stream)))
    }

    fn config(&self, backend: &Arc<RouteBackend>) -> Arc<ClientConfig> {
        let trust = || match &backend.external {
            Some(external) => Trust::SystemOrPinned(external.fingerprints.clone()),
            // The service table identifies a task, as it does for plain HTTP.
            None => Trust::Any,
        };
        let mut configs = self.configs.lock();
        configs.entry(backend.clone()).or_insert_with(|| tls_client(trust()).into()).clone()
    }
}
