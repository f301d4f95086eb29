//! Tracks which agents have which images, based on their reports to the leader.
//!
//! Like offers, this data is not replicated: it is dropped when a session ends and reported again
//! in the next session. A stale entry only makes an agent try a node that lacks the image.

use bramble_core::deploy::Holdings;
use bramble_core::model::AgentId;
use bramble_protocol::message::{HELD_IMAGES_MAX, HeldImage};
use parking_lot::{Mutex, MutexGuard};
use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::Instant;

/// Maximum number of holders in one response. The requesting agent tries them in order.
const HOLDERS_PER_RESPONSE_MAX: usize = 16;
const LOOKUPS_MAX: usize = 64;
/// Delay before retrying an agent that failed to fetch an image.
pub(crate) const COPY_RETRY_INTERVAL: Duration = Duration::from_secs(5 * 60);
/// How long an agent may take to report an image that it has fetched.
const REPORT_TIMEOUT: Duration = Duration::from_secs(4);

/// Images by agent.
#[derive(Debug, Default)]
pub struct ImageLocations {
    by_agent: Mutex<BTreeMap<AgentId, Vec<HeldImage>>>,
    /// The latest digests that agents have looked up, oldest first. Those agents have the manifests.
    lookups: Mutex<VecDeque<(String, AgentId)>>,
    copies: Mutex<BTreeMap<(String, AgentId), CopyAttempt>>,
    changed: Notify,
}

/// An agent's attempt to fetch a copy of an image.
#[derive(Clone, Debug)]
pub(crate) struct CopyAttempt {
    /// It is not repeated before this time.
    until: Instant,
    pub error: Option<String>,
}

impl ImageLocations {
    fn held(&self) -> MutexGuard<'_, BTreeMap<AgentId, Vec<HeldImage>>> {
        self.by_agent.lock()
    }

    /// Replaces an agent's image list.
    pub fn put(&self, agent_id: &AgentId, mut images: Vec<HeldImage>) {
        images.truncate(HELD_IMAGES_MAX);
        self.held().insert(agent_id.clone(), images);
        self.changed.notify_one();
    }

    /// Forgets an agent's images when its session ends.
    pub fn close(&self, agent_id: &AgentId) {
        self.held().remove(agent_id);
        self.lookups.lock().retain(|(_, other)| other != agent_id);
    }

    pub fn record_lookup(&self, digest: &str, agent_id: &AgentId) {
        let mut lookups = self.lookups.lock();
        lookups.retain(|(other, _)| other != digest);
        if lookups.len() == LOOKUPS_MAX {
            lookups.pop_front();
        }
        lookups.push_back((digest.into(), agent_id.clone()));
    }

    /// Whether an agent has the image with this normalised reference.
    pub fn is_on(&self, agent_id: &AgentId, reference: &str) -> bool {
        let held = self.held();
        held.get(agent_id).is_some_and(|all| all.iter().any(|image| image.reference == reference))
    }

    pub fn holdings(&self) -> Holdings {
        let mut holdings = Holdings::default();
        for (agent_id, images) in &*self.held() {
            for image in images {
                holdings.add(agent_id, &image.reference, &image.digests, image.size_bytes);
            }
        }
        holdings
    }

    /// Returns when a list has been replaced since the last call.
    pub(crate) async fn changed(&self) {
        self.changed.notified().await;
    }

    pub(crate) fn record_copy(&self, reference: &str, agent_id: &AgentId, error: Option<String>) {
        let mut copies = self.copies.lock();
        copies.retain(|_, copy| copy.until > Instant::now());
        let until =
            Instant::now() + if error.is_some() { COPY_RETRY_INTERVAL } else { REPORT_TIMEOUT };
        copies.insert((reference.into(), agent_id.clone()), CopyAttempt { until, error });
    }

    pub(crate) fn recent_copy(&self, reference: &str, agent_id: &AgentId) -> Option<CopyAttempt> {
        let copies = self.copies.lock();
        copies
            .get(&(reference.into(), agent_id.clone()))
            .filter(|copy| copy.until > Instant::now())
            .cloned()
    }

    /// Returns the other agents that have an image, newest image first. Ties are ordered
    /// differently for each requesting agent. If none has it, returns the one that has its manifest.
    pub fn of(&self, reference: &str, digest: Option<&str>, requester: &AgentId) -> Vec<AgentId> {
        let is_match = |image: &HeldImage| {
            image.reference == reference
                || digest
                    .is_some_and(|digest| image.digests.iter().any(|candidate| candidate == digest))
        };
        let locations = self.held();
        let mut holders: Vec<(u64, &AgentId)> = locations
            .iter()
            .filter(|(agent_id, _)| *agent_id != requester)
            .filter_map(|(agent_id, images)| {
                let matching =
                    images.iter().filter(|image| !image.is_only_unpacked && is_match(image));
                matching.map(|image| image.created_unix_s).max().map(|at| (at, agent_id))
            })
            .collect();
        if holders.is_empty() {
            let lookups = self.lookups.lock();
            let same = lookups
                .iter()
                .filter(|(other, agent_id)| Some(&**other) == digest && agent_id != requester);
            return same.map(|(_, agent_id)| agent_id.clone()).collect();
        }
        // Start after the requesting agent to spread the load across the holders.
        let pivot = holders.partition_point(|(_, agent_id)| *agent_id < requester);
        holders.rotate_left(pivot);
        holders.sort_by_key(|(at, _)| Reverse(*at));
        holders
            .into_iter()
            .take(HOLDERS_PER_RESPONSE_MAX)
            .map(|(_, agent_id)| agent_id.clone())
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn image(reference: &str, digest: &str, created_unix_s: u64) -> HeldImage {
        HeldImage {
            reference: reference.into(),
            digests: vec![digest.into()],
            created_unix_s,
            size_bytes: 0,
            is_only_unpacked: false,
        }
    }

    fn of(
        locations: &ImageLocations,
        reference: &str,
        digest: Option<&str>,
        requester: &str,
    ) -> Vec<String> {
        let holders = locations.of(reference, digest, &AgentId::new(requester));
        holders.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn the_newest_image_is_listed_first_and_ties_rotate() {
        let locations = ImageLocations::default();
        for (agent, created) in [("a", 5), ("b", 7), ("c", 5), ("d", 5)] {
            locations.put(&AgentId::new(agent), vec![image("x:1", "sha256:1", created)]);
        }
        assert_eq!(of(&locations, "x:1", None, "z"), ["b", "a", "c", "d"]);
        assert_eq!(of(&locations, "x:1", None, "c"), ["b", "d", "a"]);
        assert_eq!(of(&locations, "x@sha256:1", Some("sha256:1"), "b"), ["c", "d", "a"]);
        assert!(of(&locations, "x:2", Some("sha256:2"), "a").is_empty());
        locations.put(&AgentId::new("b"), vec![]);
        locations.close(&AgentId::new("d"));
        assert_eq!(of(&locations, "x:1", None, "z"), ["a", "c"]);
    }

    #[test]
    fn stored_images_and_responses_are_bounded() {
        let locations = ImageLocations::default();
        let nth_image = |n: usize| image(&format!("x:{n}"), "sha256:1", 1);
        locations.put(&AgentId::new("a"), (0..HELD_IMAGES_MAX + 5).map(nth_image).collect());
        assert_eq!(locations.held()[&AgentId::new("a")].len(), HELD_IMAGES_MAX);
        for n in 0..HOLDERS_PER_RESPONSE_MAX + 5 {
            locations.put(&AgentId::new(format!("n{n}")), vec![nth_image(0)]);
        }
        assert_eq!(of(&locations, "x:0", None, "z").len(), HOLDERS_PER_RESPONSE_MAX);
    }
}
