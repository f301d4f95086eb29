//! Tracks masters that rejected this agent because they believe that its node was removed.
//!
//! Only the leader's response is final. An agent that always reached the same follower first would
//! never get that response, so masters that rejected it are tried last.

use bramble_core::model::NodeId;
use bramble_net::CloseReason;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

/// Minimum interval between repeated log messages.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// The masters that have rejected this agent since its last session.
#[derive(Debug, Default)]
pub(super) struct RejectingMasters {
    masters: BTreeSet<NodeId>,
    last_logged: Option<Instant>,
}

impl RejectingMasters {
    pub(super) fn contains(&self, master: Option<&NodeId>) -> bool {
        master.is_some_and(|master| self.masters.contains(master))
    }

    /// Records a rejection, and logs it if no other master responds.
    pub(super) fn record(&mut self, master: NodeId) {
        if self.should_log(master, Instant::now()) {
            tracing::error!(
                "no leader is reachable, and the reachable masters report: {}",
                CloseReason::Removed.message()
            );
        }
    }

    /// Returns whether to log a rejection. Logs only once a master rejects the agent a second time,
    /// despite being tried last.
    fn should_log(&mut self, master: NodeId, now: Instant) -> bool {
        if self.masters.insert(master) {
            return false;
        }
        let due =
            self.last_logged.is_none_or(|logged_at| now.duration_since(logged_at) >= LOG_INTERVAL);
        if due {
            self.last_logged = Some(now);
        }
        due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn logs_on_the_second_rejection_and_then_once_a_minute() {
        let mut rejecting = RejectingMasters::default();
        let (first, other, begin) = (NodeId::new("one"), NodeId::new("other"), Instant::now());
        let mut should_log = |id: &NodeId, after| {
            rejecting.should_log(id.clone(), begin + Duration::from_secs(after))
        };
        assert!(!should_log(&first, 0) && !should_log(&other, 0));
        assert!(should_log(&first, 1));
        assert!(!should_log(&other, 2) && !should_log(&first, 60));
        assert!(should_log(&other, 61));
        assert!(rejecting.contains(Some(&first)) && !rejecting.contains(None));
        assert!(!rejecting.contains(Some(&NodeId::new("third"))));
    }
}
