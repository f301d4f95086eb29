//! Probes whether another node's API is responsive.

use super::head::{self, Claim, ForwardTarget};
use crate::access::{Channel, Peer};
use axum::body::Body;
use bramble_master::masters::BoxPipe;
use http::{HeaderMap, Request, Uri};
use hyper_util::rt::TokioIo;

/// Sends `GET /ping` over `pipe` and returns whether it succeeded. Has no timeout.
pub async fn is_responsive(pipe: BoxPipe) -> bool {
    let handshake = hyper::client::conn::http1::handshake(TokioIo::new(pipe)).await;
    let Ok((mut sender, connection)) = handshake else { return false };
    let mut request = Request::new(Body::empty());
    *request.uri_mut() = Uri::from_static("/ping");
    *request.headers_mut() = head::request(
        &HeaderMap::new(),
        (Peer::Unix, &Claim::Trusted, Channel::Local),
        ForwardTarget::Leader,
        "probe",
        false,
    );
    tokio::select! {
        response = sender.send_request(request) => response.is_ok_and(|a| a.status().is_success()),
        _ = connection => false,
    }
}
