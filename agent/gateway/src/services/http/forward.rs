//! Proxies a request to a task and returns its response.
//!
//! Rare steps are boxed, because every request pays for copying the whole future.

use super::backend::Server;
use super::body::{InFlightRequest, ResponseBody};
use super::forward_auth::Identity;
use super::forwarded::Origin;
use super::sticky::Session;
use super::upload::{BodyConsumed, RequestBody, Upload, UploadState};
use super::{HttpProxy, headers, pages};
use crate::services::balancer::ConnectionGuard;
use crate::services::plan::{ResolvedBackend, Target};
use crate::services::reachability::UnreachableNodes;
use crate::services::wake::{CONNECT_RETRY_DELAY, LISTEN_TIMEOUT};
use bramble_core::services::HttpRoute;
use http::header::{ACCEPT, CONTENT_TYPE, EXPECT, UPGRADE};
use http::request::Parts;
use http::{Method, Request, Response, StatusCode, Version};
use hyper::body::{Body, Incoming};
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until, timeout};

/// How long a request may make no progress before its response starts, unless its route sets
/// another limit.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum number of attempts per request while tasks refuse the connection.
const ATTEMPTS_MAX: usize = 4;
/// Maximum number of times that tasks receive one request. The request may be what crashes them.
const DELIVERIES_MAX: usize = 2;
/// How long a request that no other task can take waits for a node that does not respond.
pub(super) const NODE_SILENCE_MAX: Duration = Duration::from_secs(10);

/// Why a task did not respond.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Failure {
    /// The task did not receive the request, so another task can handle it.
    Refused,
    /// Like `Refused`, but the task's node did not respond at all.
    Silent,
    /// Like `Refused`, but the server has accepted the TCP connection.
    Handshake,
    /// The connection failed, and the task may have received the request.
    Broken,
    TimedOut,
}

/// A failure, with the request's body if none of it was sent.
type Failed = (Failure, Option<RequestBody>);

type SendResult =
    Result<Response<Incoming>, hyper::client::conn::TrySendError<Request<RequestBody>>>;

/// One attempt to send a request.
struct Attempt<'a> {
    target: &'a Target,
    server: ResolvedBackend,
    /// The tasks that could take over if this one fails.
    fallbacks: &'a [ResolvedBackend],
    parts: &'a Parts,
    upload: Option<&'a Arc<Upload>>,
    timeout: Duration,
    /// A pooled connection may close while a request is in flight, so retries use a new one.
    force_new: bool,
}

impl HttpProxy {
    pub(super) async fn forward(
        &self,
        route: &HttpRoute,
        mut target: Arc<Target>,
        request: Request<Incoming>,
        (host, path): (&str, &str),
        origin: &Origin,
    ) -> Response<ResponseBody> {
        let (mut parts, body) = request.into_parts();
        let accept = parts.headers.get(ACCEPT).cloned();
        let session = Session::take(&mut parts.headers, route, target.app.as_ref());
        let http2 = is_grpc(&parts);
        let upgrade = parts.extensions.remove::<OnUpgrade>();
        if headers::rewrite_request(&mut parts, &body, route, origin, http2).is_none() {
            let text = "cannot forward the request: invalid URI";
            return pages::page(StatusCode::BAD_REQUEST, accept.as_ref(), text);
        }
        if let Some(Identity(identity)) = parts.extensions.remove() {
            parts.headers.extend(identity);
        }
        let app =
            |target: &Target| target.app.as_ref().map(|app| app.to_string()).unwrap_or_default();
        if route.external_host().is_some() && headers::is_loop(&mut parts.headers) {
            let text = format!("the backend URL of {} leads back to its route", app(&target));
            return pages::page(StatusCode::LOOP_DETECTED, accept.as_ref(), &text);
        }
        let mut servers = self.servers(&target, origin).await;
        if let Some(task) = session.as_ref().and_then(Session::task)
            && let Some(at) = servers.iter().position(|server| server.task == task)
        {
            servers.swap(0, at);
        }
        let Some(first) = servers.first().copied() else {
            let text = if target.servers.is_empty() {
                format!("{} has no running instances", app(&target))
            } else {
                format!("the backend URL of {} does not resolve", app(&target))
            };
            return pages::page(StatusCode::SERVICE_UNAVAILABLE, accept.as_ref(), &text);
        };
        let mut body = RequestBody::new(body, parts.headers.contains_key(EXPECT));
        let upload = body.upload();
        let is_repeatable = upload.is_none() && is_idempotent(&parts.method);
        let mut deliveries_left = if is_repeatable { DELIVERIES_MAX } else { 1 };
        let (mut failure, started) = (Failure::Refused, Instant::now());
        for number in 0.. {
            if number >= ATTEMPTS_MAX && target.options.wakes {
                // A newly started task may not be listening yet.
                if started.elapsed() > LISTEN_TIMEOUT {
                    break;
                }
                sleep(CONNECT_RETRY_DELAY).await;
                // The app may have just scaled to zero.
                let waking = Box::pin(self.wake_target((host, path), origin.connection));
                let Some(current) = waking.await else {
                    break;
                };
                target = current;
                servers = self.servers(&target, origin).await;
            } else if number >= ATTEMPTS_MAX
                && (failure != Failure::Silent || started.elapsed() > NODE_SILENCE_MAX)
            {
                break;
            }
            let Some(server) = servers.get(number % servers.len().max(1)).copied() else { break };
            let attempt = Attempt {
                target: &target,
                server,
                fallbacks: if deliveries_left > 1 { &servers } else { &[] },
                parts: &parts,
                upload: upload.as_ref(),
                timeout: route.timeout_ms.map_or(DEFAULT_TIMEOUT, Duration::from_millis),
                force_new: number > 0,
            };
            let unsent;
            (failure, unsent) = match self.send_request(&attempt, body).await {
                Ok(mut response) => {
                    let upgrades = response.status() == StatusCode::SWITCHING_PROTOCOLS;
                    if let Some(client) = upgrade.filter(|_| upgrades) {
                        let guard = self.connections.count(&target, server.address);
                        tokio::spawn(tunnel(client, hyper::upgrade::on(&mut response), guard));
                    }
                    headers::rewrite_response(
                        response.headers_mut(),
                        route,
                        (host, origin),
                        upgrades,
                    );
                    if let Some(session) = &session {
                        session.pin(response.headers_mut(), server.task);
                    }
                    if upload.is_some_and(|upload| upload.state() == UploadState::Complete) {
                        response.extensions_mut().insert(BodyConsumed);
                    }
                    *response.version_mut() = Version::HTTP_11;
                    return response;
                }
                Err(failed) => failed,
            };
            deliveries_left -= usize::from(unsent.is_none());
            if deliveries_left == 0 || failure == Failure::TimedOut {
                break;
            }
            body = unsent.unwrap_or_default();
        }
        let (status, message) = describe(failure, upload.map(|upload| upload.state()));
        let text = format!("{} {message} (first tried: {})", app(&target), first.address);
        pages::page(status, accept.as_ref(), &text)
    }

    /// Returns the servers of a target in order of preference. While the app runs, an external host replaces its tasks.
    async fn servers(&self, target: &Target, origin: &Origin) -> Vec<ResolvedBackend> {
        match target.backend.as_ref().and_then(|backend| backend.external.as_ref()) {
            Some(external) if !target.servers.is_empty() => {
                let ip = Box::pin(self.pool.connector.resolve(&external.host)).await;
                let address = ip.map(|ip| (ip, external.port).into());
                Vec::from_iter(address.map(|address| ResolvedBackend {
                    address,
                    task: 0,
                    weight: 1,
                }))
            }
            _ => self.connections.ranked(target, origin.client),
        }
    }

    /// Sends a request of the gateway's own, which has no body and is safe to repeat.
    pub(super) async fn fetch(
        &self,
        target: &Target,
        parts: &Parts,
        origin: &Origin,
        timeout: Duration,
    ) -> Option<Response<ResponseBody>> {
        let servers = self.servers(target, origin).await;
        for (number, server) in servers.iter().copied().cycle().take(DELIVERIES_MAX).enumerate() {
            let attempt = Attempt {
                target,
                server,
                fallbacks: &servers,
                parts,
                upload: None,
                timeout,
                force_new: number > 0,
            };
            match self.send_request(&attempt, RequestBody::default()).await {
                Ok(mut response) => {
                    *response.version_mut() = Version::HTTP_11;
                    return Some(response);
                }
                Err((Failure::TimedOut, _)) => break,
                Err(_) => {}
            }
        }
        None
    }

    /// Sends a request to one task.
    async fn send_request(
        &self,
        attempt: &Attempt<'_>,
        body: RequestBody,
    ) -> Result<Response<ResponseBody>, Failed> {
        let address = attempt.server.address;
        let guard = self.connections.count(attempt.target, address);
        let server = Server { address, backend: attempt.target.backend.clone() };
        let request = |body| Request::from_parts(attempt.parts.clone(), body);
        let (response, lease) = if attempt.parts.version == Version::HTTP_2 {
            let mut sender = match Box::pin(self.pool.connect_http2(server)).await {
                Ok(sender) => sender,
                Err(error) => return Err((connect_failure(&error), Some(body))),
            };
            (self.await_response(attempt, sender.try_send_request(request(body))).await?, None)
        } else {
            let mut lease = match self.pool.connect(server, attempt.force_new).await {
                Ok(lease) => lease,
                Err(error) => return Err((connect_failure(&error), Some(body))),
            };
            let mut request = request(body);
            RequestBody::release_on_continue(&mut request);
            let response = lease.sender.try_send_request(request);
            (self.await_response(attempt, response).await?, Some(lease))
        };
        let request = InFlightRequest { lease, guard, upload: attempt.upload.cloned() };
        Ok(response.map(|body| task_body(body, request)))
    }

    /// Waits for a task's response until the request stalls or the task's node is lost.
    async fn await_response(
        &self,
        attempt: &Attempt<'_>,
        response: impl Future<Output = SendResult>,
    ) -> Result<Response<Incoming>, Failed> {
        let response = tokio::select! {
            biased;
            response = response => response,
            () = stalled(attempt) => return Err((Failure::TimedOut, None)),
            Some(()) = self.node_lost(attempt) => return Err((Failure::Broken, None)),
        };
        response.map_err(|mut error| match error.take_message() {
            Some(request) => (Failure::Refused, Some(request.into_body())),
            None => (Failure::Broken, None),
        })
    }

    /// Completes when waiting for the task's node is no longer the best option: at once if a
    /// reachable task can take over, and otherwise only if the node stays unreachable.
    async fn node_lost(&self, attempt: &Attempt<'_>) -> Option<()> {
        let is_down = |nodes: &UnreachableNodes, server: &ResolvedBackend| {
            nodes.all.contains(&server.address.ip())
        };
        let mut nodes = self.unreachable.clone();
        loop {
            let can_fail_over = {
                let nodes = nodes.wait_for(|nodes| is_down(nodes, &attempt.server)).await.ok()?;
                attempt.fallbacks.iter().any(|server| !is_down(&nodes, server))
            };
            let is_back =
                async { nodes.wait_for(|nodes| !is_down(nodes, &attempt.server)).await.is_ok() };
            if can_fail_over || timeout(NODE_SILENCE_MAX, is_back).await != Ok(true) {
                return Some(());
            }
        }
    }
}

/// Completes when no byte of the request has moved for its timeout.
async fn stalled(attempt: &Attempt<'_>) {
    let mut last_moved = Instant::now();
    while let Some(deadline) = last_moved.checked_add(attempt.timeout) {
        sleep_until(deadline).await;
        match attempt.upload.map(|upload| upload.last_moved()) {
            Some(moved) if moved > last_moved => last_moved = moved,
            _ => return,
        }
    }
}

fn connect_failure(error: &io::Error) -> Failure {
    match error.kind() {
        io::ErrorKind::TimedOut => Failure::Silent,
        io::ErrorKind::InvalidData => Failure::Handshake,
        _ => Failure::Refused,
    }
}

/// Returns the status for a failure, and a message that follows the app's ID.
fn describe(failure: Failure, upload: Option<UploadState>) -> (StatusCode, &'static str) {
    match (failure, upload) {
        (_, Some(UploadState::Failed)) => {
            (StatusCode::BAD_REQUEST, "received an incomplete or malformed request body")
        }
        (Failure::TimedOut, Some(UploadState::WaitingForClient)) => {
            (StatusCode::REQUEST_TIMEOUT, "did not receive the rest of the request body in time")
        }
        (Failure::TimedOut, _) => (
            StatusCode::GATEWAY_TIMEOUT,
            "did not respond in time; set the label BRAMBLE_HTTP_TIMEOUT to wait longer",
        ),
        (Failure::Refused | Failure::Silent, _) => {
            (StatusCode::SERVICE_UNAVAILABLE, "is not accepting connections")
        }
        (Failure::Handshake, _) => (
            StatusCode::BAD_GATEWAY,
            "failed the TLS handshake; check its scheme, and list another host's self-signed certificate in \
             the label BRAMBLE_BACKEND_FINGERPRINTS",
        ),
        (Failure::Broken, _) => (StatusCode::BAD_GATEWAY, "closed the connection unexpectedly"),
    }
}

fn task_body(body: Incoming, request: InFlightRequest) -> ResponseBody {
    if body.is_end_stream() {
        request.finish();
        return ResponseBody::Task(body, None);
    }
    ResponseBody::Task(body, Some(request))
}

/// Copies data between the two connections after a protocol upgrade.
async fn tunnel(client: OnUpgrade, server: OnUpgrade, _guard: ConnectionGuard) {
    if let (Ok(client), Ok(server)) = tokio::join!(client, server) {
        let (mut client, mut server) = (TokioIo::new(client), TokioIo::new(server));
        // Errors are ignored because each peer detects a disconnect by itself.
        let _ = tokio::io::copy_bidirectional(&mut client, &mut server).await;
    }
}

/// Returns whether this is a gRPC request, which needs HTTP/2 all the way to the task. gRPC-Web
/// (`application/grpc-web`) is ordinary HTTP.
fn is_grpc(parts: &Parts) -> bool {
    let suffix = || parts.headers.get(CONTENT_TYPE)?.as_bytes().strip_prefix(b"application/grpc");
    parts.version == Version::HTTP_2
        && matches!(suffix(), Some([] | [b'+' | b';' | b' ', ..]))
        && !parts.headers.contains_key(UPGRADE)
}

/// Returns whether the request is safe to send twice.
fn is_idempotent(method: &Method) -> bool {
    [Method::GET, Method::HEAD, Method::OPTIONS, Method::PUT, Method::DELETE, Method::TRACE]
        .contains(method)
}
