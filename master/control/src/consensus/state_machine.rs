//! openraft's state machine. It is the only caller of `core::state_machine::apply` and the only
//! writer of the store. Only snapshots are persisted; later entries are replayed at startup.

use super::blocking::{self, SnapshotFile};
use super::snapshot::{Contents, SnapshotError, Snapshots};
use super::types::{
    Batch, Entry, LogId, Outcomes, Proposal, SnapshotMeta, StorageError, StorageIoError,
    StoredMembership, TypeConfig,
};
use crate::store::{Store, Topic};
use bramble_core::command::{self, Rejection};
use bramble_core::event::Event;
use bramble_core::model::State;
use openraft::storage::{RaftSnapshotBuilder, RaftStateMachine, Snapshot};
use openraft::{AnyError, EntryPayload, OptionalSend};
use parking_lot::Mutex;
use std::io::SeekFrom;
use std::sync::Arc;
use tokio::io::{AsyncReadExt, AsyncSeekExt};

/// The signature of `core::state_machine::apply`.
pub(super) type Apply = fn(&mut State, &command::Entry) -> Result<Vec<Event>, Rejection>;

/// A handle to the state machine. Clones share the position, and only one Raft instance uses it at
/// a time.
#[derive(Clone)]
pub(super) struct StateMachine {
    store: Arc<Store>,
    snapshots: Arc<Snapshots>,
    apply: Apply,
    position: Arc<Mutex<Position>>,
}

/// The log position of the store.
#[derive(Clone, Default)]
pub(super) struct Position {
    pub last_applied: Option<LogId>,
    pub membership: StoredMembership,
}

impl StateMachine {
    /// Creates a state machine at the position of the snapshot that `store` was loaded from.
    pub fn new(
        store: Arc<Store>,
        snapshots: Arc<Snapshots>,
        apply: Apply,
        position: Position,
    ) -> Self {
        Self { store, snapshots, apply, position: Arc::new(Mutex::new(position)) }
    }

    /// Returns the state with a matching position, even while entries are being applied. The
    /// position is read first, and then advanced to the state's index if the state is ahead.
    pub fn contents(&self) -> Contents {
        let Position { last_applied, membership } = self.position.lock().clone();
        let state = self.store.read(State::clone);
        let last_applied = last_applied
            .map(|id| LogId { index: id.index.max(state.applied_index), leader_id: id.leader_id });
        Contents { last_applied, membership, state }
    }

    /// Returns the last membership that was applied.
    pub fn membership(&self) -> StoredMembership {
        self.position.lock().membership.clone()
    }

    /// Applies the commands of an entry to the store atomically.
    ///
    /// A reader that waits for this index must see all of the entry's commands. Rejected and empty
    /// entries also advance the index.
    fn apply_batch(&self, index: u64, batch: Batch) -> Outcomes {
        self.store.write_recorded(|state, changes| {
            // An entry without commands marks a new leader or a new membership.
            let mut topic = if batch.0.is_empty() { Topic::All } else { Topic::Keys };
            let mut all = Vec::new();
            let mut outcomes = Vec::with_capacity(batch.0.len());
            for proposal in batch.0 {
                let Proposal { now, command, requester } = proposal;
                let entry = command::Entry { index, now, command, requester };
                changes.record_command(state, &entry.command);
                let outcome = (self.apply)(state, &entry);
                // A rejected command wakes no loop, which would then propose it again.
                if let Ok(events) = &outcome {
                    all.extend_from_slice(events);
                    if !matches!(*entry.command, command::Command::Kv(_)) {
                        topic = Topic::All;
                    }
                }
                outcomes.push(outcome);
            }
            state.applied_index = index;
            (Outcomes(outcomes), all, topic)
        })
    }
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotBuilder = Builder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), StorageError> {
        let position = self.position.lock().clone();
        Ok((position.last_applied, position.membership))
    }

    async fn apply<I>(&mut self, entries: I) -> Result<Vec<Outcomes>, StorageError>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut responses = Vec::new();
        for entry in entries {
            let batch = match entry.payload {
                EntryPayload::Normal(batch) => batch,
                EntryPayload::Blank => Batch::default(),
                EntryPayload::Membership(membership) => {
                    self.position.lock().membership =
                        StoredMembership::new(Some(entry.log_id), membership);
                    Batch::default()
                }
            };
            responses.push(self.apply_batch(entry.log_id.index, batch));
            self.position.lock().last_applied = Some(entry.log_id);
        }
        Ok(responses)
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        // No entries are applied during this call. The copy lets the snapshot be encoded and
        // written while later entries are applied.
        let contents = self.contents();
        Builder {
            meta: contents.meta(),
            contents: Some(contents),
            snapshots: self.snapshots.clone(),
        }
    }

    async fn begin_receiving_snapshot(&mut self) -> Result<Box<SnapshotFile>, StorageError> {
        let snapshots = self.snapshots.clone();
        let file = write_file(None, move || snapshots.create_received()).await?;
        Ok(Box::new(SnapshotFile::from_std(file)))
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        mut snapshot: Box<SnapshotFile>,
    ) -> Result<(), StorageError> {
        // openraft's task already waits to purge the log, and would never learn of a failure.
        let installation = self.snapshots.begin_installation();
        let mut bytes = Vec::new();
        let read = async {
            snapshot.seek(SeekFrom::Start(0)).await?;
            snapshot.read_to_end(&mut bytes).await
        };
        read.await.map_err(|e| {
            StorageIoError::read_snapshot(Some(meta.signature()), AnyError::new(&e))
        })?;
        let contents = Contents::decode(&bytes).map_err(|e| {
            StorageIoError::read_snapshot(Some(meta.signature()), AnyError::new(&e))
        })?;
        let (snapshots, received) = (self.snapshots.clone(), meta.clone());
        let write =
            move || snapshots.write(&received, &bytes).and_then(|()| snapshots.remove_received());
        write_file(Some(meta), write).await?;
        installation.finish();
        *self.position.lock() =
            Position { last_applied: meta.last_log_id, membership: meta.last_membership.clone() };
        self.store.write(|state| {
            *state = contents.state;
            ((), Vec::new())
        });
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot<TypeConfig>>, StorageError> {
        let Some((meta, path)) = self.snapshots.newest() else {
            return Ok(None);
        };
        let file = SnapshotFile::open(&path).await.map_err(|e| {
            StorageIoError::read_snapshot(Some(meta.signature()), AnyError::new(&e))
        })?;
        Ok(Some(Snapshot { meta, snapshot: Box::new(file) }))
    }
}

/// Writes a snapshot in the background while later entries are applied.
pub(super) struct Builder {
    meta: SnapshotMeta,
    contents: Option<Contents>,
    snapshots: Arc<Snapshots>,
}

impl RaftSnapshotBuilder<TypeConfig> for Builder {
    async fn build_snapshot(&mut self) -> Result<Snapshot<TypeConfig>, StorageError> {
        let (meta, snapshots) = (self.meta.clone(), self.snapshots.clone());
        if let Some(contents) = self.contents.take() {
            let write = move || {
                let bytes = contents.encode()?;
                drop(contents);
                let result = snapshots.write(&meta, &bytes);
                drop(bytes);
                bramble_storage::trim_memory();
                result
            };
            write_file(Some(&self.meta), write).await?;
        }
        let opened = match self.snapshots.newest() {
            Some((_, path)) => SnapshotFile::open(path).await,
            None => Err(std::io::ErrorKind::NotFound.into()),
        };
        let file = opened.map_err(|e| {
            StorageIoError::read_snapshot(Some(self.meta.signature()), AnyError::new(&e))
        })?;
        Ok(Snapshot { meta: self.meta.clone(), snapshot: Box::new(file) })
    }
}

/// Runs `write` off the runtime's threads.
#[expect(clippy::result_large_err, reason = "openraft defines the error")]
async fn write_file<T: Send + 'static>(
    meta: Option<&SnapshotMeta>,
    write: impl FnOnce() -> Result<T, SnapshotError> + Send + 'static,
) -> Result<T, StorageError> {
    let failed = |error| StorageIoError::write_snapshot(meta.map(SnapshotMeta::signature), error);
    let result = blocking::run(write).await.map_err(|e| failed(AnyError::new(&e)))?;
    Ok(result.map_err(|e| failed(AnyError::new(&e)))?)
}
