//! Replaces a lost node with another.

use super::what_if::data_view;
use super::{agents, backups, invalid, members, parse, volumes};
use crate::call::RequestContext;
use crate::change;
use crate::error::ApiError;
use axum::body::Body;
use bramble_core::command::{BackupChange, Command};
use bramble_core::level::Gate;
use bramble_core::model::{Agent, AgentId, DataItem, HostDirectory, State, VolumeId};
use bramble_core::remedy::{Operation, Remedy};
use bramble_core::what_if;
use bramble_protocol::native::{
    CopyKind, DataItemList, DataItemView, NodeReplacement, ReplaceRequest,
};
use bramble_protocol::operations as op;

struct Succession {
    old: String,
    /// `None` if the node has been removed.
    old_id: Option<AgentId>,
    new: Agent,
}

fn succession(state: &State, lost: &str, successor: Option<&str>) -> Result<Succession, ApiError> {
    let unreachable = state.agents.values().find(|agent| agent.name == lost && !agent.reachable);
    let is_removed = state.removed.values().any(|node| node.name == lost);
    let (old, old_id) = match unreachable.map_or_else(|| agents::find(state, lost), Ok) {
        // A node with the name of a removed one is its own successor.
        Ok(agent) if agent.reachable && is_removed && successor.is_none_or(|name| name == lost) => {
            (lost.to_string(), None)
        }
        Ok(agent) => (agent.name.clone(), Some(agent.id.clone())),
        Err(ApiError::AgentUnknown(_)) if is_removed => (lost.to_string(), None),
        Err(ApiError::Ambiguous { .. }) if state.agent_named(lost).is_some() => {
            return Err(still_running(lost));
        }
        Err(error) => return Err(error),
    };
    if old_id.as_ref().is_some_and(|id| state.is_reachable(id)) {
        return Err(still_running(&old));
    }
    let new = match successor {
        Some(name) => Some(agents::find_current(state, name)?),
        None => agents::find_current(state, &old).ok(),
    };
    let new = new.filter(|new| new.reachable && !state.is_draining(&new.id)).cloned().ok_or_else(|| {
        invalid("node", format!("must name the node that replaces {old}, which must be reachable and not drained"))
    })?;
    let is_other = |node: &String| ![&old, &new.name].contains(&node);
    let earlier = awaited_views(state, &old).filter_map(|view| view.node).find(is_other);
    if let Some(other) = earlier.filter(|_| old_id.is_none()) {
        let replace =
            Operation::ReplaceNode { node: other.to_string(), successor: Some(new.name.clone()) };
        return Err(ApiError::Volume(format!("{other} has already taken the place of {old}"))
            .with_remedy(Remedy::run("if it is lost too", replace)));
    }
    let items = state.all_data_items();
    let lost_paths =
        items.iter().filter_map(DataItem::path).filter(|path| path.node == old && old != new.name);
    let mut moved = lost_paths
        .map(|path| DataItem::Path(HostDirectory { node: new.name.clone(), ..path.clone() }));
    match moved.find(|item| items.contains(item)) {
        Some(item) => {
            Err(ApiError::Volume(format!("{item} has data of its own. Choose another node")))
        }
        None => Ok(Succession { old, old_id, new }),
    }
}

fn still_running(node: &str) -> ApiError {
    let drain = Operation::Drain { node: node.into(), move_volumes: true, wait: false };
    let remedy = Remedy::run("move it", drain)
        .and(Remedy::outside("or switch the node off and wait until it is unreachable"));
    ApiError::Volume(format!(
        "{node} still counts as reachable, so its data may be newer than any copy"
    ))
    .with_remedy(remedy)
}

/// Returns the items of a lost node that wait for a restore.
fn awaited_views(state: &State, old: &str) -> impl Iterator<Item = DataItemView> {
    let items = DataItemList::of(state).items.into_iter();
    items.filter(move |view| view.awaits_restore && view.former_node.as_deref() == Some(old))
}

/// Returns the lost node's volumes that have a replica, but a newer backup.
fn outdated_volumes(state: &State, lost: &AgentId, plan: &NodeReplacement) -> Vec<VolumeId> {
    let saved = plan.data.iter().filter(|data| data.copy == CopyKind::Backup);
    let volumes = saved.filter_map(|data| match &data.item {
        DataItem::Volume(name) => state.volume_named(name),
        DataItem::Path(_) => None,
    });
    let owned = volumes.filter(|(_, volume)| volume.node.as_ref() == Some(lost));
    owned.filter(|(_, volume)| !volume.replicas.is_empty()).map(|(id, _)| id.clone()).collect()
}

pub(crate) async fn replace_node(
    call: &RequestContext,
    body: Body,
    op: &op::ReplaceNode,
) -> Result<NodeReplacement, ApiError> {
    let (request, api): (ReplaceRequest, _) = (parse(call, body).await?, call.api());
    let Succession { old, old_id, new } =
        api.store.read(|state| succession(state, &op.agent, request.node.as_deref()))?;
    let has_disk = api.store.read(|state| state.predecessor_named(&new.id, &old).is_some());
    if let Some(id) = &old_id {
        if !members::stays_silent(call, id).await {
            return Err(still_running(&old));
        }
        if !has_disk {
            volumes::require_lost_disk(call, id).await?;
        }
    }
    let date = api.store.date();
    let data = api.store.read(|state| {
        if has_disk {
            return Vec::new();
        }
        let on_node = old_id.as_ref().map(|id| {
            api.leader_state().volumes.read(|reports| what_if::data_on(state, reports, id))
        });
        let mut data = on_node.unwrap_or_default();
        data.extend(
            state
                .items_lost_with(&old)
                .into_iter()
                .map(|item| (item.clone(), what_if::best_backup(state, &item, &old))),
        );
        data.into_iter().map(|(item, copy)| data_view(state, item, copy, date)).collect()
    });
    let view = NodeReplacement { old: old.clone(), new: new.name, data };
    if request.restore && !request.ignore_space {
        backups::check_successor_space(call, &view).await?;
    }
    if op.dry_run {
        return Ok(view);
    }
    let mut outdated = Vec::new();
    let (is_one_step, mut removal) =
        (api.store.read(|state| state.supports(Gate::KnownData)), None);
    if let Some(id) = &old_id
        && !has_disk
    {
        if is_one_step {
            removal = Some(api.master()?.administration.removal().await?);
        }
        outdated = api.store.read(|state| outdated_volumes(state, id, &view));
        volumes::take_from(call, id.as_str(), true).await?;
    }
    let host_items = api.store.read(|state| {
        let is_lost = |path: &HostDirectory| match &old_id {
            Some(id) => state.has_path(id, path),
            None => path.node == old,
        };
        let items = state.host_items().into_iter();
        items.filter(|host| host.item.path().is_some_and(is_lost)).collect()
    });
    let replace = BackupChange::ReplaceNode {
        old,
        old_id: old_id.clone(),
        new: new.id,
        outdated,
        host_items,
        removal,
        restores: request.restore && is_one_step,
    };
    let index = change::commit(call, Command::ChangeBackups(replace)).await?.index;
    crate::audit::record_replacement(call, &view.old);
    if let Some(id) = &old_id
        && !is_one_step
    {
        members::remove_node(call, id.as_str(), true).await?;
    }
    if request.restore {
        backups::restore_lost(call, &view.old, index).await.map_err(|error| {
            ApiError::Volume(format!(
                "{} was replaced, but apps still wait for data: {}",
                view.old,
                error.message()
            ))
        })?;
    }
    Ok(view)
}
