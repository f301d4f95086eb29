//! Has the leader restore items, and waits for it. The restores continue if the client disconnects.

use super::{check_host_path, leader, schedule};
use crate::call::RequestContext;
use crate::change;
use crate::error::ApiError;
use crate::native::{parse, stream_permit};
use axum::body::Body;
use bramble_core::command::{Command, ItemChange, Rejection};
use bramble_core::level::Gate;
use bramble_core::model::{DataItem, Repository, RestoreOutcome, RestoreSource, State};
use bramble_master::backup::{FullBackupError, restore_target};
use bramble_master::propose::ProposeError;
use bramble_protocol::backup::StoredBackup;
use bramble_protocol::native::{
    BackupSchedulePatch, CopyKind, DataItemList, ItemRestore, ItemRestores, NodeReplacement,
    RestoreStatus, RestoredPath,
};
use bramble_protocol::operations as op;
use std::collections::BTreeMap;
use std::time::Duration;

type Outcomes = BTreeMap<DataItem, RestoreOutcome>;

/// Returns the repository of the scheduled backups, with the given image and memory limit for restic.
pub(super) fn repository(
    call: &RequestContext,
    (image, memory_mib): (Option<String>, Option<u32>),
) -> Result<Repository, ApiError> {
    let overrides = BackupSchedulePatch { image, memory_mib, ..BackupSchedulePatch::default() };
    call.api().store.read(|state| {
        let backups =
            state.backups.as_ref().ok_or(ProposeError::Rejected(Rejection::NoBackupSchedule))?;
        schedule::repository(state, &overrides, Some(&backups.settings.repository))
    })
}

pub(crate) async fn stored_backups(call: &RequestContext) -> Result<Vec<StoredBackup>, ApiError> {
    Ok(leader(call)?.stored_backups(&repository(call, (None, None))?).await?)
}

/// The check continues if the client disconnects, and its result raises or ends the alert.
pub(crate) async fn verify_backups(call: &RequestContext) -> Result<(), ApiError> {
    let (leader, repository) = (leader(call)?, repository(call, (None, None))?);
    let check =
        async move { bramble_master::backup::offsite::verify_all(&leader, &repository).await };
    Ok(tokio::spawn(check).await.map_err(FullBackupError::from)??)
}

pub(crate) async fn restore_item(
    call: &RequestContext,
    body: Body,
) -> Result<RestoredPath, ApiError> {
    let ItemRestore { item, backup } = parse(call, body).await?;
    let repository = repository(call, (None, None))?;
    let call = call.clone();
    // The search in the repository takes seconds, and continues if the client disconnects.
    let restored = async move {
        let copy = leader(&call)?.find_copy(&repository, &item, backup.as_deref()).await?;
        restore_one(&call, item, RestoreSource { repository, copy: Some(copy) }).await
    };
    tokio::spawn(restored).await.map_err(bramble_master::backup::FullBackupError::from)?
}

pub(super) async fn restore_one(
    call: &RequestContext,
    item: DataItem,
    source: RestoreSource,
) -> Result<RestoredPath, ApiError> {
    let outcomes = restore(call, [(item, Some(source))].into(), false).await?;
    require_success(&outcomes)?;
    let previous = outcomes.into_values().find_map(|outcome| match outcome {
        RestoreOutcome::Restored { previous } => previous,
        RestoreOutcome::Failed { .. } => None,
    });
    Ok(RestoredPath { previous })
}

pub(crate) async fn restore_items(
    call: &RequestContext,
    body: Body,
    op: op::RestoreItems,
) -> Result<Vec<RestoreStatus>, ApiError> {
    let request: ItemRestores = parse(call, body).await?;
    request.items.keys().filter_map(DataItem::path).try_for_each(|it| check_host_path(&it.path))?;
    if op.dry_run {
        let sizes = request.items.iter().map(|(item, saved)| (item, saved.bytes));
        leader(call)?.check_space(sizes, request.node.as_deref()).await?;
        return Ok(Vec::new());
    }
    let mut items = BTreeMap::new();
    for (item, saved) in request.items {
        let source = saved.stored_copy().map(|copy| {
            let repository = repository(call, (op.image.clone(), op.memory_mib))?;
            Ok::<_, ApiError>(RestoreSource { repository, copy: Some(copy) })
        });
        items.insert(item, source.transpose()?);
    }
    let outcomes = restore(call, items, request.resumes).await?.into_iter();
    Ok(outcomes.map(|(item, outcome)| RestoreStatus::new(item, 0, Some(&outcome))).collect())
}

/// Refuses an item whose restore would wait for its node from the start.
fn check_target(state: &State, item: &DataItem) -> Result<(), ApiError> {
    if let DataItem::Volume(name) = item
        && state.volume_named(name).is_none()
    {
        return Err(ApiError::VolumeUnknown(name.clone()));
    }
    match restore_target(state, item).filter(|agent_id| !state.is_reachable(agent_id)) {
        Some(agent_id) => Err(ApiError::Volume(format!(
            "{item} is on {}, which is unreachable",
            state.agent_name(agent_id)
        ))),
        None => Ok(()),
    }
}

async fn restore(
    call: &RequestContext,
    items: BTreeMap<DataItem, Option<RestoreSource>>,
    resumes: bool,
) -> Result<Outcomes, ApiError> {
    let store = &call.api().store;
    // The other waiting items need not wait for a node that is away.
    if !resumes || items.len() == 1 {
        store.read(|state| items.keys().try_for_each(|item| check_target(state, item)))?;
    }
    if !store.read(|state| state.supports(Gate::KnownData)) {
        let sources = items.into_iter().filter_map(|(item, source)| Some((item, source?)));
        return restore_unrecorded(call, sources.collect()).await;
    }
    let committed =
        change::commit(call, Command::ChangeItems(ItemChange::Restore { items, resumes })).await?;
    outcomes(call, committed.index).await
}

/// Fails if the newest copies of a lost node's items do not fit on its successor.
pub(crate) async fn check_successor_space(
    call: &RequestContext,
    plan: &NodeReplacement,
) -> Result<(), ApiError> {
    let store = &call.api().store;
    let saved = Vec::from_iter(plan.data.iter().filter(|data| data.copy == CopyKind::Backup));
    // A repository on the lost node can be opened only after the replacement.
    let can_open = store.read(|state| {
        state.backups.is_some() && state.repository_node().is_none_or(|node| *node != plan.old)
    });
    if saved.is_empty() || !can_open {
        return Ok(());
    }
    let backups = stored_backups(call).await?;
    let list = store.read(DataItemList::of);
    let sizes = saved.into_iter().filter_map(|data| {
        let wanted = list.get(&data.item)?;
        let copy = backups.iter().find_map(|backup| list.copy_of(wanted, &backup.items))?;
        Some((&data.item, copy.bytes))
    });
    Ok(leader(call)?.check_space(Vec::from_iter(sizes).into_iter(), Some(&plan.new)).await?)
}

/// Restores the items that were lost with a node from their newest copies. `index` is that of the node's replacement,
/// which has requested their restores if the cluster can record them.
pub(crate) async fn restore_lost(
    call: &RequestContext,
    node: &str,
    index: u64,
) -> Result<(), ApiError> {
    let (lost, is_recorded) = call.api().store.read(|state| {
        (state.items_lost_with(node), state.supports(Gate::KnownData) && state.backups.is_some())
    });
    if is_recorded {
        return require_success(&outcomes(call, index).await?);
    }
    let mut items = Vec::new();
    for item in lost {
        items.push((
            item,
            RestoreSource { repository: repository(call, (None, None))?, copy: None },
        ));
    }
    require_success(&restore_unrecorded(call, items).await?)
}

/// Until the level has risen, a restore ends with the leader that has begun it.
async fn restore_unrecorded(
    call: &RequestContext,
    items: Vec<(DataItem, RestoreSource)>,
) -> Result<Outcomes, ApiError> {
    let (permit, leader) = (stream_permit(&call.shared)?, leader(call)?);
    let work = async move {
        let (_permit, mut outcomes) = (permit, Outcomes::new());
        for (item, source) in items {
            let outcome = match Box::pin(leader.restore_item(&item, &source)).await {
                Ok(RestoredPath { previous }) => RestoreOutcome::Restored { previous },
                Err(error) => RestoreOutcome::Failed { message: error.to_string() },
            };
            outcomes.insert(item, outcome);
        }
        outcomes
    };
    Ok(tokio::spawn(work).await.map_err(FullBackupError::from)?)
}

/// Waits for the restores that the log entry `id` has requested.
async fn outcomes(call: &RequestContext, id: u64) -> Result<Outcomes, ApiError> {
    let _permit = stream_permit(&call.shared)?;
    let ended = call.api().store.wait_for(Duration::MAX, |state| {
        let own = state.restores.iter().filter(|(_, intent)| intent.id == id);
        own.map(|(item, intent)| Some((item.clone(), intent.outcome.clone()?))).collect()
    });
    let outcomes: Outcomes = ended.await.ok_or(ApiError::NoLeader)?;
    for (item, _) in outcomes.iter().filter(|(_, it)| matches!(it, RestoreOutcome::Restored { .. }))
    {
        crate::audit::record_item(call, bramble_protocol::journal::Verb::Restored, item);
    }
    if outcomes.values().any(|outcome| matches!(outcome, RestoreOutcome::Failed { .. })) {
        // Otherwise an alert reports the failure once more.
        let _best_effort =
            change::commit(call, Command::ChangeItems(ItemChange::Dismiss { id })).await;
    }
    Ok(outcomes)
}

fn require_success(outcomes: &Outcomes) -> Result<(), ApiError> {
    let failures = outcomes.iter().filter_map(|(item, outcome)| match outcome {
        RestoreOutcome::Failed { message } => Some(format!("failed to restore {item}: {message}")),
        RestoreOutcome::Restored { .. } => None,
    });
    let failures = Vec::from_iter(failures);
    if failures.is_empty() { Ok(()) } else { Err(ApiError::Volume(failures.join("; "))) }
}
