//! Bugs that can be enabled to prove that the invariants catch them. Each also exists as a patch of
//! the real code (`planted/*.patch`).

use crate::volumes::VolumeDisk;
use bramble_agent::reconciler::ReconcilerHandle;
use bramble_agent::volumes::Volumes;
use bramble_core::command::{Command, Entry, FrameworkChange, Rejection, Requester, VolumeChange};
use bramble_core::event::Event;
use bramble_core::model::{
    AgentId, ReplicaState, State, VolumeId, VolumeRecord, VolumeReports, expired_snapshots,
};
use bramble_core::{state_machine, volumes};
use bramble_master::consensus::simulated::ApplyEntry;
use bramble_master::leader::offers::OfferBook;
use bramble_master::propose::{Committed, Propose, ProposeFuture};
use bramble_net::{read_frame, write_frame};
use bramble_protocol::message::ToAgent;
use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{DuplexStream, copy, duplex, split};

/// Buffer size in [`ignore_removals`].
const PIPE_BYTES: usize = 16 * 1024;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Planted {
    /// A vote is granted before it is synced to disk.
    UnsyncedVote,
    /// The scheduler and the validation of its placements use stale offers that other tasks have
    /// already consumed.
    StaleOffer,
    /// A reconnecting agent keeps running tasks that the cluster has replaced elsewhere.
    RunTwice,
    /// A status is acknowledged before it is committed.
    EarlyAcknowledgement,
    /// A scheduler's acknowledgement also drops the later updates of the task.
    DroppedUpdates,
    /// A master that considers itself the leader serves reads without asking a quorum.
    UnconfirmedRead,
    /// A task keeps running after the cluster considers its lease expired.
    LongLease,
    /// The target of a rollback expires like any other snapshot.
    UnpinnedTarget,
    /// A failover accepts only the copies that the state records as complete replicas.
    RecordedCopiesOnly,
    /// A working owner of a replicated volume is removed without a move.
    UncheckedRemoval,
    /// what-if overlooks the replicas of volumes.
    WrongPrediction,
    /// A path is not tied to the disk on which its app has run.
    UntiedPaths,
}

impl Planted {
    pub const ALL: [Planted; 12] = [
        Planted::UnsyncedVote,
        Planted::StaleOffer,
        Planted::RunTwice,
        Planted::EarlyAcknowledgement,
        Planted::DroppedUpdates,
        Planted::UnconfirmedRead,
        Planted::LongLease,
        Planted::UnpinnedTarget,
        Planted::RecordedCopiesOnly,
        Planted::UncheckedRemoval,
        Planted::WrongPrediction,
        Planted::UntiedPaths,
    ];

    /// Its name, which is also the name of its patch.
    pub fn name(self) -> &'static str {
        match self {
            Planted::UnsyncedVote => "unsynced-vote",
            Planted::StaleOffer => "stale-offer",
            Planted::RunTwice => "run-twice",
            Planted::EarlyAcknowledgement => "early-acknowledgement",
            Planted::DroppedUpdates => "dropped-updates",
            Planted::UnconfirmedRead => "unconfirmed-read",
            Planted::LongLease => "long-lease",
            Planted::UnpinnedTarget => "unpinned-target",
            Planted::RecordedCopiesOnly => "recorded-copies-only",
            Planted::UncheckedRemoval => "unchecked-removal",
            Planted::WrongPrediction => "wrong-prediction",
            Planted::UntiedPaths => "untied-paths",
        }
    }

    /// The invariants that it breaks.
    pub fn breaks(self) -> &'static [&'static str] {
        match self {
            Planted::UnsyncedVote => &[
                "one leader per term",
                "log matching",
                "no acknowledged write is lost",
                "raft's own assertions",
            ],
            Planted::StaleOffer => &["no overcommit"],
            Planted::RunTwice => &["no task on two agents", "converges"],
            Planted::EarlyAcknowledgement => &["converges"],
            Planted::DroppedUpdates => &["no terminal update is lost"],
            Planted::UnconfirmedRead => &["reads are linearizable"],
            Planted::LongLease => &["one holder of a lease"],
            Planted::UnpinnedTarget => &["an operation keeps its input"],
            Planted::RecordedCopiesOnly => &["a complete copy can be used"],
            Planted::UncheckedRemoval => &["no write is lost silently"],
            Planted::WrongPrediction => &["what-if is right"],
            Planted::UntiedPaths => &["no task starts without its data"],
        }
    }

    /// Returns a seed that has caught the bug, to be tried first. Code changes can invalidate it.
    pub fn likely_seed(self) -> u64 {
        match self {
            Planted::UnsyncedVote => 9,
            Planted::StaleOffer => 5,
            Planted::RunTwice => 7,
            Planted::EarlyAcknowledgement => 5,
            Planted::DroppedUpdates => 2,
            Planted::UnconfirmedRead => 1,
            Planted::LongLease => 3,
            Planted::UnpinnedTarget => 61,
            Planted::RecordedCopiesOnly => 31,
            Planted::UncheckedRemoval => 41,
            Planted::WrongPrediction | Planted::UntiedPaths => 1,
        }
    }

    pub fn concerns_volumes(self) -> bool {
        matches!(
            self,
            Planted::UnpinnedTarget
                | Planted::RecordedCopiesOnly
                | Planted::UncheckedRemoval
                | Planted::WrongPrediction
        )
    }

    pub fn named(name: &str) -> Option<Planted> {
        Planted::ALL.into_iter().find(|planted| planted.name() == name)
    }
}

/// Returns the state machine, with the bug if it is enabled.
pub fn apply(planted: Option<Planted>) -> ApplyEntry {
    match planted {
        Some(Planted::StaleOffer) => apply_with_overcommit,
        Some(Planted::DroppedUpdates) => apply_and_drop_updates,
        Some(Planted::UntiedPaths) => apply_without_tying_paths,
        _ => state_machine::apply,
    }
}

/// Validates placements as if every agent were ten times as large.
fn apply_with_overcommit(state: &mut State, entry: &Entry) -> Result<Vec<Event>, Rejection> {
    if !matches!(*entry.command, Command::Assign { .. }) {
        return state_machine::apply(state, entry);
    }
    let agents = state.agents.clone();
    for agent in state.agents.values_mut() {
        agent.total.cpus_milli *= 10;
        agent.total.mem_bytes *= 10;
    }
    let result = state_machine::apply(state, entry);
    state.agents = agents;
    result
}

/// Drops the records of paths when they would matter.
fn apply_without_tying_paths(state: &mut State, entry: &Entry) -> Result<Vec<Event>, Rejection> {
    let result = state_machine::apply(state, entry);
    if matches!(*entry.command, Command::SetReachable { reachable: false, .. }) {
        state.backup_items.clear();
    }
    result
}

fn apply_and_drop_updates(state: &mut State, entry: &Entry) -> Result<Vec<Event>, Rejection> {
    if let Command::ChangeFramework { id, change: FrameworkChange::Acknowledge { task_id, .. } } =
        &*entry.command
        && let Some(framework) = state.frameworks.get_mut(id)
    {
        framework.unacknowledged.remove(task_id);
    }
    state_machine::apply(state, entry)
}

/// Returns how long containers outlive their lease.
pub fn extra_lease(planted: Option<Planted>) -> Duration {
    Duration::from_secs(if planted == Some(Planted::LongLease) { 60 } else { 0 })
}

/// Returns the offer book, with the bug if it is enabled.
pub fn offers(planted: Option<Planted>) -> OfferBook {
    match planted {
        Some(Planted::StaleOffer) => OfferBook::trusting(),
        _ => OfferBook::default(),
    }
}

/// Returns the dispatcher's proposer, with the bug if it is enabled.
pub fn statuses(planted: Option<Planted>, propose: &Arc<dyn Propose>) -> Arc<dyn Propose> {
    match planted {
        Some(Planted::EarlyAcknowledgement) => Arc::new(EarlyAckProposer(propose.clone())),
        _ => propose.clone(),
    }
}

struct EarlyAckProposer(Arc<dyn Propose>);

impl Propose for EarlyAckProposer {
    fn propose_for(&self, command: Command, requester: Option<Requester>) -> ProposeFuture<'_> {
        if !matches!(command, Command::RecordStatus { .. }) {
            return self.0.propose_for(command, requester);
        }
        let propose = self.0.clone();
        tokio::spawn(async move { propose.propose_for(command, requester).await });
        let committed = Committed { index: 0, events: Vec::new() };
        Box::pin(std::future::ready(Ok(committed)))
    }
}

/// Wraps the agent's end of a session so that the agent keeps tasks that a full assignment set
/// omits.
pub fn ignore_removals(master: DuplexStream, reconciling: ReconcilerHandle) -> DuplexStream {
    let (local, remote) = duplex(PIPE_BYTES);
    tokio::spawn(async move {
        let (mut from_master, mut to_master) = split(master);
        let (mut from_agent, mut to_agent) = split(remote);
        let down = async {
            while let Ok(Some(mut message)) = read_frame::<ToAgent>(&mut from_master).await {
                if let ToAgent::Assignments(set) = &mut message
                    && set.base.is_none()
                {
                    set.base = Some(reconciling.allocated.borrow().generation);
                }
                if write_frame(&mut to_agent, &message).await.is_err() {
                    return;
                }
            }
        };
        tokio::select! {
            biased;
            () = down => {}
            _ = copy(&mut from_agent, &mut to_master) => {}
        }
    });
    local
}

/// Deletes the expired snapshots of volumes that have an operation, although they are pinned.
pub async fn expire_pinned_snapshots(volumes: Volumes, disk: Arc<VolumeDisk>) {
    let mut reports = volumes.reports();
    while reports.changed().await.is_ok() {
        for (id, report) in reports.borrow().iter().filter(|(_, report)| report.operation.is_some())
        {
            expired_snapshots(&report.snapshots)
                .into_iter()
                .for_each(|snapshot| disk.delete_snapshot(id, snapshot));
        }
    }
}

/// Decides on a failover, with the bug if it is enabled.
pub fn manual_failover(
    planted: Option<Planted>,
    state: &State,
    reports: &VolumeReports,
    (id, volume): (&VolumeId, &VolumeRecord),
    node: Option<&AgentId>,
    force: bool,
) -> Result<VolumeChange, String> {
    let mut reports = Cow::Borrowed(reports);
    if planted == Some(Planted::RecordedCopiesOnly) {
        let is_complete =
            |node: &AgentId| volume.replica_state(node).is_some_and(ReplicaState::is_complete);
        reports.to_mut().retain(|node, _| volume.node.as_ref() == Some(node) || is_complete(node));
    }
    volumes::manual_failover(state, &reports, (id, volume), node, force)
}
