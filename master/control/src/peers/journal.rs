//! Exchanges a follower's journal with the leader's.

use super::{PeerReply, PeerRequest, Peers};
use crate::consensus::Leadership;
use crate::journal::{Journal, JournalDelta, SYNC_INTERVAL};
use bramble_core::model::NodeId;
use std::sync::Arc;
use tokio::sync::watch;

impl Peers {
    /// Runs until it is dropped, or Raft stops.
    pub async fn sync_journal(
        &self,
        journal: &Arc<Journal>,
        mut leadership: watch::Receiver<Leadership>,
    ) {
        loop {
            let leader = leadership.borrow_and_update().leader.clone();
            let exchanges = async {
                let leader = leader.filter(|leader| leader != self.own())?;
                let mut received = JournalDelta::default();
                loop {
                    received =
                        self.exchange_journal(journal, &leader, received).await.unwrap_or_default();
                    tokio::time::sleep(SYNC_INTERVAL).await;
                }
            };
            tokio::select! {
                Some(()) = exchanges => {}
                changed = leadership.changed() => if changed.is_err() { return },
            }
        }
    }

    /// Sends the leader this master's last entries, which would otherwise be missing until it returns.
    pub async fn hand_over_journal(&self, journal: &Arc<Journal>, leader: &NodeId) -> Option<()> {
        journal.flush(true).await;
        // The first response says what the leader lacks.
        let received = self.exchange_journal(journal, leader, JournalDelta::default()).await?;
        self.exchange_journal(journal, leader, received).await.map(drop)
    }

    async fn exchange_journal(
        &self,
        journal: &Arc<Journal>,
        leader: &NodeId,
        previous: JournalDelta,
    ) -> Option<JournalDelta> {
        let own = journal.clone();
        let delta = tokio::task::spawn_blocking(move || own.delta_after(&previous)).await.ok()?;
        let PeerReply::Journal(received) =
            self.request(leader, &PeerRequest::Journal(delta)).await.ok()?
        else {
            return None;
        };
        journal.merge(&received);
        Some(received)
    }
}
