//! Binds the listeners, identifies the client of each connection and serves HTTP/1.
//!
//! Binding is separate from serving, so that a port conflict is reported before any other part of
//! the node starts. Access control is left entirely to `access`.

use super::idle::IdleTimer;
use crate::access::{self, Channel, Peer};
use crate::call::Hangup;
use crate::limits::{CONNECTIONS_MAX, DOCKER_CONNECTIONS_MAX, HEADER_TIMEOUT, SHUTDOWN_TIMEOUT};
use crate::local_access::{ConnectionTask, LocalAccess, LocalClient};
use crate::relay::{self, Claim, Origin};
use crate::{Api, ApiConfig, ServeError};
use axum::Router;
use bramble_master::masters::{BoxPipe, Pipe, Relayed, RelayingAgent};
use bramble_net::keep_alive;
use futures_util::TryFutureExt;
use http::HeaderMap;
use hyper::body::Incoming;
use hyper::service::Service as _;
use hyper_util::rt::TokioIo;
use hyper_util::service::TowerToHyperService;
use socket2::{Domain, Socket, Type};
use std::fs;
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use thiserror::Error;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::net::{TcpListener, TcpStream, UnixListener};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// File mode of the local socket: its owner may administer the node without further proof.
const SOCKET_MODE: u32 = 0o600;
/// The name of the node's Docker socket, beside the local socket. It is not `docker.sock`, which a run
/// directory such as `/run` may already have.
const DOCKER_SOCKET: &str = "docker-api.sock";
/// The first byte of a TLS handshake.
const TLS_HANDSHAKE: u8 = 0x16;
/// Delay after a failed accept (usually file descriptor exhaustion), so that the loop does not
/// spin.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);
/// Listen backlog. When it is full, the kernel makes clients retry.
const BACKLOG: i32 = 1024;

#[derive(Debug, Error)]
pub enum BindError {
    #[error(
        "the HTTP address {address} is in use by another process. Choose another with \
         --http, --chronos or --mesos"
    )]
    AddressInUse { address: SocketAddr },
    #[error("failed to bind the HTTP address {address}")]
    Tcp {
        address: SocketAddr,
        #[source]
        source: io::Error,
    },
    #[error("the local socket {} is in use by another process", path.display())]
    SocketInUse { path: PathBuf },
    #[error("failed to create the local socket {}", path.display())]
    Socket {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
}

/// A task's Docker socket, which is served until the token is cancelled.
type TaskSocket = (std::os::unix::net::UnixListener, CancellationToken);

/// The bound sockets. Dropping them frees the port.
#[derive(Debug)]
pub struct Listeners {
    pub(crate) tcp: TcpListener,
    additional: Vec<TcpListener>,
    pub(crate) unix: UnixListener,
    docker: UnixListener,
    task_sockets: (mpsc::UnboundedSender<TaskSocket>, mpsc::UnboundedReceiver<TaskSocket>),
    socket: PathBuf,
    http: SocketAddr,
    open_to_external: bool,
    local_access: LocalAccess,
}

impl Listeners {
    /// Returns the queue for the Docker sockets of this node's tasks.
    pub fn docker_server(&self) -> mpsc::UnboundedSender<TaskSocket> {
        self.task_sockets.0.clone()
    }

    /// Returns the bound HTTP address, with the actual port if 0 was configured.
    pub fn http(&self) -> SocketAddr {
        self.http
    }
}

/// Binds the TCP addresses and the local socket of `config`.
///
/// # Errors
/// An address is in use or cannot be bound, another process is listening on the socket, or the
/// socket's directory is not writable.
pub async fn bind(config: &ApiConfig) -> Result<Listeners, BindError> {
    let bound = |address: SocketAddr| {
        bind_tcp(address).map_err(|source| match source.kind() {
            io::ErrorKind::AddrInUse => BindError::AddressInUse { address },
            _ => BindError::Tcp { address, source },
        })
    };
    let address = config.http;
    let tcp = bound(address)?;
    let additional = config.additional_http.iter().copied().map(bound).collect::<Result<_, _>>()?;
    let http = tcp.local_addr().map_err(|source| BindError::Tcp { address, source })?;
    let path = config.socket.as_path();
    if std::os::unix::net::UnixStream::connect(path).is_ok() {
        return Err(BindError::SocketInUse { path: path.to_path_buf() });
    }
    let bound = |path: &Path| {
        bind_private(path).map_err(|source| BindError::Socket { path: path.into(), source })
    };
    let (unix, docker) = (bound(path)?, bound(&path.with_file_name(DOCKER_SOCKET))?);
    let (open_to_external, local_access) = (config.open_to_external, config.local_access.clone());
    Ok(Listeners {
        tcp,
        additional,
        unix,
        docker,
        task_sockets: mpsc::unbounded_channel(),
        socket: path.to_path_buf(),
        http,
        open_to_external,
        local_access,
    })
}

/// Listens on an address. `[::]` also accepts IPv4, and falls back to IPv4 only if the host has no
/// IPv6.
fn bind_tcp(address: SocketAddr) -> io::Result<TcpListener> {
    let listen = |address: SocketAddr| {
        let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
        if address.is_ipv6() {
            // Do not rely on the host's default.
            socket.set_only_v6(!address.ip().is_unspecified())?;
        }
        socket.set_reuse_address(true)?;
        socket.set_nonblocking(true)?;
        socket.bind(&address.into())?;
        socket.listen(BACKLOG)?;
        TcpListener::from_std(socket.into())
    };
    match listen(address) {
        Err(error)
            if error.raw_os_error() == Some(nix::Error::EAFNOSUPPORT as i32)
                && address.ip() == Ipv6Addr::UNSPECIFIED =>
        {
            listen((Ipv4Addr::UNSPECIFIED, address.port()).into())
        }
        bound => bound,
    }
}

/// Creates the socket in a new 0700 directory and renames it into place, replacing any stale
/// socket. A plain bind followed by chmod would leave a window in which another user could connect.
fn bind_private(path: &Path) -> io::Result<UnixListener> {
    let parent = path.parent().unwrap_or(Path::new("."));
    // The fixed name lets the next start clean up after a killed process.
    let private_dir = parent.join(".api");
    match fs::remove_dir_all(&private_dir) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => fs::DirBuilder::new().mode(0o700).create(&private_dir)?,
    }
    let temp_path = private_dir.join("s");
    let bound = UnixListener::bind(&temp_path).and_then(|listener| {
        fs::set_permissions(&temp_path, fs::Permissions::from_mode(SOCKET_MODE))?;
        fs::rename(&temp_path, path)?;
        Ok(listener)
    });
    fs::remove_dir_all(&private_dir)?;
    bound
}

/// Serves `router` on the TCP listeners, the local socket and connections from other nodes until
/// `shutdown`. In-flight requests then get a short grace period.
pub(crate) async fn run(
    listeners: Listeners,
    relayed: mpsc::Receiver<Relayed>,
    (router, api): (Router, Api),
    shutdown: CancellationToken,
) -> Result<(), ServeError> {
    let Listeners {
        tcp,
        additional,
        unix,
        docker,
        task_sockets,
        socket,
        http,
        open_to_external,
        local_access,
    } = listeners;
    let tracker = TaskTracker::new();
    let server = Server {
        router,
        api,
        open_to_external,
        local_access,
        shutdown: shutdown.clone(),
        tracker: tracker.clone(),
    };
    tracing::info!(http = %http, socket = %socket.display(), "API listening");
    let accept_tcp = additional.into_iter().chain([tcp]).map(|tcp| server.accept_tcp(tcp));
    tokio::join!(
        futures_util::future::join_all(accept_tcp),
        server.accept_unix(unix, Source::SOCKET, CONNECTIONS_MAX),
        server.accept_unix(docker, Source::Docker, DOCKER_CONNECTIONS_MAX),
        server.accept_task_sockets(task_sockets.1),
        server.accept_relayed(relayed)
    );
    tracker.close();
    if tokio::time::timeout(SHUTDOWN_TIMEOUT, tracker.wait()).await.is_err() {
        tracing::warn!(connections = tracker.len(), "shutdown timed out, closing open connections");
    }
    [socket.with_file_name(DOCKER_SOCKET), socket].into_iter().try_for_each(|path| {
        fs::remove_file(&path).map_err(|source| ServeError::RemoveSocket { path, source })
    })
}

/// The other end of a connection.
#[derive(Clone)]
enum Source {
    Client(Peer, Channel),
    /// An HTTPS client of this agent.
    PassedThrough(RelayingAgent),
    /// A master, or else this agent, which describes the original client of each request.
    Node(Option<RelayingAgent>),
    /// A client of a Docker socket, who may read all of the Docker API and nothing else.
    Docker,
}

impl Source {
    const SOCKET: Source = Source::Client(Peer::Unix, Channel::Local);

    fn origin(&self, headers: &mut HeaderMap) -> Option<Origin> {
        match self {
            Source::Client(peer, channel) => {
                relay::strip_internal_headers(headers);
                let (peer, claim) = (peer.for_request(headers), Claim::Unverified);
                Some(Origin { peer, claim, forward_target: None, channel: *channel, agent: None })
            }
            Source::PassedThrough(agent) => {
                let origin =
                    Source::Client(Peer::remote(agent.address), Channel::Tls).origin(headers)?;
                Some(Origin { agent: Some(agent.clone()), ..origin })
            }
            Source::Node(agent) => Some(Origin { agent: agent.clone(), ..relay::origin(headers)? }),
            Source::Docker => Source::SOCKET.origin(headers),
        }
    }

    /// Returns the source for a connection that begins with a TLS handshake, if it may have one.
    fn over_tls(self) -> Option<Source> {
        match self {
            Source::Client(peer, _) => Some(Source::Client(peer, Channel::Tls)),
            Source::Node(Some(agent)) if !agent.is_restricted => Some(Source::PassedThrough(agent)),
            _ => None,
        }
    }
}

#[derive(Clone)]
struct Server {
    router: Router,
    api: Api,
    open_to_external: bool,
    local_access: LocalAccess,
    shutdown: CancellationToken,
    tracker: TaskTracker,
}

impl Server {
    async fn accept_tcp(&self, listener: TcpListener) {
        let permits = Arc::new(Semaphore::new(CONNECTIONS_MAX));
        while let Some(permit) = self.permit(&permits).await {
            let accepted = tokio::select! {
                () = self.shutdown.cancelled() => return,
                accepted = listener.accept() => accepted,
            };
            match accepted {
                Ok((stream, mut from)) => {
                    // Canonicalize IPv4-mapped addresses, so that an IPv4 client looks the same on
                    // IPv4 and dual-stack sockets.
                    from.set_ip(from.ip().to_canonical());
                    set_socket_options(&stream);
                    let external = !self.open_to_external
                        && access::is_external(from.ip(), access::own_addresses);
                    let mut to = stream.local_addr().unwrap_or(from);
                    to.set_ip(to.ip().to_canonical());
                    let local_access = self.local_access.clone();
                    let source = async move {
                        let peer = match (external, from.ip().is_loopback()) {
                            (true, _) => Peer::External(from),
                            (false, true) => identify_local_peer(local_access, from, to).await,
                            (false, false) => Peer::Tcp(from),
                        };
                        let is_local = from.ip().is_loopback() || from.ip() == to.ip();
                        Source::Client(peer, if is_local { Channel::Local } else { Channel::Plain })
                    };
                    self.spawn_http_or_https(stream, source, permit);
                }
                Err(error) => self.pause(&error).await,
            }
        }
    }

    async fn accept_task_sockets(&self, mut sockets: mpsc::UnboundedReceiver<TaskSocket>) {
        while let Some(Some((listener, closed))) =
            self.shutdown.run_until_cancelled(sockets.recv()).await
        {
            let listener = match listener
                .set_nonblocking(true)
                .and_then(|()| UnixListener::from_std(listener))
            {
                Ok(listener) => listener,
                Err(error) => {
                    tracing::error!(%error, "failed to serve a task's Docker socket");
                    continue;
                }
            };
            let server = self.clone();
            tokio::spawn(closed.run_until_cancelled_owned(async move {
                server.accept_unix(listener, Source::Docker, DOCKER_CONNECTIONS_MAX).await;
            }));
        }
    }

    async fn accept_unix(&self, listener: UnixListener, source: Source, connections_max: usize) {
        let permits = Arc::new(Semaphore::new(connections_max));
        while let Some(permit) = self.permit(&permits).await {
            let accepted = tokio::select! {
                () = self.shutdown.cancelled() => return,
                accepted = listener.accept() => accepted,
            };
            match accepted {
                Ok((stream, _)) => {
                    let serving = serve_http(
                        self.router.clone(),
                        stream,
                        source.clone(),
                        self.shutdown.clone(),
                    );
                    self.tracker.spawn(async move {
                        let _permit = permit;
                        serving.await;
                    });
                }
                Err(error) => self.pause(&error).await,
            }
        }
    }

    async fn accept_relayed(&self, mut relayed: mpsc::Receiver<Relayed>) {
        let permits = Arc::new(Semaphore::new(CONNECTIONS_MAX));
        while let Some(permit) = self.permit(&permits).await {
            let accepted = tokio::select! {
                () = self.shutdown.cancelled() => return,
                accepted = relayed.recv() => accepted,
            };
            let Some(Relayed { pipe, agent }) = accepted else { return };
            self.spawn_http_or_https(pipe, std::future::ready(Source::Node(agent)), permit);
        }
    }

    /// Waits for a connection permit. Returns `None` on shutdown.
    async fn permit(&self, permits: &Arc<Semaphore>) -> Option<OwnedSemaphorePermit> {
        tokio::select! {
            () = self.shutdown.cancelled() => None,
            permit = permits.clone().acquire_owned() => permit.ok(),
        }
    }

    async fn pause(&self, error: &io::Error) {
        tracing::warn!(%error, "failed to accept connection");
        tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
    }

    /// Serves a connection as HTTPS or plain HTTP, depending on its first byte.
    fn spawn_http_or_https(
        &self,
        stream: impl Pipe,
        source: impl Future<Output = Source> + Send + 'static,
        permit: OwnedSemaphorePermit,
    ) {
        let Server { router, api, shutdown, .. } = self.clone();
        self.tracker.spawn(async move {
            let _permit = permit;
            // Later reads bypass a buffer of this size.
            let mut stream = BufReader::with_capacity(1, Box::new(stream) as BoxPipe);
            let peeking = shutdown.run_until_cancelled(timeout(HEADER_TIMEOUT, stream.fill_buf()));
            let Some(Ok(Ok(&[first]))) = peeking.await else { return };
            let source = source.await;
            if first != TLS_HANDSHAKE {
                return serve_http(router, stream, source, shutdown).await;
            }
            let Some(source) = source.over_tls() else { return };
            let agent =
                if let Source::PassedThrough(agent) = &source { Some(&agent.id) } else { None };
            match (api.tls)(agent) {
                Some(config) => {
                    let accepting = TlsAcceptor::from(config).accept(stream);
                    if let Ok(Ok(stream)) = timeout(HEADER_TIMEOUT, accepting).await {
                        serve_http(router, stream, source, shutdown).await;
                    }
                }
                // The master would not know that the client is on another network.
                None if matches!(source, Source::Client(Peer::External(_), _)) => {}
                None => drop(
                    shutdown.run_until_cancelled(relay::pass_through(&*api.masters, stream)).await,
                ),
            }
        });
    }
}

/// Serves the requests of a connection until it closes.
async fn serve_http(
    router: Router,
    stream: impl Pipe,
    source: Source,
    shutdown: CancellationToken,
) {
    let router = TowerToHyperService::new(router);
    let hangup = Hangup::default();
    let task = ConnectionTask::default();
    let (hung_up, timer) = (hangup.0.clone(), IdleTimer::default());
    let observer = timer.clone();
    let service = hyper::service::service_fn(move |mut request: http::Request<Incoming>| {
        if matches!(source, Source::Docker) {
            super::docker::confine(&mut request);
        }
        if let Some(origin) = source.origin(request.headers_mut()) {
            request.extensions_mut().insert(origin);
        }
        request.extensions_mut().insert(hangup.clone());
        request.extensions_mut().insert(task.clone());
        let (observer, uri) = (observer.clone(), request.uri().clone());
        router
            .call(request)
            .inspect_ok(move |response| observer.observe(uri.path(), response.status()))
    });
    let connection = hyper::server::conn::http1::Builder::new()
        .timer(timer)
        .header_read_timeout(HEADER_TIMEOUT)
        // Marathon capitalizes header names, as in `Location` and `Content-Type`.
        .title_case_headers(true)
        .serve_connection(TokioIo::new(stream), service)
        .with_upgrades();
    let mut connection = std::pin::pin!(connection);
    let result = tokio::select! {
        result = connection.as_mut() => result,
        () = hung_up.cancelled() => return,
        () = shutdown.cancelled() => {
            connection.as_mut().graceful_shutdown();
            connection.await
        }
    };
    if let Err(error) = result {
        tracing::debug!(%error, "connection closed with an error");
    }
}

/// Identifies a client that connected over loopback.
async fn identify_local_peer(local_access: LocalAccess, from: SocketAddr, to: SocketAddr) -> Peer {
    match tokio::task::spawn_blocking(move || local_access.identify(from, to)).await {
        Ok(LocalClient::Trusted) => Peer::Tcp(from),
        Ok(client) => Peer::UntrustedLocal(from, client),
        Err(_) => Peer::UntrustedLocal(from, LocalClient::Unknown),
    }
}

/// Sets the socket options for an accepted connection. Errors are ignored because a closed
/// connection fails on the next read anyway.
fn set_socket_options(stream: &TcpStream) {
    // Disable Nagle's algorithm so that small responses are not delayed.
    let _ = stream.set_nodelay(true);
    // Without keepalives, a followed log stream would stay open forever if its client lost power.
    keep_alive(stream);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(directory: &Path, http: SocketAddr) -> ApiConfig {
        ApiConfig {
            additional_http: Vec::new(),
            http,
            socket: directory.join("bramble.sock"),
            open_api: false,
            is_trial: false,
            setup_code: None,
            open_to_external: false,
            local_access: LocalAccess { owner: None, tasks: "/none".into(), own_pid: None },
            hostname: "node".into(),
            allow_origins: Vec::new(),
            artifacts: None,
            settings: serde_json::Value::Null,
            recovery: <_>::default(),
            bind_paths: std::sync::Arc::new(|_, _| Box::pin(std::future::ready(Ok(())))),
            measured: std::sync::Arc::new(|| Box::pin(std::future::ready(<_>::default()))),
        }
    }

    #[tokio::test]
    async fn a_port_in_use_is_reported_and_leaves_no_socket() {
        let directory = tempfile::tempdir().unwrap();
        let occupied = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = occupied.local_addr().unwrap();
        let config = config(directory.path(), address);
        let error = bind(&config).await.unwrap_err();
        assert!(matches!(error, BindError::AddressInUse { address: a } if a == address));
        assert!(error.to_string().contains(&address.to_string()), "{error}");
        assert!(!config.socket.exists());
    }

    #[tokio::test]
    async fn the_wildcard_address_accepts_ipv4_and_ipv6() {
        let directory = tempfile::tempdir().unwrap();
        let bound = bind(&config(directory.path(), "[::]:0".parse().unwrap())).await.unwrap();
        let port = bound.http().port();
        for local in ["127.0.0.1", "::1"] {
            let local: std::net::IpAddr = local.parse().unwrap();
            TcpStream::connect((local, port)).await.unwrap();
        }
    }

    #[tokio::test]
    async fn the_socket_is_private_replaces_a_stale_one_and_never_a_live_one() {
        let directory = tempfile::tempdir().unwrap();
        let config = config(directory.path(), "127.0.0.1:0".parse().unwrap());
        drop(std::os::unix::net::UnixListener::bind(&config.socket).unwrap());
        assert!(config.socket.exists(), "the stale socket exists");
        let bound = bind(&config).await.unwrap();
        assert_ne!(bound.http().port(), 0);
        let mode = fs::metadata(&config.socket).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, SOCKET_MODE);
        let remaining: Vec<_> = fs::read_dir(directory.path()).unwrap().collect();
        assert_eq!(remaining.len(), 2, "only the API socket and the Docker socket are left");
        assert!(matches!(bind(&config).await, Err(BindError::SocketInUse { .. })));
    }

    #[tokio::test]
    async fn a_missing_run_directory_is_reported() {
        let directory = tempfile::tempdir().unwrap();
        let config = config(&directory.path().join("gone"), "127.0.0.1:0".parse().unwrap());
        let error = bind(&config).await.unwrap_err();
        assert!(matches!(error, BindError::Socket { .. }), "{error}");
    }
}
