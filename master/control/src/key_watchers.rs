//! Delivers each change of a key to the watchers of that key, and to nothing else.

use bramble_core::command::KeyError;
use bramble_core::event::Event;
use bramble_core::kv::{HISTORY_BYTES_MAX, HISTORY_CHANGES_MAX, KeyFilter, parents};
use bramble_core::model::{KeyChange, KeySpace, SpaceId, Time};
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;
use tokio::sync::{Notify, oneshot};

type Waiting = BTreeMap<u64, (KeyFilter, oneshot::Sender<Watched>)>;

/// The result of a watch.
#[derive(Debug)]
pub enum Watched {
    Change(Arc<KeyChange>),
    /// No change up to this index matches. A watch must note that, or its index leaves the history, and it could
    /// not continue on another master.
    NothingUntil(u64),
}

impl Watched {
    /// Returns `None` if the watch has to wait. A watch that begins far behind, as it may after each leader change,
    /// gets the current index.
    ///
    /// # Errors
    /// The history no longer reaches back to the filter's index.
    pub fn in_history(keys: &KeySpace, filter: &KeyFilter) -> Result<Option<Self>, KeyError> {
        if let Some(change) = keys.first_change(filter)? {
            return Ok(Some(Self::Change(change)));
        }
        let passed = keys.history.iter().rev().take_while(|change| change.index() >= filter.since);
        let bytes: u64 = passed.clone().map(|change| change.bytes()).sum();
        let is_behind = passed.count() >= HISTORY_CHANGES_MAX / 4 || bytes >= HISTORY_BYTES_MAX / 4;
        Ok(is_behind.then_some(Self::NothingUntil(keys.index)))
    }
}

#[derive(Default)]
pub struct KeyWatchers {
    inner: Mutex<Inner>,
    earlier_deadline: Notify,
    /// On the leader: the latest moment at which all deadlines were known to be fair, on both clocks.
    pub(crate) checked: Mutex<Option<(Time, tokio::time::Instant)>>,
}

#[derive(Default)]
struct Inner {
    by_key: BTreeMap<SpaceId, BTreeMap<String, Waiting>>,
    next_id: u64,
    /// The number and the size of each space's changes since its watchers were last told its index.
    unreported: BTreeMap<SpaceId, (usize, u64)>,
    /// When the expiry loop wakes up by itself.
    next_deadline: Option<Time>,
}

/// A watch for one change. Dropping it ends the watch.
pub struct Watcher<'a> {
    watchers: &'a KeyWatchers,
    place: (SpaceId, String, u64),
    /// Closed if the state or the key space was replaced, so that the history must be read again.
    pub change: oneshot::Receiver<Watched>,
}

impl Drop for Watcher<'_> {
    fn drop(&mut self) {
        let ((space, key, id), mut inner) = (&self.place, self.watchers.lock());
        let Some(keys) = inner.by_key.get_mut(space) else { return };
        if let Some(waiting) = keys.get_mut(key) {
            waiting.remove(id);
            if waiting.is_empty() {
                keys.remove(key);
            }
        }
        if keys.is_empty() {
            inner.by_key.remove(space);
        }
    }
}

impl KeyWatchers {
    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock()
    }

    /// Call this while reading the state, so that no change is missed.
    pub fn watch(&self, space: &SpaceId, filter: &KeyFilter) -> Watcher<'_> {
        let ((sender, change), mut inner) = (oneshot::channel(), self.lock());
        inner.next_id += 1;
        let id = inner.next_id;
        let keys = inner.by_key.entry(space.clone()).or_default();
        keys.entry(filter.key.clone()).or_default().insert(id, (filter.clone(), sender));
        Watcher { watchers: self, place: (space.clone(), filter.key.clone(), id), change }
    }

    /// Resolves when a key gets a deadline before the one last set with [`Self::set_deadline`].
    pub async fn earlier_deadline(&self) {
        self.earlier_deadline.notified().await;
    }

    /// Call this while reading the state, so that no deadline is missed.
    pub fn set_deadline(&self, next: Option<Time>) {
        self.lock().next_deadline = next;
    }

    /// Makes all watchers read the history again.
    pub(crate) fn reset(&self) {
        self.lock().by_key.clear();
    }

    /// Delivers an event of the key-value store. Returns `false` for any other event.
    pub(crate) fn deliver(&self, event: &Event) -> bool {
        match event {
            Event::KeyChanged { space, change } => self.deliver_change(space, change),
            Event::KeySpaceRemoved { space } => {
                let mut inner = self.lock();
                drop((inner.by_key.remove(space), inner.unreported.remove(space)));
            }
            _ => return false,
        }
        true
    }

    fn deliver_change(&self, space: &SpaceId, change: &Arc<KeyChange>) {
        let mut inner = self.lock();
        if change.node.deadline.is_some_and(|at| inner.next_deadline.is_none_or(|next| at < next)) {
            inner.next_deadline = change.node.deadline;
            self.earlier_deadline.notify_one();
        }
        let Inner { by_key, unreported, .. } = &mut *inner;
        let Some(keys) = by_key.get_mut(space) else { return };
        let wake = |waiting: &mut Waiting| {
            let matching = waiting.iter().filter(|(_, watcher)| watcher.0.matches(change));
            let ids: Vec<u64> = matching.map(|(id, _)| *id).collect();
            for (_, sender) in ids.iter().filter_map(|id| waiting.remove(id)) {
                // This fails only if the watcher is being dropped.
                let _ = sender.send(Watched::Change(change.clone()));
            }
        };
        let key = &*change.node.key;
        for watched in parents(key).chain(["/", key]) {
            keys.get_mut(watched).map(wake);
        }
        if change.removes_dir() {
            let prefix = format!("{key}/");
            let below = keys.range_mut::<str, _>((Bound::Included(&*prefix), Bound::Unbounded));
            below.take_while(|entry| entry.0.starts_with(&prefix)).for_each(|entry| wake(entry.1));
        }
        let (count, bytes) = unreported.entry(space.clone()).or_default();
        (*count, *bytes) = (*count + 1, *bytes + change.bytes());
        if *count >= HISTORY_CHANGES_MAX / 2 || *bytes >= HISTORY_BYTES_MAX / 2 {
            unreported.remove(space);
            for (_, sender) in std::mem::take(keys).into_values().flat_map(Waiting::into_values) {
                let _ = sender.send(Watched::NothingUntil(change.index()));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bramble_core::model::{KeyAction, KeyNode};

    fn after_changes(count: u64, value_bytes: usize) -> KeySpace {
        let change = |index| {
            let node = KeyNode {
                key: "/other".into(),
                value: Some("x".repeat(value_bytes).into()),
                is_dir: false,
                created: index,
                modified: index,
                deadline: None,
                children: Vec::new(),
            };
            let (action, removed) = (KeyAction::Set, Vec::new());
            Arc::new(KeyChange { action, node, previous: None, is_refresh: false, removed })
        };
        KeySpace { index: count, history: (1..=count).map(change).collect(), ..<_>::default() }
    }

    #[test]
    fn a_watch_that_begins_far_behind_gets_the_current_index() {
        for (count, value_bytes, since, is_behind) in
            [(300, 1, 1, true), (300, 1, 100, false), (10, 60_000, 1, true), (10, 60_000, 5, false)]
        {
            let filter = KeyFilter { key: "/a".into(), recursive: false, since, is_replay: false };
            match Watched::in_history(&after_changes(count, value_bytes), &filter).unwrap() {
                Some(Watched::NothingUntil(index)) => assert!(is_behind && index == count),
                other => assert!(!is_behind && other.is_none(), "{count} {since}"),
            }
        }
    }
}
