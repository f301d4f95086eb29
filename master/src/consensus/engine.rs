//! A running Raft instance with its proposal queue and supervisor.
//!
//! openraft reads its timing only at startup. To change the timing, the engine is stopped and a new
//! one is started on the same disk and store.

use super::disk::Disk;
use super::error::ConsensusError;
use super::log_store::LogStore;
use super::network::Network;
use super::pre_vote::{Candidacy, ElectionState, RequestHandler};
use super::profile::Profile;
use super::proposer::Proposer;
use super::rejoin::WatchedLink;
use super::snapshot::Snapshots;
use super::space::DiskSpace;
use super::state_machine::StateMachine;
use super::supervise::{Leadership, Supervisor};
use super::types::{Raft, RaftId};
use crate::store::Store;
use openraft::StorageHelper;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinHandle;

/// Timeout for openraft's tasks to release the log when an engine stops.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long queued proposals may delay a timing change.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);
const RELEASE_POLL: Duration = Duration::from_millis(2);

/// The components that successive engines of a voter share.
pub(super) struct EngineParts {
    pub id: RaftId,
    pub bootstraps: bool,
    pub space: DiskSpace,
    pub disk: Arc<Disk>,
    pub snapshots: Arc<Snapshots>,
    pub store: Arc<Store>,
    pub state_machine: StateMachine,
    pub peers: Arc<WatchedLink>,
    pub election_state: Arc<ElectionState>,
    pub leadership: watch::Sender<Leadership>,
    pub failure: watch::Sender<Option<String>>,
    pub snapshot_every: u64,
}

pub(super) struct Engine {
    pub raft: Raft,
    pub proposer: Arc<Proposer>,
    pub profile: Profile,
    pub request_handler: RequestHandler,
    campaigning: Option<JoinHandle<()>>,
    batching: JoinHandle<()>,
    supervising: JoinHandle<()>,
}

impl EngineParts {
    /// Starts Raft. Without a `profile`, selects the profile from the stored membership.
    pub async fn start(&self, profile: Option<Profile>) -> Result<Engine, ConsensusError> {
        let mut log = LogStore::new(self.disk.clone());
        let mut state_machine = self.state_machine.clone();
        let membership = StorageHelper::new(&mut log, &mut state_machine)
            .get_membership()
            .await
            .map_err(|e| ConsensusError::ReadMembership(Box::new(e)))?;
        let membership = membership.effective().membership();
        // During replay, the log may contain an old membership in which this master is the only
        // voter.
        let recovering = self.disk.watermark().is_recovering();
        let profile = profile.or(recovering.then(Profile::multi_voter));
        let profile = profile
            .unwrap_or_else(|| Profile::for_membership(membership, self.id, self.bootstraps));
        let config = profile.config(self.snapshot_every)?;
        let appended_bytes = log.appended_bytes();
        let network = Network::new(self.peers.clone());
        let raft = Raft::new(self.id, config, network, log.clone(), state_machine)
            .await
            .map_err(|e| ConsensusError::Start(Box::new(e)))?;
        let mut voters = membership.voter_ids();
        if voters.next() == Some(self.id) && voters.next().is_none() && !recovering {
            // Start the election now instead of at the first tick, 1.5 heartbeat intervals later.
            // This only fails if Raft has stopped, which the supervisor reports.
            let _ = raft.trigger().elect().await;
        }
        let supervisor = Supervisor {
            raft: raft.clone(),
            store: self.store.clone(),
            leadership: self.leadership.clone(),
            failure: self.failure.clone(),
            snapshots: self.snapshots.clone(),
            appended_bytes,
            snapshot_every: self.snapshot_every,
            space: self.space.clone(),
        };
        let timing = profile.candidacy();
        let (peers, election_state) = (self.peers.clone(), self.election_state.clone());
        let request_handler = RequestHandler {
            raft: raft.clone(),
            log: log.clone(),
            election_state: election_state.clone(),
            lease: timing.map(|timing| timing.lease),
            space: self.space.clone(),
        };
        let candidacy = timing.map(|timing| Candidacy {
            raft_id: self.id,
            raft: raft.clone(),
            log,
            peers,
            election_state,
            timing,
        });
        let election_state = candidacy.map(|candidacy| tokio::spawn(candidacy.run()));
        let (proposer, batcher) =
            Proposer::new(raft.clone(), self.store.clone(), self.space.clone());
        let (supervising, batching) = (tokio::spawn(supervisor.run()), tokio::spawn(batcher.run()));
        let proposer = Arc::new(proposer);
        Ok(Engine {
            raft,
            proposer,
            profile,
            request_handler,
            campaigning: election_state,
            batching,
            supervising,
        })
    }

    /// Waits until all other references to the log are dropped. Returns `false` on timeout.
    pub async fn released(&self) -> bool {
        // openraft's workers exit on their own shortly after its core task.
        let released = async {
            while Arc::strong_count(&self.disk) > 1 {
                tokio::time::sleep(RELEASE_POLL).await;
            }
        };
        tokio::time::timeout(RELEASE_TIMEOUT, released).await.is_ok()
    }
}

impl Engine {
    /// Stops the engine after in-flight work finishes. Queued proposals fail, unless `drain` is
    /// set, in which case they are processed first for up to [`DRAIN_TIMEOUT`].
    pub async fn stop(self, drain: bool) {
        let Engine {
            raft, proposer, request_handler, campaigning, mut batching, supervising, ..
        } = self;
        drop(request_handler);
        if let Some(campaigning) = campaigning {
            campaigning.abort();
            // The task holds the log until it exits.
            let _ = campaigning.await;
        }
        // Dropping the proposer makes the batcher exit after its queued proposals.
        drop(proposer);
        let drain_timeout = if drain { DRAIN_TIMEOUT } else { Duration::ZERO };
        let drained = tokio::time::timeout(drain_timeout, &mut batching).await.is_ok();
        if let Err(error) = raft.shutdown().await {
            tracing::warn!(
                error = &error as &dyn std::error::Error,
                "raft did not shut down cleanly"
            );
        }
        drop(raft);
        // Ignore join errors: a task that panicked has also exited.
        let _ = supervising.await;
        if !drained {
            let _ = batching.await;
        }
    }
}
