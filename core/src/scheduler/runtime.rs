//! Decides whether a node's runtime can run an app's tasks at all.

use super::reason::Reason;
use crate::model::{App, BlockedTasks, HostAlert, Vitals};

/// Returns why a node with these readings cannot run the app.
pub fn runtime_obstacle(app: &App, vitals: &Vitals) -> Option<Reason> {
    let blocks_app = |alert: &&HostAlert| match alert.kind.blocks() {
        Some(BlockedTasks::All) => true,
        Some(BlockedTasks::WithImage) => app.images().next().is_some(),
        Some(BlockedTasks::WithOwnNetwork) => !app.is_host_network(),
        None => false,
    };
    vitals.alerts.iter().find(blocks_app).map(|alert| Reason::NodeNotReady { alert: alert.clone() })
}
