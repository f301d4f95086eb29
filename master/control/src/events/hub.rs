//! Sends events to all listeners, in the same order.

use super::notice::Notice;
use crate::clock::ClusterClock;
use bramble_core::model::Time;
use bramble_protocol::rest::event::EventBody;
use parking_lot::{Mutex, MutexGuard};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tokio::sync::mpsc::{self, error::TrySendError};
use tokio_util::sync::CancellationToken;

/// Maximum number of events buffered for a slow listener (Marathon's
/// `event_stream_max_outstanding_messages`).
pub const EVENTS_BUFFERED_MAX: usize = 1024;
/// Maximum number of open event streams. Callbacks have a separate limit.
pub const STREAMS_MAX: usize = 256;

/// Selects the events that a listener receives.
#[derive(Clone, Debug, Default)]
pub struct EventFilter {
    /// Event types to include. Empty means all of Marathon's types.
    pub types: BTreeSet<String>,
    /// Whether to include bramble-specific types, which crash some Marathon clients.
    pub include_native: bool,
}

impl EventFilter {
    fn matches(&self, notice: &Notice) -> bool {
        self.types.contains(notice.event_type())
            || (self.types.is_empty() && (self.include_native || !notice.is_native()))
    }
}

/// The registry of listeners. A single lock ensures that they all receive events in the same order.
pub struct Hub {
    inner: Mutex<Inner>,
    /// The clock for events that do not come from the log.
    clock: Arc<ClusterClock>,
}

#[derive(Default)]
struct Inner {
    next: u64,
    listeners: BTreeMap<u64, Listener>,
}

struct Listener {
    sender: mpsc::Sender<Arc<Notice>>,
    filter: EventFilter,
    /// Cancelled to close the stream if the listener is too slow. `None` for callbacks, which drop
    /// events instead.
    disconnect: Option<CancellationToken>,
}

/// A listener's subscription, which ends when dropped.
pub struct Stream {
    hub: Arc<Hub>,
    id: u64,
    receiver: mpsc::Receiver<Arc<Notice>>,
    /// The address of a `/v2/events` client, for the event that is published when it disconnects.
    remote: Option<String>,
}

impl Hub {
    pub fn new(clock: Arc<ClusterClock>) -> Self {
        Self { inner: Mutex::default(), clock }
    }

    /// Returns the current time for events.
    pub(super) fn now(&self) -> Time {
        self.clock.now()
    }

    /// Opens a stream for the client at `remote` and publishes an attach event, which is the first
    /// event that the client receives. `disconnect` is cancelled if the client falls
    /// [`EVENTS_BUFFERED_MAX`] events behind. Returns `None` if there are too many streams.
    pub fn attach(
        self: &Arc<Self>,
        remote: String,
        filter: EventFilter,
        disconnect: CancellationToken,
    ) -> Option<Stream> {
        let mut inner = self.lock();
        let streams =
            inner.listeners.values().filter(|listener| listener.disconnect.is_some()).count();
        if streams >= STREAMS_MAX {
            return None;
        }
        let (id, receiver) = inner.add_listener(filter, Some(disconnect));
        let body = EventBody::StreamAttached { remote_address: remote.clone() };
        inner.broadcast(&Arc::new(Notice::of(body, self.now())));
        Some(Stream { hub: self.clone(), id, receiver, remote: Some(remote) })
    }

    /// Subscribes a callback listener, which drops events instead of being disconnected if it is
    /// too slow.
    pub fn listen(self: &Arc<Self>) -> Stream {
        let (id, receiver) = self.lock().add_listener(EventFilter::default(), None);
        Stream { hub: self.clone(), id, receiver, remote: None }
    }

    /// Sends events to every listener without blocking.
    pub(super) fn broadcast(&self, notices: impl IntoIterator<Item = Notice>) {
        let mut inner = self.lock();
        for notice in notices {
            inner.broadcast(&Arc::new(notice));
        }
    }

    /// Closes every event stream.
    pub(super) fn close_streams(&self) {
        let mut inner = self.lock();
        inner.listeners.retain(|_, listener| {
            listener.disconnect.as_ref().inspect(|disconnect| disconnect.cancel()).is_none()
        });
    }

    /// Returns the number of listeners.
    #[cfg(any(test, feature = "testing"))]
    pub fn listeners(&self) -> usize {
        self.lock().listeners.len()
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock()
    }
}

impl Inner {
    fn add_listener(
        &mut self,
        filter: EventFilter,
        disconnect: Option<CancellationToken>,
    ) -> (u64, mpsc::Receiver<Arc<Notice>>) {
        let (sender, receiver) = mpsc::channel(EVENTS_BUFFERED_MAX);
        let id = self.next;
        self.next += 1;
        self.listeners.insert(id, Listener { sender, filter, disconnect });
        (id, receiver)
    }

    fn broadcast(&mut self, notice: &Arc<Notice>) {
        self.listeners.retain(|_, listener| {
            if !listener.filter.matches(notice) {
                return true;
            }
            match (listener.sender.try_send(notice.clone()), &listener.disconnect) {
                (Ok(()), _) => true,
                (Err(TrySendError::Full(_)), Some(disconnect)) => {
                    tracing::info!("closing event stream: client is too slow");
                    disconnect.cancel();
                    false
                }
                (Err(TrySendError::Full(_)), None) => {
                    tracing::debug!(
                        event = notice.event_type(),
                        "dropping event for callback: queue is full"
                    );
                    true
                }
                (Err(TrySendError::Closed(_)), _) => false,
            }
        });
    }
}

impl Stream {
    /// Waits for the next event. Returns `None` once the stream is closed and drained.
    pub async fn next(&mut self) -> Option<Arc<Notice>> {
        self.receiver.recv().await
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        self.hub.lock().listeners.remove(&self.id);
        if let Some(remote_address) = self.remote.take() {
            self.hub.publish(EventBody::StreamDetached { remote_address });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock::WallClock;

    fn hub() -> Hub {
        Hub::new(Arc::new(ClusterClock::new(WallClock::default(), Time(0))))
    }

    fn event(number: usize) -> EventBody {
        EventBody::AppTerminated { app_id: format!("/{number}") }
    }

    async fn next_event(stream: &mut Stream) -> String {
        let notice = stream.next().await.unwrap();
        let json: serde_json::Value = serde_json::from_slice(&notice.json(<_>::default())).unwrap();
        let detail = json.get("appId").or_else(|| json.get("remoteAddress")).unwrap();
        format!("{} {}", notice.event_type(), detail.as_str().unwrap())
    }

    #[tokio::test]
    async fn all_listeners_receive_events_in_the_same_order() {
        let hub = Arc::new(hub());
        let attach = |name: &str| {
            hub.attach(name.into(), EventFilter::default(), CancellationToken::new()).unwrap()
        };
        let mut first = attach("a");
        hub.publish(event(1));
        let second = attach("b");
        drop(second);
        for expected in [
            "event_stream_attached a",
            "app_terminated_event /1",
            "event_stream_attached b",
            "event_stream_detached b",
        ] {
            assert_eq!(next_event(&mut first).await, expected);
        }
    }

    #[tokio::test]
    async fn a_filter_passes_only_the_listed_types() {
        let hub = Arc::new(hub());
        let types = ["app_terminated_event".to_string(), "x".to_string()].into();
        let filter = EventFilter { types, include_native: false };
        let mut stream = hub.attach("a".into(), filter, CancellationToken::new()).unwrap();
        hub.publish(EventBody::SchedulerDisconnected {});
        hub.publish(event(1));
        assert_eq!(next_event(&mut stream).await, "app_terminated_event /1");
    }

    #[tokio::test]
    async fn a_slow_stream_is_closed_and_a_slow_callback_drops_events() {
        let hub = Arc::new(hub());
        let disconnect = CancellationToken::new();
        let mut callback = hub.listen();
        let mut slow = hub.attach("a".into(), EventFilter::default(), disconnect.clone()).unwrap();
        for number in 1..EVENTS_BUFFERED_MAX {
            hub.publish(event(number));
        }
        assert!(!disconnect.is_cancelled());
        hub.publish(event(0));
        assert!(disconnect.is_cancelled());
        let mut received = 0;
        while slow.next().await.is_some() {
            received += 1;
        }
        assert_eq!(received, EVENTS_BUFFERED_MAX);
        for _ in 0..EVENTS_BUFFERED_MAX {
            callback.next().await.unwrap();
        }
        hub.publish(event(7));
        assert_eq!(next_event(&mut callback).await, "app_terminated_event /7");
    }

    #[tokio::test]
    async fn open_streams_are_limited() {
        let hub = Arc::new(hub());
        let attach = || hub.attach("a".into(), EventFilter::default(), CancellationToken::new());
        let mut streams: Vec<Stream> = (0..STREAMS_MAX).map(|_| attach().unwrap()).collect();
        assert!(attach().is_none());
        streams.pop();
        assert!(attach().is_some());
    }
}
