//! Read access to the replicated state, change notifications and cluster time.

use crate::clock::{ClusterClock, WallClock};
use bramble_core::changes::Changes;
use bramble_core::event::Event;
use bramble_core::model::{State, Time};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock, Weak};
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

/// Collects the changes that its owner has not read yet; see [`Store::read_changes`].
pub struct Subscription(Arc<Mutex<Changes>>);

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The replicated state. All modules read it, but only `consensus` writes it.
pub struct Store {
    state: RwLock<State>,
    clock: Arc<ClusterClock>,
    index: watch::Sender<u64>,
    cluster: watch::Sender<()>,
    subscriptions: Mutex<Vec<Weak<Mutex<Changes>>>>,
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
            cluster: watch::Sender::default(),
            subscriptions: Mutex::default(),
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

    /// Subscribes to changes of nodes, settings and everything else that is not a workload.
    pub fn watch_cluster(&self) -> watch::Receiver<()> {
        self.cluster.subscribe()
    }

    /// Starts collecting changes. At first, everything counts as changed.
    pub fn subscribe(&self) -> Subscription {
        let changes = Arc::new(Mutex::new(Changes::ALL));
        lock(&self.subscriptions).push(Arc::downgrade(&changes));
        Subscription(changes)
    }

    /// Like [`Store::read`], with all changes that led to this state since the previous call.
    pub fn read_changes<R>(
        &self,
        subscription: &Subscription,
        reader: impl FnOnce(&State, Changes) -> R,
    ) -> R {
        self.read(|state| {
            let changes = std::mem::take(&mut *lock(&subscription.0));
            reader(state, changes)
        })
    }

    /// Subscribes to the events of all future changes, in order.
    pub fn events(&self) -> broadcast::Receiver<Published> {
        self.events.subscribe()
    }

    /// Modifies the state and notifies subscribers. Only `consensus` may call this or, on a node
    /// without a master, the code that records the local tasks.
    pub fn write<R>(&self, change: impl FnOnce(&mut State) -> (R, Vec<Event>)) -> R {
        self.write_recorded(|state, changes| {
            *changes = Changes::ALL;
            change(state)
        })
    }

    /// Like [`Store::write`], for a caller that records what it changes apart from instances.
    pub fn write_recorded<R>(
        &self,
        change: impl FnOnce(&mut State, &mut Changes) -> (R, Vec<Event>),
    ) -> R {
        let mut changes = Changes::default();
        let (result, index, at, events) = {
            let mut state = self.state.write().unwrap_or_else(PoisonError::into_inner);
            let (result, events) = change(&mut state, &mut changes);
            changes.record_instances(&mut state);
            lock(&self.subscriptions).retain(|subscription| {
                subscription.upgrade().map(|unread| lock(&unread).merge(&changes)).is_some()
            });
            // Advance the clock under the lock, so that readers of this state never see an earlier
            // time.
            self.clock.observe(state.now);
            (result, state.applied_index, state.now, events)
        };
        if !events.is_empty() {
            // It is not an error if there are no receivers yet.
            let _ = self.events.send(Published { index, at, events });
        }
        if changes.apps.is_all() {
            self.cluster.send_replace(());
        }
        self.index.send_replace(index);
        result
    }
}
