//! Responds to requests with 503 while a node is waiting to join a cluster.

use super::transport::listen::Listeners;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// Timeout for one client's request and response.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of request bytes to read. The response does not depend on them.
const REQUEST_BYTES_MAX: usize = 8192;

/// Responds to every request with 503 and the message `why` until `work` completes.
pub async fn while_waiting<T>(
    listeners: &Listeners,
    why: &str,
    work: impl Future<Output = T>,
) -> T {
    tokio::select! {
        done = work => done,
        never = refuse(listeners, why) => match never {},
    }
}

async fn refuse(listeners: &Listeners, why: &str) -> std::convert::Infallible {
    let response = unavailable_response(why);
    loop {
        // Accept errors are ignored; the client will retry.
        tokio::select! {
            Ok((stream, _)) = listeners.tcp.accept() => respond(stream, response.clone()),
            Ok((stream, _)) = listeners.unix.accept() => respond(stream, response.clone()),
            else => tokio::time::sleep(Duration::from_millis(100)).await,
        }
    }
}

fn unavailable_response(why: &str) -> Vec<u8> {
    let body = serde_json::json!({ "message": why }).to_string();
    let length = body.len();
    format!(
        "HTTP/1.1 503 Service Unavailable\r\nContent-Type: application/json\r\nRetry-After: 1\r\n\
         Content-Length: {length}\r\nConnection: close\r\n\r\n{body}"
    )
    .into_bytes()
}

fn respond(mut stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static, response: Vec<u8>) {
    tokio::spawn(tokio::time::timeout(CLIENT_TIMEOUT, async move {
        let mut request = vec![0; REQUEST_BYTES_MAX];
        // Closing with unread data would reset the connection, and the response could be lost.
        let _ = stream.read(&mut request).await;
        let _ = stream.write_all(&response).await;
        let _ = stream.shutdown().await;
    }));
}
