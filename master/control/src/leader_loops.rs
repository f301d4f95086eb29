//! The loops that a master runs while it is the leader.

use crate::acme::Acme;
use crate::control::{self, Control};
use crate::dispatcher::{Dispatcher, Terms};
use crate::events::{self, Hub};
use crate::journal::Journal;
use crate::membership::authority::Authority;
use crate::notifications::Notifier;
use bramble_protocol::journal::{Activity, Record};
use bramble_protocol::rest::event::EventBody;
use std::sync::Arc;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

/// Builds the state of the control loops for a term.
type ControlOfTerm = Box<dyn Fn(&Arc<Dispatcher>) -> Control + Send + Sync>;

pub struct LeaderLoops {
    pub terms: Arc<Terms>,
    pub control: ControlOfTerm,
    pub notifier: Notifier,
    pub ca: Arc<Authority>,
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
        while let Some(Some(dispatcher)) = stop.run_until_cancelled(self.terms.elected()).await {
            let term = stop.child_token();
            let control = (self.control)(&dispatcher);
            self.journal.record(Record::new(Activity::LeaderElected).on(&self.name));
            let changes = control.store.events();
            let loops = self.begin(&control, &dispatcher, &term);
            events::announce_leader(&self.hub, &control.store, &self.address);
            tokio::select! {
                () = stop.cancelled() => dispatcher.close_all_sessions(),
                () = self.journal.record_changes(&control.store, changes) => {}
                () = self.notifier.send_heartbeats() => {}
                () = self.terms.ended(&dispatcher) => {}
            }
            term.cancel();
            for (task, running) in loops {
                if let Err(error) = running.await {
                    tracing::error!(%error, task, "leader task panicked");
                }
            }
            self.hub.publish(EventBody::SchedulerDisconnected {});
        }
    }

    fn begin(
        &self,
        control: &Control,
        dispatcher: &Arc<Dispatcher>,
        term: &CancellationToken,
    ) -> [(&'static str, JoinHandle<()>); 6] {
        let acme = Acme::new(
            dispatcher.clone(),
            control.store.clone(),
            control.vault.clone(),
            control.propose.clone(),
        );
        let (dispatcher, liveness_stop) = (dispatcher.clone(), term.clone());
        let (leader, copies_stop) = (control.leader(), term.clone());
        let replication = async move {
            copies_stop.run_until_cancelled(crate::image_copies::run(&leader)).await;
        };
        let (authority, keys_stop) = (self.ca.clone(), term.clone());
        let (hub, store) = (self.hub.clone(), control.store.clone());
        let acme_stop = term.clone();
        let leader_state = control.leader_state.clone();
        [
            ("control loops", tokio::spawn(control::run(control.clone(), term.clone()))),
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
