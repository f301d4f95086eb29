//! Runs one TCP or HTTP probe.
//!
//! HTTP is implemented directly because a check needs only the first status line, and hyper's
//! client hides the informational responses that Marathon's checks count.

use super::response;
use super::target::HttpTarget;
use bramble_core::health::ProbeOutcome;
use bramble_core::model::ProbeResponse;
use bramble_io::tls_provider;
use bramble_net::AnyCertificate;
use rustls::pki_types::ServerName;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

/// Maximum bytes read from a response. Reading past the status line spares the server a connection
/// reset.
const RESPONSE_BYTES_MAX: u64 = 64 * 1024;

/// Result of a probe, with the cause of a failure as text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Outcome {
    pub probed: ProbeOutcome,
    pub cause: Option<String>,
}

impl Outcome {
    pub(super) fn success() -> Self {
        Self { probed: ProbeOutcome::Success, cause: None }
    }

    pub(super) fn failure(cause: impl Into<String>) -> Self {
        Self { probed: ProbeOutcome::Failure, cause: Some(cause.into()) }
    }
}

/// Succeeds if `address` accepts a TCP connection.
pub(super) async fn tcp(address: SocketAddr) -> Outcome {
    match TcpStream::connect(address).await {
        Ok(_) => Outcome::success(),
        Err(error) => Outcome::failure(format!("failed to connect to {address}: {error}")),
    }
}

/// Succeeds if a GET returns a status from 200 to 399. Redirects are not followed.
pub(super) async fn http(target: &HttpTarget, ignore_1xx: bool) -> Outcome {
    let raw_response = send_request(target).await;
    match raw_response.as_ref().map(|bytes| response::first_status(bytes)) {
        Ok(Some(200..=399)) => Outcome::success(),
        Ok(Some(100..=199)) if ignore_1xx => Outcome { probed: ProbeOutcome::Ignored, cause: None },
        Ok(Some(status)) => Outcome::failure(format!("received HTTP status {status}")),
        Ok(None) => Outcome::failure("the response is not valid HTTP"),
        Err(cause) => Outcome::failure(cause),
    }
}

/// Sends a GET and returns the parsed response, or `None` if there is no response.
pub(super) async fn get_response(target: &HttpTarget) -> Option<ProbeResponse> {
    response::parse(&send_request(target).await.ok()?)
}

/// Returns the response bytes received, or an error message if there are none.
async fn send_request(target: &HttpTarget) -> Result<Vec<u8>, String> {
    let address = target.address;
    let connected = TcpStream::connect(address).await;
    let stream = connected.map_err(|error| format!("failed to connect to {address}: {error}"))?;
    if !target.tls {
        return exchange(stream, target).await;
    }
    let config = any_certificate().ok_or("failed to initialize TLS")?;
    let name = ServerName::IpAddress(address.ip().into());
    let handshake = TlsConnector::from(config).connect(name, stream).await;
    exchange(
        handshake.map_err(|error| format!("TLS handshake with {address} failed: {error}"))?,
        target,
    )
    .await
}

async fn exchange(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    target: &HttpTarget,
) -> Result<Vec<u8>, String> {
    let request = format!(
        "GET {} HTTP/1.1\r\nHost: {}\r\nUser-Agent: bramble\r\nAccept: */*\r\nConnection: close\r\n\r\n",
        target.path, target.address
    );
    let request_error =
        |error: std::io::Error| format!("request to {} failed: {error}", target.address);
    stream.write_all(request.as_bytes()).await.map_err(request_error)?;
    stream.flush().await.map_err(request_error)?;
    let mut bytes = Vec::new();
    // Keep the bytes received before a connection error, because the status line comes first.
    let result = stream.take(RESPONSE_BYTES_MAX).read_to_end(&mut bytes).await;
    match result {
        Err(error) if bytes.is_empty() => Err(request_error(error)),
        _ => Ok(bytes),
    }
}

/// Returns a TLS config that accepts any certificate. Marathon's checks test whether a task
/// responds, not its identity.
fn any_certificate() -> Option<Arc<rustls::ClientConfig>> {
    static CONFIG: OnceLock<Option<Arc<rustls::ClientConfig>>> = OnceLock::new();
    CONFIG
        .get_or_init(|| {
            let provider = tls_provider();
            let builder = rustls::ClientConfig::builder_with_provider(Arc::clone(&provider))
                .with_safe_default_protocol_versions()
                .ok()?;
            let verifier = Arc::new(AnyCertificate(provider));
            let builder = builder.dangerous().with_custom_certificate_verifier(verifier);
            Some(Arc::new(builder.with_no_client_auth()))
        })
        .clone()
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::net::TcpListener;

    /// Serves one connection with `response` (nothing when empty) and returns the request.
    async fn serve_once(response: &'static str) -> (SocketAddr, tokio::task::JoinHandle<String>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let server = tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut request = Vec::new();
            while !request.ends_with(b"\r\n\r\n") {
                request.push(stream.read_u8().await.unwrap());
            }
            stream.write_all(response.as_bytes()).await.unwrap();
            String::from_utf8(request).unwrap()
        });
        (address, server)
    }

    #[tokio::test]
    async fn http_probe_uses_the_first_status() {
        let cases = [
            ("HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n", false, ProbeOutcome::Success),
            ("HTTP/1.0 204 No Content\r\n\r\n", false, ProbeOutcome::Success),
            ("HTTP/1.1 302 Found\r\nLocation: http://nowhere.invalid/\r\n\r\n", false, {
                ProbeOutcome::Success
            }),
            ("HTTP/1.1 404 Not Found\r\n\r\n", false, ProbeOutcome::Failure),
            ("HTTP/1.1 500 Oops\r\n\r\n", true, ProbeOutcome::Failure),
            ("HTTP/1.1 102 Processing\r\n\r\n", false, ProbeOutcome::Failure),
            ("HTTP/1.1 102 Processing\r\n\r\n", true, ProbeOutcome::Ignored),
            ("SSH-2.0-OpenSSH_9.2\r\n", false, ProbeOutcome::Failure),
            ("HTTP/1.1 20", false, ProbeOutcome::Failure),
            ("", false, ProbeOutcome::Failure),
        ];
        for (response, ignore_1xx, expected) in cases {
            let (address, server) = serve_once(response).await;
            let target = HttpTarget { address, tls: false, path: "/up".into() };
            assert_eq!(http(&target, ignore_1xx).await.probed, expected, "{response:?}");
            let request = server.await.unwrap();
            assert!(request.starts_with("GET /up HTTP/1.1\r\n"), "{request}");
            assert!(request.contains(&format!("Host: {address}\r\n")), "{request}");
        }
    }

    #[tokio::test]
    async fn a_closed_port_is_a_failure() {
        // The port is bound, so no other test can take it, but nothing listens yet.
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let address = socket.local_addr().unwrap();
        assert_eq!(tcp(address).await.probed, ProbeOutcome::Failure);
        for tls in [false, true] {
            let target = HttpTarget { address, tls, path: "/".into() };
            assert_eq!(http(&target, false).await.probed, ProbeOutcome::Failure);
        }
        let _listener = socket.listen(1).unwrap();
        assert_eq!(tcp(address).await.probed, ProbeOutcome::Success);
    }

    #[tokio::test]
    async fn https_to_a_plain_server_is_a_failure() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let server = tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            stream.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await.unwrap();
        });
        let target = HttpTarget { address, tls: true, path: "/".into() };
        assert_eq!(http(&target, false).await.probed, ProbeOutcome::Failure);
        server.await.unwrap();
    }
}
