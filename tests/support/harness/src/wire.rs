//! An HTTP client inside a node's network. It avoids one process per request, because tests send
//! many, and reports whether a write's outcome is unknown.

use crate::namespace::within_network;
use crate::{Node, Response};
use nix::sys::socket::setsockopt;
use nix::sys::socket::sockopt::{ReceiveTimeout, SendTimeout};
use nix::sys::time::{TimeVal, TimeValLike};
use std::io::{ErrorKind, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::{Duration, Instant};

/// Maximum size of a response.
const RESPONSE_BYTES_MAX: u64 = 16 * 1024 * 1024;
const HTTP_PORT: u16 = 8080;
/// The port of the key-value endpoint, on a node with `host-kv`.
const KV_PORT: u16 = 4001;

/// The reason why no complete response arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestError {
    /// No connection: the request was not sent.
    Refused,
    /// The request was sent, but no complete response arrived. It may have taken effect, or may
    /// still do so.
    NoResponse,
}

/// Sends a request to a node's loopback address and waits up to `timeout` for the complete
/// response. Paths of etcd's keys API go to the key-value endpoint.
///
/// # Errors
/// No complete response arrived. The error says whether the request may have taken effect.
pub fn request(
    network_pid: u32,
    (method, path): (&str, &str),
    body: Option<&str>,
    timeout: Duration,
) -> Result<Response, RequestError> {
    let port = if is_of_keys(path) { KV_PORT } else { HTTP_PORT };
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    let connected = within_network(network_pid, || TcpStream::connect_timeout(&address, timeout));
    let Ok(Ok(stream)) = connected else { return Err(RequestError::Refused) };
    exchange(stream, &format!("Host: localhost:{port}\r\n"), (method, path), body, timeout)
}

/// Like [`request`], at an API socket.
pub(crate) fn request_at(
    (socket, token): (&Path, Option<&str>),
    request: (&str, &str),
    body: Option<&str>,
    timeout: Duration,
) -> Result<Response, RequestError> {
    let stream = UnixStream::connect(socket).map_err(|_| RequestError::Refused)?;
    let authorization = token.map(|token| format!("Authorization: Bearer {token}\r\n"));
    let headers = format!("Host: localhost:{HTTP_PORT}\r\n{}", authorization.unwrap_or_default());
    exchange(stream, &headers, request, body, timeout)
}

fn is_of_keys(path: &str) -> bool {
    ["/v2/keys/", "/v2/stats/"].iter().any(|prefix| path.starts_with(prefix))
}

fn exchange(
    mut stream: impl Read + Write + AsFd,
    headers: &str,
    (method, path): (&str, &str),
    body: Option<&str>,
    timeout: Duration,
) -> Result<Response, RequestError> {
    let start = Instant::now();
    let (kind, body) = match body {
        Some(body) => ("Content-Type: application/json\r\n", body),
        None => ("", ""),
    };
    let text = format!(
        "{method} {path} HTTP/1.1\r\n{headers}Connection: close\r\n\
        {kind}Content-Length: {}\r\n\r\n{body}",
        body.len()
    );
    let remaining = || {
        let left = timeout.saturating_sub(start.elapsed()).max(Duration::from_millis(1));
        TimeVal::milliseconds(left.as_millis() as i64)
    };
    setsockopt(&stream, SendTimeout, &remaining()).map_err(|_| RequestError::NoResponse)?;
    stream.write_all(text.as_bytes()).map_err(|_| RequestError::NoResponse)?;
    let mut response = Vec::new();
    let mut part = [0; 16 * 1024];
    loop {
        if start.elapsed() > timeout || response.len() as u64 > RESPONSE_BYTES_MAX {
            return Err(RequestError::NoResponse);
        }
        setsockopt(&stream, ReceiveTimeout, &remaining()).map_err(|_| RequestError::NoResponse)?;
        match stream.read(&mut part) {
            Ok(0) => break,
            Ok(count) => response.extend_from_slice(&part[..count]),
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(_) => return Err(RequestError::NoResponse),
        }
    }
    parse_complete(&response).ok_or(RequestError::NoResponse)
}

impl Node {
    /// Like [`request`], to this node.
    ///
    /// # Errors
    /// No complete response arrived.
    pub fn request(
        &self,
        method: &str,
        path: &str,
        body: Option<&str>,
        timeout: Duration,
    ) -> Result<Response, RequestError> {
        if is_of_keys(path) {
            return request(self.network_pid(), (method, path), body, timeout);
        }
        // The run directory may be a mount that only the node's host has.
        let socket = format!("/proc/{}/root{}", self.network_pid(), self.socket().display());
        request_at((Path::new(&socket), self.api_token().as_deref()), (method, path), body, timeout)
    }
}

/// Parses a response that ended with its connection. Returns `None` if it is truncated.
fn parse_complete(bytes: &[u8]) -> Option<Response> {
    let text = String::from_utf8_lossy(bytes);
    if !text.starts_with("HTTP/1.") || !text.contains("\r\n\r\n") {
        return None;
    }
    let mut response = Response::parse(&text);
    if response.header("transfer-encoding") == Some("chunked") {
        response.body = unchunk(&response.body)?;
    } else if let Some(length) = response.header("content-length") {
        let length: usize = length.parse().ok()?;
        (response.body.len() == length).then_some(())?;
    }
    Some(response)
}

fn unchunk(mut rest: &str) -> Option<String> {
    let mut body = String::new();
    loop {
        let (size, after) = rest.split_once("\r\n")?;
        let size = usize::from_str_radix(size.split(';').next()?.trim(), 16).ok()?;
        if size == 0 {
            return Some(body);
        }
        body.push_str(after.get(..size)?);
        rest = after.get(size..)?.strip_prefix("\r\n")?;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_truncated_response_is_none() {
        let head = "HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\n";
        assert_eq!(parse_complete(format!("{head}12345").as_bytes()).expect("whole").body, "12345");
        assert!(parse_complete(format!("{head}1234").as_bytes()).is_none());
        assert!(parse_complete(b"HTTP/1.1 200 OK\r\nContent-Le").is_none());
        assert!(parse_complete(b"").is_none());
        let chunked = "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n";
        let whole_text = format!("{chunked}3\r\nabc\r\n2\r\nde\r\n0\r\n\r\n");
        assert_eq!(parse_complete(whole_text.as_bytes()).expect("whole").body, "abcde");
        assert!(parse_complete(format!("{chunked}3\r\nabc\r\n2\r\n").as_bytes()).is_none());
    }
}
