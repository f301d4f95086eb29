//! The agent's persistent store: assignments, unacknowledged statuses and per-task records.
//!
//! Only this module uses sled. One thread owns the database; it collects pending writes, applies
//! them as one batch and makes them durable with one fsync. The reconciler decides what to write.

mod mirror;
mod record;
#[cfg(feature = "simulation")]
pub mod simulated;
mod stop_reason;
mod store;
mod writer;

pub use record::{Change, Contents, TaskRecord};
pub use stop_reason::{DISCONNECTED, NODE_SHUTDOWN, StopReason, UNHEALTHY};

use parking_lot::Mutex;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::SyncSender;
use std::thread::JoinHandle;
use thiserror::Error;
use tokio::sync::oneshot;
use writer::{Request, Writer};

/// Capacity of the write queue. Callers block when it is full.
const REQUESTS_MAX: usize = 1024;
/// Holds the most recent damaged ledger, in the agent's directory.
pub const DAMAGED_DIR: &str = "ledger.damaged";

#[derive(Debug, Error)]
pub enum LedgerError {
    #[error("failed to open the ledger at {}", path.display())]
    Open {
        path: PathBuf,
        #[source]
        source: sled::Error,
    },
    #[error("the ledger's contents differ from the last acknowledged write")]
    ChecksumMismatch,
    #[error("failed to access {}", path.display())]
    File {
        path: PathBuf,
        #[source]
        source: std::io::Error,
    },
    #[error("failed to read the ledger")]
    Read(#[source] sled::Error),
    #[error("a ledger record has an unrecognized key of {0} bytes")]
    UnknownKey(usize),
    #[error("failed to decode a ledger record")]
    Decode(#[source] bramble_protocol::codec::CodecError),
    #[error("failed to encode a ledger record")]
    Encode(#[source] bramble_protocol::codec::CodecError),
    #[error("failed to write to the ledger")]
    Write(#[source] sled::Error),
    #[error("failed to sync the ledger")]
    Sync(#[source] std::io::Error),
    #[error("failed to start the ledger thread")]
    Thread(#[source] std::io::Error),
    #[error("the ledger is closed")]
    Closed,
    /// A failed batch. The cause is logged where it occurred and shared by all writes in the batch.
    #[error("ledger write failed: {0}")]
    WriteFailed(Arc<LedgerError>),
}

/// A handle to the ledger's thread. The database closes when it is dropped.
pub struct Ledger {
    requests: Option<Requests>,
    thread: Option<JoinHandle<()>>,
    /// Changes that become part of the next write.
    deferred: Mutex<Vec<Change>>,
}

/// The channel to the writer thread (an async task in simulations).
enum Requests {
    Thread(SyncSender<Request>),
    #[cfg(feature = "simulation")]
    Task(tokio::sync::mpsc::UnboundedSender<Request>),
}

impl Ledger {
    /// Opens or creates the ledger in `agent_dir` and reads its contents. A damaged ledger is
    /// rebuilt from its mirror in `run_dir` if possible, and otherwise starts empty.
    ///
    /// # Errors
    /// The database cannot be opened (for example because another process has it open), or it
    /// contains records that this version does not understand.
    pub fn open(agent_dir: &Path, run_dir: &Path) -> Result<(Ledger, Contents), LedgerError> {
        let location = store::Location { agent_dir: agent_dir.into(), run_dir: run_dir.into() };
        let (writer, contents) = Writer::open(location)?;
        let (requests, incoming) = std::sync::mpsc::sync_channel(REQUESTS_MAX);
        let thread = std::thread::Builder::new()
            .name("ledger".into())
            .spawn(move || writer.serve(&incoming))
            .map_err(LedgerError::Thread)?;
        let requests = Some(Requests::Thread(requests));
        Ok((Ledger { requests, thread: Some(thread), deferred: Mutex::default() }, contents))
    }

    /// Writes changes atomically. They are durable once the future resolves.
    ///
    /// # Errors
    /// The write failed, and none of the changes were stored.
    pub async fn write(&self, changes: Vec<Change>) -> Result<(), LedgerError> {
        if changes.is_empty() {
            return Ok(());
        }
        let (done, result) = oneshot::channel();
        let deferred = std::mem::take(&mut *self.deferred.lock());
        let changes = deferred.iter().cloned().chain(changes).collect();
        self.send(Request::Write { changes, done })?;
        let result = result.await.map_err(|_| LedgerError::Closed)?;
        if result.is_err() {
            self.deferred.lock().splice(..0, deferred);
        }
        result.map_err(LedgerError::WriteFailed)
    }

    /// Adds changes to the next write, or writes them when the ledger closes. A crash loses them, so
    /// they must only remove what is no longer needed.
    pub fn defer(&self, changes: impl IntoIterator<Item = Change>) {
        self.deferred.lock().extend(changes);
    }

    /// Writes changes that must not be lost, retrying for as long as the disk fails. `durable` runs
    /// on the ledger thread once they are on disk, in call order.
    pub fn write_with_retry(
        &self,
        changes: Vec<Change>,
        durable: impl FnOnce() + Send + 'static,
    ) -> Result<(), LedgerError> {
        let changes = self.deferred.lock().drain(..).chain(changes).collect();
        self.send(Request::WriteWithRetry { changes, durable: Box::new(durable) })
    }

    fn send(&self, request: Request) -> Result<(), LedgerError> {
        let requests = self.requests.as_ref().ok_or(LedgerError::Closed)?;
        match requests {
            Requests::Thread(requests) => requests.send(request).map_err(|_| LedgerError::Closed),
            #[cfg(feature = "simulation")]
            Requests::Task(requests) => requests.send(request).map_err(|_| LedgerError::Closed),
        }
    }
}

impl Drop for Ledger {
    /// Waits for pending writes, so that the ledger can be reopened immediately.
    fn drop(&mut self) {
        if !self.deferred.get_mut().is_empty() {
            let _already_closed = self.write_with_retry(Vec::new(), || {});
        }
        self.requests = None;
        if let Some(thread) = self.thread.take() {
            // If the thread panicked, the panic has already been printed.
            let _ = thread.join();
        }
    }
}

#[cfg(test)]
mod tests;
