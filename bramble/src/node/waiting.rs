//! Progress messages logged while a node waits to join a cluster.

use std::time::{Duration, Instant};

/// Delay before the first hint, and the interval between repeats.
const FIRST_HINT_DELAY: Duration = Duration::from_secs(30);
const HINT_INTERVAL: Duration = Duration::from_secs(600);

const NO_NODE_HINT: &str = "a node with only a token never bootstraps a cluster. Start another node of the \
     cluster; for a new cluster, start the node that has the bootstrap file. If its disk was \
     lost before any node joined, use a copy of the file on another node, or create a new \
     cluster with `bramble cluster new`";
const OTHER_CLUSTER_HINT: &str = "the responding nodes do not belong to this token's cluster. If they should, the token \
     is out of date, for example because a master was removed. Run `bramble token` on one of \
     them to get the current token";

/// Rate-limits the progress messages.
pub struct JoinProgress {
    next: Instant,
    logged_discovery: bool,
    /// The last warning.
    warned: Option<&'static str>,
}

impl JoinProgress {
    pub fn begin() -> JoinProgress {
        JoinProgress {
            next: Instant::now() + FIRST_HINT_DELAY,
            logged_discovery: false,
            warned: None,
        }
    }

    /// Logs why the node is waiting. `no_nodes` means that no address is known. `ca_mismatch` means
    /// that the responding nodes have a different CA than the token.
    pub fn log(&mut self, no_nodes: bool, ca_mismatch: bool) {
        if no_nodes && !self.logged_discovery {
            self.logged_discovery = true;
            tracing::info!(
                "waiting to discover a cluster node over mDNS; use --join HOST:PORT to \
                 specify one"
            );
        }
        let hint = if ca_mismatch { OTHER_CLUSTER_HINT } else { NO_NODE_HINT };
        // After a power outage, other nodes may start responding only after the first warning, so
        // log the new reason immediately.
        let reason_changed = ca_mismatch && self.warned == Some(NO_NODE_HINT);
        if reason_changed || self.next <= Instant::now() {
            self.next = Instant::now() + HINT_INTERVAL;
            self.warned = Some(hint);
            tracing::warn!("still waiting: {hint}");
        }
    }
}
