//! Lets one agent per platform pull an image from its registry, while the others wait for its copy.
//!
//! Claims are only in the leader's memory. Losing one costs a second download, nothing more.

use bramble_core::model::AgentId;
use bramble_protocol::message::PullClaim;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// An agent renews its claim while its pull makes progress. Another takes over after this time.
const CLAIM_TTL: Duration = Duration::from_secs(15);

/// The pulling agent and its last renewal, by image reference and platform.
type Claims = BTreeMap<(String, String), (AgentId, Instant)>;

#[derive(Debug, Default)]
pub struct PullClaims(Mutex<Claims>);

impl PullClaims {
    /// Acquires, renews or releases a claim. Returns the other agent that holds it, if any.
    pub fn update(&self, agent_id: &AgentId, reference: &str, claim: PullClaim) -> Option<AgentId> {
        let (mut claims, key) = (self.0.lock(), (reference.to_string(), claim.platform));
        claims.retain(|_, (_, renewed_at)| renewed_at.elapsed() < CLAIM_TTL);
        match claims.get(&key) {
            Some((other, _)) if other != agent_id => return Some(other.clone()),
            _ if claim.release => claims.remove(&key),
            _ => claims.insert(key, (agent_id.clone(), Instant::now())),
        };
        None
    }

    /// Releases an agent's claims when its session ends.
    pub fn close(&self, agent_id: &AgentId) {
        self.0.lock().retain(|_, (holder, _)| holder != agent_id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_claim_lasts_until_it_is_released_expires_or_its_agent_leaves() {
        let (claims, [a, b]) = (PullClaims::default(), ["a", "b"].map(AgentId::new));
        let claim = |agent: &AgentId, platform: &str, release| {
            claims.update(agent, "x:1", PullClaim { platform: platform.into(), release })
        };
        assert_eq!((claim(&a, "arm64", false), claim(&b, "amd64", false)), (None, None));
        for _ in 0..3 {
            tokio::time::advance(CLAIM_TTL / 2).await;
            assert_eq!(
                (claim(&b, "arm64", true), claim(&a, "arm64", false)),
                (Some(a.clone()), None)
            );
        }
        tokio::time::advance(CLAIM_TTL).await;
        assert_eq!((claim(&b, "arm64", false), claim(&a, "arm64", false)), (None, Some(b.clone())));
        assert_eq!((claim(&b, "arm64", true), claim(&a, "arm64", false)), (None, None));
        claims.close(&a);
        assert_eq!(claim(&b, "arm64", false), None);
    }
}
