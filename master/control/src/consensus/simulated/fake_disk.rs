//! A disk in memory that loses unsynced data in a crash.

use super::super::disk::VALUE_BYTES_MAX;
use super::super::record::{self, ENTRIES_BEGIN, ENTRIES_END, VOTE_KEY};
use super::super::types::Vote;
use bramble_protocol::codec;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

type Map = BTreeMap<Vec<u8>, Vec<u8>>;
/// Keys and their new values. `None` removes the key.
type Changes = Vec<(Vec<u8>, Option<Vec<u8>>)>;

/// An in-memory disk that outlives its voter.
pub struct FakeDisk {
    content: Mutex<Content>,
    votes_unsynced: bool,
    full: AtomicBool,
    pub(in super::super) syncing: tokio::sync::Mutex<()>,
    sync_time: Box<dyn Fn() -> Duration + Send + Sync>,
}

#[derive(Default)]
struct Content {
    /// The data visible to readers.
    now: Map,
    /// The data that survives a crash.
    durable: Map,
    /// The batches that are written but not yet durable, oldest first.
    unsynced: Vec<Changes>,
    /// Total number of synced batches, used to convert a sync position into an index in `unsynced`.
    synced: usize,
}

impl FakeDisk {
    /// Creates an empty disk whose syncs take `sync_time`. `votes_unsynced` injects a bug: votes
    /// are acknowledged before they are synced.
    pub fn new(
        sync_time: impl Fn() -> Duration + Send + Sync + 'static,
        votes_unsynced: bool,
    ) -> Self {
        let (content, full, syncing) = Default::default();
        Self { content, votes_unsynced, full, syncing, sync_time: Box::new(sync_time) }
    }

    pub(in super::super) fn write(&self, changes: Changes) {
        let mut content = self.content.lock();
        apply(&mut content.now, &changes);
        content.unsynced.push(changes);
    }

    pub(in super::super) fn get(&self, key: &[u8]) -> Option<Vec<u8>> {
        self.content.lock().now.get(key).cloned()
    }

    pub(in super::super) fn scan(
        &self,
        from: &[u8],
        to: &[u8],
    ) -> std::vec::IntoIter<(Vec<u8>, Vec<u8>)> {
        let content = self.content.lock();
        let range = content.now.range(from.to_vec()..to.to_vec());
        range.map(|(k, v)| (k.clone(), v.clone())).collect::<Vec<_>>().into_iter()
    }

    /// Returns once all earlier writes are durable.
    pub(in super::super) async fn sync(&self) {
        let upto = {
            let content = self.content.lock();
            if self.votes_unsynced && content.unsynced.iter().all(is_vote) {
                return;
            }
            content.synced + content.unsynced.len()
        };
        tokio::time::sleep((self.sync_time)()).await;
        self.content.lock().sync(upto);
    }

    /// Returns the term and the candidate's Raft id of the stored vote, whether or not it is
    /// synced.
    pub fn vote(&self) -> Option<(u64, u64)> {
        let bytes = self.get(VOTE_KEY)?;
        let vote: Vote = codec::from_bytes(&bytes).ok()?;
        let leader = vote.leader_id();
        Some((leader.term, leader.node_id))
    }

    /// Simulates power loss. Only the first `surviving` unsynced batches survive.
    pub fn crash(&self, surviving: usize) {
        let mut content = self.content.lock();
        let upto = content.synced + surviving.min(content.unsynced.len());
        content.sync(upto);
        content.unsynced.clear();
        content.now = content.durable.clone();
    }

    /// Simulates corruption while the master is down by deleting the key at `position` (modulo the
    /// number of keys). With `tail`, all later keys are deleted too.
    pub fn corrupt(&self, position: usize, tail: bool) {
        let mut content = self.content.lock();
        let keys: Vec<Vec<u8>> = content.durable.keys().cloned().collect();
        let from = keys.iter().skip(position % keys.len().max(1));
        for key in from.take(if tail { usize::MAX } else { 1 }) {
            content.durable.remove(key);
        }
        content.now = content.durable.clone();
    }

    pub(in super::super) fn erase(&self) {
        *self.content.lock() = Content::default();
    }

    pub fn set_full(&self, full: bool) {
        self.full.store(full, Ordering::Relaxed);
    }

    pub(super) fn is_full(&self) -> bool {
        self.full.load(Ordering::Relaxed)
    }

    /// Returns the raw log entries after `index`, in order.
    ///
    /// # Panics
    /// The log cannot be read, which indicates a bug in the code that wrote it.
    pub fn raw_entries_after(&self, index: u64) -> Vec<(u64, Vec<u8>)> {
        let from = record::key(index, u16::MAX).to_vec();
        let mut entries: Vec<(u64, Vec<u8>)> = Vec::new();
        for (key, value) in self.scan(from.as_slice().max(ENTRIES_BEGIN), ENTRIES_END) {
            let index = record::index_of(&key).expect("a key of the log");
            match entries.last_mut() {
                Some((last, bytes)) if *last == index => bytes.extend(value),
                _ => entries.push((index, value)),
            }
        }
        entries
    }

    /// Returns the term and the leader of a stored entry.
    ///
    /// # Panics
    /// Same as [`FakeDisk::raw_entries_after`].
    pub fn author(index: u64, bytes: Vec<u8>) -> (u64, u64) {
        let parts: Vec<Vec<u8>> = bytes.chunks(VALUE_BYTES_MAX).map(<[u8]>::to_vec).collect();
        let entry = record::decode(index, &parts).expect("an entry of the log");
        (entry.log_id.leader_id.term, entry.log_id.leader_id.node_id)
    }
}

impl Content {
    fn sync(&mut self, upto: usize) {
        let count = upto.saturating_sub(self.synced).min(self.unsynced.len());
        for changes in self.unsynced.drain(..count) {
            apply(&mut self.durable, &changes);
        }
        self.synced += count;
    }
}

fn is_vote(changes: &Changes) -> bool {
    changes.iter().all(|(key, _)| key == VOTE_KEY)
}

fn apply(map: &mut Map, changes: &Changes) {
    for (key, value) in changes {
        match value {
            Some(value) => map.insert(key.clone(), value.clone()),
            None => map.remove(key),
        };
    }
}
