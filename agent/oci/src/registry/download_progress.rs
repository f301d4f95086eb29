//! Reports how much of an image has been downloaded.

use super::Progress;
use crate::digest::Digest;
use crate::model::Descriptor;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

/// Each report is a status update, which the agent and the masters write to their disks.
const INTERVAL: Duration = Duration::from_millis(if cfg!(test) { 20 } else { 10_000 });

/// The bytes that the node has of each blob.
#[derive(Default)]
pub(super) struct DownloadProgress(Mutex<BTreeMap<Digest, u64>>);

impl DownloadProgress {
    pub fn set(&self, blob: &Digest, bytes: u64) {
        self.0.lock().insert(blob.clone(), bytes);
    }

    /// Reports the total of `layers` whenever it has changed.
    pub async fn report(
        &self,
        reference: &str,
        layers: &[Descriptor],
        progress: Progress<'_>,
    ) -> Infallible {
        let megabytes = |bytes: u64| bytes as f64 / 1e6;
        let total = layers.iter().map(|layer| megabytes(layer.size)).sum::<f64>();
        let mut reported = 0;
        loop {
            tokio::time::sleep(INTERVAL).await;
            let bytes = self.bytes_of(layers);
            if std::mem::replace(&mut reported, bytes) != bytes {
                progress(format!(
                    "{reference}: downloaded {:.1} of {total:.1} MB",
                    megabytes(bytes)
                ));
            }
        }
    }

    fn bytes_of(&self, layers: &[Descriptor]) -> u64 {
        let blobs = self.0.lock();
        layers
            .iter()
            .filter_map(|layer| blobs.get(&layer.digest))
            .fold(0, |sum, bytes| sum.saturating_add(*bytes))
    }
}
