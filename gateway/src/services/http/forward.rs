//! Proxies a request to a task and returns its response.

use super::body::{self, ResponseBody};
use super::pool::RequestBody;
use super::{ClientInfo, HttpProxy, headers, pages};
use crate::services::balancer::ConnectionGuard;
use crate::services::plan::{ResolvedBackend, Target};
use crate::services::wake::{CONNECT_RETRY_DELAY, LISTEN_TIMEOUT};
use bramble_core::services::HttpRoute;
use http::header::{ACCEPT, CONTENT_TYPE, UPGRADE};
use http::request::Parts;
use http::{HeaderMap, Method, Request, Response, StatusCode, Version};
use http_body_util::{Either, Empty};
use hyper::body::{Body, Incoming};
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// How long a task may take to send the response headers.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum number of attempts per request.
const ATTEMPTS_MAX: usize = 4;

/// Why a task did not respond.
enum Failure {
    /// The task did not receive the request, so another task can handle it.
    Unsent(Option<RequestBody>),
    /// The connection failed, and the task may have received the request.
    Broken,
    TimedOut,
}

impl HttpProxy {
    pub(super) async fn forward(
        &self,
        route: &HttpRoute,
        mut target: Arc<Target>,
        request: Request<Incoming>,
        (host, path): (&str, &str),
        client_info: ClientInfo,
    ) -> Response<ResponseBody> {
        let (mut parts, body) = request.into_parts();
        let accept = parts.headers.get(ACCEPT).cloned();
        let sticky_task = headers::take_cookie(&mut parts.headers).filter(|_| route.sticky);
        let http2 = is_grpc(&parts);
        let upgrade = parts.extensions.remove::<OnUpgrade>();
        if headers::rewrite_request(&mut parts, route, client_info, http2).is_none() {
            let text = "cannot forward the request: invalid URI";
            return pages::page(StatusCode::BAD_REQUEST, accept.as_ref(), text);
        }
        let mut servers = self.connections.ranked(&target, client_info.client.ip());
        if let Some(at) = servers.iter().position(|server| Some(server.task) == sticky_task) {
            servers.swap(0, at);
        }
        let app = target.app.as_ref().map(|app| app.0.clone()).unwrap_or_default();
        let Some(first) = servers.first().copied() else {
            let text = format!("{app} has no running instances");
            return pages::page(StatusCode::SERVICE_UNAVAILABLE, accept.as_ref(), &text);
        };
        let retryable = body.is_end_stream() && is_idempotent(&parts.method);
        let mut content = Some(match body.is_end_stream() {
            true => Either::Right(Empty::new()),
            false => Either::Left(body),
        });
        let mut failure = Failure::Unsent(None);
        let started = Instant::now();
        for attempt in 0.. {
            if attempt >= ATTEMPTS_MAX {
                // A newly started task may not be listening yet.
                let is_waking = target.options.wakes && matches!(failure, Failure::Unsent(_));
                if !is_waking || started.elapsed() > LISTEN_TIMEOUT {
                    break;
                }
                sleep(CONNECT_RETRY_DELAY).await;
                // The app may have just scaled to zero.
                let Some(current_target) = self.wake_target((host, path), client_info).await else {
                    break;
                };
                target = current_target;
                servers = self.connections.ranked(&target, client_info.client.ip());
            }
            let Some(server) = servers.get(attempt % servers.len().max(1)).copied() else { break };
            let Some(request_body) = content.take() else { break };
            // A pooled connection may close while a request is in flight, so retries use a new
            // connection.
            let response = self
                .send_request((&target, server), &parts, request_body, (http2, attempt > 0))
                .await;
            failure = match response {
                Ok(response) => {
                    let id =
                        (route.sticky && sticky_task != Some(server.task)).then_some(server.task);
                    let upgrade = upgrade
                        .filter(|_| is_upgrade(&response))
                        .map(|client| (client, self.connections.count(&target, server.address)));
                    return finish_response(response, route, host, id, upgrade);
                }
                Err(Failure::Unsent(unsent)) => {
                    content = unsent;
                    Failure::Unsent(None)
                }
                Err(failure) => failure,
            };
            if content.is_none() && retryable && !matches!(failure, Failure::TimedOut) {
                content = Some(Either::Right(Empty::new()));
            }
        }
        let (status, message) = match failure {
            Failure::TimedOut => (StatusCode::GATEWAY_TIMEOUT, "did not respond in time"),
            Failure::Unsent(_) => (StatusCode::SERVICE_UNAVAILABLE, "is not accepting connections"),
            Failure::Broken => (StatusCode::BAD_GATEWAY, "closed the connection unexpectedly"),
        };
        let text = format!("{app} {message} (first tried: {})", first.address);
        pages::page(status, accept.as_ref(), &text)
    }

    /// Sends a request to one task.
    async fn send_request(
        &self,
        (target, server): (&Target, ResolvedBackend),
        parts: &Parts,
        content: RequestBody,
        (http2, force_new): (bool, bool),
    ) -> Result<Response<ResponseBody>, Failure> {
        let guard = self.connections.count(target, server.address);
        let request = |content| Request::from_parts(parts.clone(), content);
        if http2 {
            let Ok(mut sender) = self.pool.connect_http2(server.address).await else {
                return Err(Failure::Unsent(Some(content)));
            };
            let response =
                self.await_response(server, sender.try_send_request(request(content))).await?;
            return Ok(
                response.map(|body| task_body(body, body::InFlightRequest { lease: None, guard }))
            );
        }
        let Ok(mut lease) = self.pool.connect(server.address, force_new).await else {
            return Err(Failure::Unsent(Some(content)));
        };
        let response =
            self.await_response(server, lease.sender.try_send_request(request(content))).await?;
        let request = body::InFlightRequest { lease: Some(lease), guard };
        Ok(response.map(|body| task_body(body, request)))
    }

    /// Waits for a task's response until it times out or its node becomes unreachable.
    async fn await_response(
        &self,
        server: ResolvedBackend,
        response: impl Future<Output = SendResult>,
    ) -> Result<Response<Incoming>, Failure> {
        let (ip, mut unreachable) = (server.address.ip(), self.unreachable.clone());
        let node_lost = async {
            unreachable.wait_for(|unreachable| unreachable.all.contains(&ip)).await.is_ok()
        };
        let response = tokio::select! {
            response = timeout(RESPONSE_TIMEOUT, response) => response.map_err(|_| Failure::TimedOut)?,
            true = node_lost => return Err(Failure::Broken),
        };
        response.map_err(|mut error| match error.take_message() {
            Some(request) => Failure::Unsent(Some(request.into_body())),
            None => Failure::Broken,
        })
    }
}

fn task_body(body: Incoming, request: body::InFlightRequest) -> ResponseBody {
    if body.is_end_stream() {
        request.finish();
        return ResponseBody::Task(body, None);
    }
    ResponseBody::Task(body, Some(request))
}

type SendResult =
    Result<Response<Incoming>, hyper::client::conn::TrySendError<Request<RequestBody>>>;

/// Prepares a task's response for the client. After a protocol upgrade, also starts copying data
/// between the two connections.
fn finish_response(
    mut response: Response<ResponseBody>,
    route: &HttpRoute,
    host: &str,
    sticky: Option<u64>,
    client: Option<(OnUpgrade, ConnectionGuard)>,
) -> Response<ResponseBody> {
    let upgrades = is_upgrade(&response);
    if upgrades && let Some((client, guard)) = client {
        let server = hyper::upgrade::on(&mut response);
        tokio::spawn(async move {
            if let (Ok(client), Ok(server)) = tokio::join!(client, server) {
                let (mut client, mut server) = (TokioIo::new(client), TokioIo::new(server));
                // Errors are ignored because each peer detects a disconnect by itself.
                let _ = tokio::io::copy_bidirectional(&mut client, &mut server).await;
                drop(guard);
            }
        });
    }
    headers::rewrite_response(response.headers_mut(), route, host, upgrades, sticky);
    *response.version_mut() = Version::HTTP_11;
    response
}

fn is_upgrade(response: &Response<ResponseBody>) -> bool {
    response.status() == StatusCode::SWITCHING_PROTOCOLS
}

/// Returns whether this is a gRPC request, which needs HTTP/2 all the way to the task.
fn is_grpc(parts: &Parts) -> bool {
    let has_grpc_type = |headers: &HeaderMap| {
        headers
            .get(CONTENT_TYPE)
            .is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc"))
    };
    parts.version == Version::HTTP_2
        && has_grpc_type(&parts.headers)
        && !parts.headers.contains_key(UPGRADE)
}

/// Returns whether the request is safe to send twice.
fn is_idempotent(method: &Method) -> bool {
    [Method::GET, Method::HEAD, Method::OPTIONS, Method::PUT, Method::DELETE, Method::TRACE]
        .contains(method)
}
