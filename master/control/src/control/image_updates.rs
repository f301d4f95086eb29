//! Starts the scheduled updates of images, and concludes all updates.

use super::Control;
use crate::image_updates::{UpdateError, check_update, new_watch, prepare, pull, record};
use crate::leader::Leader;
use crate::random_ids::RandomIds;
use bramble_core::command::Command;
use bramble_core::deploy::conclude_updates;
use bramble_core::model::{App, AppId, AppRecord, GroupId, ImageUpdates, State, Time};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// Schedules have a resolution of one minute.
const POLL_INTERVAL: Duration = Duration::from_secs(20);
const WATCH_INTERVAL: Duration = Duration::from_millis(250);
/// How long one update may delay the next.
const ROLLOUT_TIMEOUT: Duration = Duration::from_secs(10 * 60);

pub(super) async fn run(control: &Control, stop: &CancellationToken) {
    let leader = control.leader();
    stop.run_until_cancelled(async { tokio::join!(follow_schedules(&leader), conclude(&leader)) })
        .await;
}

async fn conclude(leader: &Leader) {
    let mut changes = leader.store.watch_cluster();
    loop {
        changes.mark_unchanged();
        let now = leader.store.now();
        for command in leader.store.read(|state| conclude_updates(state, now, &mut RandomIds)) {
            if let Err(error) = leader.commit(command).await {
                tracing::warn!(%error, "failed to conclude an image update, retrying");
                break;
            }
        }
        let is_watching = leader
            .store
            .read(|state| state.apps.values().any(|record| record.updates.watched().is_some()));
        if !is_watching && changes.changed().await.is_err() {
            return;
        }
        tokio::time::sleep(WATCH_INTERVAL).await;
    }
}

async fn follow_schedules(leader: &Leader) {
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let date = leader.store.date();
        for ids in leader.store.read(|state| due_apps(state, date)) {
            let Err(error) = Box::pin(update(leader, &ids, date)).await else { continue };
            for id in &ids {
                tracing::warn!(app_id = %id, %error, "scheduled image update failed");
                let failed = ImageUpdates { error: Some(error.to_string()), ..<_>::default() };
                // Without a quorum, the alert about that matters more.
                let _no_quorum = record(leader, id, failed).await;
            }
        }
    }
}

/// The services of a project are updated together, which orders them by their dependencies.
/// An app that is being deployed stays due.
fn due_apps(state: &State, date: Time) -> Vec<Vec<AppId>> {
    let is_due = |record: &&AppRecord| {
        record.app.policy().update_schedule().is_some_and(|schedule| {
            let next = record
                .updates
                .handled_until
                .filter(|handled| *handled <= date)
                .map(|handled| schedule.next_after(handled));
            next.is_none_or(|next| next.is_some_and(|next| next <= date))
        })
    };
    let apps = state.apps.values();
    let mut due: BTreeMap<String, Vec<AppId>> = BTreeMap::new();
    for AppRecord { app, .. } in apps.filter(is_due) {
        let project = app.policy().project().and(GroupId::parent_of(app.id.as_str()));
        due.entry(project.map_or(app.id.to_string(), |group| group.to_string()))
            .or_default()
            .push(app.id.clone());
    }
    due.into_values().filter(|ids| state.locked_by(ids).is_empty()).collect()
}

async fn update(leader: &Leader, ids: &[AppId], date: Time) -> Result<(), UpdateError> {
    let apps = leader.store.read(|state| {
        // A new schedule counts from now.
        let records = ids
            .iter()
            .filter_map(|id| state.apps.get(id))
            .filter(|record| record.updates.handled_until.is_some());
        Vec::from_iter(records.map(|record| record.app.clone()))
    });
    for id in ids {
        record(leader, id, ImageUpdates { handled_until: Some(date), ..<_>::default() }).await?;
    }
    pull(leader, &apps).await?;
    let watch = new_watch(leader);
    let mut changes = Vec::new();
    let updates = leader.store.read(|state| {
        Vec::from_iter(apps.iter().filter_map(|app| Some((app, untried_update(state, app)?))))
    });
    for (app, _) in &updates {
        check_update(leader, app).await?;
    }
    for (_, updated) in updates {
        changes.push(prepare(leader, updated, Some(&watch)).await?.0);
    }
    if changes.is_empty() {
        return Ok(());
    }
    if !leader.store.read(|state| {
        apps.iter().all(|app| {
            state.apps.get(&app.id).is_some_and(|record| record.app.version == app.version)
        })
    }) {
        return Err(UpdateError::AppChanged);
    }
    leader
        .commit(Command::ChangeApps { deployment_id: watch.deployment_id, changes, force: false })
        .await?;
    let is_over = |state: &State| {
        let mut watches =
            ids.iter().filter_map(|id| state.apps.get(id)?.updates.last.as_ref()?.watch.as_ref());
        let has_ended =
            watches.any(|other| other.started_at == watch.started_at && other.outcome.is_some());
        (has_ended || state.locked_by(ids).is_empty()).then_some(())
    };
    leader.store.wait_for(ROLLOUT_TIMEOUT, is_over).await;
    Ok(())
}

/// An image that was rolled back is not tried again.
fn untried_update(state: &State, app: &App) -> Option<App> {
    let updated = state.updated_app(app)?;
    let was_tried = state
        .apps
        .get(&app.id)?
        .updates
        .last
        .as_ref()
        .is_some_and(|last| last.digests == updated.image_digests);
    let is_held = updated
        .image_digests
        .iter()
        .any(|(image, digest)| state.held_digest(&app.id, image, digest).is_some());
    (!was_tried && !is_held).then_some(updated)
}
