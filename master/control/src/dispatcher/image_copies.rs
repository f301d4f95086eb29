//! Replicates each loaded image that is in use to a second node, because such images cannot be
//! pulled from a registry.

use super::Dispatcher;
use crate::streams::{OpenStream, StreamError};
use bramble_core::alerts::{Alert, AlertKind, AlertSubject};
use bramble_core::model::{AgentId, State};
use bramble_protocol::message::StreamRequest;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

const PASS_INTERVAL: Duration = Duration::from_secs(5);
/// Delay before retrying an agent that failed to fetch an image.
const RETRY_INTERVAL: Duration = Duration::from_secs(5 * 60);
const COPY_TIMEOUT: Duration = Duration::from_secs(30 * 60);

impl Dispatcher {
    /// Copies images one at a time until `stop` is cancelled.
    pub async fn copy_images(self: Arc<Self>, stop: CancellationToken) {
        let mut failures = BTreeMap::new();
        let passes = async {
            loop {
                sleep(PASS_INTERVAL).await;
                failures.retain(|_, (at, _): &mut (Instant, String)| at.elapsed() < RETRY_INTERVAL);
                self.leader_state
                    .alerts
                    .set(AlertKind::ImageSingleCopy, self.copy_pass(&mut failures).await);
            }
        };
        stop.run_until_cancelled(passes).await;
    }

    /// Copies under-replicated images. Returns an alert for each that still has a single copy.
    async fn copy_pass(
        &self,
        failures: &mut BTreeMap<(String, AgentId), (Instant, String)>,
    ) -> Vec<Alert> {
        let agents = self.connected();
        let mut unreplicated = Vec::new();
        for (reference, digests) in self.store.read(|state| loaded_images(state, agents.len())) {
            let [holder] = &self.leader_state.images.of_digests(&reference, &digests)[..] else {
                continue;
            };
            let mut error = None;
            for agent in agents.iter().filter(|agent| *agent != holder) {
                let attempt = (reference.clone(), agent.clone());
                if !failures.contains_key(&attempt)
                    && let Err(failed) = self.fetch_image(agent, &reference, &digests).await
                {
                    failures.insert(attempt.clone(), (Instant::now(), failed.to_string()));
                }
                error = failures.get(&attempt).map(|(_, error)| error.clone());
                if error.is_none() {
                    break;
                }
            }
            unreplicated.extend(error.map(|error| {
                AlertSubject::Image(reference).alert(
                    AlertKind::ImageSingleCopy,
                    format!("only one node has this image, and copying it failed: {error}"),
                    "free disk space on another node, or load the image for its architecture",
                )
            }));
        }
        unreplicated
    }

    async fn fetch_image(
        &self,
        agent: &AgentId,
        reference: &str,
        digests: &[String],
    ) -> Result<(), StreamError> {
        tracing::info!(agent_id = %agent, image = reference, "copying image to a second node");
        let request =
            StreamRequest::FetchImage { reference: reference.into(), digests: digests.to_vec() };
        let fetched = timeout(COPY_TIMEOUT, self.open(agent, request)).await;
        fetched.map_err(|elapsed| StreamError::no_response(agent, &elapsed))?.map(drop)
    }
}

/// Returns the loaded images that apps or jobs use, with their digests.
fn loaded_images(state: &State, agents: usize) -> Vec<(String, Vec<String>)> {
    if agents < 2 || state.image_names.is_empty() {
        return Vec::new();
    }
    let with_digests = |name: String| (state.image_digests(&name), name);
    let images = state.image_users().into_keys().map(with_digests);
    images
        .filter(|(digests, _)| !digests.is_empty())
        .map(|(digests, name)| (name, digests))
        .collect()
}
