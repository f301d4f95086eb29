//! Serves requests from other nodes on the connections that they open.
//!
//! Each stream carries one request. Concurrency limits keep requests from exhausting the node's
//! disk or memory. The link has already authenticated the peer as a member of this cluster.

mod blobs;

use crate::images::Images;
use crate::streams::{REQUEST_BYTES_MAX, StreamError, Streams};
use bramble_core::model::NodeId;
use bramble_net::{
    Directory, FrameError, Link, Peer, RecvStream, SendStream, quic_stream, read_frame_within,
    write_frame,
};
use bramble_protocol::peer::{PEER_REQUEST_BYTES_MAX, PeerReply, PeerRequest};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use thiserror::Error;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::timeout;

/// Maximum number of active or queued requests across all links.
const REQUESTS_MAX: usize = 256;
/// Maximum concurrent blob transfers. More would only compete for the same disk and network.
const BLOBS_MAX: usize = 8;
/// Maximum time a blob request waits for a transfer slot.
const BLOB_QUEUE_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum wait for a request on a new stream.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// QUIC error code for a stream that is reset without a complete response.
const REFUSED: u32 = 1;

#[derive(Debug, Error)]
enum PeerError {
    #[error("failed to exchange a frame")]
    Frame(#[from] FrameError),
    #[error("timed out waiting for the request")]
    Timeout,
    #[error("failed to read the blob")]
    Read(#[source] std::io::Error),
    #[error("failed to send the blob")]
    Send(#[source] std::io::Error),
    #[error("the peer stopped reading")]
    Stalled,
    #[error("local request failed")]
    Local(#[from] StreamError),
}

/// Serves requests from other nodes.
pub struct PeerServer {
    images: Arc<Images>,
    /// This node's name, for messages.
    name: String,
    /// Set if this node may send user requests to itself. These normally come from a master.
    local_streams: Option<(NodeId, Arc<Streams>)>,
    /// Receives the announcements of new leaders.
    directory: OnceLock<Arc<Directory>>,
    requests: Arc<Semaphore>,
    blobs: Semaphore,
}

impl PeerServer {
    pub fn new(images: Arc<Images>, name: String) -> Self {
        let requests = Arc::new(Semaphore::new(REQUESTS_MAX));
        let (directory, blobs) = (OnceLock::new(), Semaphore::new(BLOBS_MAX));
        Self { images, name, local_streams: None, directory, requests, blobs }
    }

    /// Records the leaders that announce themselves in `directory`. Only the first call has an effect.
    pub fn record_leaders_in(&self, directory: Arc<Directory>) {
        let _ = self.directory.set(directory);
    }

    /// Serves requests from `node`, which is this node itself, in the same way as requests from the
    /// leader.
    pub fn with_local_requests(self, node: NodeId, streams: Arc<Streams>) -> Self {
        Self { local_streams: Some((node, streams)), ..self }
    }

    /// Serves requests on one link until it closes.
    pub async fn serve(self: &Arc<Self>, link: Link) {
        let peer = link.peer.as_ref();
        let mut serving = JoinSet::new();
        loop {
            tokio::select! {
                accepted = link.connection.accept_bi() => {
                    let Ok((mut send, receive)) = accepted.map(quic_stream) else { return };
                    let Ok(permit) = Arc::clone(&self.requests).try_acquire_owned() else {
                        send.reset(REFUSED);
                        continue;
                    };
                    let (peers, peer) = (Arc::clone(self), peer.cloned());
                    serving.spawn(async move {
                        if let Err(error) = peers.handle_request(&mut send, receive, peer).await {
                            let error: &dyn std::error::Error = &error;
                            tracing::debug!(error, "peer request failed");
                            // Reset the stream so that the peer does not mistake a partial response
                            // for a complete one.
                            send.reset(REFUSED);
                        } else {
                            send.finish();
                        }
                        drop(permit);
                    });
                }
                Some(_) = serving.join_next() => {}
            }
        }
    }

    async fn handle_request(
        &self,
        send: &mut SendStream,
        mut receive: RecvStream,
        peer: Option<Peer>,
    ) -> Result<(), PeerError> {
        let is_master = peer.as_ref().is_some_and(Peer::is_master);
        let peer = peer.map(|peer| peer.node_id);
        let local = self.local_streams.as_ref().filter(|(node, _)| Some(node) == peer.as_ref());
        let local_streams = local.map(|(_, streams)| streams);
        // Requests from this node to itself have the same size limit as requests from the leader.
        let bytes_max =
            if local_streams.is_some() { REQUEST_BYTES_MAX } else { PEER_REQUEST_BYTES_MAX };
        let request = read_frame_within(&mut receive, bytes_max);
        let request =
            match timeout(REQUEST_TIMEOUT, request).await.map_err(|_| PeerError::Timeout)? {
                Ok(Some(request)) => request,
                Ok(None) => return Err(PeerError::Timeout),
                // The request type is from a newer version.
                Err(FrameError::Codec(_)) => {
                    return Ok(write_frame(send, &PeerReply::NotUnderstood).await?);
                }
                Err(error) => return Err(error.into()),
            };
        match (request, local_streams) {
            (PeerRequest::Image { reference }, _) => {
                let reply = blobs::describe(&self.images, &self.name, &reference).await;
                Ok(write_frame(send, &reply).await?)
            }
            (PeerRequest::Blob { digest, offset }, _) => {
                let Ok(permit) = timeout(BLOB_QUEUE_TIMEOUT, self.blobs.acquire()).await else {
                    return Ok(write_frame(send, &PeerReply::Busy).await?);
                };
                let sent = blobs::send(&self.images, &digest, offset, send).await;
                drop(permit);
                sent
            }
            (PeerRequest::Node(request), Some(streams)) => {
                Ok(streams.handle_request(request, send, receive).await?)
            }
            (PeerRequest::Volume(request), _) => match self.local_streams.as_ref().zip(peer) {
                Some(((_, streams), peer)) => {
                    let serving =
                        streams.volumes.serve_transfer(request, &peer, send, &mut receive);
                    Ok(serving.await.map_err(StreamError::from)?)
                }
                None => Ok(write_frame(send, &PeerReply::NotUnderstood).await?),
            },
            (PeerRequest::VolumeHash(request), _) => match &self.local_streams {
                Some((_, streams)) => Ok(streams
                    .volumes
                    .serve_hash(request, send)
                    .await
                    .map_err(StreamError::from)?),
                None => Ok(write_frame(send, &PeerReply::NotUnderstood).await?),
            },
            (PeerRequest::NewLeader, _) => {
                if let Some((directory, leader)) = self.directory.get().zip(peer)
                    && is_master
                {
                    tracing::info!(%leader, "new leader announced");
                    directory.set_leader(&leader);
                }
                Ok(())
            }
            // Only this node may send such requests here; masters use the agent's session.
            (PeerRequest::Node(_), None) => Ok(write_frame(send, &PeerReply::NotUnderstood).await?),
        }
    }
}

#[cfg(test)]
mod tests;
