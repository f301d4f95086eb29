//! Messages between masters on raft links: one request and one reply for each stream.

use crate::consensus::{RaftReply, RaftRequest};
use bramble_core::model::{NodeId, Sealed};
use bramble_net::{Admitted, Candidate, Refusal};
use bramble_protocol::message::NodeObservation;
use bramble_protocol::native::RemovedNode;
use bramble_protocol::secret::Secret;
use serde::{Deserialize, Serialize};

#[derive(Debug, Serialize, Deserialize)]
pub enum PeerRequest {
    Raft(RaftRequest),
    /// The sender introduces itself and lists the nodes that it has seen.
    Greet {
        sightings: Vec<NodeObservation>,
    },
    /// Ask for the cluster's data key, to make the sender's own copy.
    DataKey,
    /// Ask the leader to store the sender's sealed copy of the data key.
    KeepCopy {
        id: String,
        copy: Sealed,
    },
    /// Asks the leader to admit a node that has proven ownership of its key to the sender.
    Admit(Candidate),
    /// The leader asks the receiver to seal a copy of a new data key for itself.
    SealKey {
        id: String,
        key: Secret,
    },
    /// Ask the leader to remove a node, at a user's request.
    Remove {
        node_id: NodeId,
    },
    /// Ask the leader to replace the join token, at a user's request.
    RotateToken,
    /// Requests a new certificate for a member whose certificate is from an earlier CA.
    Certify,
}

/// A request with the sender's incarnation number.
#[derive(Debug, Serialize, Deserialize)]
pub struct RequestEnvelope<R> {
    pub life: u64,
    pub request: R,
}

/// A response with the responder's incarnation number.
#[derive(Debug, Serialize, Deserialize)]
pub struct ResponseEnvelope {
    pub life: u64,
    /// The feature level of that process: see `core::level`.
    #[serde(default)]
    pub level: u32,
    pub reply: PeerReply,
}

#[derive(Debug, Serialize, Deserialize)]
pub enum PeerReply {
    Raft(RaftReply),
    Greeted {
        leader: Option<NodeId>,
        sightings: Vec<NodeObservation>,
    },
    /// `None`: there is no data key yet.
    DataKey(Option<(String, Secret)>),
    Done,
    Admitted(Admitted),
    NotAdmitted(Refusal),
    /// The responding master's copy of the data key.
    Copy(Sealed),
    Removed(RemovedNode),
    /// The join token.
    Token(Secret),
    /// A certificate and the CA that issued it, DER.
    Certified {
        certificate: Vec<u8>,
        ca: Vec<u8>,
    },
    /// The reason for a refusal, as a text for users.
    Refused(String),
}

#[cfg(test)]
bramble_golden::encodings!(master_request: RequestEnvelope<PeerRequest>, master_reply: ResponseEnvelope);
