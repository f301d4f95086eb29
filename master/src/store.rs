//! Read access to the replicated state, change notifications and cluster time.

use crate::clock::{ClusterClock, WallClock};
use bramble_core::event::Event;
use bramble_core::model::{State, Time};
use std::sync::{Arc, PoisonError, RwLock};
use tokio::sync::{broadcast, watch};

/// Maximum number of changes buffered for a slow subscriber. A subscriber that falls further behind
/// gets a lag error.
const EVENTS_BUFFERED_MAX: usize = 1024;

/// An applied change with its log index and events.
#[derive(Clone, Debug)]
pub struct Published {
    pub index: u64,
    /// Cluster time of the change.
    pub at: Time,
    pub events: Vec<Event>,
}

/// The replicated state. All modules read it, but only `consensus` writes it.
pub struct Store {
    state: RwLock<State>,
    clock: Arc<ClusterClock>,
    index: watch::Sender<u64>,
    events: broadcast::Sender<Published>,
}

impl Store {
    /// Creates a store from a recovered or empty state.
    pub fn new(state: State) -> Self {
        Self::with_wall_clock(state, WallClock::default())
    }

    /// Like [`Store::new`], but with a custom wall clock.
    pub fn with_wall_clock(state: State, wall: WallClock) -> Self {
        let index = watch::Sender::new(state.applied_index);
        Self {
            clock: Arc::new(ClusterClock::new(wall, state.now)),
            state: RwLock::new(state),
            index,
            events: broadcast::Sender::new(EVENTS_BUFFERED_MAX),
        }
    }

    /// Reads the state. `reader` blocks writes, so it must return quickly.
    pub fn read<R>(&self, reader: impl FnOnce(&State) -> R) -> R {
        reader(&self.state.read().unwrap_or_else(PoisonError::into_inner))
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

    /// Returns the clock behind [`Store::now`].
    pub fn clock(&self) -> &Arc<ClusterClock> {
        &self.clock
    }

    /// Subscribes to state changes. The value is the last applied index.
    pub fn watch(&self) -> watch::Receiver<u64> {
        self.index.subscribe()
    }

    /// Subscribes to the events of all future changes, in order.
    pub fn events(&self) -> broadcast::Receiver<Published> {
        self.events.subscribe()
    }

    /// Modifies the state and notifies subscribers. Only `consensus` may call this or, on a node
    /// without a master, the code that records the local tasks.
    pub fn write<R>(&self, change: impl FnOnce(&mut State) -> (R, Vec<Event>)) -> R {
        let (result, index, at, events) = {
            let mut state = self.state.write().unwrap_or_else(PoisonError::into_inner);
            let (result, events) = change(&mut state);
            // Advance the clock under the lock, so that readers of this state never see an earlier
            // time.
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
