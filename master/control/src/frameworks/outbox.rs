//! The events that wait for a scheduler or an executor to read them.

use bramble_core::model::Time;
use bramble_protocol::mesos::encoding::Encoding;
use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use serde_json::Value;
use std::collections::VecDeque;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

/// A client is disconnected if it falls behind by this share of the host's memory, within a range.
const MEMORY_DIVISOR: u64 = 64;
const QUEUED_BYTES_LIMITS: (u64, u64) = (8 << 20, 64 << 20);
/// Beyond this, status updates wait in the replicated state instead.
const BUSY_BYTES: usize = 256 * 1024;
/// A client that reads nothing from a busy queue for this long is disconnected.
const STALL_MS: u64 = 75_000;

#[derive(Debug, Default)]
pub struct Outbox {
    pub encoding: Encoding,
    queue: Mutex<Queue>,
    filled: Notify,
    /// Closes the client's connection, even while nobody polls its stream.
    hangup: CancellationToken,
}

#[derive(Debug, Default)]
struct Queue {
    records: VecDeque<Bytes>,
    bytes: usize,
    is_finished: bool,
    /// Since when the queue has been busy without a read.
    stalled_since: Option<Time>,
}

impl Outbox {
    pub fn new(encoding: Encoding, hangup: CancellationToken) -> Self {
        Self { encoding, hangup, ..Self::default() }
    }

    fn queue(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock()
    }

    pub(super) fn send(&self, event: &Value) {
        let mut queue = self.queue();
        if queue.is_finished {
            return;
        }
        let record = self.encoding.record(event);
        queue.bytes += record.len();
        queue.records.push_back(record.into());
        if queue.bytes > queued_bytes_max() {
            self.abandon(&mut queue);
        }
        self.filled.notify_one();
    }

    /// Ends the stream after the queued events.
    pub(super) fn finish(&self) {
        self.queue().is_finished = true;
        self.filled.notify_one();
    }

    fn abandon(&self, queue: &mut Queue) {
        tracing::warn!("a framework does not read its events, closing the connection");
        *queue = Queue { is_finished: true, ..Queue::default() };
        self.hangup.cancel();
    }

    /// Returns whether events that can wait should. Disconnects a client that has stopped reading.
    pub(super) fn is_busy(&self, now: Time) -> bool {
        let mut queue = self.queue();
        let is_busy = queue.bytes > BUSY_BYTES;
        if is_busy && now.since_ms(*queue.stalled_since.get_or_insert(now)) > STALL_MS {
            self.abandon(&mut queue);
        }
        is_busy
    }

    pub fn is_empty(&self) -> bool {
        self.queue().records.is_empty()
    }

    /// Returns the next record, or `None` at the end of the stream.
    pub async fn next(&self) -> Option<Bytes> {
        loop {
            {
                let mut queue = self.queue();
                let record = queue.records.pop_front();
                queue.stalled_since = None;
                queue.bytes -= record.as_ref().map_or(0, Bytes::len);
                if record.is_some() || queue.is_finished {
                    return record;
                }
            }
            self.filled.notified().await;
        }
    }
}

fn queued_bytes_max() -> usize {
    let (min, max) = QUEUED_BYTES_LIMITS;
    bramble_storage::total_memory().map_or(min, |bytes| (bytes / MEMORY_DIVISOR).clamp(min, max))
        as usize
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_client_that_stops_reading_is_disconnected() {
        let event = Value::from("x".repeat(BUSY_BYTES));
        let (stalled, flooded) = (Outbox::default(), Outbox::default());
        (0..3).for_each(|_| stalled.send(&event));
        assert!(stalled.is_busy(Time(0)) && stalled.next().await.is_some());
        assert!(stalled.is_busy(Time(STALL_MS + 1)) && !stalled.hangup.is_cancelled());
        stalled.is_busy(Time(3 * STALL_MS));
        flooded.queue().bytes = queued_bytes_max();
        flooded.send(&event);
        for outbox in [stalled, flooded] {
            assert!(outbox.hangup.is_cancelled() && outbox.next().await.is_none());
        }
    }
}
