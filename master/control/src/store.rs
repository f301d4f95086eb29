//! Read access to the replicated state, change notifications and cluster time.

use crate::clock::{ClusterClock, WallClock};
use crate::key_watchers::KeyWatchers;
use crate::key_watchers::Watched;
use crate::settings::{OwnSettings, Settings};
use bramble_core::changes::Changes;
use bramble_core::command::KeyError;
use bramble_core::event::Event;
use bramble_core::kv::KeyFilter;
use bramble_core::model::{KeyChange, SpaceId, State, Time};
use bramble_protocol::settings::Setting;
use parking_lot::{Mutex, MutexGuard, RwLock};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;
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

/// The subscribers that a write concerns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Topic {
    /// Only the watchers of the changed keys, if there are any.
    Keys,
    All,
}

/// Collects the changes that its owner has not read yet; see [`Store::read_changes`].
pub struct Subscription(Arc<Mutex<Changes>>);

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock()
}

/// The replicated state. All modules read it, but only `consensus` writes it.
pub struct Store {
    state: RwLock<State>,
    own_settings: OnceLock<OwnSettings>,
    clock: Arc<ClusterClock>,
    index: watch::Sender<u64>,
    notified_index: AtomicU64,
    applied: watch::Sender<u64>,
    pub keys: KeyWatchers,
    cluster: watch::Sender<()>,
    subscriptions: Mutex<Vec<Weak<Mutex<Changes>>>>,
    events: broadcast::Sender<Published>,
}

impl Store {
    /// Creates a store from a recovered or empty state.
    pub fn new(state: State) -> Self {
        Self::with_wall_clock(state, WallClock::default())
    }

    /// Gives the store this master's configuration. Only the first call has an effect.
    pub fn configure(&self, own: OwnSettings) {
        self.own_settings.get_or_init(|| own);
    }

    pub fn settings<'a>(&'a self, state: &'a State) -> Settings<'a> {
        Settings { own: self.own_settings.get(), cluster: &state.settings }
    }

    /// Returns the current value of a setting. Inside [`Store::read`], use [`Store::settings`].
    pub fn setting<T: Default>(&self, setting: Setting<T>) -> T {
        self.read(|state| self.settings(state).get(setting))
    }

    /// Like [`Store::new`], but with a custom wall clock.
    pub fn with_wall_clock(state: State, wall: WallClock) -> Self {
        let index = watch::Sender::new(state.applied_index);
        Self {
            clock: Arc::new(ClusterClock::new(wall, state.now)),
            notified_index: AtomicU64::new(state.applied_index),
            applied: watch::Sender::new(state.applied_index),
            keys: KeyWatchers::default(),
            state: RwLock::new(state),
            own_settings: OnceLock::new(),
            index,
            cluster: watch::Sender::default(),
            subscriptions: Mutex::default(),
            events: broadcast::Sender::new(EVENTS_BUFFERED_MAX),
        }
    }

    /// Returns a store with another state, but this store's clock.
    pub fn with_state(&self, state: State) -> Self {
        Self { clock: self.clock.clone(), ..Self::new(state) }
    }

    /// Reads the state. `reader` blocks writes, so it must return quickly.
    pub fn read<R>(&self, reader: impl FnOnce(&State) -> R) -> R {
        reader(&self.state.read())
    }

    /// Returns the current cluster time, which is never before the time in the state. May be called
    /// while the state is being read.
    pub fn now(&self) -> Time {
        self.clock.now()
    }

    /// Returns the date, for schedules, tokens and certificates: see [`ClusterClock::date`].
    pub fn date(&self) -> Time {
        self.clock.date()
    }

    /// Returns the clock behind [`Store::now`].
    pub fn clock(&self) -> &Arc<ClusterClock> {
        &self.clock
    }

    /// Subscribes to state changes, except those of keys. A rejected command is no change. The value is the index of the last one.
    pub fn watch(&self) -> watch::Receiver<u64> {
        self.index.subscribe()
    }

    /// Waits until `probe` returns a value. Returns `None` after `timeout`.
    pub async fn wait_for<T>(
        &self,
        timeout: Duration,
        probe: impl Fn(&State) -> Option<T>,
    ) -> Option<T> {
        let mut changes = self.watch();
        let waiting = async {
            loop {
                changes.mark_unchanged();
                if let Some(value) = self.read(&probe) {
                    return Some(value);
                }
                changes.changed().await.ok()?;
            }
        };
        tokio::time::timeout(timeout, waiting).await.ok().flatten()
    }

    /// Returns the index of the last change that [`Store::watch`] reports. May be called while the
    /// state is being read.
    pub fn notified_index(&self) -> u64 {
        self.notified_index.load(Ordering::Relaxed)
    }

    /// Like [`Store::watch`], but including changes of keys.
    pub fn watch_all(&self) -> watch::Receiver<u64> {
        self.applied.subscribe()
    }

    /// Waits for the first change of a key that matches `filter`, which may have happened already.
    ///
    /// # Errors
    /// The history no longer reaches back to the filter's index.
    pub async fn key_change(
        &self,
        space: &SpaceId,
        filter: &KeyFilter,
    ) -> Result<Arc<KeyChange>, KeyError> {
        let mut filter = filter.clone();
        loop {
            match self.watch_key(space, &filter).await? {
                Watched::Change(change) => return Ok(change),
                Watched::NothingUntil(index) => filter.since = filter.since.max(index + 1),
            }
        }
    }

    /// Like [`Self::key_change`], but also returns after many changes that do not match.
    ///
    /// # Errors
    /// The history no longer reaches back to the filter's index.
    pub async fn watch_key(
        &self,
        space: &SpaceId,
        filter: &KeyFilter,
    ) -> Result<Watched, KeyError> {
        loop {
            let (past, mut watcher) = self.read(|state| {
                (
                    Watched::in_history(&state.kv.space(space), filter),
                    self.keys.watch(space, filter),
                )
            });
            if let Some(watched) = past? {
                return Ok(watched);
            }
            if let Ok(change) = (&mut watcher.change).await {
                return Ok(change);
            }
        }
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
        let result = self.write_recorded(|state, changes| {
            *changes = Changes::ALL;
            let (result, events) = change(state);
            (result, events, Topic::All)
        });
        self.keys.reset();
        result
    }

    /// Like [`Store::write`], for a caller that records what it changes apart from instances.
    pub fn write_recorded<R>(
        &self,
        change: impl FnOnce(&mut State, &mut Changes) -> (R, Vec<Event>, Topic),
    ) -> R {
        let mut changes = Changes::default();
        let (result, index, at, mut events, topic) = {
            let mut state = self.state.write();
            let (result, events, topic) = change(&mut state, &mut changes);
            changes.record_instances(&mut state);
            lock(&self.subscriptions).retain(|subscription| {
                subscription.upgrade().map(|unread| lock(&unread).merge(&changes)).is_some()
            });
            // Advance the clock under the lock, so that readers of this state never see an earlier
            // time.
            self.clock.observe(state.now);
            if topic == Topic::All {
                self.notified_index.store(state.applied_index, Ordering::Relaxed);
            }
            (result, state.applied_index, state.now, events, topic)
        };
        events.retain(|event| !self.keys.deliver(event));
        self.applied.send_replace(index);
        if topic == Topic::Keys {
            return result;
        }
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
