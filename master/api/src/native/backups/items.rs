//! Lists the items of backups, records a client's backup, and gives items up.

use super::leader;
use crate::call::RequestContext;
use crate::change;
use crate::error::ApiError;
use crate::native::{invalid, parse, volumes};
use axum::body::Body;
use bramble_core::command::{BackupChange, Command, ItemChange};
use bramble_core::level::Gate;
use bramble_core::model::DataItem;
use bramble_master::backup::record_saved;
use bramble_protocol::backup::backup_time;
use bramble_protocol::native::{DataItemList, SavedBackup};

pub(crate) fn list_items(call: &RequestContext) -> Result<DataItemList, ApiError> {
    Ok(call.api().store.read(DataItemList::of))
}

pub(crate) async fn record_backup(call: &RequestContext, body: Body) -> Result<(), ApiError> {
    let SavedBackup { id, directory, options, items } = parse(call, body).await?;
    let started_at = backup_time(&id)
        .ok_or_else(|| invalid("id", "must be the time at which the backup began"))?;
    record_saved(&leader(call)?, (started_at, directory), options, &items).await?;
    Ok(())
}

pub(crate) async fn skip_restore(call: &RequestContext, item: DataItem) -> Result<(), ApiError> {
    let store = &call.api().store;
    let host_path = store.read(|state| {
        let directory = item.path().filter(|path| state.used_host_directories().contains(path))?;
        let agent = state.agent_with(directory).filter(|agent| agent.reachable)?;
        Some((agent.id.clone(), &directory.path))
    });
    let can_be_given_up = store.read(|state| {
        let record = state.item_record(&item);
        record.state.awaits_restore()
            || !record.apps.is_empty()
            || state.restores.contains_key(&item)
    });
    if let Some((agent_id, path)) = &host_path {
        leader(call)?.create_path(agent_id, path).await?;
    } else if !can_be_given_up {
        return Err(ApiError::Volume(format!("'{item}' does not wait for a restore")));
    }
    // The volume of an instance cannot get its node from a task.
    if store.read(DataItemList::of).get(&item).is_some_and(|view| view.anonymous) {
        volumes::prepare_import(call, &item.to_string(), None).await?;
    }
    let command = if store.read(|state| state.supports(Gate::KnownData)) {
        Command::ChangeItems(ItemChange::GiveUp(item.clone()))
    } else {
        Command::ChangeBackups(BackupChange::Release(item.clone()))
    };
    change::commit(call, command).await?;
    crate::audit::record_item(call, bramble_protocol::journal::Verb::GivenUp, &item);
    Ok(())
}
