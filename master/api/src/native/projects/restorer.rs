//! Completes the rollback of a project's deployment. The state machine restores only the definitions, because the
//! earlier secrets and the lists of files are encrypted.

use super::{name_of, roll_back};
use crate::call::{RequestContext, Shared};
use bramble_master::masters::LeaderRoute;
use bramble_protocol::operations as op;
use http::{Method, Uri};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

const RETRY_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) async fn restore_revisions(shared: Arc<Shared>) {
    let store = &shared.api.store;
    let (mut changes, mut routes) = (store.watch(), shared.api.masters.leader_route());
    let mut refused = BTreeSet::new();
    loop {
        let is_leader = matches!(*routes.borrow_and_update(), LeaderRoute::Local { .. });
        changes.mark_unchanged();
        let due =
            if is_leader { store.read(|state| state.revisions_to_restore()) } else { Vec::new() };
        refused.retain(|entry| due.contains(entry));
        for entry in due {
            let (project, revision) = &entry;
            if refused.contains(&entry) {
                continue;
            }
            let operation = op::RollBackProject::new(name_of(project))
                .revision(Some(*revision))
                .allow_volumes(true)
                .unchecked(true);
            let call = RequestContext::internal(
                &shared,
                Method::POST,
                Uri::from_static("/v1/bramble/projects"),
            );
            if let Err(error) = Box::pin(roll_back(&call, operation)).await {
                tracing::warn!(%project, revision, error = %error.message(), "failed to restore the revision of a project");
                if error.status().is_server_error() {
                    tokio::time::sleep(RETRY_INTERVAL).await;
                    changes.mark_changed();
                } else {
                    refused.insert(entry);
                }
            }
        }
        tokio::select! {
            Ok(()) = changes.changed(), if is_leader => {}
            Ok(()) = routes.changed() => refused.clear(),
            else => return,
        }
    }
}
