//! Limits what the clients of one key space may use of this node.

use super::throttle::Throttle;
use bramble_core::command::{KeyError, KeyErrorKind};
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit};

pub(super) const CONNECTIONS_MAX: usize = 256;
/// Fewer than the connections, so that watchers leave room for other requests.
const WATCHERS_MAX: usize = 200;
/// Reads beyond this number wait.
const CONCURRENT_READS_MAX: usize = 8;
/// Memory for the bodies of requests and responses in transit.
const BUFFER_BYTES: u32 = 16 << 20;
const READ_BYTES_PER_SECOND: u32 = 8 << 20;
const READ_BURST: Duration = Duration::from_secs(4);
/// A smaller response counts as this size.
const READ_BYTES_MIN: usize = 1024;

pub(super) struct Quota {
    pub(super) connections: Arc<Semaphore>,
    watchers: Arc<Semaphore>,
    reads: Semaphore,
    buffers: Arc<Semaphore>,
    read_bytes: Mutex<Throttle>,
}

impl Default for Quota {
    fn default() -> Self {
        Self {
            connections: Arc::new(Semaphore::new(CONNECTIONS_MAX)),
            watchers: Arc::new(Semaphore::new(WATCHERS_MAX)),
            reads: Semaphore::new(CONCURRENT_READS_MAX),
            buffers: Arc::new(Semaphore::new(BUFFER_BYTES as usize)),
            read_bytes: Mutex::default(),
        }
    }
}

impl Quota {
    pub(super) fn watcher(&self) -> Result<OwnedSemaphorePermit, KeyError> {
        let permit = self.watchers.clone().try_acquire_owned();
        permit
            .map_err(|_| exceeded(&format!("{WATCHERS_MAX} watchers"), "Watch a directory instead"))
    }

    /// Reserves memory for a body. The largest responses take the whole budget.
    pub(super) fn buffer(&self, bytes: usize) -> Result<OwnedSemaphorePermit, KeyError> {
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX).min(BUFFER_BYTES);
        self.buffers.clone().try_acquire_many_owned(bytes).map_err(|_| {
            exceeded(
                &format!("{} MiB in transit", BUFFER_BYTES >> 20),
                "Send fewer requests at once",
            )
        })
    }

    /// Waits for the turn of a read, whose response must then be passed to [`Self::charge_read`].
    pub(super) async fn read(&self) -> Result<SemaphorePermit<'_>, KeyError> {
        let permit = self.reads.acquire().await.ok();
        permit.filter(|_| self.read_bytes.lock().has_room(READ_BURST)).ok_or_else(|| {
            let limit = format!("{} MiB of reads per second", READ_BYTES_PER_SECOND >> 20);
            exceeded(&limit, "Watch keys instead of polling them")
        })
    }

    pub(super) fn charge_read(&self, bytes: usize) {
        self.read_bytes.lock().charge(bytes.max(READ_BYTES_MIN), READ_BYTES_PER_SECOND);
    }
}

pub(super) fn exceeded(limit: &str, fix: &str) -> KeyError {
    KeyErrorKind::Throttled
        .because(format!("a key space is limited to {limit} on each node. {fix}"))
}
