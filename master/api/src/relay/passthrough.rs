//! Passes a TLS connection through an agent to a master, so that the agent never sees a user's credentials.

use super::splice::splice;
use crate::limits::CONNECT_TIMEOUT;
use bramble_master::masters::{LeaderRoute, Masters, Pipe};
use tokio::time::timeout;

/// Returns when either side closes. Without a master, the client's connection is closed at once.
pub(crate) async fn pass_through(masters: &dyn Masters, client: impl Pipe) {
    let LeaderRoute::Masters(candidates) = masters.leader_route().borrow().clone() else { return };
    for master in &candidates {
        if let Ok(Ok(pipe)) = timeout(CONNECT_TIMEOUT, masters.open(master)).await {
            let result = splice(client, pipe).await;
            return tracing::debug!(?result, %master, "passed-through connection closed");
        }
    }
}
