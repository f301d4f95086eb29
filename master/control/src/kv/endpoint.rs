//! Accepts the connections of the key-value endpoints on this node.

use super::etcd::{self, Member, Session};
use super::quota::{CONNECTIONS_MAX, Quota, exceeded};
use super::router::Router;
use bramble_core::command::{KeyError, KeyErrorKind};
use bramble_core::model::SpaceId;
use hyper::server::conn::http1::Builder;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use nix::sys::resource::{Resource, getrlimit};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_util::sync::CancellationToken;

/// Of all key spaces together. A link to a master has as many streams.
const NODE_CONNECTIONS_MAX: usize = 2048;
/// Connections beyond the limits that get an error response at the same time. Others are closed.
const REFUSALS_MAX: usize = 32;
const REFUSAL_TIMEOUT: Duration = Duration::from_secs(1);
/// hyper rejects a request target of more than 64 KiB.
const HEAD_BYTES_MAX: usize = 128 * 1024;
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

pub struct Endpoints {
    router: Arc<Router>,
    member: Arc<Member>,
    quotas: Mutex<BTreeMap<SpaceId, Weak<Quota>>>,
    connections: Arc<Semaphore>,
    refusals: Arc<Semaphore>,
}

impl Endpoints {
    pub fn new(router: Router, cluster_id: &str, node_name: &str) -> Arc<Self> {
        // Leave half of the file descriptors to the rest of the node.
        let files = getrlimit(Resource::RLIMIT_NOFILE).map_or(1024, |(soft, _)| soft);
        let connections =
            usize::try_from(files / 2).unwrap_or(usize::MAX).min(NODE_CONNECTIONS_MAX);
        Arc::new(Self {
            router: Arc::new(router),
            member: Arc::new(Member::new(cluster_id, node_name)),
            quotas: Mutex::default(),
            connections: Arc::new(Semaphore::new(connections)),
            refusals: Arc::new(Semaphore::new(REFUSALS_MAX)),
        })
    }

    /// Serves a key space on a socket until `closed` is cancelled, which also ends its connections.
    ///
    /// # Errors
    /// The socket cannot be registered with the runtime.
    pub fn serve(
        self: &Arc<Self>,
        space: &SpaceId,
        listener: std::net::TcpListener,
        closed: CancellationToken,
    ) -> std::io::Result<()> {
        listener.set_nonblocking(true)?;
        let session = Arc::new(Session {
            router: self.router.clone(),
            member: self.member.clone(),
            space: space.clone(),
            quota: self.quota(space),
            url: format!("http://{}", listener.local_addr()?),
        });
        let accepting =
            self.clone().accept(TcpListener::from_std(listener)?, session, closed.clone());
        tokio::spawn(closed.run_until_cancelled_owned(accepting));
        Ok(())
    }

    fn quota(&self, space: &SpaceId) -> Arc<Quota> {
        let mut quotas = self.quotas.lock();
        quotas.retain(|_, quota| quota.strong_count() > 0);
        let quota: Arc<Quota> = quotas.get(space).and_then(Weak::upgrade).unwrap_or_default();
        quotas.insert(space.clone(), Arc::downgrade(&quota));
        quota
    }

    async fn accept(
        self: Arc<Self>,
        listener: TcpListener,
        session: Arc<Session>,
        closed: CancellationToken,
    ) {
        loop {
            let stream = match listener.accept().await {
                Ok((stream, _)) => stream,
                Err(error) => {
                    tracing::warn!(%error, "failed to accept a key-value connection");
                    tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
                    continue;
                }
            };
            match self.admit(&session.quota) {
                Ok(permits) => {
                    let serving = serve_http(stream, session.clone(), permits);
                    tokio::spawn(closed.clone().run_until_cancelled_owned(serving));
                }
                Err(error) => {
                    if let Ok(permit) = self.refusals.clone().try_acquire_owned() {
                        tokio::spawn(refuse(stream, error, permit));
                    }
                }
            }
        }
    }

    fn admit(&self, quota: &Quota) -> Result<[OwnedSemaphorePermit; 2], KeyError> {
        let of_space = quota.connections.clone().try_acquire_owned();
        let of_space = of_space
            .map_err(|_| exceeded(&format!("{CONNECTIONS_MAX} connections"), "Close some"))?;
        let of_node = self.connections.clone().try_acquire_owned().map_err(|_| {
            KeyErrorKind::Throttled
                .because("the key-value endpoints of this node have too many connections")
        })?;
        Ok([of_space, of_node])
    }
}

/// Idle connections stay open, as in etcd, because clients keep them in pools.
async fn serve_http(stream: TcpStream, session: Arc<Session>, _permits: [OwnedSemaphorePermit; 2]) {
    // This fails only on a closed connection.
    let _ = stream.set_nodelay(true);
    let service = service_fn(|request| {
        let session = session.clone();
        async move { Ok::<_, Infallible>(session.respond(request).await) }
    });
    // HTTP/2 is served only to tell a gRPC client that there is no v3 API.
    let mut builder = auto::Builder::new(TokioExecutor::new());
    builder.http1().title_case_headers(true).max_buf_size(HEAD_BYTES_MAX);
    builder.http2().max_concurrent_streams(4);
    if let Err(error) = builder.serve_connection(TokioIo::new(stream), service).await {
        tracing::debug!(%error, "key-value connection closed with an error");
    }
}

async fn refuse(stream: TcpStream, error: KeyError, _permit: OwnedSemaphorePermit) {
    let service = service_fn(|_| std::future::ready(Ok::<_, Infallible>(etcd::failure(&error))));
    let serving = Builder::new().keep_alive(false).serve_connection(TokioIo::new(stream), service);
    // The connection is closed either way.
    let _ = tokio::time::timeout(REFUSAL_TIMEOUT, serving).await;
}
