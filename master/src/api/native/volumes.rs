//! Lists persistent volumes with their app and size, and releases them by id.

use super::query_agent;
use crate::api::call::RequestContext;
use crate::api::change;
use crate::api::error::ApiError;
use crate::api::transport::reply::{self, Reply};
use bramble_core::command::{Command, Rejection};
use bramble_core::model::{AgentId, Reservation, State, VolumeId};
use bramble_protocol::message::{StreamRequest, VolumeSummary};
use bramble_protocol::native::{VolumeState, VolumeView};
use bramble_protocol::timestamp;
use futures_util::future::join_all;
use http::StatusCode;
use std::collections::{BTreeMap, BTreeSet};

type Key = (AgentId, VolumeId);

/// `GET volumes`: the volumes in the cluster state, merged with those that connected agents find on
/// disk.
pub(in crate::api) async fn list(call: &RequestContext) -> Result<Reply, ApiError> {
    Ok(reply::json(StatusCode::OK, &views(call).await))
}

/// Returns all volumes, including orphaned volumes on connected agents.
pub(in crate::api) async fn views(call: &RequestContext) -> Vec<VolumeView> {
    let agents = call.api().streams.connected();
    let listings =
        |agent| query_agent::<Vec<VolumeSummary>>(call.api(), agent, StreamRequest::ListVolumes);
    let listings = join_all(agents.iter().map(listings)).await;
    let (mut sizes, mut responded) = (BTreeMap::new(), BTreeSet::new());
    for (agent, listings) in agents.into_iter().zip(listings) {
        match listings {
            Ok(volumes) => {
                let sized = |v: VolumeSummary| ((agent.clone(), v.id), v.size_bytes);
                sizes.extend(volumes.into_iter().map(sized));
                responded.insert(agent);
            }
            Err(error) => {
                tracing::warn!(agent_id = %agent, %error, "failed to list volumes on agent")
            }
        }
    }
    // Read the state after the agents respond, so that a volume created in the meantime is not
    // mistaken for an orphan.
    let mut views = call.api().store.read(volumes_in_state);
    for (key, view) in &mut views {
        let default_size = responded.contains(&key.0).then_some(0);
        view.used_bytes = sizes.remove(key).or(default_size);
    }
    let names = call.api().store.read(|state| {
        let name = |id: &AgentId| state.agents.get(id).map(|agent| agent.name.clone());
        responded.iter().map(|id| (id.clone(), name(id).unwrap_or_default())).collect()
    });
    let names: BTreeMap<AgentId, String> = names;
    for ((agent_id, id), used) in sizes {
        let host = names.get(&agent_id).cloned().unwrap_or_default();
        let view = view(&agent_id, host, &id, VolumeState::LeftOver);
        views.insert((agent_id, id), VolumeView { used_bytes: Some(used), ..view });
    }
    views.into_values().collect()
}

/// Returns the volumes recorded in the replicated state.
fn volumes_in_state(state: &State) -> BTreeMap<Key, VolumeView> {
    let mut views = BTreeMap::new();
    for instance in state.instances.values() {
        let Some(reservation) = &instance.reservation else { continue };
        let parked = instance.is_parked();
        let kind = if parked { VolumeState::Kept } else { VolumeState::Used };
        for volume in &reservation.volumes {
            let view = VolumeView {
                app: Some(instance.app_id.0.clone()),
                reserved_bytes: volume.size_bytes,
                ..view(&reservation.agent_id, reservation.host.clone(), &volume.id, kind)
            };
            views.insert((reservation.agent_id.clone(), volume.id.clone()), view);
        }
    }
    for data in state.retained_data.values() {
        let Reservation { agent_id, host, volumes } = &data.reservation;
        for volume in volumes {
            let view = VolumeView {
                app: Some(data.app_id.0.clone()),
                reserved_bytes: volume.size_bytes,
                kept_until: Some(timestamp::format(data.expires_at())),
                ..view(agent_id, host.clone(), &volume.id, VolumeState::Kept)
            };
            views.insert((agent_id.clone(), volume.id.clone()), view);
        }
    }
    for (agent_id, volumes) in &state.released_volumes {
        let host = state.agents.get(agent_id).map(|agent| agent.name.clone()).unwrap_or_default();
        for (id, reserved_bytes) in volumes {
            let view = view(agent_id, host.clone(), id, VolumeState::GivenUp);
            let view = VolumeView { reserved_bytes: *reserved_bytes, ..view };
            views.insert((agent_id.clone(), id.clone()), view);
        }
    }
    views
}

fn view(agent_id: &AgentId, host: String, id: &VolumeId, state: VolumeState) -> VolumeView {
    VolumeView {
        id: id.0.clone(),
        agent_id: agent_id.0.clone(),
        host,
        app: None,
        state,
        reserved_bytes: 0,
        used_bytes: None,
        kept_until: None,
    }
}

/// `DELETE volumes/{id}`: releases the volume of a parked instance, or an orphaned volume, and
/// responds with it.
pub(in crate::api) async fn remove(call: &RequestContext, id: &str) -> Result<Reply, ApiError> {
    let volume = views(call).await.into_iter().find(|view| view.id == id);
    let volume = volume.ok_or_else(|| ApiError::VolumeUnknown(id.into()))?;
    let (agent_id, id) = (AgentId::new(volume.agent_id.clone()), VolumeId::new(id));
    if volume.state == VolumeState::Used {
        let in_use = Rejection::VolumeInUse(id);
        return Err(crate::propose::ProposeError::Rejected(in_use).into());
    }
    tracing::info!(volume_id = %id, %agent_id, "releasing volume");
    change::commit(call, Command::ReleaseVolume { agent_id, id }).await?;
    Ok(reply::json(StatusCode::OK, &volume))
}
