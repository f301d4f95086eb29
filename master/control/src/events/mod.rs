//! Marathon's event bus: converts cluster and API changes into messages for event streams and
//! callbacks.
//!
//! Events are not stored, so an event without listeners is lost. This module never proposes
//! changes, and nothing in the cluster may depend on an event being delivered.

mod callback;
mod hub;
mod notice;
mod translate;

pub use callback::{CallbackUrl, CallbackUrlError, deliver};
pub use hub::{EVENTS_BUFFERED_MAX, EventFilter, Hub, STREAMS_MAX, Stream};
pub use notice::{Notice, PlanFormat};
pub use translate::group_of;

use crate::store::{Published, Store};
use bramble_protocol::rest::event::EventBody;
use std::sync::Arc;
use tokio::sync::broadcast::{Receiver, error::RecvError};
use tokio_util::sync::CancellationToken;

/// Broadcasts events for every change that the store publishes, until `stop` is cancelled.
pub async fn relay(hub: Arc<Hub>, mut changes: Receiver<Published>, stop: CancellationToken) {
    loop {
        let published = tokio::select! {
            () = stop.cancelled() => return,
            published = changes.recv() => published,
        };
        match published {
            Ok(published) => {
                let at = published.at;
                let translated = translate::translate(published.events);
                hub.broadcast(translated.into_iter().map(|translated| Notice::new(translated, at)));
            }
            Err(RecvError::Lagged(missed)) => {
                // A client cannot detect a gap in a stream. Closing the stream makes it reconnect
                // and read the current state first.
                tracing::warn!(missed, "events were dropped, closing all event streams");
                hub.close_streams();
            }
            Err(RecvError::Closed) => return,
        }
    }
}

/// Publishes the event that this master became the leader. `master` is the `host:port` of its API.
pub fn announce_leader(hub: &Hub, store: &Store, master: &str) {
    let (framework_id, is_new) = store.read(|state| {
        let cluster = state.cluster.as_ref().map(|cluster| cluster.id.clone());
        (cluster.unwrap_or_default(), state.agents.is_empty())
    });
    let master = master.to_string();
    hub.publish(if is_new {
        EventBody::SchedulerRegistered { framework_id, master }
    } else {
        EventBody::SchedulerReregistered { framework_id, master }
    });
}

impl Hub {
    /// Publishes an event that does not come from the log, stamped with the current time.
    pub fn publish(&self, body: EventBody) {
        self.broadcast([Notice::of(body, self.now())]);
    }
}
