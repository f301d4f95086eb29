//! The user's requests that involve an agent: rollbacks, imports, restores, exports, snapshots and growth.

use super::{Operator, Target, pick};
use crate::volumes::disk::{DELETED_WHILE_READ, Payload};
use crate::volumes::{Content, Promise};
use bramble_core::command::VolumeChange;
use bramble_core::model::{AgentId, OperationKind, SnapshotId, VolumeFormat, VolumeId};
use bramble_core::state_machine::check_volume_change;
use bramble_core::volumes::{nodes_to_grow, snapshot_holder};
use bramble_net::{end_data, read_data, read_frame, write_data, write_frame};
use bramble_protocol::message::{StreamReply, StreamRequest};
use bramble_protocol::volume::{VolumeOutcome, VolumeRequest};
use std::path::Path;
use tokio::io::DuplexStream;

async fn outcome(stream: &mut DuplexStream) -> Option<VolumeOutcome> {
    read_frame(stream).await.ok()?
}

impl Operator {
    async fn open(
        &self,
        node: &AgentId,
        id: &VolumeId,
        request: VolumeRequest,
    ) -> Option<DuplexStream> {
        self.port.net.note(&[10], || format!("the user sends {request:?} for {id} to {node}"));
        let mut stream = self.port.dial(self.storage.index_of(node));
        write_frame(&mut stream, &StreamRequest::Volume { id: id.clone(), request }).await.ok()?;
        matches!(read_frame(&mut stream).await, Ok(Some(StreamReply::Ready))).then_some(stream)
    }

    /// Returns a reported snapshot, and the node from which it is read.
    pub(super) fn pick_snapshot(&self, (id, volume): Target<'_>) -> Option<(SnapshotId, AgentId)> {
        self.read(|_, reports| {
            let all = reports
                .values()
                .filter_map(|volumes| volumes.get(id))
                .flat_map(|report| &report.snapshots);
            let snapshot = pick(all)?.id;
            Some((snapshot, snapshot_holder(reports, (id, volume), snapshot)?.clone()))
        })
    }

    /// Returns the exported version.
    async fn download(
        &self,
        id: &VolumeId,
        (snapshot, holder): (SnapshotId, AgentId),
    ) -> Option<u64> {
        let mut stream =
            self.open(&holder, id, VolumeRequest::Export { snapshot: Some(snapshot) }).await?;
        let (mut chunk, mut payload) = (Vec::new(), None::<Payload>);
        while read_data(&mut stream, &mut chunk).await.ok()? {
            payload = serde_json::from_slice(&chunk).ok();
        }
        match outcome(&mut stream).await? {
            Err(error) if error.contains(DELETED_WHILE_READ) => {
                self.storage
                    .ledger()
                    .violate(Promise::InputIsKept, format!("snapshot {snapshot} of {id}: {error}"));
                None
            }
            result => result.ok().and(payload).map(|payload| payload.1),
        }
    }

    /// Stores a version on the owner: as an archive, or in a lent directory, as a restore does.
    async fn upload(
        &self,
        (id, volume): Target<'_>,
        version: u64,
        lends: bool,
    ) -> Option<SnapshotId> {
        let request =
            if lends { VolumeRequest::Lend { writable: true } } else { VolumeRequest::Import };
        let mut stream = self.open(volume.node.as_ref()?, id, request).await?;
        if lends {
            let path: Result<String, String> = read_frame(&mut stream).await.ok()??;
            Content::intact(version).write(Path::new(&path.ok()?)).ok()?;
        } else {
            let payload: Payload = (String::new(), version, None);
            write_data(&mut stream, &serde_json::to_vec(&payload).ok()?).await.ok()?;
        }
        end_data(&mut stream).await.ok()?;
        Some(outcome(&mut stream).await?.ok()??.id)
    }

    async fn begin_rollback(
        &self,
        id: &VolumeId,
        snapshot: SnapshotId,
        version: u64,
    ) -> Option<u64> {
        self.storage.ledger().accept_restore(id, version);
        self.change(VolumeChange::Begin {
            id: id.clone(),
            kind: OperationKind::Rollback { snapshot },
        })
        .await
    }

    pub(super) async fn roll_back(&self, target @ (id, volume): Target<'_>) -> Option<u64> {
        volume.check_idle().ok()?;
        let (snapshot, holder) = self.pick_snapshot(target)?;
        if volume.node.as_ref() == Some(&holder) {
            let version = self.storage.disk(&holder).content_of(id, snapshot)?.version;
            return self.begin_rollback(id, snapshot, version).await;
        }
        let version = self.download(id, (snapshot, holder)).await?;
        self.begin_rollback(id, self.upload(target, version, false).await?, version).await
    }

    pub(super) async fn import(
        &self,
        target @ (id, volume): Target<'_>,
        lends: bool,
    ) -> Option<u64> {
        volume.check_idle().ok()?;
        let version = self.storage.ledger().new_version();
        self.begin_rollback(id, self.upload(target, version, lends).await?, version).await
    }

    pub(super) async fn export(&self, target: Target<'_>) -> Option<u64> {
        self.download(target.0, self.pick_snapshot(target)?).await
    }

    pub(super) async fn take_snapshot(&self, (id, volume): Target<'_>) -> Option<u64> {
        let mut stream = self.open(volume.node.as_ref()?, id, VolumeRequest::TakeSnapshot).await?;
        Some(outcome(&mut stream).await?.ok()??.id.sequence)
    }

    pub(super) async fn remove_snapshot(
        &self,
        id: &VolumeId,
        (snapshot, holder): (SnapshotId, AgentId),
    ) -> Option<u64> {
        self.read(|state, _| state.volumes.get(id)?.check_idle().ok())?;
        let version = self.storage.disk(&holder).content_of(id, snapshot)?.version;
        self.storage.ledger().accept_deletion(id, version);
        let mut stream = self.open(&holder, id, VolumeRequest::RemoveSnapshot(snapshot)).await?;
        outcome(&mut stream).await?.ok().map(|_| version)
    }

    pub(super) async fn resize(
        &self,
        target @ (id, volume): Target<'_>,
        size_bytes: u64,
    ) -> Option<u64> {
        let change =
            VolumeChange::Update { id: id.clone(), size_bytes, replication: volume.replication };
        if volume.format == VolumeFormat::Btrfs {
            let nodes = self.read(|state, reports| {
                check_volume_change(state, &change).ok()?;
                nodes_to_grow(state, reports, target).ok()
            })?;
            for dry_run in [true, false] {
                for node in &nodes {
                    let mut stream =
                        self.open(node, id, VolumeRequest::Grow { size_bytes, dry_run }).await?;
                    outcome(&mut stream).await?.ok()?;
                }
            }
        }
        self.change(change).await
    }
}
