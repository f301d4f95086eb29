//! Messages between masters on Raft links. Each stream carries one request and one response.

use crate::clock::ClockReport;
use crate::consensus::{RaftReply, RaftRequest};
use crate::journal::JournalDelta;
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
        #[serde(rename = "sightings")]
        observations: Vec<NodeObservation>,
    },
    /// Requests the cluster's data key, so that the sender can make its own copy.
    DataKey,
    /// Asks the leader to store the sender's encrypted copy of the data key.
    KeepCopy {
        id: String,
        copy: Sealed,
    },
    /// Asks the leader to admit a node that has proven ownership of its key to the sender.
    Admit(Candidate),
    /// Sent by the leader: the receiver encrypts a copy of a new data key for itself.
    SealKey {
        id: String,
        key: Secret,
    },
    /// Asks the leader to remove a node on behalf of a user.
    Remove {
        node_id: NodeId,
    },
    /// Asks the leader to rotate the join token on behalf of a user.
    RotateToken,
    /// Requests a new certificate for a member whose certificate is from an earlier CA.
    Certify,
    Journal(JournalDelta),
}

/// A request with the sender's incarnation number.
#[derive(Debug, Serialize, Deserialize)]
pub struct RequestEnvelope<R> {
    #[serde(rename = "life")]
    pub incarnation: u64,
    pub request: R,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub clock: Option<ClockReport>,
}

/// A response with the responder's incarnation number.
#[derive(Debug, Serialize, Deserialize)]
pub struct ResponseEnvelope {
    #[serde(rename = "life")]
    pub incarnation: u64,
    /// The responder's feature level. See `core::level`.
    #[serde(default)]
    pub level: u32,
    pub reply: PeerReply,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub clock: Option<ClockReport>,
}

#[derive(Debug, Serialize, Deserialize)]
pub enum PeerReply {
    Raft(RaftReply),
    Greeted {
        leader: Option<NodeId>,
        #[serde(rename = "sightings")]
        observations: Vec<NodeObservation>,
    },
    /// The data key with its id, or `None` if there is no data key yet.
    DataKey(Option<(String, Secret)>),
    Done,
    Admitted(Admitted),
    NotAdmitted(Refusal),
    /// The responding master's copy of the data key.
    Copy(Sealed),
    Removed(RemovedNode),
    /// The join token.
    Token(Secret),
    /// A certificate and the certificate of its issuing CA, both in DER.
    Certified {
        certificate: Vec<u8>,
        ca: Vec<u8>,
    },
    /// The request was rejected, with a user-facing reason.
    Refused(String),
    Journal(JournalDelta),
}

#[cfg(test)]
bramble_golden::encodings!(master_request: RequestEnvelope<PeerRequest>, master_reply: ResponseEnvelope);
