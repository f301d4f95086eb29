//! Raft timing profiles and all other openraft settings.

use super::error::ConsensusError;
use super::pre_vote::CampaignTiming;
use super::types::{Peer, RaftId};
use openraft::{Config, Membership, SnapshotPolicy};
use std::sync::Arc;
use std::time::Duration;

/// Size in bytes of the snapshot chunks sent to a follower, well below the 8 MiB frame limit.
const SNAPSHOT_CHUNK_BYTES: u64 = 1024 * 1024;
/// Timeout for a follower to write and install a snapshot on a slow SD card, in milliseconds.
const SNAPSHOT_INSTALL_MS: u64 = 30_000;
/// Maximum number of entries per message to a follower.
const PAYLOAD_ENTRIES_MAX: u64 = 300;

/// Heartbeat and election timing.
///
/// openraft reads the timing only at startup, so a single voter must restart Raft with
/// [`Profile::Fast`] before it adds its first member. Otherwise the other members would time out
/// waiting for its heartbeats and depose it repeatedly.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Profile {
    /// A single voter. It has no followers and no competing candidates, so a fast timer would only
    /// waste CPU time.
    SingleVoter,
    /// Several voters with a fast network and fast disks.
    Fast,
    /// Several voters on emulated CPUs, in a large cluster, or after an election storm. Sends fewer heartbeats and
    /// causes fewer spurious elections, but failover takes longer.
    Slow,
}

impl Profile {
    /// Returns the initial profile for `membership` as seen by `local_id`. A node that has no
    /// members and does not bootstrap a cluster waits for a leader to add it.
    pub(super) fn for_membership(
        membership: &Membership<RaftId, Peer>,
        local_id: RaftId,
        bootstraps: bool,
    ) -> Self {
        let mut members = membership.nodes().map(|(id, _)| *id);
        match (members.next(), members.next()) {
            (None, _) if bootstraps => Profile::SingleVoter,
            (Some(sole_voter), None) if sole_voter == local_id => Profile::SingleVoter,
            _ => Profile::multi_voter(),
        }
    }

    /// Returns the default profile for several voters. A CPU emulated by QEMU stalls too long for
    /// the fast profile.
    pub(super) fn multi_voter() -> Self {
        if is_emulated() { Profile::Slow } else { Profile::Fast }
    }

    fn name(self) -> &'static str {
        match self {
            Profile::SingleVoter => "alone",
            Profile::Fast => "fast",
            Profile::Slow => "slow",
        }
    }

    /// Returns the delays before an election. Returns `None` for a single voter, which uses
    /// openraft's own timer because there are no other candidates.
    pub(super) fn candidacy(self) -> Option<CampaignTiming> {
        let (_, min, max) = self.timing_ms();
        let timing = CampaignTiming {
            lease: Duration::from_millis(max),
            spread: Duration::from_millis(max - min),
        };
        (self != Profile::SingleVoter).then_some(timing)
    }

    /// Returns the heartbeat interval and the minimum and maximum election timeouts, in
    /// milliseconds.
    ///
    /// openraft's timer always ticks every 1.5 heartbeat intervals.
    fn timing_ms(self) -> (u64, u64, u64) {
        match self {
            Profile::SingleVoter => (2_000, 4_000, 8_000),
            Profile::Fast => (120, 350, 500),
            Profile::Slow => (250, 1_000, 2_000),
        }
    }

    /// Returns openraft's configuration for this profile.
    pub(super) fn config(self, snapshot_every: u64) -> Result<Arc<Config>, ConsensusError> {
        let (heartbeat, election_min, election_max) = self.timing_ms();
        #[cfg(feature = "simulation")]
        let (election_min, election_max) =
            super::simulated::fixed_election_timeout(election_min, election_max);
        let config = Config {
            cluster_name: "bramble".to_string(),
            heartbeat_interval: heartbeat,
            election_timeout_min: election_min,
            election_timeout_max: election_max,
            install_snapshot_timeout: SNAPSHOT_INSTALL_MS,
            max_payload_entries: PAYLOAD_ENTRIES_MAX,
            snapshot_max_chunk_size: SNAPSHOT_CHUNK_BYTES,
            // The log contains the entries of two snapshot intervals; a follower further behind
            // gets a snapshot.
            replication_lag_threshold: snapshot_every.saturating_mul(2),
            // The supervisor triggers snapshots and purges instead. It considers both bytes and
            // entries, never takes a snapshot on a full disk, and never purges entries that the
            // older snapshot needs.
            snapshot_policy: SnapshotPolicy::Never,
            max_in_snapshot_log_to_keep: u64::MAX,
            // All fields are listed because `Config::default()` parses the process's environment
            // and can exit the process.
            purge_batch_size: 1,
            enable_tick: true,
            enable_heartbeat: true,
            enable_elect: self.candidacy().is_none(),
            #[allow(deprecated, reason = "the field has to be given; 0 is its off")]
            send_snapshot_timeout: 0,
        };
        let config = config.validate().map_err(|error| {
            let source = Box::new(error);
            ConsensusError::Timing { profile: self.name(), source }
        })?;
        Ok(Arc::new(config))
    }
}

/// Returns whether the host's CPU is emulated. Only x86 CPUs report this.
#[cfg(target_arch = "x86_64")]
fn is_emulated() -> bool {
    let hypervisor = raw_cpuid::CpuId::new().get_hypervisor_info();
    hypervisor.is_some_and(|info| info.identify() == raw_cpuid::Hypervisor::QEMU)
}

#[cfg(not(target_arch = "x86_64"))]
fn is_emulated() -> bool {
    false
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::{BTreeMap, BTreeSet};

    #[test]
    fn every_profile_is_one_openraft_accepts() {
        for profile in [Profile::SingleVoter, Profile::Fast, Profile::Slow] {
            profile.config(5_000).expect("valid");
        }
    }

    #[test]
    fn the_profile_depends_on_the_membership() {
        let cases: [(&[u64], &[u64], bool, Profile); 5] = [
            (&[], &[], true, Profile::SingleVoter),
            (&[], &[], false, Profile::multi_voter()),
            (&[1], &[1], false, Profile::SingleVoter),
            (&[1], &[1, 2], true, Profile::multi_voter()),
            (&[1, 2, 3], &[1, 2, 3], true, Profile::multi_voter()),
        ];
        for (voters, nodes, bootstraps, expected) in cases {
            let nodes: BTreeMap<u64, Peer> = nodes.iter().map(|n| (*n, Peer::default())).collect();
            let voters: BTreeSet<u64> = voters.iter().copied().collect();
            let membership = Membership::new(vec![voters], nodes);
            assert_eq!(Profile::for_membership(&membership, 1, bootstraps), expected);
        }
    }
}
