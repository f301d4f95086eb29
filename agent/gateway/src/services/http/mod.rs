//! HTTP reverse proxy on ports 80 and 443. Routes each request to a task of the app whose labels
//! match its host and path.

mod backend;
mod basic_auth;
mod body;
mod client_stream;
mod forward;
mod forward_auth;
mod forwarded;
mod headers;
mod keep_alive;
mod location;
mod pages;
mod pool;
mod request_line;
mod route;
mod small_writes;
mod sticky;
mod task_stream;
mod tls;
mod traffic;
mod upload;

use super::balancer::Connections;
use super::plan::Plan;
use super::reachability::UnreachableNodes;
use super::relay::RoutingState;
use super::wake::Waker;
use basic_auth::BasicAuth;
use body::ResponseBody;
use bramble_core::model::AppId;
use bramble_protocol::gateway::Traffic;
use bramble_protocol::secret::Secret;
use bramble_storage::trim_memory;
use bytes::Bytes;
use forwarded::Origin;
use http::header::CONNECTION;
use http::{HeaderValue, Request, Response, StatusCode};
use hyper::body::Incoming;
use hyper::server::conn::{http1, http2};
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use parking_lot::RwLock;
use pool::Pool;
use std::cell::LazyCell;
use std::collections::{BTreeMap, HashSet};
use std::convert::Infallible;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tls::Tls;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};
use tokio_rustls::TlsAcceptor;
use traffic::{CompletedRequest, Counters};

/// How long a client may take to send the request headers.
const HEADER_READ_TIMEOUT: Duration = Duration::from_secs(15);
/// Maximum size of the request headers in bytes. Larger requests get 431.
const HEADER_BYTES_MAX: usize = 64 * 1024;
/// How many bytes of the TLS ClientHello are searched for the server name.
const CLIENT_HELLO_BYTES_MAX: usize = 4096;
/// The most that TLS, and each HTTP/2 stream, holds for a slow client. It has room for one read from a task.
const UNSENT_BYTES_MAX: usize = 32 * 1024;
/// Maximum number of concurrent requests on one HTTP/2 connection.
const STREAMS_MAX: u32 = 250;
/// The first bytes from a client that uses cleartext HTTP/2.
const HTTP2_PREFACE: &[u8] = b"PRI";

/// The HTTP reverse proxy.
pub(super) struct HttpProxy {
    state: Arc<RwLock<Arc<RoutingState>>>,
    connections: Connections,
    /// Unreachable nodes.
    unreachable: watch::Receiver<UnreachableNodes>,
    waker: Arc<Waker>,
    pool: Pool,
    users: BasicAuth,
    /// `None` if TLS setup failed, which cannot happen with the built-in libraries.
    tls: Option<Tls>,
    /// Set when another gateway has taken over.
    draining: watch::Sender<bool>,
    counters: Counters,
}

/// The address, port and TLS status of a client's connection.
#[derive(Clone, Copy, Debug)]
pub(super) struct ClientInfo {
    pub client: SocketAddr,
    /// The port that the client connected to.
    pub port: u16,
    pub tls: bool,
}

impl HttpProxy {
    pub fn new(
        routing: Arc<RwLock<Arc<RoutingState>>>,
        connections: Connections,
        unreachable: watch::Receiver<UnreachableNodes>,
        waker: Arc<Waker>,
    ) -> Self {
        Self {
            state: routing,
            connections,
            unreachable,
            waker,
            pool: Pool::default(),
            users: BasicAuth::default(),
            tls: Tls::new().ok(),
            draining: watch::Sender::default(),
            counters: Counters::new(),
        }
    }

    fn state(&self) -> Arc<RoutingState> {
        self.state.read().clone()
    }

    /// Closes expired idle connections to tasks, and releases the memory of all that have ended.
    pub fn close_idle(&self) {
        self.pool.prune(|_| true);
        if self.pool.take_freed() {
            trim_memory();
        }
    }

    /// Closes pooled connections and drops counters that the plan no longer needs.
    pub fn prune(&self, plan: &Plan) {
        let targets =
            || plan.ports.values().chain(plan.bound.values()).chain(plan.http_routes.targets());
        // A gateway that has proxied nothing needs neither set.
        let servers = LazyCell::new(|| -> HashSet<SocketAddr> {
            targets().flat_map(|target| &target.servers).map(|server| server.address).collect()
        });
        let apps = LazyCell::new(|| -> HashSet<&AppId> {
            targets().filter_map(|target| target.app.as_ref()).collect()
        });
        self.pool.prune(|server| servers.contains(server));
        self.pool.connector.clear();
        self.counters.retain_apps(|app| apps.contains(app));
        self.connections.retain_apps(|app| apps.contains(app));
    }

    pub fn traffic(&self, with_log: bool) -> Traffic {
        let mut traffic = self.counters.report(with_log);
        for (app, usage) in self.connections.usage() {
            let app_traffic = traffic.apps.entry(app).or_default();
            (app_traffic.open, app_traffic.begun) = (usage.open, usage.total);
        }
        traffic
    }

    async fn handle_and_record(
        &self,
        request: Request<Incoming>,
        client_info: ClientInfo,
    ) -> Response<ResponseBody> {
        let started = Instant::now();
        // Copy the path: a clone of the URI would pin the buffer that the next request needs.
        let (method, path) = (request.method().clone(), request.uri().path().to_string());
        let host = headers::host(request.uri(), request.headers()).unwrap_or_default();
        let routing = self.state();
        let origin = Origin::of(request.headers(), client_info, &routing.plan.trusted_proxies);
        let mut app = None;
        let response =
            self.handle_request(routing, request, (&host, &path), &origin, &mut app).await;
        let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        self.counters.record(&CompletedRequest {
            unix_ms: since_epoch.as_millis() as u64,
            client: origin.client,
            method: method.as_str(),
            host: &host,
            path: &path,
            status: response.status().as_u16(),
            // Round up, so that a request is never counted in a latency bucket that it exceeded.
            took_ms: started.elapsed().as_micros().div_ceil(1000) as u64,
            app: app.as_ref(),
        });
        response
    }

    /// Closes each connection after its next response.
    pub fn start_draining(&self) {
        self.draining.send_replace(true);
    }

    /// Sets the certificates, keyed by host.
    pub fn set_certificates(&self, certificates: &BTreeMap<String, Secret>) {
        if let Some(tls) = &self.tls {
            tls.set_certificates(certificates);
        }
    }

    /// Returns whether the client starts a TLS handshake for a host that has a route.
    pub async fn has_route(&self, stream: &TcpStream) -> bool {
        let mut client_hello = vec![0; CLIENT_HELLO_BYTES_MAX];
        let Ok(Ok(count)) = timeout(HEADER_READ_TIMEOUT, stream.peek(&mut client_hello)).await
        else {
            return false;
        };
        let host = tls::sni_host(&client_hello[..count]);
        host.is_some_and(|host| self.state().plan.http_routes.has_host(&host))
    }

    /// Serves the requests of a connection.
    pub async fn serve(self: Arc<Self>, stream: TcpStream, client_info: ClientInfo) {
        if client_info.tls {
            return Box::pin(self.serve_tls(stream, client_info)).await;
        }
        let mut first = [0; HTTP2_PREFACE.len()];
        // After a timeout or EOF there is no request to serve.
        let Ok(Ok(1..)) = timeout(HEADER_READ_TIMEOUT, stream.peek(&mut first)).await else {
            return;
        };
        if first == HTTP2_PREFACE {
            Box::pin(self.serve_http2(stream, client_info)).await
        } else {
            keep_alive::serve(stream, |stream, first| self.serve_http1(stream, first, client_info))
                .await
        }
    }

    async fn serve_tls(self: Arc<Self>, stream: TcpStream, client_info: ClientInfo) {
        let Some(tls) = &self.tls else { return };
        let accepting = TlsAcceptor::from(tls.config.clone()).accept(stream);
        let Ok(Ok(mut stream)) = timeout(HEADER_READ_TIMEOUT, accepting).await else { return };
        stream.get_mut().1.set_buffer_limit(Some(UNSENT_BYTES_MAX));
        match stream.get_ref().1.alpn_protocol() {
            Some(b"h2") => Box::pin(self.serve_http2(stream, client_info)).await,
            _ => {
                keep_alive::serve(stream, |stream, first| {
                    self.serve_http1(stream, first, client_info)
                })
                .await
            }
        }
    }

    /// Serves HTTP/1 requests until the connection is idle.
    async fn serve_http1<S>(
        &self,
        stream: S,
        first: Bytes,
        client_info: ClientInfo,
    ) -> Option<(S, Bytes)>
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let response = |request| async move {
            let mut response = self.handle_and_record(request, client_info).await;
            if *self.draining.borrow() && response.status() != StatusCode::SWITCHING_PROTOCOLS {
                response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
            }
            response
        };
        let mut builder = http1::Builder::new();
        builder
            .timer(TokioTimer::new())
            .half_close(true)
            .header_read_timeout(HEADER_READ_TIMEOUT)
            .max_buf_size(HEADER_BYTES_MAX);
        keep_alive::serve_until_idle(stream, first, &builder, response).await
    }

    async fn serve_http2<S>(self: Arc<Self>, stream: S, client_info: ClientInfo)
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let service = service_fn(|request| {
            let proxy = self.clone();
            async move { Ok::<_, Infallible>(proxy.handle_and_record(request, client_info).await) }
        });
        let connection = http2::Builder::new(TokioExecutor::new())
            .timer(TokioTimer::new())
            .max_send_buf_size(UNSENT_BYTES_MAX)
            .max_concurrent_streams(STREAMS_MAX)
            .max_header_list_size(HEADER_BYTES_MAX as u32)
            .serve_connection(TokioIo::new(stream), service);
        let (mut connection, mut draining) = (pin!(connection), self.draining.subscribe());
        // Connection errors are ignored because both peers detect them.
        let _ = tokio::select! {
            result = &mut connection => result,
            true = async { draining.wait_for(|draining| *draining).await.is_ok() } => {
                // Clients send further requests over a new connection.
                connection.as_mut().graceful_shutdown();
                connection.await
            }
        };
    }
}

#[cfg(test)]
mod tests;
