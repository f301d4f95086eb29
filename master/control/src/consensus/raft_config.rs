//! openraft's settings. Its timers decide nothing: `heartbeat` and `pre_vote` detect a lost leader,
//! and the link detects a lost peer.

use openraft::{AsyncRuntime, Config, OptionalSend, SnapshotPolicy, TokioRuntime};
use std::sync::Arc;
use std::time::Duration;

/// openraft's own heartbeats only repeat the commit index. It sends one every 1.5 intervals.
const RAFT_HEARTBEAT_MS: u64 = 2_000;
/// Size in bytes of the snapshot chunks sent to a follower, well below the 8 MiB frame limit.
const SNAPSHOT_CHUNK_BYTES: u64 = 1024 * 1024;
/// Maximum number of entries per message to a follower.
const PAYLOAD_ENTRIES_MAX: u64 = 300;
/// The deadline of every Raft request. A retry could only queue up behind the first attempt, on a
/// slow link or in front of a stuck disk, so a request waits for as long as its link is alive.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(24 * 3600);

/// Returns openraft's configuration. `Config::validate` would reject it, because it assumes that
/// openraft's timer starts elections.
pub(super) fn config(snapshot_every: u64) -> Arc<Config> {
    // All fields are listed because `Config::default()` parses the process's environment and can
    // exit the process.
    Arc::new(Config {
        cluster_name: "bramble".to_string(),
        heartbeat_interval: RAFT_HEARTBEAT_MS,
        // openraft refuses votes for this long after a leader's message. Pre-vote does that instead.
        election_timeout_min: 0,
        election_timeout_max: 1,
        install_snapshot_timeout: 0,
        max_payload_entries: PAYLOAD_ENTRIES_MAX,
        snapshot_max_chunk_size: SNAPSHOT_CHUNK_BYTES,
        // The log contains the entries of two snapshot intervals; a follower further behind gets a
        // snapshot.
        replication_lag_threshold: snapshot_every.saturating_mul(2),
        // The supervisor triggers snapshots and purges instead. It considers both bytes and
        // entries, never takes a snapshot on a full disk, and never purges entries that the older
        // snapshot needs.
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: u64::MAX,
        purge_batch_size: 1,
        enable_tick: true,
        enable_heartbeat: true,
        enable_elect: false,
        #[allow(deprecated, reason = "the field has to be given; 0 is its off")]
        send_snapshot_timeout: 0,
    })
}

/// Tokio, with [`REQUEST_TIMEOUT`] in place of the deadlines that openraft derives from its timers.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct LongTimeoutRuntime;

impl AsyncRuntime for LongTimeoutRuntime {
    type JoinError = <TokioRuntime as AsyncRuntime>::JoinError;
    type JoinHandle<T: OptionalSend + 'static> = <TokioRuntime as AsyncRuntime>::JoinHandle<T>;
    type Sleep = <TokioRuntime as AsyncRuntime>::Sleep;
    type Instant = <TokioRuntime as AsyncRuntime>::Instant;
    type TimeoutError = <TokioRuntime as AsyncRuntime>::TimeoutError;
    type Timeout<R, T: Future<Output = R> + OptionalSend> = tokio::time::Timeout<T>;
    type ThreadLocalRng = <TokioRuntime as AsyncRuntime>::ThreadLocalRng;
    type OneshotSender<T: OptionalSend> = <TokioRuntime as AsyncRuntime>::OneshotSender<T>;
    type OneshotReceiverError = <TokioRuntime as AsyncRuntime>::OneshotReceiverError;
    type OneshotReceiver<T: OptionalSend> = <TokioRuntime as AsyncRuntime>::OneshotReceiver<T>;

    fn timeout<R, F: Future<Output = R> + OptionalSend>(
        _: Duration,
        future: F,
    ) -> Self::Timeout<R, F> {
        tokio::time::timeout(REQUEST_TIMEOUT, future)
    }

    fn timeout_at<R, F: Future<Output = R> + OptionalSend>(
        deadline: Self::Instant,
        future: F,
    ) -> Self::Timeout<R, F> {
        TokioRuntime::timeout_at(deadline, future)
    }

    fn spawn<T>(future: T) -> Self::JoinHandle<T::Output>
    where
        T: Future + OptionalSend + 'static,
        T::Output: OptionalSend + 'static,
    {
        TokioRuntime::spawn(future)
    }

    fn sleep(duration: Duration) -> Self::Sleep {
        TokioRuntime::sleep(duration)
    }

    fn sleep_until(deadline: Self::Instant) -> Self::Sleep {
        TokioRuntime::sleep_until(deadline)
    }

    fn is_panic(join_error: &Self::JoinError) -> bool {
        TokioRuntime::is_panic(join_error)
    }

    fn thread_rng() -> Self::ThreadLocalRng {
        TokioRuntime::thread_rng()
    }

    fn oneshot<T: OptionalSend>() -> (Self::OneshotSender<T>, Self::OneshotReceiver<T>) {
        TokioRuntime::oneshot()
    }
}
