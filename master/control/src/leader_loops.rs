//! The loops that a master runs while it is the leader.

use crate::acme::Acme;
use crate::consensus::Consensus;
use crate::control::{self, Control};
use crate::dispatcher::Dispatcher;
use crate::events::{self, Hub};
use crate::journal::Journal;
use crate::membership::authority::Authority;
use crate::notifications::Notifier;
use bramble_protocol::journal::{Activity, Record};
use bramble_protocol::rest::event::EventBody;
use std::sync::Arc;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

pub struct LeaderLoops {
    pub consensus: Arc<Consensus>,
    pub control: Control,
    pub dispatcher: Arc<Dispatcher>,
    pub ca: Arc<Authority>,
    pub acme: Arc<Acme>,
    pub hub: Arc<Hub>,
    pub journal: Arc<Journal>,
    /// This node's name.
    pub name: String,
    /// The `host:port` of this master's API, for the event that announces the leader.
    pub address: String,
}

impl LeaderLoops {
    /// Runs the loops whenever this master is the leader.
    pub async fn run(self, stop: CancellationToken) {
        let mut leadership = self.consensus.leadership();
        loop {
            let leader_term = tokio::select! {
                () = stop.cancelled() => return,
                elected = leadership.wait_for(|current| current.is_leader) => match elected {
                    Ok(current) => current.term,
                    Err(_) => return,
                },
            };
            let term = stop.child_token();
            self.journal.record(Record::new(Activity::LeaderElected).on(&self.name));
            let changes = self.control.store.events();
            let notifier = Notifier(self.control.leader());
            let loops = self.begin(&term);
            events::announce_leader(&self.hub, &self.control.store, &self.address);
            tokio::select! {
                () = stop.cancelled() => {}
                () = self.journal.record_changes(&self.control.store, changes) => {}
                () = notifier.send_heartbeats() => {}
                // A new term means that this master briefly lost leadership.
                _ = leadership.wait_for(|current| !current.is_leader || current.term != leader_term) => {}
            }
            term.cancel();
            self.dispatcher.close_all_sessions();
            for (task, running) in loops {
                if let Err(error) = running.await {
                    tracing::error!(%error, task, "leader task panicked");
                }
            }
            self.control.leader_state.alerts.clear();
            self.hub.publish(EventBody::SchedulerDisconnected {});
        }
    }

    fn begin(&self, term: &CancellationToken) -> [(&'static str, JoinHandle<()>); 6] {
        let (dispatcher, liveness_stop) = (self.dispatcher.clone(), term.clone());
        let (leader, copies_stop) = (self.control.leader(), term.clone());
        let replication = async move {
            copies_stop.run_until_cancelled(crate::image_copies::run(&leader)).await;
        };
        let (authority, keys_stop) = (self.ca.clone(), term.clone());
        let (hub, store) = (self.hub.clone(), self.control.store.clone());
        let (acme, acme_stop) = (self.acme.clone(), term.clone());
        let leader_state = self.control.leader_state.clone();
        [
            ("control loops", tokio::spawn(control::run(self.control.clone(), term.clone()))),
            ("dispatcher", tokio::spawn(async move { dispatcher.lead(liveness_stop).await })),
            ("event delivery", tokio::spawn(events::deliver(hub, store, term.clone()))),
            (
                "CA maintenance",
                tokio::spawn(async move { authority.maintain_keys(keys_stop).await }),
            ),
            ("image replication", tokio::spawn(replication)),
            (
                "ACME orders",
                tokio::spawn(async move { acme.run(&leader_state.alerts, acme_stop).await }),
            ),
        ]
    }
}
