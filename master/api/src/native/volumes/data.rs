//! Relays a volume's data between the client and the nodes: exports, imports and snapshots.

use super::ownership::destination;
use super::views::snapshot_view;
use super::{commit, find, invalid, parse, view_of, wait_for_first_agent};
use crate::authorization::permit_name;
use crate::call::RequestContext;
use crate::error::ApiError;
use crate::failures::volume_failure;
use crate::native::{open, stream_permit};
use crate::transport::response::Typed;
use axum::body::Body;
use bramble_core::command::{Rejection, VolumeChange, VolumeRejection};
use bramble_core::model::{
    AgentId, OperationKind, Snapshot, SnapshotId, VolumeFormat, VolumeId, VolumeRecord,
};
use bramble_core::remedy::{Operation, Remedy};
use bramble_core::volumes::{copies, report_of, snapshot_holder};
use bramble_master::streams::AgentStream;
use bramble_net::{end_data, write_data};
use bramble_protocol::message::StreamRequest;
use bramble_protocol::native::SnapshotView;
use bramble_protocol::native::{VolumeAction, VolumeView};
use bramble_protocol::operations::content::Tar;
use bramble_protocol::timestamp;
use bramble_protocol::volume::VolumeRequest;
use bytes::Bytes;
use futures_util::{Stream, StreamExt, TryStreamExt, stream};
use std::io;

/// A volume whose data the client may read and change.
struct Target<'a> {
    call: &'a RequestContext,
    id: VolumeId,
    volume: VolumeRecord,
}

pub(super) fn rejected(rejection: VolumeRejection) -> ApiError {
    bramble_master::propose::ProposeError::Rejected(Rejection::Volume(rejection)).into()
}

fn snapshot_id(text: &str) -> Result<SnapshotId, ApiError> {
    let message = "must be an ID from `bramble volume snapshots`, such as 1.42";
    SnapshotId::parse(text).ok_or_else(|| invalid("snapshot", message))
}

/// Sends an archive to an agent, and returns the snapshot in which it has stored it.
pub(crate) async fn upload(
    mut stream: AgentStream,
    archive: impl Stream<Item = Result<Bytes, ApiError>>,
) -> Result<Option<Snapshot>, ApiError> {
    send_archive(&mut stream, archive).await?;
    stream.outcome().await.map_err(volume_failure)
}

/// Returns false if the node has stopped reading. Its outcome then has the reason.
async fn send_archive(
    stream: &mut AgentStream,
    archive: impl Stream<Item = Result<Bytes, ApiError>>,
) -> Result<bool, ApiError> {
    let mut archive = std::pin::pin!(archive);
    while let Some(chunk) = archive.try_next().await? {
        if write_data(&mut stream.send, &chunk).await.is_err() {
            break;
        }
    }
    Ok(end_data(&mut stream.send).await.is_ok())
}

/// Returns a volume that can receive data, and its owner. A volume without a node is placed first.
pub(crate) async fn prepare_import(
    call: &RequestContext,
    name: &str,
    node: Option<&str>,
) -> Result<(VolumeId, AgentId), ApiError> {
    let Target { id, volume, .. } = Target::find(call, name)?;
    volume.check_idle().map_err(rejected)?;
    if volume.state.is_reverted() {
        let failover = Operation::FailOver { volume: name.to_string(), node: None, force: false };
        return Err(ApiError::Volume(format!(
            "{name} went back in time, and its replica has newer data"
        ))
        .with_remedy(Remedy::run("first", failover)));
    }
    if call.api().leader_state().volumes.read(|reports| volume.has_lost_data(reports, &id)) {
        commit(call, VolumeChange::AwaitRestore { id: id.clone(), epoch: volume.epoch }).await?;
    }
    if let Some(owner) = volume.node {
        return Ok((id, owner));
    }
    wait_for_first_agent(call).await;
    let to = call.api().store.read(|state| destination(state, &id, node))?;
    commit(
        call,
        VolumeChange::Begin { id: id.clone(), kind: OperationKind::Move { to: to.clone() } },
    )
    .await?;
    Ok((id, to))
}

impl<'a> Target<'a> {
    fn find(call: &'a RequestContext, name: &str) -> Result<Self, ApiError> {
        let (id, volume) = find(call, name)?;
        permit_name(call, &volume.scope)?;
        Ok(Self { call, id, volume })
    }

    fn owner(&self) -> Result<&AgentId, ApiError> {
        let unused = || rejected(VolumeRejection::Unused(self.volume.name.clone()));
        self.volume.node.as_ref().ok_or_else(unused)
    }

    /// Returns the owner. If it sends no reports, the error names the copy that can be exported instead.
    fn working_owner(&self) -> Result<AgentId, ApiError> {
        let (owner, api) = (self.owner()?, self.call.api());
        let alternative = api.leader_state().volumes.read(|reports| {
            let is_silent = report_of(reports, owner, &self.id).is_none();
            copies(reports, &self.id, Some(owner)).first().filter(|_| is_silent)?.snapshot
        });
        let Some(snapshot) = alternative else { return Ok(owner.clone()) };
        Err(ApiError::Volume(format!(
            "{} is unreachable. To export the copy from {}, add --snapshot {}",
            api.store.read(|state| state.agent_name(owner)),
            timestamp::format(snapshot.taken_at),
            snapshot.id
        )))
    }

    /// Returns the best copy of data that has no record, and its snapshot unless it is live data.
    fn orphan(
        call: &'a RequestContext,
        name: &str,
    ) -> Result<(Self, Option<SnapshotId>), ApiError> {
        let id = VolumeId::new(name);
        let found = call.api().leader_state().volumes.read(|reports| {
            copies(reports, &id, None).first().map(|copy| (copy.agent_id.clone(), copy.snapshot))
        });
        let (node, snapshot) = found.ok_or_else(|| ApiError::VolumeUnknown(name.into()))?;
        permit_name(call, "/")?;
        let volume = VolumeRecord {
            node: Some(node),
            ..VolumeRecord::new(name.into(), "/".into(), <_>::default())
        };
        Ok((Self { call, id, volume }, snapshot.map(|snapshot| snapshot.id)))
    }

    fn holder(&self, snapshot: SnapshotId) -> Result<AgentId, ApiError> {
        let (book, volume) = (&self.call.api().leader_state().volumes, (&self.id, &self.volume));
        let holder = book.read(|reports| snapshot_holder(reports, volume, snapshot).cloned());
        holder.ok_or_else(|| {
            let list = Operation::ListSnapshots { volume: self.volume.name.clone() };
            ApiError::Volume(format!("no connected node has snapshot {snapshot}"))
                .with_remedy(Remedy::run("list them", list))
        })
    }

    async fn open(&self, node: &AgentId, request: VolumeRequest) -> Result<AgentStream, ApiError> {
        let is_supported = |state: &bramble_core::model::State| {
            state.agents.get(node).is_none_or(|agent| agent.storage.is_some())
        };
        if !self.call.api().store.read(is_supported) {
            return Err(ApiError::Volume("update bramble on the volume's node first".into()));
        }
        open(self.call.api(), node, StreamRequest::Volume { id: self.id.clone(), request }).await
    }

    /// Returns an archive. An error before its first byte is returned here, and a later one ends
    /// the stream.
    async fn archive(
        &self,
        snapshot: Option<SnapshotId>,
    ) -> Result<impl Stream<Item = Result<Bytes, ApiError>> + use<>, ApiError> {
        let node =
            &snapshot.map_or_else(|| self.working_owner(), |snapshot| self.holder(snapshot))?;
        let permit = stream_permit(&self.call.shared)?;
        let mut source = self.open(node, VolumeRequest::Export { snapshot }).await?;
        let first = source.next_chunk().await.map_err(volume_failure)?.map(Bytes::from);
        let rest = stream::try_unfold((source, permit), |(mut source, permit)| async move {
            let chunk = source.next_chunk().await.map_err(volume_failure)?;
            Ok(chunk.map(|chunk| (chunk.into(), (source, permit))))
        });
        Ok(stream::iter(first.map(Ok)).chain(rest))
    }

    /// Stores an archive on the owner, and returns the resulting snapshot.
    async fn upload(
        &self,
        archive: impl Stream<Item = Result<Bytes, ApiError>>,
    ) -> Result<SnapshotId, ApiError> {
        let _permit = stream_permit(&self.call.shared)?;
        let snapshot =
            upload(self.open(self.owner()?, VolumeRequest::Import).await?, archive).await?;
        snapshot
            .map(|snapshot| snapshot.id)
            .ok_or_else(|| ApiError::Volume("the node stored nothing".into()))
    }

    async fn begin_rollback(&self, snapshot: SnapshotId) -> Result<VolumeView, ApiError> {
        let (id, kind) = (self.id.clone(), OperationKind::Rollback { snapshot });
        commit(self.call, VolumeChange::Begin { id, kind }).await?;
        view_of(self.call, &self.id)
    }
}

pub(crate) async fn export(
    call: &RequestContext,
    name: &str,
    snapshot: Option<&str>,
) -> Result<Typed<Tar>, ApiError> {
    let snapshot = snapshot.map(snapshot_id).transpose()?;
    let (target, newest) = match Target::find(call, name) {
        // A user who is limited to groups does not see the records of other groups.
        Err(ApiError::VolumeUnknown(_)) if !call.is_partial => Target::orphan(call, name)?,
        found => (found?, None),
    };
    let archive = target.archive(snapshot.or(newest)).await?;
    let archive = archive.map_err(|error| io::Error::other(error.message()));
    Ok(Typed::stream(Body::from_stream(archive)))
}

pub(crate) async fn import(
    call: &RequestContext,
    name: &str,
    body: Body,
    node: Option<&str>,
) -> Result<VolumeView, ApiError> {
    prepare_import(call, name, node).await?;
    let target = Target::find(call, name)?;
    let snapshot =
        target.upload(body.into_data_stream().map_err(|_| ApiError::BodyTruncated)).await?;
    target.begin_rollback(snapshot).await
}

/// `POST volumes/{volume}/rollback`. A snapshot on another node is copied to the owner first.
pub(crate) async fn roll_back(
    call: &RequestContext,
    name: &str,
    body: Body,
) -> Result<VolumeView, ApiError> {
    let action: VolumeAction = parse(call, body).await?;
    let mut snapshot = snapshot_id(action.snapshot.as_deref().unwrap_or_default())?;
    let target = Target::find(call, name)?;
    target.volume.check_idle().map_err(rejected)?;
    if target.holder(snapshot)? != *target.owner()? {
        snapshot = target.upload(target.archive(Some(snapshot)).await?).await?;
    }
    target.begin_rollback(snapshot).await
}

pub(crate) async fn take_snapshot(
    call: &RequestContext,
    name: &str,
) -> Result<SnapshotView, ApiError> {
    let target = Target::find(call, name)?;
    if target.volume.format == VolumeFormat::Directory {
        let remedy =
            Remedy::run("to replicate it", Operation::ProtectVolume { volume: name.into() });
        return Err(
            ApiError::Volume("only replicated volumes have snapshots".into()).with_remedy(remedy)
        );
    }
    let mut stream = target.open(target.owner()?, VolumeRequest::TakeSnapshot).await?;
    let host =
        target.owner().map(|owner| call.api().store.read(|state| state.agent_name(owner)))?;
    let snapshot = stream
        .outcome()
        .await
        .map_err(volume_failure)?
        .map(|snapshot| snapshot_view(snapshot, vec![host]));
    snapshot.ok_or_else(|| ApiError::Volume("the volume's node has taken no snapshot".into()))
}

pub(crate) async fn remove_snapshot(
    call: &RequestContext,
    name: &str,
    snapshot: &str,
) -> Result<VolumeView, ApiError> {
    let (snapshot, target) = (snapshot_id(snapshot)?, Target::find(call, name)?);
    target.volume.check_idle().map_err(rejected)?;
    let request = VolumeRequest::RemoveSnapshot(snapshot);
    target
        .open(&target.holder(snapshot)?, request)
        .await?
        .outcome()
        .await
        .map_err(volume_failure)?;
    view_of(call, &target.id)
}
