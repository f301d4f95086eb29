//! Pool of keep-alive connections to tasks.

use super::backend::{Connector, Server};
use super::upload::RequestBody;
use hyper::client::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Maximum number of idle connections per task.
const IDLE_MAX: usize = 64;
/// Idle time after which a connection is not reused. Many servers close idle connections after 5
/// seconds, and a request must not race with that close.
const IDLE_TIMEOUT: Duration = Duration::from_secs(2);
/// The most that is read from a task ahead of its client, for each response. It also limits the headers.
pub(super) const RESPONSE_BUFFER_BYTES: usize = 64 * 1024;
/// Stalled responses hold their part of a shared connection's window. This has room for 1,024 of them.
const SHARED_WINDOW_BYTES: u32 = 1024 * RESPONSE_BUFFER_BYTES as u32;

pub(super) type Sender = http1::SendRequest<RequestBody>;

/// Reusable connections, by backend address.
#[derive(Clone, Default)]
pub(super) struct Pool {
    state: Arc<Mutex<PoolState>>,
    pub connector: Arc<Connector>,
}

#[derive(Default)]
struct PoolState {
    idle: BTreeMap<Server, Vec<(Sender, Instant)>>,
    /// One multiplexed connection per backend for all HTTP/2 requests.
    shared: BTreeMap<Server, http2::SendRequest<RequestBody>>,
    /// Whether an HTTP/1 connection has ended since [`Pool::take_freed`] last reported it.
    has_freed: bool,
}

/// A connection that is checked out of the pool for one request.
pub(super) struct Lease {
    pub sender: Sender,
    server: Server,
    pool: Pool,
}

impl Lease {
    /// Returns the connection to the pool after the response is complete.
    pub fn release(self) {
        if self.sender.is_closed() {
            return;
        }
        let mut state = self.pool.state();
        let idle = state.idle.entry(self.server).or_default();
        if idle.len() == IDLE_MAX {
            idle.remove(0);
        }
        idle.push((self.sender, Instant::now()));
    }
}

impl Pool {
    fn state(&self) -> MutexGuard<'_, PoolState> {
        self.state.lock()
    }

    /// Returns a connection to a task. With `force_new`, it is always a new connection.
    pub async fn connect(&self, server: Server, force_new: bool) -> io::Result<Lease> {
        if !force_new && let Some(sender) = self.take_idle(&server).await {
            return Ok(Lease { sender, server, pool: self.clone() });
        }
        Box::pin(self.open(server)).await
    }

    async fn open(&self, server: Server) -> io::Result<Lease> {
        let stream = TokioIo::new(self.connector.connect(&server, b"http/1.1").await?);
        // A proxy must repair these two defects of a response (RFC 9112, sections 5.1 and 5.2).
        let handshake = http1::Builder::new()
            .max_buf_size(RESPONSE_BUFFER_BYTES)
            .allow_spaces_after_header_name_in_responses(true)
            .allow_obsolete_multiline_headers_in_responses(true)
            .handshake(stream);
        let (mut sender, connection) = handshake.await.map_err(io::Error::other)?;
        let pool = self.clone();
        tokio::spawn(async move {
            let _seen_by_the_request = connection.with_upgrades().await;
            pool.state().has_freed = true;
        });
        sender.ready().await.map_err(io::Error::other)?;
        Ok(Lease { sender, server, pool: self.clone() })
    }

    async fn take_idle(&self, server: &Server) -> Option<Sender> {
        loop {
            let (mut sender, since) = self.state().idle.get_mut(server)?.pop()?;
            if since.elapsed() < IDLE_TIMEOUT && sender.ready().await.is_ok() {
                return Some(sender);
            }
        }
    }

    /// Returns the shared HTTP/2 connection to a task.
    pub async fn connect_http2(
        &self,
        server: Server,
    ) -> io::Result<http2::SendRequest<RequestBody>> {
        let cached = self.state().shared.get(&server).cloned();
        if let Some(mut sender) = cached
            && sender.ready().await.is_ok()
        {
            return Ok(sender);
        }
        let stream = TokioIo::new(self.connector.connect(&server, b"h2").await?);
        let mut builder = http2::Builder::new(TokioExecutor::new());
        builder
            .timer(TokioTimer::new())
            .initial_stream_window_size(RESPONSE_BUFFER_BYTES as u32)
            .initial_connection_window_size(SHARED_WINDOW_BYTES);
        let (mut sender, connection) = builder.handshake(stream).await.map_err(io::Error::other)?;
        tokio::spawn(connection);
        sender.ready().await.map_err(io::Error::other)?;
        let mut state = self.state();
        state.shared.retain(|_, sender| !sender.is_closed());
        state.shared.insert(server, sender.clone());
        Ok(sender)
    }

    /// Closes expired idle connections, and connections to tasks that `keep` rejects.
    pub fn prune(&self, keep: impl Fn(&SocketAddr) -> bool) {
        let mut state = self.state();
        state.idle.retain(|server, idle| {
            idle.retain(|(sender, since)| !sender.is_closed() && since.elapsed() < IDLE_TIMEOUT);
            keep(&server.address) && !idle.is_empty()
        });
        state.shared.retain(|server, sender| keep(&server.address) && !sender.is_closed());
    }

    /// Returns whether connections have ended, and none is waiting for reuse.
    pub fn take_freed(&self) -> bool {
        let mut state = self.state();
        state.idle.is_empty() && std::mem::take(&mut state.has_freed)
    }
}

#[tokio::test]
async fn a_connection_that_never_returns_to_the_pool_counts_as_freed() {
    let task = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let pool = Pool::default();
    let lease = pool
        .connect(Server { address: task.local_addr().unwrap(), backend: None }, false)
        .await
        .unwrap();
    assert!(!pool.take_freed());
    drop(lease);
    while !pool.take_freed() {
        tokio::task::yield_now().await;
    }
    assert!(!pool.take_freed());
}
