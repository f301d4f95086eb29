//! HTTP mechanics: listeners, request parsing and response encoding.

pub(super) mod accept;
pub(super) mod body;
pub(super) mod compress;
pub(super) mod cors;
mod docker;
mod idle;
pub(super) mod listen;
pub(super) mod query;
pub(super) mod reply;
pub(super) mod response;
pub(crate) mod websocket;
