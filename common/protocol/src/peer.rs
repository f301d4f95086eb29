//! Frames between any two nodes, over dedicated connections (`bramble_net::Alpn::Peer`).
//!
//! The client opens a bidirectional stream per request. It sends one [`PeerRequest`] frame and
//! receives one [`PeerReply`] frame, followed by any request-specific data. Requests are identified
//! by name, and a node responds to unknown requests with [`PeerReply::NotUnderstood`].

use crate::message::StreamRequest;
use serde::{Deserialize, Serialize};

/// Maximum size of a request frame in bytes. The largest payload is an image reference.
pub const PEER_REQUEST_BYTES_MAX: usize = 4 * 1024;
/// Maximum size of a reply frame in bytes. An image with 256 layers needs a quarter of this.
pub const PEER_REPLY_BYTES_MAX: usize = 256 * 1024;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PeerRequest {
    /// Requests the list of an image's blobs. The response is [`PeerReply::Image`].
    Image {
        /// The normalised image reference, with a tag or a digest.
        reference: String,
    },
    /// Requests a blob. [`PeerReply::Blob`] is followed by the raw bytes from `offset` to the end.
    Blob {
        /// `sha256:...`
        digest: String,
        offset: u64,
    },
    /// A request that the leader normally sends over an agent session, for nodes without a session.
    /// The response is the same, starting with [`crate::message::StreamReply`]. Masters may send
    /// [`StreamRequest::Os`] and `StageOs` to a master without an agent, and a node may send any
    /// request to itself.
    #[serde(rename = "Machine")]
    Node(StreamRequest),
    /// Sends data of a volume.
    Volume(crate::volume::TransferRequest),
    /// Tells an agent that the sender has been elected. The stream ends without a reply.
    NewLeader,
    VolumeHash(crate::volume::HashRequest),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PeerReply {
    Image(PeerImage),
    Blob {
        /// The size of the whole blob, in bytes.
        size: u64,
    },
    /// The image or blob is missing or incomplete on this node.
    #[serde(rename = "NotHeld")]
    NotFound,
    /// Too many requests are being served.
    Busy,
    Failed(String),
    NotUnderstood,
}

/// An image that the responding node can serve. Only the digests can be trusted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerImage {
    /// The responding node's display name.
    pub node_name: String,
    /// The node's platform, such as `linux/arm64`.
    pub host: String,
    pub config: PeerBlob,
    /// `None` for images from `docker save` archives, which are identified by their config digest.
    pub manifest: Option<PeerBlob>,
    /// The multi-platform index from which the manifest was selected.
    pub index: Option<PeerBlob>,
    /// Bottom first.
    pub layers: Vec<PeerLayer>,
    /// When the image was added to the cluster, in Unix seconds. If a reference matches two images,
    /// the newer image wins.
    pub created_unix_s: u64,
    /// Whether the image came from a registry. If so, a layer of size 0 is one that the node lacks.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub pulled: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerBlob {
    /// `sha256:...`
    pub digest: String,
    pub size: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerLayer {
    /// Digest of the unpacked layer.
    pub diff_id: String,
    /// The blob in which the layer is transferred.
    pub blob: PeerBlob,
}
