//! A registry on localhost that can send corrupt data and interrupt transfers.

use crate::digest::Digest;
use crate::reference::ImageReference;
use crate::testing::Members;
use futures_util::StreamExt;
use http_body_util::combinators::BoxBody;
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::body::{Bytes, Frame, Incoming};
use hyper::service::service_fn;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::net::TcpListener;

type Body = BoxBody<Bytes, std::io::Error>;

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Access {
    Anonymous,
    Basic,
    /// Requires a token, which is issued to anyone or only to `user:pass`.
    Bearer {
        login: bool,
    },
    /// Its challenge names no scope, but only a token with one is valid.
    Unscoped,
}

/// How a request for a range is answered.
#[derive(Clone, Copy, Default)]
pub(super) enum Ranges {
    #[default]
    Correct,
    Refused(u16),
    /// Status 206 with the whole blob.
    FromStart,
    /// Likewise, but without `Content-Range`.
    Unlabelled,
    /// At most 1,000 bytes.
    Short,
    WrongBytes,
}

/// The registry's content and behavior. Paths are relative to `/v2/`.
pub(super) struct FakeRegistry {
    access: Access,
    content: BTreeMap<String, Vec<u8>>,
    /// Injected failures for each path, one per request.
    failures: Mutex<BTreeMap<String, Vec<Failure>>>,
    pub requests: Mutex<Vec<String>>,
    pub ranges: Mutex<Ranges>,
    pub address: SocketAddr,
}

#[derive(Clone, Copy)]
pub(super) enum Failure {
    Unavailable,
    /// Status 429 with this `Retry-After`.
    Limited(&'static str),
    /// Announces the whole length and sends half.
    Half,
    /// Sends ten bytes of the requested range.
    Cut,
    Forbidden,
    /// Redirects to the same path at this address.
    Redirect(SocketAddr),
    /// Sends everything, although a range was requested.
    IgnoredRange,
    /// Sends half and then nothing more, without closing the connection.
    Stall,
    /// Never responds.
    Silent,
}

/// `user:pass` in base64.
pub(super) const BASIC: &str = "Basic dXNlcjpwYXNz";
const SCOPE: &str = "repository:library/app:pull";
const TOKEN: &str = "Bearer secret-token";

impl FakeRegistry {
    pub async fn start(
        access: Access,
        members: &Members,
        failures: &[(&str, &[Failure])],
    ) -> Arc<FakeRegistry> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let content = members.iter().map(|(path, data)| (path.clone(), data.clone())).collect();
        let failures = failures.iter().map(|(path, f)| (path.to_string(), f.to_vec())).collect();
        let fake = Arc::new(FakeRegistry {
            access,
            content,
            failures: Mutex::new(failures),
            requests: Mutex::default(),
            ranges: Mutex::default(),
            address: listener.local_addr().unwrap(),
        });
        let serving = Arc::clone(&fake);
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let fake = Arc::clone(&serving);
                let service = service_fn(move |request| {
                    let reply = fake.respond(&request);
                    async move {
                        if reply.status() == StatusCode::PROCESSING {
                            std::future::pending::<()>().await;
                        }
                        Ok::<_, Infallible>(reply)
                    }
                });
                tokio::spawn(
                    hyper::server::conn::http1::Builder::new()
                        .serve_connection(TokioIo::new(stream), service),
                );
            }
        });
        fake
    }

    fn respond(&self, request: &Request<Incoming>) -> Response<Body> {
        let path = request.uri().path().to_owned();
        let header = |name: &str| {
            request.headers().get(name).and_then(|v| v.to_str().ok()).unwrap_or_default().to_owned()
        };
        let (authorization, range) = (header("authorization"), header("range"));
        let line = format!("{} {path} {range} {authorization}", request.method());
        self.requests.lock().push(line.trim().to_owned());
        if path == "/token" {
            if self.failure("token").is_some() {
                return reply(StatusCode::SERVICE_UNAVAILABLE, "");
            }
            let query = request.uri().query().unwrap_or_default();
            let has_scope = query.contains("scope=repository%3Alibrary%2Fapp%3Apull");
            assert!(has_scope || query == "service=fake", "{query}");
            if self.access == Access::Unscoped && !has_scope {
                return reply(StatusCode::OK, r#"{"token":"useless"}"#);
            }
            let login = self.access == Access::Bearer { login: true };
            if login && authorization != BASIC {
                return reply(StatusCode::UNAUTHORIZED, "no such user");
            }
            return reply(StatusCode::OK, r#"{"token":"secret-token"}"#);
        }
        let (expected, challenge) = match self.access {
            Access::Anonymous => (None, String::new()),
            Access::Basic => (Some(BASIC), "Basic realm=\"x\"".to_owned()),
            Access::Unscoped => (
                Some(TOKEN),
                format!("Bearer realm=\"http://{}/token\",service=\"fake\"", self.address),
            ),
            Access::Bearer { .. } => {
                let realm = format!("http://{}/token", self.address);
                (
                    Some(TOKEN),
                    format!("Bearer realm=\"{realm}\",service=\"fake\",scope=\"{SCOPE}\""),
                )
            }
        };
        if expected.is_some_and(|expected| expected != authorization) {
            let mut reply = reply(StatusCode::UNAUTHORIZED, "");
            reply.headers_mut().insert("www-authenticate", challenge.parse().unwrap());
            return reply;
        }
        let key = path.strip_prefix("/v2/").unwrap_or_default();
        if key.is_empty() { reply(StatusCode::OK, "{}") } else { self.content(key, &range) }
    }

    fn failure(&self, key: &str) -> Option<Failure> {
        let mut failures = self.failures.lock();
        failures
            .get_mut(key)
            .filter(|remaining| !remaining.is_empty())
            .map(|remaining| remaining.remove(0))
    }

    fn content(&self, key: &str, range: &str) -> Response<Body> {
        let failure = self.failure(key);
        let Some(data) = self.content.get(key) else {
            let error = r#"{"errors":[{"code":"MANIFEST_UNKNOWN","message":"unknown"}]}"#;
            return reply(StatusCode::NOT_FOUND, error);
        };
        match failure {
            Some(Failure::Unavailable) => reply(StatusCode::SERVICE_UNAVAILABLE, "busy"),
            Some(Failure::Limited(after)) => {
                let mut reply = reply(StatusCode::TOO_MANY_REQUESTS, "");
                reply.headers_mut().insert("retry-after", after.parse().unwrap());
                reply
            }
            Some(Failure::IgnoredRange) => reply(StatusCode::OK, data.clone()),
            Some(Failure::Redirect(to)) => {
                let mut reply = reply(StatusCode::TEMPORARY_REDIRECT, "");
                let location = format!("http://{to}/v2/{key}").parse().unwrap();
                reply.headers_mut().insert("location", location);
                reply
            }
            Some(Failure::Silent) => reply(StatusCode::PROCESSING, ""),
            Some(Failure::Forbidden) => reply(StatusCode::FORBIDDEN, ""),
            Some(failure @ (Failure::Half | Failure::Cut)) => {
                let from =
                    range.trim_start_matches("bytes=").trim_end_matches('-').parse().unwrap_or(0);
                let (range, data) = (content_range(from, data.len(), data.len()), &data[from..]);
                let length = if matches!(failure, Failure::Cut) { 10 } else { data.len() / 2 };
                let half = Bytes::from(data[..length].to_vec());
                let rest = async {
                    // Yield once, so that the server flushes the first half before the error.
                    tokio::task::yield_now().await;
                    Err(std::io::ErrorKind::ConnectionReset.into())
                };
                let half = futures_util::stream::iter([Ok(Frame::data(half))]);
                let frames = half.chain(futures_util::stream::once(rest));
                let mut reply = Response::new(BodyExt::boxed(StreamBody::new(frames)));
                reply.headers_mut().insert("content-length", data.len().into());
                if from > 0 {
                    *reply.status_mut() = StatusCode::PARTIAL_CONTENT;
                    reply.headers_mut().insert("content-range", range);
                }
                reply
            }
            Some(Failure::Stall) => {
                let half = Bytes::from(data[..data.len() / 2].to_vec());
                let half = futures_util::stream::iter([Ok(Frame::data(half))]);
                let frames = half.chain(futures_util::stream::pending());
                Response::new(BodyExt::boxed(StreamBody::new(frames)))
            }
            None => match range.strip_prefix("bytes=").and_then(|r| r.strip_suffix('-')) {
                Some(from) => self.range(data, from.parse().unwrap()),
                None => {
                    let mut reply = reply(StatusCode::OK, data.clone());
                    let digest = Digest::of(data).to_string().parse().unwrap();
                    reply.headers_mut().insert("docker-content-digest", digest);
                    reply
                }
            },
        }
    }

    fn range(&self, data: &[u8], from: usize) -> Response<Body> {
        let ranges = *self.ranges.lock();
        let (from, to) = match ranges {
            Ranges::Refused(status) => return reply(StatusCode::from_u16(status).unwrap(), ""),
            Ranges::Unlabelled => return reply(StatusCode::PARTIAL_CONTENT, data.to_vec()),
            Ranges::FromStart => (0, data.len()),
            Ranges::Short => (from, data.len().min(from + 1000)),
            Ranges::Correct | Ranges::WrongBytes => (from, data.len()),
        };
        let mut body = data[from..to].to_vec();
        if matches!(ranges, Ranges::WrongBytes) {
            body.fill(7);
        }
        let mut reply = reply(StatusCode::PARTIAL_CONTENT, body);
        reply.headers_mut().insert("content-range", content_range(from, to, data.len()));
        reply
    }

    pub fn name(&self, version: &str) -> ImageReference {
        format!("{}/library/app{version}", self.address).parse().unwrap()
    }

    pub fn count(&self, part: &str) -> usize {
        self.requests.lock().iter().filter(|line| line.contains(part)).count()
    }
}

fn content_range(from: usize, to: usize, size: usize) -> hyper::header::HeaderValue {
    format!("bytes {from}-{}/{size}", to - 1).parse().unwrap()
}

fn reply(status: StatusCode, body: impl Into<Bytes>) -> Response<Body> {
    let body = Full::new(body.into()).map_err(|never| match never {});
    let mut reply = Response::new(body.boxed());
    *reply.status_mut() = status;
    reply
}
