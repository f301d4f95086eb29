//! The replicated log: an openraft voter backed by sled, whose entries are applied to the store.
//!
//! ```text
//! propose -> proposer (queue, clock, batches) -> openraft -> log_store -> disk (sled + fsync)
//!                                                   |  \-> network -> PeerLink -> other masters
//!                                                   v
//!                       store <- state_machine <- committed entries; snapshot (files)
//! ```
//!
//! openraft waits for every sync. `heartbeat`, `pre_vote` and `read_gate` therefore bypass it, and use
//! `election_state`, which is in memory.
//!
//! This module owns its directory and all writes to the store. Reads use the store directly. The
//! master's other modules use [`Consensus`] through the `Propose` trait.
//!
//! If openraft cannot write its log, it stops permanently. Every later proposal then fails with the
//! cause, and [`Consensus::failed`] returns so that the process can be restarted. No acknowledged
//! change is lost, and reads still work. A full or read-only disk is detected before the write, in
//! which case only proposals fail until space is available again.

mod blocking;
mod disk;
mod election_state;
mod election_timing;
mod engine;
mod error;
mod heartbeat;
mod lock;
mod log_store;
mod members;
mod network;
mod offline;
mod pre_vote;
mod proposer;
mod quorum;
mod raft_config;
mod read_gate;
mod record;
mod rejoin;
mod requests;
mod reversion;
#[cfg(feature = "simulation")]
pub mod simulated;
mod snapshot;
mod snapshot_transfer;
mod space;
mod state_machine;
mod step_down;
mod stores;
mod supervise;
mod types;
mod watermark;

#[cfg(test)]
mod tests;

pub use error::ConsensusError;
pub use lock::LockError;
pub use members::Members;
pub use network::{NoPeers, PeerError, PeerFuture, PeerLink, RaftReply, RaftRequest};
pub use offline::{Recovery, StateSnapshot, is_log_lost, recover, replay, restore_snapshot};
pub use snapshot::{Octets, SnapshotError};
pub use step_down::StepDownError;
pub use supervise::Leadership;
pub use types::{Batch, Outcomes, Peer, Proposal, RaftId, TypeConfig, raft_id};

use crate::clock::WallClock;
use crate::propose::{Propose, ProposeFuture};
use crate::store::Store;
use bramble_core::command::{Command, Requester};
use bramble_core::model::NodeId;
use bramble_storage::Reserve;
use election_state::ElectionState;
use engine::{Engine, Voter};
use lock::DirLock;
use openraft::rt::WatchReceiver;
use parking_lot::{Mutex, RwLock};
use proposer::Proposer;
use read_gate::HeartbeatRounds;
use rejoin::WatchedLink;
use space::DiskSpace;
use state_machine::Apply;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use types::{Metrics, Raft};

/// Number of log entries between snapshots.
pub const SNAPSHOT_EVERY: u64 = 5_000;
/// Free disk space in bytes below which proposals are rejected. It covers the writes that an entry
/// can cause: a sled segment, a vote and a snapshot of a small cluster.
pub const DISK_RESERVE_BYTES: u64 = 8 * 1024 * 1024;

/// Path of the watermark file within a node's data directory. It is stored with the identity that
/// acknowledged the entries, so that deletion of the log is detected too.
pub const WATERMARK_FILE: &str = "identity/log.watermark";

/// Configuration of a voter.
#[derive(Clone, Debug)]
pub struct ConsensusConfig {
    /// Directory for this voter's exclusive use. Created if missing.
    pub dir: PathBuf,
    pub node: NodeId,
    /// The file that records what the log has acknowledged. With `None`, lost entries are not
    /// detected.
    pub watermark: Option<PathBuf>,
    /// Whether this node bootstraps the cluster if there is no log yet. Otherwise it waits for
    /// other masters.
    pub bootstraps: bool,
    pub snapshot_every: u64,
    pub disk_reserve_bytes: u64,
    /// The clock from which a leader takes its time; see [`crate::clock`].
    pub wall: WallClock,
    /// Whether a state from before the previous release may be migrated. That release could not read it afterward.
    pub may_migrate: bool,
}

impl ConsensusConfig {
    /// Returns the default configuration for `node` in `dir`.
    pub fn new(dir: impl Into<PathBuf>, node: NodeId) -> Self {
        Self {
            dir: dir.into(),
            node,
            watermark: None,
            bootstraps: true,
            snapshot_every: SNAPSHOT_EVERY,
            disk_reserve_bytes: DISK_RESERVE_BYTES,
            wall: WallClock::default(),
            may_migrate: true,
        }
    }

    /// Returns the default configuration for the master in a node's data directory.
    pub fn of_node(data_dir: &Path, node: NodeId) -> Self {
        let watermark = Some(data_dir.join(WATERMARK_FILE));
        Self { watermark, ..Self::new(data_dir.join("master/raft"), node) }
    }

    fn space(&self) -> DiskSpace {
        let (store, ballast) = (self.dir.join("log/db"), self.dir.join("ballast"));
        let reserve = Reserve::new(store, ballast, self.disk_reserve_bytes.saturating_mul(2));
        DiskSpace { dir: self.dir.clone(), free_bytes_min: self.disk_reserve_bytes, reserve }
    }

    fn reserve(&self) -> Option<Reserve> {
        (self.disk_reserve_bytes > 0).then(|| self.space().reserve)
    }
}

/// A running voter.
pub struct Consensus {
    id: RaftId,
    node: NodeId,
    starts_alone: bool,
    /// `None` after the shutdown.
    engine: RwLock<Option<Engine>>,
    /// Locked while the membership changes.
    changing_members: tokio::sync::Mutex<()>,
    rounds: HeartbeatRounds,
    election: Arc<ElectionState>,
    leadership: watch::Receiver<Leadership>,
    failure: watch::Receiver<Option<String>>,
    /// Released last, at shutdown.
    lock: Mutex<Option<DirLock>>,
}

impl Consensus {
    /// Opens or creates the voter in `config.dir`, recovers its state and starts it.
    ///
    /// On return, the store contains all entries that were known to be committed. A single voter
    /// starts its election immediately.
    ///
    /// # Errors
    /// [`ConsensusError::Lock`] if another process uses the directory, or the error from opening
    /// the log or the snapshots. Nothing is changed on error.
    pub async fn open(
        config: ConsensusConfig,
        peers: Arc<dyn PeerLink>,
    ) -> Result<(Arc<Self>, Arc<Store>), ConsensusError> {
        Self::open_with(config, peers, bramble_core::state_machine::apply).await
    }

    async fn open_with(
        config: ConsensusConfig,
        peers: Arc<dyn PeerLink>,
        apply: Apply,
    ) -> Result<(Arc<Self>, Arc<Store>), ConsensusError> {
        let id = raft_id(&config.node)?;
        disk::create_dir(&config.dir)
            .map_err(|source| ConsensusError::CreateDir { path: config.dir.clone(), source })?;
        let lock = DirLock::acquire(&config.dir)?;
        let (leadership, leadership_rx) = watch::channel(Leadership::default());
        let (failure, failure_rx) = watch::channel(None);
        let election = Arc::new(ElectionState::default());
        let stores = stores::open(&config, apply)?;
        let (store, is_empty) = (stores.store.clone(), stores.disk.watermark() == <_>::default());
        let shared = (peers, election.clone());
        let (engine, is_only_member) =
            Engine::start((id, &config), stores, shared, leadership, failure).await?;
        let consensus = Self {
            id,
            node: config.node,
            starts_alone: is_only_member || (is_empty && config.bootstraps),
            engine: RwLock::new(Some(engine)),
            changing_members: tokio::sync::Mutex::default(),
            rounds: HeartbeatRounds::default(),
            election,
            leadership: leadership_rx,
            failure: failure_rx,
            lock: Mutex::new(Some(lock)),
        };
        Ok((Arc::new(consensus), store))
    }

    /// Makes this node the only voter of a new log. Returns `false` if a log already exists.
    ///
    /// # Errors
    /// [`ConsensusError::Bootstrap`] if Raft rejects the initialization.
    pub async fn bootstrap(&self) -> Result<bool, ConsensusError> {
        let raft = self.raft()?;
        let initialized =
            raft.is_initialized().await.map_err(|e| ConsensusError::Bootstrap(Box::new(e)))?;
        if initialized || self.is_recovering() {
            return Ok(false);
        }
        let members = BTreeMap::from([(self.id, Peer { id: self.node.clone() })]);
        match raft.initialize(members).await {
            Ok(()) => Ok(true),
            Err(error) => Err(ConsensusError::Bootstrap(Box::new(error))),
        }
    }

    /// Returns why this master's log was set aside as damaged. Returns `None` once the leader has
    /// readmitted the master.
    pub fn log_damage(&self) -> Option<String> {
        self.voter()?.disk.watermark().lost
    }

    /// Returns whether this master has lost its log and has not caught up yet.
    pub fn is_recovering(&self) -> bool {
        self.voter().is_some_and(|voter| voter.disk.watermark().is_recovering())
    }

    /// Returns whether this master is the leader and its store is up to date.
    pub fn is_leader(&self) -> bool {
        self.leadership.borrow().is_leader
    }

    /// Steps down as the leader. A single voter is re-elected in a later term, unless it abstains.
    ///
    /// # Errors
    /// This master is not the leader, or Raft did not step down.
    pub async fn step_down(&self) -> Result<(), StepDownError> {
        let raft = self.raft().map_err(|_| StepDownError::NotLeader)?;
        step_down::step_down(&raft, self.id, !self.election.abstains()).await
    }

    /// Subscribes to leadership changes.
    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.leadership.clone()
    }

    /// Waits until a leader is known. If this master is the leader, also waits until its store is
    /// up to date.
    ///
    /// # Errors
    /// [`ConsensusError::NoLeader`] after `timeout`, or [`ConsensusError::Failed`] if Raft has
    /// stopped.
    pub async fn wait_for_leader(&self, timeout: Duration) -> Result<NodeId, ConsensusError> {
        let mut leadership = self.leadership();
        let ready = |current: &Leadership| {
            current.leader.as_ref().is_some_and(|leader| current.is_leader || *leader != self.node)
        };
        let elected = async {
            let current = leadership.wait_for(ready).await.ok()?;
            current.leader.clone()
        };
        tokio::select! {
            biased;
            reason = self.failed() => Err(ConsensusError::Failed(reason)),
            elected = tokio::time::timeout(timeout, elected) => match elected {
                Ok(Some(leader)) => Ok(leader),
                Ok(None) => Err(ConsensusError::Failed("the master was shut down".to_string())),
                Err(_) => Err(ConsensusError::NoLeader(timeout)),
            },
        }
    }

    /// Returns the reason if Raft has stopped permanently.
    pub fn failure(&self) -> Option<String> {
        self.failure.borrow().clone()
    }

    /// Waits until Raft has stopped permanently and returns the reason. The process should then
    /// restart. Never returns after a normal shutdown.
    pub async fn failed(&self) -> String {
        let mut failure = self.failure.clone();
        loop {
            let reason = failure.borrow_and_update().clone();
            if let Some(reason) = reason {
                return reason;
            }
            if failure.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }

    /// Sets the log aside if a master that it does not list is ahead of it. That master joined after the disk was copied.
    pub async fn compare_with_unknown(&self, master: &NodeId) {
        let Some(guard) = self.voter().map(|voter| voter.reversion.clone()) else { return };
        let _repeated_for_its_next_link = guard.check_master(master).await;
    }

    /// Handles a request from another master.
    pub async fn handle(&self, request: RaftRequest) -> RaftReply {
        match self.voter() {
            Some(voter) => voter.handle(request).await,
            None => RaftReply::DECLINED,
        }
    }

    /// Stops (`true`) or resumes (`false`) campaigning in elections. The master still votes.
    pub fn abstain(&self, enabled: bool) {
        self.election.abstain(enabled);
    }

    /// Stops (`true`) or resumes (`false`) helping other masters to win elections.
    pub fn set_superseded(&self, is_superseded: bool) {
        self.election.is_superseded.store(is_superseded, std::sync::atomic::Ordering::Relaxed);
    }

    /// Transfers leadership before this master stops: disables campaigning and steps down. Returns
    /// whether another master became the leader within `timeout`.
    pub async fn transfer_leadership(&self, timeout: Duration) -> bool {
        let Some(metrics) = self.metrics() else { return false };
        let mut voters = metrics.membership_config.voter_ids();
        if !self.is_leader() || voters.all(|voter| voter == self.id) {
            return false;
        }
        self.abstain(true);
        if let Err(error) = self.step_down().await {
            tracing::info!(%error, "failed to step down for leadership transfer");
            return false;
        }
        let mut leadership = self.leadership();
        let new_leader = leadership
            .wait_for(|metrics| metrics.leader.as_ref().is_some_and(|leader| *leader != self.node));
        match tokio::time::timeout(timeout, new_leader).await {
            Ok(Ok(_)) => tracing::info!("leadership transferred"),
            Ok(Err(_)) => {
                tracing::warn!("stepped down, but Raft stopped before a new leader was elected");
                return false;
            }
            Err(_) => {
                tracing::warn!("stepped down, but no new leader was elected in time");
                return false;
            }
        }
        true
    }

    /// Returns the current state for a backup. It shares the definitions of apps with the store.
    ///
    /// # Errors
    /// The voter was shut down.
    pub fn state_snapshot(&self) -> Result<StateSnapshot, ConsensusError> {
        let voter = self.voter().ok_or_else(shut_down)?;
        Ok(StateSnapshot(voter.state_machine.contents()))
    }

    /// Stops the voter and releases the directory. Queued proposals fail, but the store stays
    /// readable.
    pub async fn shutdown(&self) {
        let engine = self.engine.write().take();
        let Some(engine) = engine else { return };
        // Order matters: the log must be closed before another process can acquire the lock.
        let is_closed = engine.stop().await;
        let lock = self.lock.lock().take();
        if !is_closed {
            tracing::warn!("raft log still in use, keeping its directory locked until exit");
            std::mem::forget(lock);
        }
    }

    fn voter(&self) -> Option<Arc<Voter>> {
        read(&self.engine).as_ref().map(|engine| engine.voter.clone())
    }

    fn raft(&self) -> Result<Raft, ConsensusError> {
        self.voter().map(|voter| voter.raft.clone()).ok_or_else(shut_down)
    }

    /// Returns a copy of Raft's latest metrics. Holding a borrow instead would block Raft.
    fn metrics(&self) -> Option<Metrics> {
        self.raft().ok().map(|raft| raft.metrics().borrow_watched().clone())
    }

    /// Returns whether this master was the only member when it started, or was about to bootstrap
    /// a cluster. It then needs no other master to become the leader.
    pub fn starts_alone(&self) -> bool {
        self.starts_alone
    }

    fn peers(&self) -> Option<Arc<WatchedLink>> {
        read(&self.engine).as_ref().map(|engine| engine.peers.clone())
    }

    fn proposer(&self) -> Option<Arc<Proposer>> {
        read(&self.engine).as_ref().map(|engine| engine.proposer.clone())
    }
}

fn read<T>(lock: &RwLock<T>) -> parking_lot::RwLockReadGuard<'_, T> {
    lock.read()
}

fn shut_down() -> ConsensusError {
    ConsensusError::Failed("the master was shut down".to_string())
}

impl Propose for Consensus {
    fn propose_for(&self, command: Command, requester: Option<Requester>) -> ProposeFuture<'_> {
        Box::pin(async move {
            match self.proposer() {
                Some(proposer) => proposer.propose(command, requester).await,
                None => Err(proposer::shut_down()),
            }
        })
    }
}

#[cfg(test)]
impl Consensus {
    fn disk(&self) -> Arc<disk::Disk> {
        self.voter().expect("the voter is running").disk.clone()
    }

    fn engine_raft(&self) -> Raft {
        self.raft().expect("the voter is running")
    }
}
