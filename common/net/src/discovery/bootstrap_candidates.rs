//! Bootstrap candidates: nodes with a bootstrap file announce themselves, so that only one of them
//! bootstraps the cluster.
//!
//! Candidates use a separate service type, so that joining nodes do not mistake them for members.

use super::{AnnouncementGuard, Discovery, DiscoveryError, id_digits, retry_while_busy};
use bramble_core::model::NodeId;
use mdns_sd::{Receiver, ResolvedService, ServiceDaemon, ServiceEvent, ServiceInfo};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// The service type of candidates.
const CANDIDACY_TYPE: &str = "_bramble-found._udp.local.";
/// How long a candidate has to respond to a liveness query.
const VERIFY_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum number of tracked candidates. Normally there is only one; the limit protects against
/// announcements from unknown hosts.
const CANDIDATES_MAX: usize = 64;
/// Value of the `founded` property of a node that has bootstrapped a cluster and is still its only
/// node.
const YES: &str = "yes";

/// A node that is about to bootstrap a cluster, or has bootstrapped a cluster that no other node
/// has joined.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BootstrapCandidate {
    pub cluster: String,
    pub node_id: NodeId,
    /// Whether this node has already bootstrapped the cluster.
    pub bootstrapped: bool,
}

/// The currently announced candidates.
pub struct BootstrapCandidates {
    daemon: ServiceDaemon,
    events: Receiver<ServiceEvent>,
    /// Keyed by announcement name.
    candidates: BTreeMap<String, BootstrapCandidate>,
}

impl BootstrapCandidate {
    /// Returns whether this candidate takes precedence over `other`. A node that has already
    /// bootstrapped wins; otherwise the smaller ID wins. Two candidates never both precede each
    /// other.
    pub fn precedes(&self, other: &BootstrapCandidate) -> bool {
        let rank =
            |candidate: &BootstrapCandidate| (!candidate.bootstrapped, candidate.node_id.clone());
        rank(self) < rank(other)
    }
}

pub(super) fn is_candidacy(full_name: &str) -> bool {
    full_name.to_ascii_lowercase().ends_with(CANDIDACY_TYPE)
}

impl Discovery {
    /// Announces this node as a candidate until the guard is dropped.
    ///
    /// # Errors
    /// When the TXT data does not fit in a DNS record or the daemon has stopped.
    pub async fn announce_candidacy(
        &self,
        candidate: &BootstrapCandidate,
        port: u16,
    ) -> Result<AnnouncementGuard, DiscoveryError> {
        let name = id_digits(&candidate.node_id).to_string();
        let failed = |source| DiscoveryError::Announce { name: name.clone(), source };
        let host = format!("bramble-{name}.local.");
        let founded = if candidate.bootstrapped { YES } else { "no" };
        let text = [
            ("cluster", candidate.cluster.as_str()),
            ("id", candidate.node_id.as_str()),
            ("founded", founded),
        ];
        let service =
            ServiceInfo::new(CANDIDACY_TYPE, &name, &host, "", port, &text[..]).map_err(failed)?;
        self.register(service).await.map_err(failed)
    }

    /// Returns when the candidacy was first announced on a network; the value is `None` until then.
    pub fn announced_at(&self) -> watch::Receiver<Option<Instant>> {
        self.announced_at.clone()
    }

    /// Browses for candidates.
    ///
    /// # Errors
    /// When the daemon has stopped.
    pub async fn candidates(&self) -> Result<BootstrapCandidates, DiscoveryError> {
        let events = retry_while_busy(|| self.daemon.browse(CANDIDACY_TYPE))
            .await
            .map_err(DiscoveryError::Browse)?;
        Ok(BootstrapCandidates { daemon: self.daemon.clone(), events, candidates: BTreeMap::new() })
    }
}

impl BootstrapCandidates {
    /// Waits for the next event. Never returns once discovery has stopped. This method is cancel
    /// safe.
    pub async fn changed(&mut self) {
        match self.events.recv_async().await {
            Ok(ServiceEvent::ServiceResolved(service)) => {
                let full = self.candidates.len() >= CANDIDATES_MAX;
                let name = service.get_fullname().to_string();
                if let Some(candidate) = read(&service)
                    && (!full || self.candidates.contains_key(&name))
                {
                    self.candidates.insert(name, candidate);
                }
            }
            Ok(ServiceEvent::ServiceRemoved(_, name)) => {
                self.candidates.remove(&name);
            }
            Ok(_) => {}
            // The daemon drops slow readers. Browse again to get the results from its cache.
            Err(_) => match retry_while_busy(|| self.daemon.browse(CANDIDACY_TYPE)).await {
                Ok(events) => self.events = events,
                Err(_) => std::future::pending().await,
            },
        }
    }

    /// Returns a candidate that wins over `local`, if there is one.
    pub fn ahead_of(&self, local: &BootstrapCandidate) -> Option<&BootstrapCandidate> {
        let rivals = self.candidates.values().filter(|other| other.cluster == local.cluster);
        rivals.filter(|other| other.node_id != local.node_id).find(|other| other.precedes(local))
    }

    /// Checks that the candidates still exist, since a node that lost power cannot withdraw its
    /// announcement.
    pub async fn verify(&self) {
        for name in self.candidates.keys() {
            // If the daemon does not respond, the records time out.
            let _ = retry_while_busy(|| self.daemon.verify(name.clone(), VERIFY_TIMEOUT)).await;
        }
    }
}

/// Parses an announcement. Returns `None` if it is incomplete.
fn read(service: &ResolvedService) -> Option<BootstrapCandidate> {
    Some(BootstrapCandidate {
        cluster: service.get_property_val_str("cluster")?.to_string(),
        node_id: NodeId::new(service.get_property_val_str("id")?),
        bootstrapped: service.get_property_val_str("founded") == Some(YES),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exactly_one_of_two_candidates_bootstraps() {
        let new_candidate = |id: &str, bootstrapped| BootstrapCandidate {
            cluster: "c".into(),
            node_id: NodeId::new(id),
            bootstrapped,
        };
        let all = [
            new_candidate("a", false),
            new_candidate("b", false),
            new_candidate("a1", true),
            new_candidate("b", true),
        ];
        for (n, candidate) in all.iter().enumerate() {
            assert!(!candidate.precedes(candidate));
            for other in &all[n + 1..] {
                assert!(
                    candidate.precedes(other) != other.precedes(candidate),
                    "{candidate:?} {other:?}"
                );
            }
        }
        assert!(all[0].precedes(&all[1]), "the smaller ID wins");
        assert!(all[3].precedes(&all[0]), "a bootstrapped node wins");
        assert!(is_candidacy("0ab._Bramble-found._udp.local."));
        assert!(!is_candidacy("pi-0ab._bramble._udp.local."));
    }
}
