//! Tracks masters that rejected this agent because they believe that its node was removed.
//!
//! Only the leader's response is final. An agent that always reached the same follower first would
//! never get that response, so masters that rejected it are tried last.

use bramble_core::model::NodeId;
use bramble_net::Dismissal;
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
                Dismissal::Removed.message()
            );
        }
    }

    /// Returns whether to log a rejection. Logs only once a master rejects the agent a second time,
    /// despite being tried last.
    fn should_log(&mut self, master: NodeId, now: Instant) -> bool {
        if self.masters.insert(master) {
            return false;
        }
        let due = self.last_logged.is_none_or(|said| now.duration_since(said) >= LOG_INTERVAL);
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
        let mut doubters = RejectingMasters::default();
        let (one, other, begin) = (NodeId::new("one"), NodeId::new("other"), Instant::now());
        let mut news = |id: &NodeId, after| {
            doubters.should_log(id.clone(), begin + Duration::from_secs(after))
        };
        assert!(!news(&one, 0) && !news(&other, 0));
        assert!(news(&one, 1));
        assert!(!news(&other, 2) && !news(&one, 60));
        assert!(news(&other, 61));
        assert!(doubters.contains(Some(&one)) && !doubters.contains(None));
        assert!(!doubters.contains(Some(&NodeId::new("third"))));
    }
}
