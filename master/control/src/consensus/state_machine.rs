//! openraft's state machine. It is the only caller of `core::state_machine::apply` and the only
//! writer of the store. Only snapshots are persisted; later entries are replayed at startup.

use super::blocking;
use super::snapshot::{Contents, Snapshots};
use super::types::{
    Batch, Entry, LogId, Outcomes, Proposal, Snapshot, SnapshotMeta, StoredMembership, TypeConfig,
};
use crate::store::{Store, Topic};
use bramble_core::command::{self, Rejection};
use bramble_core::event::Event;
use bramble_core::model::State;
use futures_util::{Stream, TryStreamExt};
use openraft::EntryPayload;
use openraft::storage::{EntryResponder, RaftSnapshotBuilder, RaftStateMachine};
use parking_lot::Mutex;
use std::fs::File;
use std::io::{self, Read};
use std::sync::Arc;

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

    /// Applies the next entry of the log.
    pub fn apply_entry(&self, Entry { log_id, payload }: Entry) -> Outcomes {
        let batch = match payload {
            EntryPayload::Normal(batch) => batch,
            EntryPayload::Blank => Batch::default(),
            EntryPayload::Membership(membership) => {
                self.position.lock().membership = StoredMembership::new(Some(log_id), membership);
                Batch::default()
            }
        };
        let outcomes = self.apply_batch(log_id.index, batch);
        self.position.lock().last_applied = Some(log_id);
        outcomes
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
    type SnapshotData = File;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        let position = self.position.lock().clone();
        Ok((position.last_applied, position.membership))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + Send,
    {
        while let Some((entry, responder)) = entries.try_next().await? {
            let outcomes = self.apply_entry(entry);
            if let Some(responder) = responder {
                responder.send(outcomes);
            }
        }
        Ok(())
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

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, mut file: File) -> io::Result<()> {
        // openraft's task may already wait to purge the log, and would never learn of a failure.
        let installation = self.snapshots.begin_installation();
        let (snapshots, received) = (self.snapshots.clone(), meta.clone());
        let mut bytes = Vec::new();
        let bytes = blocking::io(move || file.read_to_end(&mut bytes).map(|_| bytes)).await?;
        let contents = blocking::io(move || {
            let contents = Contents::decode(&bytes)?;
            snapshots.write(&received, &bytes).map(|()| contents)
        });
        let state = contents.await?.state;
        installation.finish();
        *self.position.lock() =
            Position { last_applied: meta.last_log_id, membership: meta.last_membership.clone() };
        self.store.write(|current| {
            *current = state;
            ((), Vec::new())
        });
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        open_newest(&self.snapshots).await
    }
}

/// Writes a snapshot in the background while later entries are applied.
pub(super) struct Builder {
    meta: SnapshotMeta,
    contents: Option<Contents>,
    snapshots: Arc<Snapshots>,
}

impl RaftSnapshotBuilder<TypeConfig> for Builder {
    type SnapshotData = File;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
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
            blocking::io(write).await?;
        }
        let newest = open_newest(&self.snapshots).await?.ok_or(io::ErrorKind::NotFound)?;
        Ok(Snapshot { meta: self.meta.clone(), ..newest })
    }
}

async fn open_newest(snapshots: &Snapshots) -> io::Result<Option<Snapshot>> {
    let Some((meta, path)) = snapshots.newest() else { return Ok(None) };
    Ok(Some(Snapshot { meta, snapshot: blocking::io(move || File::open(path)).await? }))
}
