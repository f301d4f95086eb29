//! Messages about volumes: between the leader and an agent, and between two agents.
//!
//! Data follows a request in chunks, each prefixed with its length as a big-endian `u32`. An empty
//! chunk ends the data, so that a truncated stream is never taken for a complete one.

use crate::observation::NodeObservation;
use bramble_core::model::{Snapshot, SnapshotId, VolumeAssignment, VolumeId, VolumeReport};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Maximum size of a data chunk in bytes.
pub const CHUNK_BYTES_MAX: usize = 128 * 1024;
/// Maximum number of volumes per [`VolumeReportUpdate`].
pub const REPORTS_PER_FRAME_MAX: usize = 100;

/// The desired state of all volumes on an agent.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeAssignments {
    pub volumes: BTreeMap<VolumeId, VolumeAssignment>,
    /// The addresses of the nodes to which the agent sends data.
    pub peers: Vec<NodeObservation>,
}

/// The difference from the assignments that the agent has received in this session.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeChanges {
    pub put: BTreeMap<VolumeId, VolumeAssignment>,
    pub remove: BTreeSet<VolumeId>,
    /// All of [`VolumeAssignments::peers`].
    pub peers: Vec<NodeObservation>,
}

/// The reports that have changed in this session. `None` withdraws a report.
pub type VolumeReportUpdate = Vec<(VolumeId, Option<VolumeReport>)>;

/// A user's request, which the leader relays to a node that holds the volume.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum VolumeRequest {
    /// The reply is followed by a tar archive of the volume or of a snapshot, and a
    /// [`VolumeOutcome`] frame.
    Export {
        snapshot: Option<SnapshotId>,
    },
    /// After the reply, the master sends a tar archive. The agent stores it as a snapshot and sends
    /// a [`VolumeOutcome`] frame.
    Import,
    /// The reply is followed by a [`VolumeOutcome`] frame, as for the next requests.
    TakeSnapshot,
    RemoveSnapshot(SnapshotId),
    /// Grows the node's copy for a volume of this size, or only checks that the disk has room. Sent
    /// only to agents that report [`VolumeReport::grows_on_request`].
    Grow {
        size_bytes: u64,
        dry_run: bool,
    },
    /// Makes data available to a backup task. The reply is followed by a `Result<String, String>`
    /// frame with a path on the node. The master sends empty data when the task has finished, and
    /// receives a [`VolumeOutcome`] frame. A writable directory is new, and is then stored like an import.
    Lend {
        writable: bool,
    },
    /// The master sends a list of paths, and receives a `Result<VolumeFiles, String>`, both in chunked frames.
    InspectFiles,
    /// Only a leader of the previous release sends this, and it is refused.
    UpdateFiles,
    /// Like a read-only `Lend`, for a local copy that later writes do not change.
    LendCopy,
    /// The master sends a [`crate::native::FileList`] in chunked frames, which becomes the list of sent files. It
    /// receives a [`VolumeOutcome`] frame.
    RecordFiles,
}

/// The snapshot that a request has created, if any, or the reason why it failed.
pub type VolumeOutcome = Result<Option<Snapshot>, String>;

/// An owner's request to a replica or to the destination of a move. The response is a
/// [`TransferOffer`] frame. The owner then sends a [`Transfer`] frame and the data, or closes the
/// stream, and the receiver confirms with a [`VolumeOutcome`] frame once the data is durable.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TransferRequest {
    pub id: VolumeId,
    pub epoch: u64,
}

/// The receiver's snapshots, or the reason why it accepts no data.
pub type TransferOffer = Result<Vec<Snapshot>, String>;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Transfer {
    /// The output of `btrfs send`.
    Snapshot(Snapshot),
    /// A tar archive of a plain volume.
    Directory,
    /// Like `Directory`, followed by a frame with the data's [`ContentHash`], which the copy must have.
    HashedDirectory,
}

/// The SHA-256 hash of a directory tree's names, owners, modes and data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ContentHash(pub [u8; 32]);

/// Makes a node hash its copy of a snapshot. It responds with a [`HashStatus`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HashRequest {
    pub id: VolumeId,
    pub snapshot: Snapshot,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum HashStatus {
    Pending,
    Done(ContentHash),
    /// The node lacks the snapshot, or cannot read it.
    Failed,
}
