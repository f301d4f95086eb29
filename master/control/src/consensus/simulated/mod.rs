//! Replaces a voter's sled store and threads in the simulation. The voter itself is
//! unchanged: the same log store, snapshots and supervisor run on top.
//!
//! Fakes are registered per thread and looked up by directory, so the simulation opens a voter with
//! the same call as production. A process that registers no fakes uses the real implementations.

mod fake_disk;
mod pairs;

pub use fake_disk::FakeDisk;
pub(super) use pairs::Pairs;

use super::{Consensus, ConsensusConfig, ConsensusError, PeerLink};
use crate::store::Store;
use bramble_core::command::{Entry, Rejection};
use bramble_core::event::Event;
use bramble_core::model::State;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

thread_local! {
    static FAKE_DISKS: RefCell<BTreeMap<PathBuf, Arc<FakeDisk>>> = RefCell::default();
}

/// Makes the voter in `dir` (see [`super::ConsensusConfig`]) store its log on the given fake disk.
pub fn register(dir: &Path, disk: Arc<FakeDisk>) {
    FAKE_DISKS.with_borrow_mut(|disks| disks.insert(dir.join("log"), disk));
}

pub(super) fn fake_disk(log_dir: &Path) -> Option<Arc<FakeDisk>> {
    FAKE_DISKS.with_borrow(|disks| disks.get(log_dir).cloned())
}

/// Returns whether the fake disk of the voter in `dir` is full.
pub(super) fn is_full(dir: &Path) -> bool {
    fake_disk(&dir.join("log")).is_some_and(|disk| disk.is_full())
}

/// Returns whether this thread runs a simulation, in which case no work may run on other threads.
pub(super) fn is_active() -> bool {
    FAKE_DISKS.with_borrow(|disks| !disks.is_empty())
}

/// The function that applies an entry: `core::state_machine::apply`, or a variant with an injected
/// bug.
pub type ApplyEntry = fn(&mut State, &Entry) -> Result<Vec<Event>, Rejection>;

impl Consensus {
    /// Like [`Consensus::open`], but with a custom state machine.
    ///
    /// # Errors
    /// Same as [`Consensus::open`].
    pub async fn open_applying(
        config: ConsensusConfig,
        peers: Arc<dyn PeerLink>,
        apply: ApplyEntry,
    ) -> Result<(Arc<Self>, Arc<Store>), ConsensusError> {
        Self::open_with(config, peers, apply).await
    }
}
