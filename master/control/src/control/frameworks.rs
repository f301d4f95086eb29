//! Delivers status updates and tasks to frameworks, and tears down those whose scheduler is gone.

use super::{Control, sleep_or_never};
use crate::backoff::{Backoff, RETRY_DELAY};
use std::time::Duration;
use tokio_util::sync::CancellationToken;

pub(super) async fn run(control: &Control, stop: &CancellationToken) {
    let (mut changes, mut sessions) = (control.store.watch(), control.frameworks.watch());
    control.frameworks.open(format!("{:x}", control.store.now().0));
    let mut backoff = Backoff::default();
    loop {
        changes.mark_unchanged();
        sessions.mark_unchanged();
        let now = control.store.now();
        let (commands, next) = control.store.read(|state| control.frameworks.deliver(state, now));
        let mut pause = Some(RETRY_DELAY);
        if commands.is_empty() {
            backoff.reset();
            pause = next.map(|at| Duration::from_millis(at.since_ms(now)));
        }
        for command in commands {
            tracing::info!(?command, "stopping a framework, an executor or a task");
            if let Err(error) = control.propose.propose(command).await {
                tracing::warn!(%error, "failed to commit a framework's timeout, will retry");
                pause = Some(backoff.after(&error));
            }
        }
        tokio::select! {
            () = stop.cancelled() => return control.frameworks.close(),
            Ok(()) = changes.changed() => {}
            Ok(()) = sessions.changed() => {}
            () = sleep_or_never(pause) => {}
        }
    }
}
