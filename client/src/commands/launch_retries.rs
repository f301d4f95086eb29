//! Launches a task again when a command leaves its app unchanged and finds that it has failed to start.
//!
//! The cause may be gone, for example because the same command has just bound a path.

use crate::api::Client;
use crate::api::marathon::{App, TaskFailure};
use bramble_core::model::ExitReason;
use bramble_protocol::operations as op;
use std::collections::BTreeMap;

/// For each app that has failed, the task whose launch is being repeated.
#[derive(Default)]
pub(super) struct LaunchRetries(BTreeMap<String, Option<String>>);

impl LaunchRetries {
    /// Returns whether another attempt follows this failure. Each app gets at most one.
    pub async fn follows(&mut self, client: &Client, app: &App, failure: &TaskFailure) -> bool {
        if !self.0.contains_key(&app.id) {
            let is_retried = retry(client, app).await;
            self.0.insert(app.id.clone(), is_retried.then(|| failure.task_id.clone()));
        }
        self.0.get(&app.id).is_some_and(|task| task.as_ref() == Some(&failure.task_id))
    }
}

async fn retry(client: &Client, app: &App) -> bool {
    // An attempt that is already in progress has no launch delay to reset.
    let is_starting = app.tasks.iter().any(|task| task.state != "TASK_RUNNING");
    last_exit_reason(client, &app.id).await == Some(ExitReason::StartFailed)
        && (client.call(op::ResetLaunchDelay::new(&app.id)).await.is_ok() || is_starting)
}

/// Returns whether an app's last task failed after its program had started.
pub(super) async fn has_run(client: &Client, id: &str) -> bool {
    matches!(
        last_exit_reason(client, id).await,
        Some(ExitReason::Exited | ExitReason::Signaled | ExitReason::OutOfMemory)
    )
}

async fn last_exit_reason(client: &Client, id: &str) -> Option<ExitReason> {
    let exits = client.call(op::ListExitedTasks::new()).await.ok()?.parse().ok()?;
    exits.into_iter().rfind(|exit| exit.app == id)?.reason
}
