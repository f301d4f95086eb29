//! Requests with a JSON response. Over a network, they reuse connections and accept gzip.

use super::connection::Connection;
use super::{
    Body, Client, ClientError, TOKEN_VARIABLE, Target, full_body, login_of_agent, variable,
};

use bramble_protocol::REJECTED_HEADER;
use bramble_protocol::operations::Route;
use flate2::read::GzDecoder;
use http::header::CONTENT_ENCODING;
use http::{HeaderMap, Method, Response, StatusCode};
use http_body_util::BodyExt;
use serde_json::Value;
use std::collections::BTreeSet;
use std::io::Read;
use std::time::Duration;

/// How long a read on a reused connection waits before the client checks that the node is still up.
const PROBE_AFTER: Duration = Duration::from_secs(1);

/// The address of the node that has sent a response, if its cluster has rejected it.
#[derive(Clone)]
struct RejectedAt(String);

impl Client {
    /// Sends a request, and returns the headers and the JSON of a successful response.
    pub(super) async fn exchange(
        &self,
        route: Route,
        content_type: &str,
        body: Body,
    ) -> Result<(HeaderMap, Value), ClientError> {
        // The TLS state is large, and every caller's future would hold copies of it.
        let (head, bytes) =
            Box::pin(self.fetch_from_member(&route, content_type, body)).await?.into_parts();
        let value = serde_json::from_slice(&bytes).unwrap_or(Value::Null);
        let uses_token = match &self.authorization {
            Some(sent) => sent.starts_with("Bearer "),
            None => matches!(self.target, Target::Https(_) | Target::Node { .. }),
        };
        if head.status.is_success() {
            if uses_token {
                self.session.observe(&route, &value, self.authorization.as_deref()).await;
            }
            Ok((head.headers, value))
        } else if head.status == StatusCode::UNAUTHORIZED && uses_token {
            Err(self.token_error())
        } else {
            Err(ClientError::refused(head.status, value, &bytes))
        }
    }

    fn token_error(&self) -> ClientError {
        if let Target::Socket(path) = &self.target
            && let Some(login) = login_of_agent(path)
        {
            return ClientError::SessionExpired { target: format!("https://{}", login.address) };
        }
        let target = self.target.name();
        match variable(TOKEN_VARIABLE) {
            Some(_) => ClientError::TokenRefused { target, variable: TOKEN_VARIABLE },
            None => ClientError::SessionExpired { target },
        }
    }

    /// Turns to other nodes if the cluster has rejected the one that responds. Such a node changes nothing.
    async fn fetch_from_member(
        &self,
        route: &Route,
        content_type: &str,
        body: Body,
    ) -> Result<Response<Vec<u8>>, ClientError> {
        if !matches!(self.target, Target::Https(_))
            || hyper::body::Body::size_hint(&body).exact().is_none()
        {
            return self.fetch(route, content_type, body).await;
        }
        let content =
            body.collect().await.map(http_body_util::Collected::to_bytes).unwrap_or_default();
        let mut response = self.fetch(route, content_type, full_body(&content)).await?;
        let mut tried = BTreeSet::new();
        while let Some(RejectedAt(address)) = response.extensions().get()
            && tried.insert(address.clone())
        {
            self.session.avoid(address);
            match self.fetch(route, content_type, full_body(&content)).await {
                Err(ClientError::Unreachable { .. } | ClientError::ClusterUnreachable { .. }) => {
                    break;
                }
                other => response = other?,
            }
        }
        Ok(response)
    }

    /// Chooses the connection. A read is repeated on a new one if the reused one has failed.
    async fn fetch(
        &self,
        route: &Route,
        content_type: &str,
        body: Body,
    ) -> Result<Response<Vec<u8>>, ClientError> {
        let connection = match self.session.idle.take().await {
            None => self.connect().await?,
            Some(idle) if route.method() != Method::GET => idle,
            Some(idle) => {
                let host = idle.host.clone();
                tokio::select! {
                    result = self.fetch_on(idle, route, content_type, full_body(&[])) => match result {
                        Err(ClientError::Http(_)) => self.connect().await?,
                        result => return result,
                    },
                    substitute = self.substitute_for(&host) => substitute?,
                }
            }
        };
        self.fetch_on(connection, route, content_type, body).await
    }

    /// Returns only if `host` is down, because a node without power does not close its connections.
    async fn substitute_for(&self, host: &str) -> Result<Connection, ClientError> {
        tokio::time::sleep(PROBE_AFTER).await;
        let connection = self.connect().await?;
        if connection.host != host {
            return Ok(connection);
        }
        drop(connection);
        std::future::pending().await
    }

    async fn fetch_on(
        &self,
        connection: Connection,
        route: &Route,
        content_type: &str,
        body: Body,
    ) -> Result<Response<Vec<u8>>, ClientError> {
        let mut headers = vec![("Content-Type", content_type), ("Accept", "application/json")];
        if !self.is_local() {
            headers.push(("Accept-Encoding", "gzip"));
        }
        let request = self.request(&connection, route, &headers, body)?;
        let host = connection.host.clone();
        let (response, connection) = connection.send(request).await?;
        let (mut head, body) = response.into_parts();
        let is_rejected = head.headers.contains_key(REJECTED_HEADER);
        if is_rejected {
            head.extensions.insert(RejectedAt(host));
        }
        let received = body.collect().await.map_err(ClientError::Http)?.to_bytes();
        // A change may be refused before its body has been sent.
        let is_idle = !is_rejected && (head.status.is_success() || route.method() == Method::GET);
        if let Some(connection) = connection
            && is_idle
            && !self.is_local()
        {
            self.session.idle.put(connection);
        }
        let mut bytes = Vec::new();
        if head.headers.get(CONTENT_ENCODING).is_some_and(|coding| coding == "gzip") {
            GzDecoder::new(&*received).read_to_end(&mut bytes).map_err(ClientError::Decompress)?;
        } else {
            bytes = received.into();
        }
        Ok(Response::from_parts(head, bytes))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bramble_protocol::operations::{self as op, Operation};
    use flate2::{Compression, read::GzEncoder};
    use std::sync::Arc;
    use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
    use tokio::net::TcpListener;

    type Log = Arc<parking_lot::Mutex<Vec<(usize, String)>>>;

    /// Logs the connection and the method of each request. The request after `answers` on a connection closes it.
    async fn server(answers: usize) -> (Client, Log) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = Client::new(Target::Tcp(listener.local_addr().unwrap().to_string()));
        let log = Log::default();
        let seen = Arc::clone(&log);
        // The paused clock stands still while a blocking task runs, so no connection expires.
        let (running, ended) = std::sync::mpsc::channel::<()>();
        tokio::task::spawn_blocking(move || ended.recv());
        tokio::spawn(async move {
            let _running = running;
            for number in 0.. {
                let mut stream = BufReader::new(listener.accept().await.unwrap().0);
                for answered in 0..=answers {
                    let mut head = String::new();
                    while stream.read_line(&mut head).await.unwrap() > 2 {}
                    assert!(head.contains("accept-encoding: gzip"), "{head}");
                    seen.lock().push((number, head.split(' ').next().unwrap().into()));
                    if answered < answers {
                        let mut body = Vec::new();
                        GzEncoder::new(&b"[7]"[..], Compression::fast())
                            .read_to_end(&mut body)
                            .unwrap();
                        let head = format!(
                            "HTTP/1.1 200 OK\r\nContent-Encoding: gzip\r\nContent-Length: {}\r\n\r\n",
                            body.len()
                        );
                        stream.write_all(&[head.as_bytes(), &body].concat()).await.unwrap();
                    }
                }
            }
        });
        (client, log)
    }

    fn entries(log: &Log) -> String {
        let entries =
            Vec::from_iter(log.lock().iter().map(|(number, method)| format!("{number} {method}")));
        entries.join(", ")
    }

    #[tokio::test(start_paused = true)]
    async fn reads_share_a_connection_and_are_repeated_if_it_closes() {
        let (client, log) = server(2).await;
        for _ in 0..3 {
            assert_eq!(client.get(op::ListApps::new()).await.unwrap()[0], 7);
        }
        assert_eq!(entries(&log), "0 GET, 0 GET, 0 GET, 1 GET");
    }

    #[tokio::test(start_paused = true)]
    async fn a_change_is_never_sent_twice() {
        let (client, log) = server(1).await;
        client.get(op::ListApps::new()).await.unwrap();
        let error = client.get(op::RemoveProject::new("shop").route()).await.unwrap_err();
        assert!(matches!(error, ClientError::Http(_)), "{error}");
        assert_eq!(entries(&log), "0 GET, 0 DELETE");
    }
}
