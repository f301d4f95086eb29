//! A running Raft instance, and the tasks around it.

use super::ConsensusConfig;
use super::disk::Disk;
use super::election_state::ElectionState;
use super::error::ConsensusError;
use super::log_store::LogStore;
use super::network::{Network, PeerLink};
use super::proposer::Proposer;
use super::raft_config;
use super::rejoin::WatchedLink;
use super::reversion::ReversionGuard;
use super::snapshot_transfer::SnapshotReceiver;
use super::space::DiskSpace;
use super::state_machine::StateMachine;
use super::stores::Stores;
use super::supervise::{Leadership, Supervisor};
use super::types::{Raft, RaftId, StoredMembership, Vote};
use crate::store::Store;
use openraft::rt::WatchReceiver;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::{JoinHandle, JoinSet};
use tokio_util::sync::CancellationToken;

/// Timeout for openraft's tasks to release the log when an engine stops.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(5);
const RELEASE_POLL: Duration = Duration::from_millis(2);

/// The state that the tasks and requests of a voter share.
pub(super) struct Voter {
    pub id: RaftId,
    pub raft: Raft,
    pub disk: Arc<Disk>,
    pub space: DiskSpace,
    pub store: Arc<Store>,
    pub state_machine: StateMachine,
    pub snapshot_receiver: SnapshotReceiver,
    pub peers: Arc<dyn PeerLink>,
    pub reversion: Arc<ReversionGuard>,
    pub election: Arc<ElectionState>,
    /// The vote under which this master must not act as the leader, because it has no quorum or its
    /// disk is stuck.
    pub suspended: watch::Sender<Option<Vote>>,
    /// The highest commit index that this master has sent to a follower.
    pub announced_commit: Arc<AtomicU64>,
}

impl Voter {
    /// Returns the latest membership, which may not be committed yet.
    pub fn membership(&self) -> Arc<StoredMembership> {
        self.raft.metrics().borrow_watched().membership_config.clone()
    }
}

pub(super) struct Engine {
    pub voter: Arc<Voter>,
    pub proposer: Arc<Proposer>,
    pub peers: Arc<WatchedLink>,
    /// Ends the requests to other masters, which have no deadline.
    stopping: CancellationToken,
    tasks: JoinSet<()>,
    supervising: JoinHandle<()>,
}

impl Engine {
    /// Starts Raft. Also returns whether this master is the only member.
    pub async fn start(
        (id, config): (RaftId, &ConsensusConfig),
        Stores { disk, snapshots, store, state_machine }: Stores,
        (peers, election): (Arc<dyn PeerLink>, Arc<ElectionState>),
        leadership: watch::Sender<Leadership>,
        failure: watch::Sender<Option<String>>,
    ) -> Result<(Self, bool), ConsensusError> {
        let start_error = |error| ConsensusError::Start(Box::new(error));
        let log = LogStore::for_raft(disk.clone(), election.clone(), snapshots.clone());
        let appended_bytes = log.appended_bytes();
        disk.watermark().vote.inspect(|vote| _ = election.observe(*vote));
        let (reversion, last) =
            (Arc::new(ReversionGuard::new(peers, failure.clone())), disk.watermark().last);
        let peers = Arc::new(WatchedLink::new(reversion.clone()));
        let network = Network::new(peers.clone());
        let (stopping, announced_commit) = (network.stopping(), network.announced_commit());
        let raft_config = raft_config::config(config.snapshot_every);
        let raft = Raft::new(id, raft_config, network, log, state_machine.clone()).await;
        let raft = raft.map_err(|error| ConsensusError::Start(Box::new(error)))?;
        let membership = raft.with_raft_state(|state| state.membership_state.effective().clone());
        let membership = membership.await.map_err(start_error)?;
        // During replay, the log may contain an old membership in which this master is the only
        // voter.
        let is_sole_voter = membership.voter_ids().eq([id]) && !disk.watermark().is_recovering();
        if is_sole_voter {
            raft.trigger().elect(false).await.map_err(start_error)?;
        }
        let voter = Arc::new(Voter {
            id,
            raft,
            disk,
            space: config.space(),
            store,
            state_machine,
            snapshot_receiver: SnapshotReceiver::new(snapshots.clone()),
            peers: peers.clone(),
            reversion,
            election,
            suspended: watch::Sender::default(),
            announced_commit,
        });
        // After `restore` or `recover`, the membership is from a snapshot beyond the log.
        match last.filter(|_| is_sole_voter && last > *membership.log_id()) {
            Some(last) => {
                let learners = membership.nodes().filter(|(member, _)| **member != id);
                let learners = learners.map(|(_, peer)| peer.id.clone());
                voter.reversion.enable(&voter, last.index, *membership.log_id(), learners);
            }
            None => voter.reversion.disable(),
        }
        let (proposer, batcher) =
            Proposer::new(&voter, config.node.clone(), leadership.subscribe());
        let proposer = Arc::new(proposer);
        let supervisor = Supervisor {
            proposer: proposer.clone(),
            may_migrate: config.may_migrate,
            voter: voter.clone(),
            leadership,
            failure,
            snapshots,
            appended_bytes,
            snapshot_every: config.snapshot_every,
        };
        let mut tasks = JoinSet::new();
        tasks.spawn(voter.clone().campaign());
        tasks.spawn(voter.clone().send_heartbeats());
        tasks.spawn(batcher.run());
        let supervising = tokio::spawn(supervisor.run());
        let is_only_member = is_sole_voter && membership.nodes().count() == 1;
        Ok((Self { voter, proposer, peers, stopping, tasks, supervising }, is_only_member))
    }

    /// Stops Raft after its current write, and closes the log. Queued proposals fail. Returns
    /// `false` if the log is still in use.
    pub async fn stop(self) -> bool {
        let Engine { voter, stopping, mut tasks, supervising, .. } = self;
        stopping.cancel();
        tasks.shutdown().await;
        if let Err(error) = voter.raft.shutdown().await {
            tracing::warn!(
                error = &error as &dyn std::error::Error,
                "raft did not shut down cleanly"
            );
        }
        // Ignore a join error: a task that panicked has also exited.
        let _ = supervising.await;
        let disk = voter.disk.clone();
        drop(voter);
        // openraft's workers exit on their own shortly after its core task.
        let released = async {
            while Arc::strong_count(&disk) > 1 {
                tokio::time::sleep(RELEASE_POLL).await;
            }
        };
        tokio::time::timeout(RELEASE_TIMEOUT, released).await.is_ok()
    }
}
