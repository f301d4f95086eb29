//! Forwards one request to another node over a separate connection and returns the response.
//!
//! It uses HTTP/1 over the link between the nodes: bodies stream both ways, upgrades are passed
//! through, and each side notices when the other closes.

use super::content::ReplayableContent;
use super::head::{self, Claim, ForwardTarget, NOT_LEADER_HEADER};
use super::splice::splice;
use super::{Attempt, Forwarded};
use crate::call::RequestContext;
use crate::error::ApiError;
use crate::limits::{CONNECT_TIMEOUT, LOST_LEADER_GRACE};
use crate::login::Principal;
use crate::transport::reply::Reply;
use axum::body::{Body, HttpBody};
use bramble_core::model::NodeId;
use bramble_master::masters::BoxPipe;
use bytes::Bytes;
use http::{Request, Response, StatusCode};
use hyper::body::{Frame, Incoming, SizeHint};
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;
use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, sleep_until};
use tokio_util::task::AbortOnDropHandle;

/// Forwards a request to `node`.
pub(super) async fn forward(
    call: &RequestContext,
    content: &mut ReplayableContent,
    node: &NodeId,
    forward_target: ForwardTarget,
) -> Attempt {
    let masters = &call.api().masters;
    let pipe = match tokio::time::timeout(CONNECT_TIMEOUT, masters.open(node)).await {
        Ok(Ok(pipe)) => pipe,
        Ok(Err(error)) => {
            let error: &dyn std::error::Error = &error;
            tracing::debug!(%node, error, "failed to connect to master");
            return Attempt::NotExecuted;
        }
        Err(_) => return Attempt::NotExecuted,
    };
    let permit = if content.upgrade.is_some() {
        // An upgraded connection outlives its request, so it counts as a stream.
        match call.shared.streams.clone().try_acquire_owned() {
            Ok(permit) => Some(permit),
            Err(_) => return Attempt::Completed(Err(ApiError::TooManyStreams)),
        }
    } else {
        None
    };
    let Ok((mut sender, connection)) = connect(pipe).await else { return Attempt::NotExecuted };
    let response = sender.send_request(request(call, content, forward_target));
    // While the sender exists, hyper 1.12 may lose a request whose connection closes at that
    // moment, and the response never arrives.
    drop(sender);
    let response = tokio::select! {
        response = response => response,
        // Detecting a dead link takes seconds, and a new leader is usually elected sooner.
        () = leader_lost(call, node), if call.contacted_agent.as_ref() != Some(&node.agent()) => return Attempt::Indeterminate,
    };
    match response {
        Ok(response) if is_not_leader(&response) => Attempt::NotExecuted,
        Ok(response) => {
            Attempt::Completed(Ok(relay_response(call, content, response, connection, permit)))
        }
        Err(error) => {
            tracing::debug!(%node, %error, "forwarded request failed");
            // A cancelled request never left this node.
            if error.is_canceled() { Attempt::NotExecuted } else { Attempt::Indeterminate }
        }
    }
}

type Connection = AbortOnDropHandle<()>;

async fn connect(pipe: BoxPipe) -> hyper::Result<(SendRequest<Body>, Connection)> {
    let (sender, connection) = http1::handshake(TokioIo::new(pipe)).await?;
    let running = tokio::spawn(async move {
        if let Err(error) = connection.with_upgrades().await {
            tracing::debug!(%error, "connection between nodes closed with an error");
        }
    });
    Ok((sender, AbortOnDropHandle::new(running)))
}

fn request(
    call: &RequestContext,
    content: &mut ReplayableContent,
    forward_target: ForwardTarget,
) -> Request<Body> {
    let is_upgrade = content.upgrade.is_some();
    let local_address = call.shared.address();
    let claim = match &call.principal {
        Principal::Trusted => Claim::Trusted,
        // The master decides whether an agent's loopback clients still have rights.
        Principal::Unverified if call.peer.is_local() => Claim::Trusted,
        Principal::Unverified => Claim::Unverified,
        Principal::Loopback => Claim::Loopback,
        Principal::Agent(id) => Claim::Agent(id.clone()),
        Principal::User(login) => Claim::User(login.name.clone()),
        Principal::Guest(task) => Claim::Guest(task.clone()),
    };
    let mut request = Request::new(content.body());
    *request.method_mut() = call.method.clone();
    *request.uri_mut() = call.uri.clone();
    *request.headers_mut() = head::request(
        &call.headers,
        (call.peer, &claim, call.channel),
        forward_target,
        &local_address,
        is_upgrade,
    );
    request
}

/// Completes once another master is the leader and `node` has had time to respond to in-flight
/// requests.
async fn leader_lost(call: &RequestContext, node: &NodeId) {
    let masters = &call.api().masters;
    let (mut route, sent_at, packets) =
        (masters.leader_route(), Instant::now(), masters.packets(node));
    loop {
        if route.wait_for(|route| !route.routes_to(node)).await.is_err() {
            // This node is shutting down, which also closes the connection.
            std::future::pending::<()>().await;
        }
        // If the host has not even acknowledged the request within the grace period, it will not
        // respond, so no extra time is granted.
        let noticed_at = Instant::now();
        sleep_until(sent_at + LOST_LEADER_GRACE).await;
        if packets.is_none() || masters.packets(node) != packets {
            sleep_until(noticed_at + LOST_LEADER_GRACE).await;
        }
        if !route.borrow().routes_to(node) {
            return;
        }
    }
}

fn is_not_leader(response: &Response<Incoming>) -> bool {
    response.status() == StatusCode::SERVICE_UNAVAILABLE
        && response.headers().contains_key(NOT_LEADER_HEADER)
}

/// Converts another node's response into the response to the client.
fn relay_response(
    call: &RequestContext,
    content: &mut ReplayableContent,
    response: Response<Incoming>,
    connection: Connection,
    permit: Option<OwnedSemaphorePermit>,
) -> Reply {
    let local_address = call.shared.address();
    let status = response.status();
    let is_upgrade = status == StatusCode::SWITCHING_PROTOCOLS;
    let headers = head::response(status, response.headers(), &local_address);
    let body = match content.upgrade.take().filter(|_| is_upgrade) {
        Some(client) => {
            let access = call.access.clone();
            tokio::spawn(async move {
                let (_permit, access) = (permit, access);
                let leader = hyper::upgrade::on(response).await;
                let _connection = connection;
                let (Ok(leader), Ok(client)) = (leader, client.await) else { return };
                let (client, leader) = (TokioIo::new(client), TokioIo::new(leader));
                let result = tokio::select! {
                    result = splice(client, leader) => result,
                    () = access.revoked.cancelled() => Ok(()),
                };
                tracing::debug!(?result, "upgraded connection between nodes closed");
            });
            Body::empty()
        }
        None => {
            let (body, stop) = (response.into_body(), call.shared.shutdown.clone());
            let stopped = Box::pin(async move { stop.cancelled().await });
            Body::new(ForwardedBody { body, stopped, _connection: connection })
        }
    };
    let mut reply = Response::new(body);
    (*reply.status_mut(), *reply.headers_mut()) = (status, headers);
    reply.extensions_mut().insert(Forwarded);
    reply
}

/// The body of a forwarded response. Dropping it early aborts the connection to the other node.
struct ForwardedBody {
    body: Incoming,
    stopped: Pin<Box<dyn Future<Output = ()> + Send>>,
    _connection: Connection,
}

impl HttpBody for ForwardedBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        match Pin::new(&mut self.body).poll_frame(cx) {
            Poll::Ready(frame) => Poll::Ready(frame.map(|frame| frame.map_err(axum::Error::new))),
            // An endless stream must not delay the shutdown of this node. The error tells the client that
            // the body is incomplete.
            Poll::Pending => {
                let aborted = |()| Some(Err(axum::Error::new("this node is shutting down")));
                self.stopped.as_mut().poll(cx).map(aborted)
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
