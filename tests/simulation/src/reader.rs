//! Linearizable reads on every master, as the API and the key-value store make them.

use crate::planted::Planted;
use bramble_master::consensus::Consensus;
use bramble_master::proof::{ReadError, ReadGate};
use bramble_master::store::Store;
use parking_lot::{Mutex, MutexGuard};
use std::sync::Arc;
use std::time::Duration;

const READ_INTERVAL: Duration = Duration::from_millis(250);

/// A handle; clones share the record.
#[derive(Clone, Default)]
pub struct Reads(Arc<Mutex<ReadRecord>>);

#[derive(Default)]
pub struct ReadRecord {
    /// The latest entry that any master has applied, and that a client may therefore have seen.
    pub visible_index: u64,
    /// A read that missed such an entry.
    pub stale: Option<String>,
    /// The number of reads for which a leader found no quorum.
    pub failed: usize,
}

impl Reads {
    pub fn record(&self) -> MutexGuard<'_, ReadRecord> {
        self.0.lock()
    }

    /// Reads until the runtime is dropped.
    pub async fn run(self, consensus: Arc<Consensus>, store: Arc<Store>, planted: Option<Planted>) {
        loop {
            tokio::time::sleep(READ_INTERVAL).await;
            let visible = self.record().visible_index;
            let barrier = match planted {
                Some(Planted::UnconfirmedRead) if consensus.is_leader() => Ok(()),
                _ => consensus.read_barrier().await,
            };
            let read = store.read(|state| state.applied_index);
            match barrier {
                Ok(()) if read < visible => {
                    self.record().stale = Some(format!("entry {read} was read after {visible}"));
                }
                Err(ReadError::NoQuorum) => self.record().failed += 1,
                Ok(()) | Err(ReadError::NotLeader) => {}
            }
        }
    }
}
