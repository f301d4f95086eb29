//! The leader's sessions with the schedulers and executors of Mesos frameworks
//! (docs/internals/frameworks.md). Nothing here survives a leader change.

mod calls;
mod delivery;
mod executors;
mod launch;
mod outbox;

pub use calls::{CallError, Calls};
pub use outbox::Outbox;

use bramble_core::model::{
    AgentId, Demand, FrameworkId, InstanceId, MesosState, Offer, Resources, State, Time,
};
use bramble_core::scheduler::Placement;
use bramble_core::sharing::Allocator;
use bramble_protocol::mesos::event::{self, event, id};
use delivery::Countdown;
use parking_lot::{Mutex, MutexGuard};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tokio::sync::watch;

/// Maximum number of offers in one event.
const OFFERS_PER_EVENT_MAX: usize = 100;

#[derive(Default)]
pub struct Frameworks {
    /// `None` while this master is not the leader.
    sessions: Mutex<Option<Sessions>>,
    changed: watch::Sender<()>,
    /// The number of tasks that this master has ended without a launch, by their state.
    refused: Mutex<BTreeMap<MesosState, u64>>,
}

#[derive(Default)]
struct Sessions {
    allocator: Allocator,
    schedulers: BTreeMap<FrameworkId, Scheduler>,
    /// When frameworks without a scheduler are torn down.
    failover_deadlines: BTreeMap<FrameworkId, Countdown>,
    executors: BTreeMap<InstanceId, ExecutorSession>,
    /// When running executors without a session are stopped.
    registration_deadlines: BTreeMap<InstanceId, Countdown>,
    /// When tasks reach their `max_completion_time`.
    completion_deadlines: BTreeMap<InstanceId, Countdown>,
    /// The agents whose loss has to be reported to the schedulers.
    agents: BTreeSet<AgentId>,
}

struct Scheduler {
    /// The credential for all calls after the subscription.
    stream_id: String,
    outbox: Arc<Outbox>,
    /// By task: the update that awaits its acknowledgement.
    sent: BTreeMap<String, SentUpdate>,
    /// The ids of tasks that are being committed.
    launching: BTreeSet<String>,
    /// The executors whose exit has to be reported.
    executors: BTreeMap<InstanceId, (AgentId, String)>,
}

struct SentUpdate {
    number: u64,
    /// `None` once it is acknowledged, until that is committed.
    resend_at: Option<Time>,
    attempts: u32,
}

struct ExecutorSession {
    framework: FrameworkId,
    outbox: Arc<Outbox>,
    launched: BTreeSet<String>,
    killed: BTreeSet<String>,
    is_shut_down: bool,
}

/// A connected framework's open offers, which are not replicated.
#[derive(Clone, Debug, Default)]
pub struct Connection {
    pub offers: usize,
    pub offered: Resources,
}

impl Frameworks {
    fn lock(&self) -> MutexGuard<'_, Option<Sessions>> {
        self.sessions.lock()
    }

    /// Changes the sessions, and wakes the control loops. Returns `None` unless this master leads.
    fn update<R>(&self, change: impl FnOnce(&mut Sessions) -> R) -> Option<R> {
        let result = self.lock().as_mut().map(change);
        self.changed.send_replace(());
        result
    }

    pub fn watch(&self) -> watch::Receiver<()> {
        self.changed.subscribe()
    }

    /// Starts accepting sessions. `term` makes the ids of offers unique.
    pub fn open(&self, term: String) {
        *self.lock() = Some(Sessions { allocator: Allocator::new(term), ..Sessions::default() });
    }

    /// Ends all streams, so that their clients subscribe to the next leader.
    pub fn close(&self) {
        let Some(sessions) = self.lock().take() else { return };
        sessions.schedulers.values().for_each(|scheduler| scheduler.outbox.finish());
        sessions.executors.values().for_each(|executor| executor.outbox.finish());
    }

    fn count_refused(&self, state: MesosState) {
        *self.refused.lock().entry(state).or_default() += 1;
    }

    pub fn refused_tasks(&self, state: MesosState) -> u64 {
        self.refused.lock().get(&state).copied().unwrap_or(0)
    }

    pub fn has_schedulers(&self) -> bool {
        self.lock().as_ref().is_some_and(|sessions| !sessions.schedulers.is_empty())
    }

    pub fn has_stream(&self, stream_id: &[u8]) -> bool {
        let guard = self.lock();
        guard
            .iter()
            .flat_map(|sessions| sessions.schedulers.values())
            .any(|scheduler| scheduler.stream_id.as_bytes() == stream_id)
    }

    /// Returns the frameworks whose scheduler is subscribed.
    pub fn connections(&self) -> BTreeMap<FrameworkId, Connection> {
        let guard = self.lock();
        let Some(sessions) = guard.as_ref() else { return BTreeMap::new() };
        let mut all: BTreeMap<_, _> =
            sessions.schedulers.keys().map(|id| (id.clone(), Connection::default())).collect();
        for (_, offer) in sessions.allocator.open_offers() {
            let connection = all.entry(offer.framework.clone()).or_default();
            connection.offers += 1;
            connection.offered = connection.offered.plus(&offer.resources);
        }
        all
    }

    /// See [`Allocator::restrict`].
    pub fn restrict(&self, state: &State, agents: &[Offer], demands: &mut [Demand<'_>], now: Time) {
        match self.lock().as_ref() {
            Some(sessions) => sessions.allocator.restrict(state, agents, demands, now),
            None => Allocator::default().restrict(state, agents, demands, now),
        }
    }

    /// Sends offers for what the built-in scheduler has left. Returns when to do so again.
    pub fn allocate(
        &self,
        state: &State,
        agents: &[Offer],
        pass: (&[Demand<'_>], &Placement),
        now: Time,
    ) -> Option<Time> {
        let mut guard = self.lock();
        let Sessions { allocator, schedulers, .. } = guard.as_mut()?;
        let round = allocator.allocate(state, agents, pass, now);
        let send = |framework, event: Value| {
            schedulers.get(framework).map(|scheduler| scheduler.outbox.send(&event))
        };
        for (framework, offer) in &round.rescinded {
            send(framework, event("RESCIND", json!({ "offer_id": id(offer) })));
        }
        let mut offers: BTreeMap<&FrameworkId, Vec<Value>> = BTreeMap::new();
        for (offer_id, offer) in &round.offered {
            let agent = agents.binary_search_by(|agent| agent.agent_id.cmp(&offer.agent_id)).ok();
            let port = agent.and_then(|index| agents[index].api_port).unwrap_or(8080);
            offers
                .entry(&offer.framework)
                .or_default()
                .push(event::offer(state, offer_id, offer, port));
        }
        for (framework, offers) in offers {
            for offers in offers.chunks(OFFERS_PER_EVENT_MAX) {
                send(framework, event("OFFERS", json!({ "offers": offers })));
            }
        }
        round.next
    }

    /// Ends the session of a stream that has closed. A scheduler's tasks are kept for at least
    /// `grace_ms`, even if its failover timeout is shorter.
    pub fn disconnect(&self, state: &State, outbox: &Arc<Outbox>, grace_ms: u64) {
        self.update(|sessions| {
            sessions.executors.retain(|_, executor| !Arc::ptr_eq(&executor.outbox, outbox));
            let owner =
                sessions.schedulers.iter().find(|entry| Arc::ptr_eq(&entry.1.outbox, outbox));
            let Some(id) = owner.map(|entry| entry.0.clone()) else { return };
            tracing::info!(framework_id = %id, "framework disconnected");
            sessions.schedulers.remove(&id);
            sessions.allocator.disconnect(&id);
            let timeout_ms =
                state.framework(&id).map_or(0, |framework| framework.info.failover_timeout_ms);
            sessions.failover_deadlines.insert(id, Countdown::start(timeout_ms.max(grace_ms)));
        });
    }
}
