//! Raises the cluster's feature level once every master supports a higher level. See `core::level`.

use super::Control;
use bramble_core::command::Command;
use bramble_core::level::LEVEL;
use bramble_core::model::{NodeId, NodeRole, State};
use bramble_protocol::settings::UPDATE_GRACE;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// Poll interval while the cluster's level is below this binary's.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Polls until the cluster has this binary's level, or until `stop`.
pub(super) async fn run(control: &Control, stop: &CancellationToken) {
    let mut since = None;
    while control.store.read(|state| state.level) < LEVEL {
        let all_support = control.store.read(|state| all_support_level(control, state));
        let since = if all_support {
            *since.get_or_insert_with(Instant::now)
        } else {
            since = None;
            Instant::now()
        };
        let has_waited = since.elapsed() >= control.store.setting(UPDATE_GRACE);
        if all_support && has_waited {
            match control.propose.propose(Command::RaiseLevel { level: LEVEL }).await {
                Ok(_) => tracing::info!(level = LEVEL, "cluster feature level raised"),
                Err(error) => {
                    tracing::warn!(%error, "failed to raise cluster feature level, will retry")
                }
            }
        }
        tokio::select! {
            () = stop.cancelled() => return,
            () = tokio::time::sleep(POLL_INTERVAL) => {}
        }
    }
}

/// Returns whether every master has reported at least this binary's level.
fn all_support_level(control: &Control, state: &State) -> bool {
    let masters = state.nodes.values().filter(|node| node.role != NodeRole::Agent);
    let others: BTreeSet<&NodeId> = masters.map(|node| &node.id).collect();
    others
        .into_iter()
        .filter(|id| **id != control.node_id)
        .all(|id| control.contacts.level(id) >= LEVEL)
}
