//! Updates the images of apps that have a schedule, one app at a time.

use super::Control;
use crate::image_updates::{UpdateError, prepare, record, resolve_all};
use crate::leader::Leader;
use bramble_core::command::Command;
use bramble_core::level;
use bramble_core::model::{AppId, AppRecord, DeploymentId, ImageUpdates, State, Time};
use bramble_protocol::native::{PullPolicy, PullRequest};
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// Schedules have a resolution of one minute.
const POLL_INTERVAL: Duration = Duration::from_secs(20);
/// How long one app's deployment may delay the next app's.
const ROLLOUT_TIMEOUT: Duration = Duration::from_secs(10 * 60);

pub(super) async fn run(control: &Control, stop: &CancellationToken) {
    let leader = control.leader();
    stop.run_until_cancelled(async {
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let date = leader.store.date();
            for id in leader.store.read(|state| due_apps(state, date)) {
                if let Err(error) = Box::pin(update(&leader, &id, date)).await {
                    tracing::warn!(app_id = %id, %error, "scheduled image update failed");
                    let failed = ImageUpdates { error: Some(error.to_string()), ..<_>::default() };
                    // Without a quorum, the alert about that matters more.
                    let _no_quorum = record(&leader, &id, failed).await;
                }
            }
        }
    })
    .await;
}

/// An app that is being deployed stays due.
fn due_apps(state: &State, date: Time) -> Vec<AppId> {
    let is_due = |record: &&AppRecord| {
        record.app.policy().update_schedule().is_some_and(|schedule| {
            let next = record
                .updates
                .handled_until
                .filter(|handled| *handled <= date)
                .map(|handled| schedule.next_after(handled));
            next.is_none_or(|next| next.is_some_and(|next| next <= date))
                && state.locked_by([&record.app.id]).is_empty()
        })
    };
    let apps = state.apps.values().filter(|_| state.supports(level::DOCKER_LIFECYCLE));
    apps.filter(is_due).map(|record| record.app.id.clone()).collect()
}

async fn update(leader: &Leader, id: &AppId, date: Time) -> Result<(), UpdateError> {
    let Some((app, updates)) = leader.store.read(|state| {
        state.apps.get(id).map(|record| (record.app.clone(), record.updates.clone()))
    }) else {
        return Ok(());
    };
    record(leader, id, ImageUpdates { handled_until: Some(date), ..<_>::default() }).await?;
    // A new schedule counts from now.
    if updates.handled_until.is_none() {
        return Ok(());
    }
    let resolved = resolve_all(
        leader,
        PullRequest {
            images: app.tagged_images().collect(),
            policy: PullPolicy::Always,
            dry_run: false,
        },
    )
    .await?;
    resolved
        .into_iter()
        .find_map(|image| image.error.map(UpdateError::Lookup))
        .map_or(Ok(()), Err)?;
    let is_current =
        |state: &State| state.apps.get(id).is_some_and(|record| record.app.version == app.version);
    // An image that was rolled back is not tried again.
    let updated = leader.store.read(|state| state.updated_app(&app));
    let Some(updated) = updated
        .filter(|updated| updates.last.is_none_or(|last| last.digests != updated.image_digests))
    else {
        return Ok(());
    };
    let (change, _) = prepare(leader, updated).await?;
    if !leader.store.read(is_current) {
        return Err(UpdateError::AppChanged);
    }
    let deployment_id = DeploymentId::new(uuid::Uuid::new_v4().to_string());
    leader
        .commit(Command::ChangeApps { deployment_id, changes: vec![change], force: false })
        .await?;
    leader
        .store
        .wait_for(ROLLOUT_TIMEOUT, |state| state.locked_by([id]).is_empty().then_some(()))
        .await;
    Ok(())
}
