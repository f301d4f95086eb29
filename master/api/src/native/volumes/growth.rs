//! Grows the copies of a replicated volume before its new size is committed. A recorded size cannot
//! shrink, so a size that does not fit must be rejected first.

use super::commit;
use super::data::rejected;
use crate::authorization::permit;
use crate::call::RequestContext;
use crate::error::ApiError;
use crate::failures::volume_failure;
use crate::native::open;
use bramble_core::command::{Command, VolumeChange};
use bramble_core::model::{AgentId, VolumeFormat, VolumeId, VolumeRecord, loop_file_bytes};
use bramble_core::state_machine::check_volume_change;
use bramble_core::volumes::nodes_to_grow;
use bramble_protocol::message::StreamRequest;
use bramble_protocol::volume::VolumeRequest;

/// Commits a change that gives the volume `id` a size, once its copies have grown to that size.
pub(super) async fn commit_with_size(
    call: &RequestContext,
    id: &VolumeId,
    size_bytes: u64,
    change: VolumeChange,
) -> Result<(), ApiError> {
    let api = call.api();
    let grows = |volume: &&VolumeRecord| {
        volume.format == VolumeFormat::Btrfs
            && loop_file_bytes(size_bytes) > loop_file_bytes(volume.size_bytes)
    };
    let Some(volume) = api.store.read(|state| state.volumes.get(id).filter(grows).cloned()) else {
        return commit(call, change).await;
    };
    permit(call, &Command::ChangeVolume(change.clone()))?;
    api.store.read(|state| check_volume_change(state, &change)).map_err(rejected)?;
    let failed = |(node, reason): (AgentId, String)| {
        let (name, node) = (&volume.name, api.store.read(|state| state.agent_name(&node)));
        ApiError::Volume(format!("cannot grow volume '{name}' on {node}: {reason}"))
    };
    let nodes = api.store.read(|state| {
        api.leader_state().volumes.read(|reports| nodes_to_grow(state, reports, (id, &volume)))
    });
    let nodes = nodes.map_err(failed)?;
    // A copy cannot shrink either, so none grows unless all have room.
    for dry_run in [true, false] {
        for node in &nodes {
            let request = VolumeRequest::Grow { size_bytes, dry_run };
            let grown = async {
                let mut stream =
                    open(api, node, StreamRequest::Volume { id: id.clone(), request }).await?;
                stream.outcome().await.map_err(volume_failure)
            };
            grown.await.map_err(|error| failed((node.clone(), error.message())))?;
        }
    }
    commit(call, change).await
}
