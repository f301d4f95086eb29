//! API client: HTTP/1.1 over the local Unix socket, or over TCP to any node.

mod backup_api;
mod connection;
mod discovery;
mod error;
mod exchange;
mod failover;
mod https;
mod login;
pub mod marathon;
mod marathon_api;
mod native_api;
mod nodes;
mod response;
mod session;
mod validation;

pub use backup_api::ResticOverrides;
pub use discovery::{FoundCluster, find_clusters};
pub use error::{ClientError, EXIT_REFUSED};
pub use https::{fetch_unverified_ca, is_fingerprint};
pub use login::{KnownNodes, Login, Logins, fingerprint};
pub use native_api::BINARY;
#[cfg(test)]
pub use response::fixture;
pub use response::{ApiResponse, ApiResult};

use crate::platform::connect_locally;
use anyhow::Result;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;

use bramble_io::keep_alive;
use bramble_protocol::operations::Route;
use bytes::Bytes;
use connection::Connection;
use http::{Request, Response, StatusCode, Uri};
use http_body_util::{BodyExt, Full, combinators::BoxBody};
use hyper::body::Incoming;

use serde_json::Value;
use session::{Session, bearer};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// API token for remote automation, used instead of a login.
const TOKEN_VARIABLE: &str = "BRAMBLE_TOKEN";
/// Fingerprint of the cluster's HTTPS CA, used with the token.
const FINGERPRINT_VARIABLE: &str = "BRAMBLE_FINGERPRINT";

/// How long to retry an interrupted stream.
const RETRY_TIMEOUT: Duration = Duration::from_secs(60);
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// The body of a request: in memory, or streamed from a file.
pub type Body = BoxBody<Bytes, std::io::Error>;

/// The address of the API.
#[derive(Clone, Debug)]
pub enum Target {
    /// The local node's Unix socket. On a master, it needs no login.
    Socket(PathBuf),
    /// `host:port` of any node.
    Tcp(String),
    /// A cluster to which the user has logged in: the login's node, or another if that is down.
    Https(Box<Login>),
    /// One node, which must prove that it belongs to the cluster of one of these logins.
    Node { address: String, logins: Vec<Login> },
    /// A node whose CA has this fingerprint.
    Fingerprint { address: String, fingerprint: String },
}

impl Target {
    /// Selects the first available target: `url` (from the flag or `BRAMBLE_URL`), the local node's
    /// socket, the most recent login, the socket of the user's trial node, or the default address.
    pub fn choose(url: Option<&str>, run_dir: &Path) -> Result<Self> {
        if let Some(url) = url {
            return Ok(Self::from_url(url, &Logins::read()?)?);
        }
        if let Some(socket) = Self::socket(run_dir) {
            return Ok(socket);
        }
        let login = Logins::read()?.logins.into_iter().next();
        let login = login.map(|login| Target::Https(login.into()));
        let trial = || Self::socket(&Path::new(&trial_data_dir(variable)?).join("run"));
        Ok(login.or_else(trial).unwrap_or_else(|| Target::Tcp("127.0.0.1:8080".into())))
    }

    /// Returns the local node's socket, if it exists.
    pub fn socket(run_dir: &Path) -> Option<Self> {
        Some(run_dir.join("bramble.sock")).filter(|socket| socket.exists()).map(Target::Socket)
    }

    fn from_url(url: &str, logins: &Logins) -> Result<Self, ClientError> {
        let (secure, address) = address(url)?;
        let fingerprint = variable(FINGERPRINT_VARIABLE);
        let may_be_known =
            !logins.logins.is_empty() && (secure || logins.with_node(&address).is_some());
        if logins.at(&address).is_some() || (fingerprint.is_none() && may_be_known) {
            let mut logins = logins.logins.clone();
            logins.sort_by_key(|login| login.address != address);
            return Ok(Target::Node { address, logins });
        }
        match fingerprint {
            // A fingerprint implies HTTPS, so the token is never sent in plain text.
            Some(fingerprint) => Ok(Target::Fingerprint { address, fingerprint }),
            None if secure => Err(ClientError::Url {
                url: url.into(),
                reason: format!(
                    "not logged in. Run `{}`, or set {TOKEN_VARIABLE} and {FINGERPRINT_VARIABLE}",
                    error::login_at(&address)
                ),
            }),
            None => Ok(Target::Tcp(address)),
        }
    }

    /// The target's name in messages.
    pub fn name(&self) -> String {
        match self {
            Target::Socket(path) => path.display().to_string(),
            Target::Tcp(address) => format!("http://{address}"),
            Target::Https(login) => format!("https://{}", login.address),
            Target::Node { address, .. } | Target::Fingerprint { address, .. } => {
                format!("https://{address}")
            }
        }
    }
}

/// Returns the default data directory of the user's trial node.
pub fn trial_data_dir(variable: impl Fn(&str) -> Option<String>) -> Option<String> {
    let path = |name| variable(name).filter(|path| path.starts_with('/'));
    let parent = path("XDG_DATA_HOME").or_else(|| Some(path("HOME")? + "/.local/share"))?;
    Some(format!("{parent}/bramble-trial"))
}

/// Returns the login that was made for the agent with this socket.
fn login_of_agent(socket: &Path) -> Option<Login> {
    Logins::read().ok()?.logins.into_iter().find(|login| login.socket.as_deref() == Some(socket))
}

fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

/// Returns whether a URL uses HTTPS, and its `host:port`.
///
/// # Errors
/// The URL is not a valid API URL.
pub fn address(url: &str) -> Result<(bool, String), ClientError> {
    let invalid = |reason: &str| ClientError::Url { url: url.into(), reason: reason.into() };
    let text = if url.contains("://") { url.to_string() } else { format!("http://{url}") };
    let uri: Uri = text.parse().map_err(|_| invalid("malformed URL"))?;
    let secure = match uri.scheme_str() {
        Some("http") => false,
        Some("https") => true,
        _ => return Err(invalid("unsupported scheme; use https://HOST:PORT")),
    };
    let host = uri.host().ok_or_else(|| invalid("missing host"))?;
    Ok((secure, format!("{host}:{}", uri.port_u16().unwrap_or(8080))))
}

/// Retries a request for a limited time, for example during a leader election.
///
/// # Errors
/// Returns the error of the last attempt.
pub async fn with_retries<T, F: Future<Output = Result<T, ClientError>>>(
    request: impl Fn() -> F,
) -> Result<T, ClientError> {
    let started_at = Instant::now();
    loop {
        match request().await {
            Err(error)
                if started_at.elapsed() < RETRY_TIMEOUT
                    && error.status().is_none_or(|status| status.is_server_error()) =>
            {
                tokio::time::sleep(RETRY_DELAY).await;
            }
            response => return response,
        }
    }
}

/// API client. Its clones share the node in use and the idle connections.
#[derive(Clone, Debug)]
pub struct Client {
    target: Target,
    /// Value of the `Authorization` header, unless the token of a login is used.
    authorization: Option<String>,
    session: Arc<Session>,
}

impl Client {
    pub fn new(target: Target) -> Self {
        let token = match &target {
            Target::Socket(path) => login_of_agent(path).map(|login| login.token),
            _ => variable(TOKEN_VARIABLE),
        };
        Self { target, authorization: token.as_deref().map(bearer), session: Arc::default() }
    }

    /// Creates a client that authenticates with a password, for a login that has no token yet.
    pub fn with_password(login: Login, password: &str) -> Self {
        let credentials = BASE64_STANDARD.encode(format!("{}:{password}", login.user));
        let target = Target::Https(login.into());
        Self {
            target,
            authorization: Some(format!("Basic {credentials}")),
            session: Arc::default(),
        }
    }

    /// Whether the client talks to the node on this host.
    pub fn is_local(&self) -> bool {
        matches!(self.target, Target::Socket(_))
    }

    /// Returns a client for the same node after its API has moved, and updates the saved login.
    pub fn at_port(&self, port: u16) -> Self {
        let mut moved = self.clone();
        self.session.move_to(port);
        if let Target::Tcp(address)
        | Target::Node { address, .. }
        | Target::Fingerprint { address, .. } = &mut moved.target
        {
            *address =
                format!("{}:{port}", address.rsplit_once(':').map_or(&**address, |(host, _)| host));
        }
        moved
    }

    async fn connect(&self) -> Result<Connection, ClientError> {
        let unreachable = |source| ClientError::Unreachable { target: self.target.name(), source };
        match &self.target {
            Target::Socket(path) => {
                let stream = connect_locally(path).await.map_err(unreachable)?;
                Connection::over(stream, "localhost".into(), None).await
            }
            Target::Tcp(address) => {
                let stream = bramble_io::connect(address).await.map_err(unreachable)?;
                let (local, peer) = (
                    stream.local_addr().map_err(unreachable)?,
                    stream.peer_addr().map_err(unreachable)?,
                );
                if self.authorization.is_some()
                    && !peer.ip().is_loopback()
                    && peer.ip() != local.ip()
                {
                    return Err(ClientError::PlainToken {
                        target: self.target.name(),
                        variable: TOKEN_VARIABLE,
                        fingerprint: FINGERPRINT_VARIABLE,
                    });
                }
                keep_alive(&stream);
                Connection::over(stream, address.clone(), None).await
            }
            Target::Https(login) => {
                let node = self.session.connect_any(login).await?;
                Connection::over(node.stream, node.address, Some(login.token.clone())).await
            }
            Target::Node { address, logins } => {
                let (node, token) = self.session.connect_to(address, logins).await?;
                Connection::over(node.stream, node.address, Some(token)).await
            }
            Target::Fingerprint { address, fingerprint } => {
                let mismatch = |source| ClientError::FingerprintMismatch {
                    address: address.clone(),
                    variable: FINGERPRINT_VARIABLE,
                    source,
                };

                let stream = bramble_io::connect(address).await.map_err(unreachable)?;
                keep_alive(&stream);
                let stream = if let Some(ca) = self.session.pinned_ca.get() {
                    https::handshake(stream, ca).await.map_err(mismatch)?
                } else {
                    let (stream, ca) =
                        https::handshake_pinned(stream, fingerprint).await.map_err(mismatch)?;
                    self.session.pinned_ca.get_or_init(|| ca);
                    stream
                };
                Connection::over(stream, address.clone(), None).await
            }
        }
    }

    /// Sends a request with extra headers and returns the response without reading its body.
    ///
    /// # Errors
    /// The API is unreachable or the connection is lost. An HTTP error status is not an error.
    pub async fn open(
        &self,
        route: &Route,
        headers: &[(&str, &str)],
        body: Body,
    ) -> Result<Response<Incoming>, ClientError> {
        // The TLS state is large, and every caller's future would hold copies of it.
        let connection = Box::pin(self.connect()).await?;
        let request = self.request(&connection, route, headers, body)?;
        Ok(connection.send(request).await?.0)
    }

    fn request(
        &self,
        Connection { host, token, .. }: &Connection,
        route: &Route,
        headers: &[(&str, &str)],
        body: Body,
    ) -> Result<Request<Body>, ClientError> {
        let mut request =
            Request::builder().method(route.method()).uri(&route.uri).header("Host", host);
        if let Some(authorization) = self.authorization.clone().or(token.as_deref().map(bearer)) {
            request = request.header("Authorization", authorization);
        }
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        request.body(body).map_err(ClientError::Request)
    }
}

/// Creates a request body from in-memory bytes.
pub fn full_body(bytes: &[u8]) -> Body {
    Full::new(Bytes::copy_from_slice(bytes)).map_err(|never| match never {}).boxed()
}

/// Converts an error response to a streaming request into an error.
pub async fn response_error(response: Response<Incoming>) -> ClientError {
    let status: StatusCode = response.status();
    match response.into_body().collect().await {
        Ok(body) => {
            let bytes = body.to_bytes();
            let value = serde_json::from_slice(&bytes).unwrap_or(Value::Null);
            ClientError::refused(status, value, &bytes)
        }
        Err(error) => ClientError::Http(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_selects_the_login_that_knows_the_node() {
        // Earlier versions saved no nodes.
        let saved = r#"{"logins": [{"address": "pi-1:8080", "user": "joe", "token_name": "login",
            "token": "token", "authority": "PEM"}]}"#;
        let mut logins: Logins = serde_json::from_str(saved).expect("parses");
        logins.logins[0].nodes.names = vec!["pi-1".into(), "pi-2".into()];
        logins.logins[0].nodes.addresses = vec!["10.0.0.2:8080".into()];
        let target = |url| Target::from_url(url, &logins).expect(url);
        for url in ["pi-1", "10.0.0.2", "http://PI-2.local:8080", "pi-2", "https://new-node"] {
            assert!(matches!(target(url), Target::Node { .. }), "{url}");
        }
        for url in ["10.0.0.3", "pi-2:8081"] {
            assert!(matches!(target(url), Target::Tcp(_)), "{url}");
        }
    }

    #[test]
    fn parses_urls_and_reports_invalid_ones() {
        for (url, expected) in [
            ("http://pi:8080", Some("pi:8080")),
            ("pi", Some("pi:8080")),
            ("http://10.0.0.1:80/", Some("10.0.0.1:80")),
            ("https://pi", None),
            ("http://", None),
            ("ftp://pi", None),
        ] {
            let target = Target::from_url(url, &Logins::default());
            match (target, expected) {
                (Ok(Target::Tcp(address)), Some(expected)) => assert_eq!(address, expected),
                (Err(error), None) => assert!(error.to_string().contains(url), "{error}"),
                (target, _) => panic!("{url}: {target:?}"),
            }
        }
    }
}
