//! Maintains the filter for forwarded packets until the node stops.

use bramble_core::model::HostAlert;
use bramble_net::{ForwardFilter, restore_forwarding};
use parking_lot::Mutex;
use std::path::Path;
use std::time::Duration;
use tokio::time::Instant;

/// Interval between attempts to write a table that nft has rejected.
const RETRY_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Debug)]
pub(super) struct Forwarding {
    /// `None` once it is removed, so that a concurrent repair does not write it again.
    filter: tokio::sync::Mutex<Option<ForwardFilter>>,
    failure: Mutex<Option<(Instant, HostAlert)>>,
}

impl Forwarding {
    pub fn new(run_dir: &Path, bridge: &str) -> Self {
        Self { filter: Some(ForwardFilter::new(run_dir, bridge)).into(), failure: Mutex::default() }
    }

    pub async fn maintain(&self, forward_all: bool) {
        let is_due =
            self.failure.lock().as_ref().is_none_or(|(at, _)| at.elapsed() > RETRY_INTERVAL);
        if let Some(filter) = self.filter.lock().await.as_mut().filter(|_| is_due) {
            let failure = filter.maintain(forward_all).await.err();
            *self.failure.lock() = failure.map(|error| (Instant::now(), error.alert()));
        }
    }

    pub fn alert(&self) -> Option<HostAlert> {
        self.failure.lock().as_ref().map(|(_, alert)| alert.clone())
    }

    /// Removes the filter, and disables forwarding unless other software may need it.
    pub async fn close(&self, run_dir: &Path) {
        if let Err(error) = restore_forwarding(run_dir).await {
            tracing::warn!(%error, "failed to disable IP forwarding");
        }
        let filter = self.filter.lock().await.take();
        if let Some(mut filter) = filter {
            filter.remove().await;
        }
    }
}
