//! Stores openraft's log and vote on disk. This module decides which writes must be durable before
//! openraft continues.
//!
//! The vote is synced before `save_vote` returns, and an append is synced before its callback runs.
//! The commit marker is only written with the next append: a stale marker slows down the next
//! startup slightly, whereas a separate sync would slow down every write.

use super::blocking;
use super::disk::{Changes, Disk, DiskError};
use super::election_state::ElectionState;
use super::record::{
    self, COMMITTED_KEY, ENTRIES_BEGIN, ENTRIES_END, PURGED_KEY, RecordError, VOTE_KEY,
};
use super::snapshot::Snapshots;
use super::types::{Entry, LogId, TypeConfig, Vote};
use super::watermark::{Damage, next_index};
use bramble_protocol::codec::{self, CodecError};
use bramble_storage::record_checksum;
use openraft::storage::{IOFlushed, LogState, RaftLogStorage};
use openraft::{OptionalSend, RaftLogReader};
use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::VecDeque;
use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use thiserror::Error;

/// Maximum number of keys that a purge removes per batch, which bounds its memory usage.
const PURGE_KEYS_MAX: usize = 512;
/// Number of recent entries cached in memory. Each entry is read right after it is appended, once
/// per follower and once to apply it. Entries are written sequentially, so a few are enough.
const RECENT_ENTRIES_MAX: usize = 8;
/// Maximum stored size of a cached entry, in bytes.
const RECENT_BYTES_MAX: usize = 1024 * 1024;
/// Maximum stored bytes per read for a follower. At least one entry is always read.
const READ_BYTES_MAX: usize = 1024 * 1024;

#[derive(Debug, Error)]
pub enum LogError {
    #[error(transparent)]
    Disk(#[from] DiskError),
    #[error(transparent)]
    Record(#[from] RecordError),
    #[error("failed to encode a log marker")]
    EncodeMarker(#[source] CodecError),
    #[error("failed to decode a log marker")]
    DecodeMarker(#[source] CodecError),
    #[error(transparent)]
    Damage(#[from] Damage),
    #[error("cannot purge the log up to entry {0}, because its snapshot was not stored")]
    NoSnapshot(u64),
}

/// A handle to the log; clones share it.
#[derive(Clone)]
pub(super) struct LogStore {
    disk: Arc<Disk>,
    /// The commit marker to write with the next append.
    committed: Arc<Mutex<Option<LogId>>>,
    /// Bytes appended since the log was opened.
    appended_bytes: Arc<AtomicU64>,
    recent: Arc<Mutex<EntryCache>>,
    election: Arc<ElectionState>,
    /// If present, entries are purged only once a snapshot on disk covers them.
    snapshots: Option<Arc<Snapshots>>,
}

/// The most recent log entries with their stored sizes, contiguous and in order.
#[derive(Default)]
struct EntryCache(VecDeque<(Entry, usize)>);

impl EntryCache {
    /// Adds an entry with its stored size. An entry that is too large or not contiguous clears the
    /// cache.
    fn add(&mut self, entry: Entry, bytes: usize) {
        let is_contiguous =
            self.0.back().is_none_or(|(last, _)| last.log_id.index + 1 == entry.log_id.index);
        if !is_contiguous || bytes > RECENT_BYTES_MAX {
            self.0.clear();
        }
        if bytes <= RECENT_BYTES_MAX {
            self.0.push_back((entry, bytes));
        }
        if self.0.len() > RECENT_ENTRIES_MAX {
            self.0.pop_front();
        }
    }

    /// Returns the entries in `start..end` if all of them are cached, stopping once their size
    /// exceeds `budget` bytes.
    fn between(&self, start: u64, end: u64, budget: usize) -> Option<Vec<Entry>> {
        let (first, last) = (self.0.front()?.0.log_id.index, self.0.back()?.0.log_id.index);
        if start < first || start >= end || end > last + 1 {
            return None;
        }
        let mut total_bytes = 0;
        let in_range =
            self.0.iter().filter(|(entry, _)| (start..end).contains(&entry.log_id.index));
        let within = in_range.take_while(|(_, bytes)| {
            let within_budget = total_bytes <= budget;
            total_bytes += bytes;
            within_budget
        });
        Some(within.map(|(entry, _)| entry.clone()).collect())
    }
}

impl LogStore {
    pub fn new(disk: Arc<Disk>) -> Self {
        Self {
            disk,
            committed: Arc::default(),
            appended_bytes: Arc::default(),
            recent: Arc::default(),
            election: Arc::default(),
            snapshots: None,
        }
    }

    /// Returns the log of a running voter.
    pub fn for_raft(
        disk: Arc<Disk>,
        election: Arc<ElectionState>,
        snapshots: Arc<Snapshots>,
    ) -> Self {
        Self { election, snapshots: Some(snapshots), ..Self::new(disk) }
    }

    /// Runs `read` off the runtime's threads.
    async fn load<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Self) -> Result<T, LogError> + Send + 'static,
    ) -> Result<T, LogError> {
        let log = self.clone();
        blocking::run(move || read(&log)).await.unwrap_or(Err(DiskError::Closed.into()))
    }

    /// Runs `write` off the runtime's threads, and returns once its changes are durable.
    async fn commit(
        &self,
        write: impl FnOnce(&Self) -> Result<(), LogError> + Send + 'static,
    ) -> Result<(), LogError> {
        let log = self.clone();
        self.disk.commit(move || write(&log)).await
    }

    /// Returns the counter of appended bytes, which the compaction policy uses.
    pub fn appended_bytes(&self) -> Arc<AtomicU64> {
        self.appended_bytes.clone()
    }

    /// Returns the id of the last purged entry.
    pub fn purged(&self) -> Result<Option<LogId>, LogError> {
        self.marker(PURGED_KEY)
    }

    pub fn vote(&self) -> Result<Option<Vote>, LogError> {
        self.marker(VOTE_KEY)
    }

    pub fn disk(&self) -> &Arc<Disk> {
        &self.disk
    }

    pub fn has_entry(&self, id: LogId) -> Result<bool, LogError> {
        Ok(self.id_at(id.index)? == Some(id))
    }

    fn id_at(&self, index: u64) -> Result<Option<LogId>, LogError> {
        Ok(self.read(index, index.saturating_add(1), usize::MAX)?.first().map(|e| e.log_id))
    }

    /// Returns the sum of the checksums of the unpurged entries in `start..end`.
    fn checksum(&self, start: u64, end: u64) -> Result<u64, LogError> {
        let start = start.max(next_index(self.purged()?));
        let mut sum = 0_u64;
        for pair in self.disk.scan(&record::key(start, 0), &record::key(end.max(start), 0)) {
            let (key, value) = pair?;
            sum = sum.wrapping_add(record_checksum(&key, &value));
        }
        Ok(sum)
    }

    fn marker<T: DeserializeOwned>(&self, key: &[u8]) -> Result<Option<T>, LogError> {
        match self.disk.get(key)? {
            Some(bytes) => codec::from_bytes(&bytes).map(Some).map_err(LogError::DecodeMarker),
            None => Ok(None),
        }
    }

    fn last(&self) -> Result<Option<LogId>, LogError> {
        let Some(last) = self.disk.scan(ENTRIES_BEGIN, ENTRIES_END).next_back() else {
            return Ok(None);
        };
        self.id_at(record::index_of(&last?.0)?)
    }

    /// Returns the id of the last entry in the log, or of the last purged entry if that is later.
    pub fn last_log_id(&self) -> Result<Option<LogId>, LogError> {
        // An interrupted purge can leave entries behind that the marker already counts as purged.
        Ok(self.last()?.max(self.purged()?))
    }

    fn state(&self) -> Result<LogState<TypeConfig>, LogError> {
        let (last_purged_log_id, last_log_id) = (self.purged()?, self.last_log_id()?);
        Ok(LogState { last_purged_log_id, last_log_id })
    }

    /// Like [`LogStore::read`], but takes recent entries from memory.
    async fn entries(&self, start: u64, end: u64, budget: usize) -> Result<Vec<Entry>, LogError> {
        let recent = self.recent.lock().between(start, end, budget);
        match recent {
            Some(recent) => Ok(recent),
            None => self.load(move |log| log.read(start, end, budget)).await,
        }
    }

    /// Reads the entries in `start..end`, stopping once their size exceeds `budget` bytes.
    fn read(&self, start: u64, end: u64, budget: usize) -> Result<Vec<Entry>, LogError> {
        let (from, to) = (record::key(start, 0), record::key(end.max(start), 0));
        let (mut entries, mut parts, mut bytes) = (Vec::new(), Vec::new(), 0);
        let mut current = None;
        for pair in self.disk.scan(&from, &to) {
            let (key, value) = pair?;
            let index = record::index_of(&key)?;
            if let Some(before) = current.filter(|c| *c != index) {
                entries.push(record::decode(before, &parts)?);
                parts.clear();
                if bytes > budget {
                    return Ok(entries);
                }
            }
            current = Some(index);
            bytes += value.len();
            parts.push(value);
        }
        if let Some(index) = current {
            entries.push(record::decode(index, &parts)?);
        }
        Ok(entries)
    }

    fn write_entries(&self, entries: Vec<Entry>) -> Result<(), LogError> {
        let mut changes = Changes::default();
        let committed = self.committed.lock().take();
        if let Some(committed) = committed {
            // The marker refers to earlier entries, so it need not share a batch with these.
            put_marker(&mut changes, COMMITTED_KEY, &committed)?;
            self.disk.write(std::mem::take(&mut changes))?;
        }
        let (mut bytes, mut checksum) = (0, 0_u64);
        let mut written = Vec::new();
        for entry in entries {
            let before = bytes;
            for (part, value) in (0..).zip(record::encode(&entry)?) {
                bytes += value.len() as u64;
                let key = record::key(entry.log_id.index, part);
                checksum = checksum.wrapping_add(record_checksum(&key, &value));
                changes.put(&key, value);
            }
            written.push((entry, (bytes - before) as usize));
        }
        self.disk.write(changes)?;
        self.disk.mark(|watermark| {
            watermark.last = written.last().map(|(entry, _)| entry.log_id).or(watermark.last);
            watermark.checksum = watermark.checksum.wrapping_add(checksum);
        });
        let mut recent = self.recent.lock();
        written.into_iter().for_each(|(entry, bytes)| recent.add(entry, bytes));
        drop(recent);
        self.appended_bytes.fetch_add(bytes, Ordering::Relaxed);
        Ok(())
    }

    /// Lowers the watermark to the entry before `index`.
    fn forget_from(&self, index: u64) -> Result<(), LogError> {
        self.recent.lock().0.clear();
        let before = index.checked_sub(1).map_or(Ok(None), |before| self.id_at(before))?;
        let removed = self.checksum(index, u64::MAX)?;
        self.disk.mark(|watermark| {
            watermark.last = before.max(watermark.purged);
            watermark.checksum = watermark.checksum.wrapping_sub(removed);
        });
        Ok(())
    }

    fn remove_from(&self, index: u64) -> Result<(), LogError> {
        let mut changes = Changes::default();
        for pair in self.disk.scan(&record::key(index, 0), ENTRIES_END) {
            changes.remove(&pair?.0);
        }
        Ok(self.disk.write(changes)?)
    }

    /// Purges the entries up to `upto`. The purge marker is written in the first batch and is
    /// authoritative, so removing the remaining keys can safely be interrupted.
    fn remove_upto(&self, upto: LogId) -> Result<(), LogError> {
        self.recent.lock().0.retain(|(entry, _)| entry.log_id.index > upto.index);
        let removed = self.checksum(0, upto.index + 1)?;
        let mut changes = Changes::default();
        put_marker(&mut changes, PURGED_KEY, &upto)?;
        let to = record::key(upto.index, u16::MAX);
        let mut pending = 0;
        for pair in self.disk.scan(ENTRIES_BEGIN, &to) {
            changes.remove(&pair?.0);
            pending += 1;
            if pending == PURGE_KEYS_MAX {
                self.disk.write(std::mem::take(&mut changes))?;
                pending = 0;
            }
        }
        self.disk.write(changes)?;
        self.disk.mark(|watermark| {
            (watermark.purged, watermark.last) = (Some(upto), watermark.last.max(Some(upto)));
            watermark.checksum = watermark.checksum.wrapping_sub(removed);
        });
        tracing::info!(index = upto.index, "purged the Raft log");
        Ok(())
    }

    fn write_vote(&self, vote: &Vote) -> Result<(), LogError> {
        let mut changes = Changes::default();
        put_marker(&mut changes, VOTE_KEY, vote)?;
        self.disk.write(changes)?;
        self.disk.mark(|watermark| watermark.vote = Some(*vote));
        Ok(())
    }
}

fn put_marker<T: Serialize>(changes: &mut Changes, key: &[u8], value: &T) -> Result<(), LogError> {
    changes.put(key, codec::to_bytes(value).map_err(LogError::EncodeMarker)?);
    Ok(())
}

impl From<LogError> for io::Error {
    fn from(error: LogError) -> Self {
        io::Error::other(error)
    }
}

impl RaftLogReader<TypeConfig> for LogStore {
    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.load(Self::vote).await?)
    }

    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> io::Result<Vec<Entry>> {
        let start = match range.start_bound() {
            Bound::Included(start) => *start,
            Bound::Excluded(start) => start.saturating_add(1),
            Bound::Unbounded => 0,
        };
        let end = match range.end_bound() {
            Bound::Included(end) => end.saturating_add(1),
            Bound::Excluded(end) => *end,
            Bound::Unbounded => u64::MAX,
        };
        Ok(self.entries(start, end, usize::MAX).await?)
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        Ok(self.entries(start, end, READ_BYTES_MAX).await?)
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = LogStore;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        Ok(self.load(Self::state).await?)
    }

    async fn get_log_reader(&mut self) -> LogStore {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        let vote = *vote;
        self.election.observe(vote);
        let saved = self.commit(move |log| log.write_vote(&vote)).await;
        // The candidate gets one election timeout to win, starting now.
        self.election.record_activity();
        Ok(saved?)
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        *self.committed.lock() = committed;
        Ok(())
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        let pending = *self.committed.lock();
        match pending {
            Some(committed) => Ok(Some(committed)),
            None => Ok(self.load(|log| log.marker(COMMITTED_KEY)).await?),
        }
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries = entries.into_iter().collect();
        // openraft stops after this error, so the callback may be dropped.
        self.commit(move |log| log.write_entries(entries)).await?;
        callback.io_completed(Ok(()));
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        let from = next_index(last);
        // Sync the lowered watermark first: sled may persist the removal at any time, and the log
        // must never be behind the watermark.
        self.commit(move |log| log.forget_from(from)).await?;
        Ok(self.commit(move |log| log.remove_from(from)).await?)
    }

    async fn purge(&mut self, log_id: LogId) -> io::Result<()> {
        // openraft purges the log while another task is still installing a received snapshot.
        if let Some(snapshots) = &self.snapshots
            && !snapshots.wait_until_covered(log_id.index).await
        {
            return Err(LogError::NoSnapshot(log_id.index).into());
        }
        Ok(self.commit(move |log| log.remove_upto(log_id)).await?)
    }
}
