//! Sends a snapshot to a follower in chunks, and assembles them there.
//!
//! A transfer that fails starts again with its first chunk, which discards what has arrived.

use super::blocking;
use super::network::{CallError, PeerNetwork, RaftReply, RaftRequest};
use super::snapshot::{Octets, Snapshots};
use super::types::{LogId, Snapshot, SnapshotMeta, StoredMembership, TypeConfig, Vote};
use openraft::raft::SnapshotResponse;
use serde::{Deserialize, Serialize};
use std::fs::File;
use std::io::{self, Read, Seek, Write};
use std::sync::Arc;
use tokio::sync::Mutex;

/// Size in bytes of a chunk, well below the 8 MiB frame limit.
const CHUNK_BYTES: u64 = 1024 * 1024;

/// Part of a snapshot that is being sent.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SnapshotChunk {
    pub vote: Vote,
    pub meta: ChunkMeta,
    /// Byte offset of `data` in the snapshot.
    pub offset: u64,
    pub data: Octets,
    /// Whether this is the last chunk.
    pub done: bool,
}

/// The snapshot that a chunk belongs to.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ChunkMeta {
    last_log_id: Option<LogId>,
    last_membership: StoredMembership,
    snapshot_id: String,
}

/// A position in a snapshot.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Segment {
    id: String,
    offset: u64,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct SnapshotMismatch {
    expect: Segment,
    got: Segment,
}

/// Sends `snapshot`. Returns once the peer has installed it, or has responded with a higher vote.
pub(super) async fn send(
    peer: &PeerNetwork,
    vote: Vote,
    Snapshot { meta, snapshot }: Snapshot,
) -> Result<SnapshotResponse<TypeConfig>, CallError> {
    let SnapshotMeta { last_log_id, last_membership } = meta;
    // The snapshots of one entry on two masters may differ in their bytes.
    let snapshot_id = format!("{vote}-{}", last_log_id.map_or(0, |id| id.index));
    let meta = ChunkMeta { last_log_id, last_membership, snapshot_id };
    let (file, mut offset) = (Arc::new(snapshot), 0);
    loop {
        let file = file.clone();
        let read = blocking::io(move || {
            let mut data = Vec::new();
            file.take(CHUNK_BYTES).read_to_end(&mut data).map(|_| data)
        });
        let data = read.await.map_err(|error| CallError::new(&error))?;
        let length = data.len() as u64;
        let done = length < CHUNK_BYTES;
        let chunk = SnapshotChunk { vote, meta: meta.clone(), offset, data: Octets(data), done };
        match peer.call(RaftRequest::Snapshot(chunk)).await? {
            RaftReply::Snapshot(response) if done || response.vote > vote => return Ok(response),
            RaftReply::Snapshot(_) => offset += length,
            _ => return Err(peer.wrong_reply("snapshot")),
        }
    }
}

/// The result of receiving a chunk.
pub(super) enum Progress {
    Partial,
    Complete(Snapshot),
    Mismatch(SnapshotMismatch),
}

/// Assembles one snapshot at a time.
pub(super) struct SnapshotReceiver {
    snapshots: Arc<Snapshots>,
    /// The position of the next chunk, and the file with those before it.
    partial: Mutex<Option<(Segment, File)>>,
}

impl SnapshotReceiver {
    pub fn new(snapshots: Arc<Snapshots>) -> Self {
        Self { snapshots, partial: Mutex::default() }
    }

    pub async fn receive(&self, chunk: SnapshotChunk) -> io::Result<Progress> {
        let SnapshotChunk { meta, offset, data: Octets(data), done, .. } = chunk;
        let ChunkMeta { last_log_id, last_membership, snapshot_id } = meta;
        let got = Segment { id: snapshot_id, offset };
        let mut partial = self.partial.lock().await;
        let mut file = match partial.take() {
            _ if offset == 0 => {
                let snapshots = self.snapshots.clone();
                blocking::io(move || snapshots.create_received()).await?
            }
            Some((next, file)) if next == got => file,
            other => {
                let expect = other.as_ref().map(|(next, _)| next.clone()).unwrap_or_default();
                *partial = other;
                return Ok(Progress::Mismatch(SnapshotMismatch { expect, got }));
            }
        };
        let next = Segment { offset: offset + data.len() as u64, ..got };
        let mut file = blocking::io(move || file.write_all(&data).map(|()| file)).await?;
        if !done {
            *partial = Some((next, file));
            return Ok(Progress::Partial);
        }
        file.rewind()?;
        let meta = SnapshotMeta { last_log_id, last_membership };
        Ok(Progress::Complete(Snapshot { meta, snapshot: file }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn chunks_of_different_transfers_never_mix() {
        let dir = tempfile::tempdir().expect("a directory");
        let snapshots = Snapshots::open(dir.path()).expect("opens").0;
        let receiver = SnapshotReceiver::new(Arc::new(snapshots));
        let receive = async |id: &str, offset, data: &str, done| {
            let (last_membership, snapshot_id) = (StoredMembership::default(), id.to_string());
            let meta = ChunkMeta { last_log_id: None, last_membership, snapshot_id };
            let (vote, data) = (Vote::new_committed(1, 1), Octets(data.into()));
            match receiver.receive(SnapshotChunk { vote, meta, offset, data, done }).await {
                Ok(Progress::Partial) => "partial".to_string(),
                Ok(Progress::Mismatch(_)) => "mismatch".to_string(),
                Ok(Progress::Complete(all)) => io::read_to_string(all.snapshot).expect("reads"),
                Err(error) => panic!("{error}"),
            }
        };
        assert_eq!(receive("a", 3, "aaa", false).await, "mismatch");
        assert_eq!(receive("a", 0, "aaaaaaaaa", false).await, "partial");
        assert_eq!(receive("b", 0, "bb", false).await, "partial");
        assert_eq!(receive("a", 2, "aa", true).await, "mismatch");
        assert_eq!(receive("b", 3, "gap", true).await, "mismatch");
        assert_eq!(receive("b", 2, "cc", true).await, "bbcc");
        assert_eq!(receive("b", 4, "dd", true).await, "mismatch");
        assert_eq!(std::fs::read_dir(dir.path()).expect("lists").count(), 0);
    }
}
