//! openraft's settings. Its timers decide nothing: `heartbeat` and `pre_vote` detect a lost leader,
//! and the link detects a lost peer.

use openraft::{Config, SnapshotPolicy};
use std::sync::Arc;

/// openraft's own heartbeats only repeat the commit index.
const RAFT_HEARTBEAT_MS: u64 = 3_000;
/// Maximum number of entries per message to a follower.
const PAYLOAD_ENTRIES_MAX: u64 = 300;
/// openraft's election timeout, which is also the duration of its leader lease. With a short lease,
/// a leader would reject writes whenever its followers wait for their disks.
const NEVER_MS: u64 = 365 * 24 * 3600 * 1000;
/// Delays before an unreachable peer is retried. The last one repeats.
const BACKOFF: &str = "200ms 200ms 200ms";

/// Returns openraft's configuration.
pub(super) fn config(snapshot_every: u64) -> Arc<Config> {
    Arc::new(Config {
        cluster_name: "bramble".to_string(),
        heartbeat_interval: RAFT_HEARTBEAT_MS,
        election_timeout_min: NEVER_MS,
        election_timeout_max: NEVER_MS + 1,
        enable_elect: false,
        // A restarted leader would campaign without a pre-vote, and could depose its successor.
        enable_leader_restore: Some(false),
        backoff: Some(BACKOFF.to_string()),
        max_payload_entries: PAYLOAD_ENTRIES_MAX,
        // The proposer batches commands itself, and submits one entry at a time.
        api_batch_capacity: Some(1),
        // The log contains the entries of two snapshot intervals; a follower further behind gets a
        // snapshot.
        replication_lag_threshold: snapshot_every.saturating_mul(2),
        // The supervisor triggers snapshots and purges instead. It considers both bytes and
        // entries, never takes a snapshot on a full disk, and never purges entries that the older
        // snapshot needs.
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: u64::MAX,
        purge_batch_size: 1,
        ..Config::default()
    })
}
