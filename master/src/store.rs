//! Read access to the replicated state, notifications of its changes, and the cluster's time.

use crate::clock::{ClusterClock, WallClock};
use bramble_core::event::Event;
use bramble_core::model::{State, Time};
use std::sync::{Arc, PoisonError, RwLock};
use tokio::sync::{broadcast, watch};

/// Largest number of events that wait for a slow subscriber; with more, the subscriber is told that
/// it missed some.
const EVENTS_BUFFERED_MAX: usize = 1024;

/// One change: its log index and its events.
#[derive(Clone, Debug)]
pub struct Published {
    pub index: u64,
    /// Cluster time of the change.
    pub at: Time,
    pub events: Vec<Event>,
}

/// All modules read it; only `consensus` writes it.
pub struct Store {
    state: RwLock<State>,
    clock: Arc<ClusterClock>,
    index: watch::Sender<u64>,
    events: broadcast::Sender<Published>,
}

impl Store {
    /// Start from a recovered (or empty) state.
    pub fn new(state: State) -> Self {
        Self::with_wall_clock(state, WallClock::default())
    }

    /// As [`Store::new`], with a given wall clock.
    pub fn with_wall_clock(state: State, wall: WallClock) -> Self {
        let index = watch::Sender::new(state.applied_index);
        Self {
            clock: Arc::new(ClusterClock::new(wall, state.now)),
            state: RwLock::new(state),
            index,
            events: broadcast::Sender::new(EVENTS_BUFFERED_MAX),
        }
    }

    /// Read the state. `look` must be short: it blocks writes.
    pub fn read<R>(&self, look: impl FnOnce(&State) -> R) -> R {
        look(&self.state.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// Returns the current cluster time, which is never before the time in the state. May be called
    /// while the state is being read.
    pub fn now(&self) -> Time {
        self.clock.now()
    }

    /// Returns the calendar time for user-defined schedules: see [`ClusterClock::date`].
    pub fn date(&self) -> Time {
        self.clock.date()
    }

    /// The clock behind [`Store::now`].
    pub fn clock(&self) -> &Arc<ClusterClock> {
        &self.clock
    }

    /// Notifies of every change; the value is the last applied index.
    pub fn watch(&self) -> watch::Receiver<u64> {
        self.index.subscribe()
    }

    /// Every change from now on, in order.
    pub fn events(&self) -> broadcast::Receiver<Published> {
        self.events.subscribe()
    }

    /// Change the state and notify the subscribers. Only for the module `consensus`; on a node
    /// without a master, for the code that sets its own tasks.
    pub fn write<R>(&self, change: impl FnOnce(&mut State) -> (R, Vec<Event>)) -> R {
        let (result, index, at, events) = {
            let mut state = self.state.write().unwrap_or_else(PoisonError::into_inner);
            let (result, events) = change(&mut state);
            // Done under the lock: a reader of this state must never get an earlier time.
            self.clock.observe(state.now);
            (result, state.applied_index, state.now, events)
        };
        if !events.is_empty() {
            // It is not an error if there are no receivers yet.
            let _ = self.events.send(Published { index, at, events });
        }
        self.index.send_replace(index);
        result
    }
}
