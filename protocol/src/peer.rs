//! Frames between any two nodes, over separate links (`bramble_net::Alpn::Peer`).
//!
//! The requesting node opens a bidirectional stream for each request: it sends one [`PeerRequest`]
//! frame, gets one [`PeerReply`] frame, then the data described at each request. Requests are
//! identified by name: a node answers an unknown one with [`PeerReply::NotUnderstood`].

use crate::message::StreamRequest;
use serde::{Deserialize, Serialize};

/// Largest frame of a request in bytes: an image's reference, at most.
pub const PEER_REQUEST_BYTES_MAX: usize = 4 * 1024;
/// Largest frame of a reply in bytes: an image of 256 layers takes a quarter.
pub const PEER_REPLY_BYTES_MAX: usize = 256 * 1024;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PeerRequest {
    /// Ask for the parts of an image; answered by [`PeerReply::Image`].
    Image {
        /// Normalised, with a tag or a digest.
        reference: String,
    },
    /// After [`PeerReply::Blob`]: raw bytes from the offset to the blob's end.
    Blob {
        /// `sha256:...`
        digest: String,
        offset: u64,
    },
    /// A request that the leader normally sends over an agent session, for nodes without a session.
    /// The response is the same, starting with [`crate::message::StreamReply`]. Masters may send
    /// [`StreamRequest::Os`] and `StageOs` to a master without an agent, and a node may send any
    /// request to itself.
    Machine(StreamRequest),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PeerReply {
    Image(PeerImage),
    Blob {
        /// The size of the whole blob, in bytes.
        size: u64,
    },
    /// No such image or blob here, or not all of it.
    NotHeld,
    /// Too many requests are being served.
    Busy,
    Failed(String),
    NotUnderstood,
}

/// An image that the responding node has in full. Only the digests can be trusted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerImage {
    /// The responding node's display name.
    pub node_name: String,
    /// The node's platform, as `linux/arm64`.
    pub host: String,
    pub config: PeerBlob,
    /// `None` for images that are named by their configuration (archives of `docker save`).
    pub manifest: Option<PeerBlob>,
    /// The multi-platform index from which the manifest comes.
    pub index: Option<PeerBlob>,
    /// Bottom first.
    pub layers: Vec<PeerLayer>,
    /// Seconds since 1970 when the image came into the cluster; if a reference matches two images,
    /// the later one is used.
    pub created_unix_s: u64,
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
    /// The layer in the form in which it is transferred.
    pub blob: PeerBlob,
}
