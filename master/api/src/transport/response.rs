//! Ties a handler's result to the response type that its operation declares, so that the two cannot differ.

use super::reply::{self, Reply};
use crate::error::ApiError;
use axum::body::Body;
use bramble_protocol::operations::Operation;
use bramble_protocol::operations::content::{Empty, MediaType};
use http::{HeaderMap, StatusCode};
use serde::Serialize;
use std::marker::PhantomData;

/// A handler's return type, for an operation whose declared response is `T`.
pub(crate) trait Respond<T> {
    /// `status` is the first that the operation declares.
    fn into_reply(self, status: StatusCode) -> Reply;
}

pub(crate) fn respond<O: Operation>(
    result: Result<impl Respond<O::Response>, ApiError>,
) -> Result<Reply, ApiError> {
    let declared = O::ENDPOINT.statuses.first().and_then(|code| StatusCode::from_u16(*code).ok());
    result.map(|response| response.into_reply(declared.unwrap_or_default()))
}

impl<T: Serialize> Respond<T> for T {
    fn into_reply(self, status: StatusCode) -> Reply {
        reply::json(status, &self)
    }
}

impl Respond<Empty> for () {
    fn into_reply(self, status: StatusCode) -> Reply {
        reply::empty(status)
    }
}

/// The operations of other systems' APIs, and the web UI's pages, declare no type.
impl Respond<serde_json::Value> for Reply {
    fn into_reply(self, _: StatusCode) -> Reply {
        self
    }
}

/// A response of type `T` that is a stream, or has its own status or headers.
pub(crate) struct Typed<T>(Reply, PhantomData<fn() -> T>);

impl<T> Respond<T> for Typed<T> {
    fn into_reply(self, _: StatusCode) -> Reply {
        self.0
    }
}

impl<T> Typed<T> {
    pub fn empty(status: StatusCode) -> Self {
        Self(reply::empty(status), PhantomData)
    }

    pub fn headers_mut(&mut self) -> &mut HeaderMap {
        self.0.headers_mut()
    }
}

impl<T: Serialize> Typed<T> {
    pub fn json(status: StatusCode, value: &T) -> Self {
        Self(reply::json(status, value), PhantomData)
    }
}

impl<T: MediaType> Typed<T> {
    pub fn stream(body: impl Into<Body>) -> Self {
        Self(reply::typed(StatusCode::OK, T::NAME, body), PhantomData)
    }
}
