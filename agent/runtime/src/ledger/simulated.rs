//! An in-memory ledger for simulations. It uses the same records, runs the writer as an async task
//! instead of a thread, and loses writes that are not yet durable on a crash.

use super::record::{Change, EncodedChange, Reader, encode, part_key};
use super::writer::Request;
use super::{Contents, Ledger, LedgerError, Requests};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;

/// The simulated disk, which outlives the agents that write to it.
#[derive(Clone)]
pub struct MemoryStorage {
    records: Arc<Mutex<BTreeMap<Vec<u8>, Vec<u8>>>>,
    sync_time: Arc<dyn Fn() -> Duration + Send + Sync>,
}

impl MemoryStorage {
    /// Creates an empty disk whose syncs take `sync_time`.
    pub fn new(sync_time: impl Fn() -> Duration + Send + Sync + 'static) -> Self {
        Self { records: Arc::default(), sync_time: Arc::new(sync_time) }
    }

    /// Opens the ledger, like [`Ledger::open`]. Requires a Tokio runtime.
    ///
    /// # Errors
    /// The storage contains records that this version does not understand.
    pub fn open(&self) -> Result<(Ledger, Contents), LedgerError> {
        let contents = self.read()?;
        let (sender, requests) = mpsc::unbounded_channel();
        tokio::spawn(self.clone().serve(requests));
        let requests = Some(Requests::Task(sender));
        Ok((Ledger { requests, thread: None, deferred: Mutex::default() }, contents))
    }

    /// Reads the full contents.
    ///
    /// # Errors
    /// See [`MemoryStorage::open`].
    pub fn read(&self) -> Result<Contents, LedgerError> {
        let mut reader = Reader::default();
        for (key, value) in self.records.lock().iter() {
            reader.take(key, value)?;
        }
        reader.finish()
    }

    async fn serve(self, mut requests: mpsc::UnboundedReceiver<Request>) {
        while let Some(first) = requests.recv().await {
            let mut group = vec![first];
            while let Ok(next) = requests.try_recv() {
                group.push(next);
            }
            tokio::time::sleep((self.sync_time)()).await;
            for request in group {
                self.commit(request);
            }
        }
    }

    fn commit(&self, request: Request) {
        match request {
            Request::Write { changes, done } => {
                let result = changes.iter().try_for_each(|change| self.write(change));
                // The caller may have stopped waiting; the write is still valid.
                let _ = done.send(result.map_err(Arc::new));
            }
            Request::WriteWithRetry { changes, durable } => {
                let write_result = changes.iter().try_for_each(|change| self.write(change));
                write_result.expect("a record of the ledger can be encoded");
                durable();
            }
        }
    }

    fn write(&self, change: &Change) -> Result<(), LedgerError> {
        let encoded = encode(change)?;
        let mut map = self.records.lock();
        match encoded {
            EncodedChange::Plain { key, value } => drop(map.insert(key.to_vec(), value)),
            EncodedChange::Remove { prefix } => map.retain(|key, _| !key.starts_with(&prefix)),
            EncodedChange::Put { prefix, parts } => {
                map.retain(|key, _| !key.starts_with(&prefix));
                for (part, value) in (0u16..).zip(parts) {
                    map.insert(part_key(&prefix, part), value);
                }
            }
        }
        Ok(())
    }
}
