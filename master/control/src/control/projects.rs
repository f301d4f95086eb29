//! Moves projects towards their desired states, and stores the outcomes of their operations.

use super::{Control, sleep_or_never};
use crate::leader::Leader;
use crate::random_ids::RandomIds;
use bramble_core::command::{Command, OperationChange};
use bramble_core::deploy::advance_operations;
use bramble_core::model::{DeploymentId, DesiredState, State};
use std::time::Duration;
use tokio_util::sync::CancellationToken;

const RETRY_INTERVAL: Duration = Duration::from_secs(1);

pub(super) async fn run(control: &Control, stop: &CancellationToken) {
    stop.run_until_cancelled(converge(&control.leader())).await;
}

async fn converge(leader: &Leader) {
    let mut changes = leader.store.watch();
    loop {
        changes.mark_unchanged();
        let now = leader.store.now();
        let steps = leader.store.read(|state| advance_operations(state, now, &mut RandomIds));
        let mut pause = steps.next.map(|at| Duration::from_millis(at.since_ms(now)));
        for command in steps.commands {
            // The images go first, so that the next leader removes them if this one fails.
            if let Command::ChangeOperation { id, change: OperationChange::Conclude(_) } = &command
            {
                let unused = leader.store.read(|state| unused_images(state, id));
                if let Err(error) = leader.remove_images(unused).await {
                    tracing::warn!(%error, "failed to remove the unused files of a project");
                }
            }
            if let Err(error) = leader.commit(command).await {
                tracing::warn!(%error, "failed to advance a project, retrying");
                pause = Some(RETRY_INTERVAL);
            }
        }
        tokio::select! {
            changed = changes.changed() => if changed.is_err() { return },
            () = sleep_or_never(pause) => {}
        }
    }
}

/// An image that is newer than the operation may belong to a deployment that is being prepared.
fn unused_images(state: &State, id: &DeploymentId) -> Vec<String> {
    let Some(operation) = state.project_operations.get(id) else { return Vec::new() };
    let is_released = matches!(&operation.desired, DesiredState::Down(it) if it.removes_copies)
        && state.apps_below(&operation.project).next().is_none();
    let unused = state.unused_images_of(&operation.project, !is_released);
    let is_older = |name: &&String| {
        state.image_names.get(*name).is_some_and(|it| it.since < operation.version)
    };
    unused.into_iter().filter(is_older).cloned().collect()
}
