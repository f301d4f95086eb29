//! Client for fetching an image's metadata and blobs from one peer node.

use bramble_core::model::NodeId;
use bramble_net::{Alpn, FrameError, LinkError, Links, read_frame_within, write_frame};
use bramble_oci::{Blob, BlobSource, Digest, DigestError, LayerPart, Parts};
use bramble_protocol::peer::{
    PEER_REPLY_BYTES_MAX, PeerBlob, PeerImage, PeerLayer, PeerReply, PeerRequest,
};
use quinn::RecvStream;
use std::io;
use std::time::Duration;
use thiserror::Error;
use tokio::time::timeout;

/// Maximum wait for a response. A busy node reports that it is busy after a quarter of this time.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(20);
/// Maximum time to reach a node and get its list of parts.
const QUERY_TIMEOUT: Duration = Duration::from_secs(5);
const MANIFEST_BYTES_MAX: usize = 1 << 20;

#[derive(Debug, Error)]
pub(super) enum PeerQueryError {
    #[error(transparent)]
    Link(#[from] LinkError),
    #[error("failed to exchange a frame")]
    Frame(#[from] FrameError),
    #[error("timed out waiting for a response")]
    Timeout,
    #[error("the peer responded: {0}")]
    Response(String),
    #[error("the peer sent an invalid digest")]
    Digest(#[from] DigestError),
}

/// Another node's copy of an image.
pub(super) struct PeerOffer {
    pub node: NodeId,
    /// The node's name, for messages.
    pub name: String,
    pub parts: Parts,
}

/// Queries a node for an image's parts. Returns `None` if the node does not have the image.
pub(super) async fn query_image(
    links: &Links,
    node: &NodeId,
    reference: &str,
) -> Result<Option<PeerOffer>, PeerQueryError> {
    let request = PeerRequest::Image { reference: reference.to_owned() };
    let query = async { Ok::<_, PeerQueryError>(send_request(links, node, &request).await?.0) };
    match timeout(QUERY_TIMEOUT, query).await.map_err(|_| PeerQueryError::Timeout)?? {
        PeerReply::Image(image) => {
            let name = image.node_name.clone();
            Ok(Some(PeerOffer { node: node.clone(), name, parts: parts(image)? }))
        }
        PeerReply::NotFound | PeerReply::NotUnderstood => Ok(None),
        PeerReply::Busy => Err(PeerQueryError::Response("busy".into())),
        PeerReply::Failed(reason) => Err(PeerQueryError::Response(reason)),
        PeerReply::Blob { .. } => Err(PeerQueryError::Response("unexpected response type".into())),
    }
}

pub(super) async fn query_manifest(
    links: &Links,
    node: &NodeId,
    digest: &Digest,
) -> Option<Vec<u8>> {
    let query = async {
        let mut blob = PeerSource { links, node, name: "" }.open(digest, 0).await.ok()?;
        blob.read_to_end(MANIFEST_BYTES_MAX).await.ok()
    };
    timeout(QUERY_TIMEOUT, query).await.ok()?
}

async fn send_request(
    links: &Links,
    node: &NodeId,
    request: &PeerRequest,
) -> Result<(PeerReply, RecvStream), PeerQueryError> {
    let (mut send, mut receive) = links.open(node, Alpn::Peer).await?;
    write_frame(&mut send, request).await?;
    // If this fails, the missing response produces a more useful error below.
    let _ = send.finish();
    let reply = read_frame_within(&mut receive, PEER_REPLY_BYTES_MAX).await?;
    let reply = reply.ok_or_else(|| LinkError::NoResponse(node.clone()))?;
    Ok((reply, receive))
}

/// A node that holds an image.
pub(super) struct PeerSource<'a> {
    pub links: &'a Links,
    pub node: &'a NodeId,
    pub name: &'a str,
}

impl BlobSource for PeerSource<'_> {
    type Reader = RecvStream;

    fn name(&self) -> &str {
        self.name
    }

    async fn open(&self, blob: &Digest, offset: u64) -> io::Result<RecvStream> {
        let request = PeerRequest::Blob { digest: blob.to_string(), offset };
        let opening = timeout(RESPONSE_TIMEOUT, send_request(self.links, self.node, &request));
        let opened = opening.await.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))?;
        let (reply, receive) = opened.map_err(io::Error::other)?;
        match reply {
            PeerReply::Blob { .. } => Ok(receive),
            PeerReply::Busy => Err(io::ErrorKind::ResourceBusy.into()),
            PeerReply::NotFound => Err(io::ErrorKind::NotFound.into()),
            PeerReply::Failed(reason) => Err(io::Error::other(reason)),
            PeerReply::Image(_) | PeerReply::NotUnderstood => {
                Err(io::ErrorKind::InvalidData.into())
            }
        }
    }
}

fn parts(image: PeerImage) -> Result<Parts, DigestError> {
    let blob = |blob: PeerBlob| Ok(Blob { digest: blob.digest.parse()?, size: blob.size });
    let layer = |layer: PeerLayer| {
        Ok(LayerPart { diff_id: layer.diff_id.parse()?, blob: blob(layer.blob)? })
    };
    Ok(Parts {
        host: image.host,
        config: blob(image.config)?,
        manifest: image.manifest.map(blob).transpose()?,
        index: image.index.map(blob).transpose()?,
        layers: image.layers.into_iter().map(layer).collect::<Result<_, DigestError>>()?,
        created_unix_s: image.created_unix_s,
        pulled: image.pulled,
    })
}

/// Converts an image's parts to the wire format.
pub(super) fn to_peer_image(parts: Parts, node_name: &str) -> PeerImage {
    let blob = |blob: Blob| PeerBlob { digest: blob.digest.to_string(), size: blob.size };
    let layer =
        |layer: LayerPart| PeerLayer { diff_id: layer.diff_id.to_string(), blob: blob(layer.blob) };
    PeerImage {
        node_name: node_name.to_owned(),
        host: parts.host,
        config: blob(parts.config),
        manifest: parts.manifest.map(blob),
        index: parts.index.map(blob),
        layers: parts.layers.into_iter().map(layer).collect(),
        created_unix_s: parts.created_unix_s,
        pulled: parts.pulled,
    }
}
