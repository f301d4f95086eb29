//! Limits the streams of the Docker API. A dashboard opens one for each container, and must neither exhaust the
//! leader's memory nor take the QUIC streams that `bramble logs` and `exec` need.

use crate::call::RequestContext;
use crate::error::ApiError;
use crate::transport::reply::{self, Reply};
use axum::body::Body;
use bramble_core::model::AgentId;
use bytes::Bytes;
use futures_util::{Stream, StreamExt};
use http::StatusCode;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Of all kinds. A node has 256 streams to the leader for all its API requests.
const STREAMS_MAX: usize = 192;
/// Each can hold two receive windows of 256 KiB while its reader is stalled.
const LOG_STREAMS_MAX: usize = 64;
/// Each takes up to two of the 64 streams to an agent.
const LOG_STREAMS_PER_NODE_MAX: usize = 20;

pub(crate) struct Streams {
    all: Arc<Semaphore>,
    logs: Arc<Semaphore>,
    nodes: Mutex<BTreeMap<AgentId, Weak<Semaphore>>>,
}

impl Default for Streams {
    fn default() -> Self {
        Self {
            all: Semaphore::new(STREAMS_MAX).into(),
            logs: Semaphore::new(LOG_STREAMS_MAX).into(),
            nodes: Mutex::default(),
        }
    }
}

fn acquire(
    permits: &Arc<Semaphore>,
    limit: usize,
    what: &str,
) -> Result<OwnedSemaphorePermit, ApiError> {
    permits.clone().try_acquire_owned().map_err(|_| {
        ApiError::Docker(
            StatusCode::SERVICE_UNAVAILABLE,
            format!("{limit} {what} are already open. Close one and try again"),
        )
    })
}

impl Streams {
    /// Returns the permits for the log streams of one node.
    fn node(&self, agent: &AgentId) -> Arc<Semaphore> {
        let mut nodes = self.nodes.lock();
        nodes.get(agent).and_then(Weak::upgrade).unwrap_or_else(|| {
            let node = Arc::new(Semaphore::new(LOG_STREAMS_PER_NODE_MAX));
            nodes.retain(|_, node| node.strong_count() > 0);
            nodes.insert(agent.clone(), Arc::downgrade(&node));
            node
        })
    }

    /// Returns a guard that a log stream holds while it is open.
    pub(super) fn admit_log(&self, agent: &AgentId) -> Result<impl Send + use<>, ApiError> {
        let node = self.node(agent);
        let of_node =
            acquire(&node, LOG_STREAMS_PER_NODE_MAX, "log streams of this container's node")?;
        Ok((acquire(&self.logs, LOG_STREAMS_MAX, "log streams")?, of_node))
    }
}

/// Responds with a stream, which is read only as fast as the client receives it.
pub(super) fn respond(
    call: &RequestContext,
    content_type: &'static str,
    chunks: impl Stream<Item = std::io::Result<Vec<u8>>> + Send + 'static,
) -> Result<Reply, ApiError> {
    let permit =
        acquire(&call.shared.docker_streams.all, STREAMS_MAX, "streams of the Docker API")?;
    let chunks =
        chunks.take_until(call.shared.shutdown.clone().cancelled_owned()).map(move |chunk| {
            let _held = &permit;
            chunk.map(Bytes::from)
        });
    Ok(reply::typed(StatusCode::OK, content_type, Body::from_stream(chunks)))
}
