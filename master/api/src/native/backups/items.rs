//! Lists the items of backups, and restores them for clients that do not stay connected, such as a browser.

use super::leader;
use super::repository::{replace_path, replace_volume};
use crate::call::RequestContext;
use crate::change;
use crate::error::ApiError;
use crate::native::{invalid, parse, stream_permit, volumes};
use axum::body::Body;
use bramble_core::command::{BackupChange, Command, Rejection};
use bramble_core::model::{DataItem, Repository, State};
use bramble_master::backup::{FullBackupError, offsite, record_saved};
use bramble_master::propose::ProposeError;
use bramble_protocol::backup::{BackupItem, StoredBackup, backup_time, restic_host};
use bramble_protocol::native::{
    DataItemList, DataItemView, ItemRestore, RestoredPath, SavedBackup,
};
use std::time::Duration;

pub(crate) fn data_items(state: &State) -> DataItemList {
    let view = |item: DataItem| {
        let (record, volume) = (
            state.item_record(&item),
            state.volume_named(&item.to_string()).map(|(_, volume)| volume),
        );
        let owner = volume.and_then(|volume| volume.node.as_ref()).map(|id| state.agent_name(id));
        DataItemView {
            node: item.path().map(|path| path.node.clone()).or(owner),
            former_node: record.former_node().map(str::to_string),
            former_items: state.former_items(&item),
            project: state.project_of_item(&item).map(|group| group.to_string()),
            anonymous: volume.is_some_and(|volume| volume.instance_of.is_some()),
            awaits_restore: record.awaits_restore,
            has_backup: record.saved_at().is_some(),
            item,
        }
    };
    let cluster = state.cluster.as_ref().map(|cluster| cluster.id.clone()).unwrap_or_default();
    DataItemList { cluster, items: state.all_data_items().into_iter().map(view).collect() }
}

pub(crate) fn list_items(call: &RequestContext) -> Result<DataItemList, ApiError> {
    Ok(call.api().store.read(data_items))
}

pub(crate) async fn record_backup(call: &RequestContext, body: Body) -> Result<(), ApiError> {
    let SavedBackup { id, directory, options, items } = parse(call, body).await?;
    let started_at = backup_time(&id)
        .ok_or_else(|| invalid("id", "must be the time at which the backup began"))?;
    record_saved(&leader(call)?, (started_at, directory), options, &items).await?;
    Ok(())
}

pub(crate) async fn skip_restore(call: &RequestContext, item: DataItem) -> Result<(), ApiError> {
    let host_path = call.api().store.read(|state| {
        let directory = item.path()?;
        state.written_host_directories().get(directory)?;
        let agent = state.agent_named(&directory.node).filter(|agent| agent.reachable)?;
        Some((agent.id.clone(), &directory.path))
    });
    if let Some((agent_id, path)) = &host_path {
        leader(call)?.create_path(agent_id, path).await?;
    } else if !call.api().store.read(|state| state.item_record(&item).awaits_restore) {
        return Err(ApiError::Volume(format!("'{item}' does not wait for a restore")));
    }
    // The volume of an instance cannot get its node from a task.
    if call.api().store.read(data_items).get(&item).is_some_and(|view| view.anonymous) {
        volumes::prepare_import(call, &item.to_string(), None).await?;
    }
    change::commit(call, Command::ChangeBackups(BackupChange::Release(item))).await?;
    Ok(())
}

fn repository(call: &RequestContext) -> Result<Repository, ApiError> {
    let repository =
        call.api().store.read(|state| Some(state.backups.as_ref()?.settings.repository.clone()));
    Ok(repository.ok_or(ProposeError::Rejected(Rejection::NoBackupSchedule))?)
}

/// Returns the scheduled backups of this cluster and of the one from which it was restored, newest first.
pub(crate) async fn stored_backups(call: &RequestContext) -> Result<Vec<StoredBackup>, ApiError> {
    let hosts: Vec<String> = call.api().store.read(|state| {
        let predecessor =
            state.restore.as_ref().and_then(|restore| restore.backup.split(' ').next());
        state
            .cluster
            .iter()
            .map(|cluster| &*cluster.id)
            .chain(predecessor)
            .map(restic_host)
            .collect()
    });
    let all = offsite::list(&leader(call)?, &repository(call)?).await?;
    Ok(all.into_iter().rev().filter(|backup| hosts.contains(&backup.host)).collect())
}

pub(crate) async fn restore_item(
    call: &RequestContext,
    body: Body,
) -> Result<RestoredPath, ApiError> {
    let ItemRestore { item, backup } = parse(call, body).await?;
    let mut restored = restore_items(call, vec![item], backup).await?;
    Ok(restored.pop().unwrap_or_default())
}

/// Restores items from one backup, or each from its newest. It continues if the client disconnects.
pub(crate) async fn restore_items(
    call: &RequestContext,
    items: Vec<DataItem>,
    backup: Option<String>,
) -> Result<Vec<RestoredPath>, ApiError> {
    let (permit, call) = (stream_permit(&call.shared)?, call.clone());
    let work = async move {
        let (_permit, mut backups) = (permit, stored_backups(&call).await?);
        backups.retain(|stored| backup.as_ref().is_none_or(|id| *id == stored.id));
        let (mut restored, mut failures) = (Vec::new(), Vec::new());
        for item in items {
            match Box::pin(restore_newest(&call, &item, &backups)).await {
                Ok(path) => restored.push(path),
                Err(error) => {
                    failures.push(format!("failed to restore {item}: {}", error.message()))
                }
            }
        }
        if failures.is_empty() { Ok(restored) } else { Err(ApiError::Volume(failures.join("; "))) }
    };
    tokio::spawn(work).await.map_err(FullBackupError::from)?
}

async fn restore_newest(
    call: &RequestContext,
    item: &DataItem,
    backups: &[StoredBackup],
) -> Result<RestoredPath, ApiError> {
    let (leader, repository) = (leader(call)?, repository(call)?);
    let list = leader.store.read(data_items);
    let wanted = list.get(item).cloned().unwrap_or_else(|| DataItemView::new(item.clone()));
    let copy = backups.iter().find_map(|backup| list.copy_of(&wanted, &backup.items));
    let copy = copy.ok_or_else(|| FullBackupError::NoCopy(item.clone()))?;
    if let Some(target) = item.path() {
        return Ok(replace_path(&leader, &repository, copy, target.clone()).await?);
    }
    let copy = BackupItem { name: item.to_string(), ..copy.clone() };
    let outcome = || {
        leader.store.wait_for(Duration::MAX, |state| match state.volume_named(&copy.name) {
            Some((_, volume)) => volume.operation.is_none().then(|| volume.failure.clone()),
            None => Some(None),
        })
    };
    if wanted.awaits_restore {
        // The volume may still be moving to the successor of its node.
        outcome().await;
    }
    replace_volume(call, &leader, &repository, &copy).await?;
    outcome()
        .await
        .flatten()
        .map_or(Ok(RestoredPath::default()), |failure| Err(ApiError::Volume(failure.message)))
}
