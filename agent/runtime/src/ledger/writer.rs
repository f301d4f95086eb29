//! The writer thread, which owns the database and commits queued writes in one batch and one fsync.

use super::LedgerError;
use super::record::{Change, Contents};
use super::store::{Location, Store};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::Duration;
use tokio::sync::oneshot;

/// Maximum number of requests that share one fsync.
const GROUP_MAX: usize = 256;
/// Delay before retrying failed writes that must not be lost.
const RETRY_DELAY: Duration = Duration::from_secs(1);

pub(super) enum Request {
    Write { changes: Vec<Change>, done: oneshot::Sender<Result<(), Arc<LedgerError>>> },
    WriteWithRetry { changes: Vec<Change>, durable: Box<dyn FnOnce() + Send> },
}

type PendingWrite = (Vec<Change>, Box<dyn FnOnce() + Send>);

pub(super) struct Writer {
    location: Location,
    /// `None` after a failed write, because sled rejects all writes until it is reopened.
    store: Option<Store>,
    /// Writes that must not be lost and are not yet durable, in order.
    pending: Vec<PendingWrite>,
}

impl Writer {
    pub(super) fn open(location: Location) -> Result<(Self, Contents), LedgerError> {
        let (store, contents) = Store::open(&location)?;
        Ok((Self { location, store: Some(store), pending: Vec::new() }, contents))
    }

    /// Serves requests until every handle is dropped.
    pub(super) fn serve(mut self, requests: &Receiver<Request>) {
        loop {
            let first = if self.pending.is_empty() {
                requests.recv().map_err(|_| RecvTimeoutError::Disconnected)
            } else {
                requests.recv_timeout(RETRY_DELAY)
            };
            let mut group = match first {
                Ok(request) => vec![request],
                Err(RecvTimeoutError::Timeout) => Vec::new(),
                Err(RecvTimeoutError::Disconnected) => break,
            };
            while group.len() < GROUP_MAX {
                let Ok(request) = requests.try_recv() else { break };
                group.push(request);
            }
            self.commit(group);
        }
        if !self.pending.is_empty() {
            // Last chance to write before the process exits.
            self.commit(Vec::new());
        }
    }

    /// Writes the pending changes together with `batch`.
    fn write(&mut self, batch: &[Change]) -> Result<(), LedgerError> {
        let mut store = match self.store.take() {
            Some(store) => store,
            None => Store::open(&self.location)?.0,
        };
        store.write(self.pending.iter().flat_map(|(changes, _)| changes).chain(batch))?;
        self.store = Some(store);
        Ok(())
    }

    fn commit(&mut self, group: Vec<Request>) {
        let mut waiting = Vec::new();
        let mut batch = Vec::new();
        for request in group {
            match request {
                Request::WriteWithRetry { changes, durable } => {
                    self.pending.push((changes, durable))
                }
                Request::Write { changes, done } => {
                    batch.extend(changes);
                    waiting.push(done);
                }
            }
        }
        // Reopening the store releases its ballast if the disk is full.
        match self.write(&batch).or_else(|_| self.write(&batch)) {
            Ok(()) => {
                for (_, durable) in self.pending.drain(..) {
                    durable();
                }
                for done in waiting {
                    // The caller may have stopped waiting; the write is still valid.
                    let _ = done.send(Ok(()));
                }
            }
            Err(error) => {
                tracing::error!(error = &error as &dyn std::error::Error, "ledger write failed");
                let error = Arc::new(error);
                for done in waiting {
                    let _ = done.send(Err(Arc::clone(&error)));
                }
            }
        }
    }
}
