//! Batches queued commands into log entries. This module owns the queue and group commit, and
//! stamps commands with the leader's time.
//!
//! Only one entry is written at a time. Commands that arrive in the meantime share the next entry
//! and its fsync, so entries grow with the load.

use super::engine::Voter;
use super::space::DiskSpace;
use super::supervise::Leadership;
use super::types::{Batch, Outcomes, Proposal, Raft, TypeConfig};
use crate::propose::{Committed, ProposeError};
use crate::random_ids::RandomIds;
use crate::store::Store;
use bramble_core::command::{Command, Requester};
use bramble_core::lookahead::Lookahead;
use bramble_core::model::NodeId;
use bramble_protocol::codec;
use openraft::errors::{ClientWriteError, RaftError};
use openraft::raft::ClientWriteResponse;
use openraft::rt::WatchReceiver;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot, watch};

/// Capacity of the command queue. Callers wait while it is full.
const COMMANDS_QUEUED_MAX: usize = 1024;
/// Maximum number of commands per entry.
const BATCH_COMMANDS_MAX: usize = 256;
/// Maximum encoded size of an entry's commands in bytes. A larger command gets its own entry.
const BATCH_BYTES_MAX: usize = 512 * 1024;
/// Maximum encoded size of a command in bytes. It is half the frame limit, so that the command can
/// be sent to a follower.
const COMMAND_BYTES_MAX: usize = 4 * 1024 * 1024;
/// After an entry with more commands than this, the next entry waits for the queue to settle.
const BUSY_COMMANDS: usize = 8;
/// An entry with more bytes than this gets no follow-up commands, because they require applying it twice.
const LOOKAHEAD_BYTES_MAX: usize = 64 * 1024;
/// The queue has settled when it has not grown for this many turns of the runtime.
const SETTLED_TURNS: usize = 3;
/// Timeout for a quorum to commit an entry, after which its proposers get an error. At 10 Mbit/s,
/// the largest entry reaches four followers in 14 s.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a former leader waits to learn whether its last entry was committed.
const OUTCOME_TIMEOUT: Duration = Duration::from_millis(2_500);

struct QueuedProposal {
    command: Command,
    requester: Option<Requester>,
    bytes: usize,
    reply: oneshot::Sender<Result<Committed, ProposeError>>,
}

/// The sending end of the queue.
pub(super) struct Proposer {
    queue: mpsc::Sender<QueuedProposal>,
    space: DiskSpace,
}

/// The receiving end of the queue, run by one task.
pub(super) struct Batcher {
    queue: mpsc::Receiver<QueuedProposal>,
    raft: Raft,
    store: Arc<Store>,
    node: NodeId,
    leadership: watch::Receiver<Leadership>,
}

impl Proposer {
    /// Creates a queue that feeds the voter's log. The caller must run the returned batcher.
    pub fn new(
        voter: &Voter,
        node: NodeId,
        leadership: watch::Receiver<Leadership>,
    ) -> (Self, Batcher) {
        let (sender, queue) = mpsc::channel(COMMANDS_QUEUED_MAX);
        let (raft, store) = (voter.raft.clone(), voter.store.clone());
        let batcher = Batcher { queue, raft, store, node, leadership };
        (Self { queue: sender, space: voter.space.clone() }, batcher)
    }

    /// Submits `command` and waits until it is committed and applied.
    pub async fn propose(
        &self,
        command: Command,
        requester: Option<Requester>,
    ) -> Result<Committed, ProposeError> {
        let bytes = match codec::to_bytes(&command) {
            Ok(encoded) => encoded.len(),
            Err(error) => return Err(ProposeError::Unavailable(error.to_string())),
        };
        if bytes > COMMAND_BYTES_MAX {
            return Err(ProposeError::TooLarge { bytes, limit: COMMAND_BYTES_MAX });
        }
        let space_check = self.space.check(command.disk_priority());
        space_check.map_err(|error| ProposeError::Unavailable(error.to_string()))?;
        let (reply, outcome) = oneshot::channel();
        self.queue
            .send(QueuedProposal { command, requester, bytes, reply })
            .await
            .map_err(|_| shut_down())?;
        outcome.await.map_err(|_| shut_down())?
    }
}

impl Batcher {
    /// Writes entries until the proposer is dropped.
    pub async fn run(mut self) {
        let (mut leftover, mut is_busy) = (None, false);
        loop {
            let first = match leftover.take() {
                Some(waiting) => waiting,
                None => match self.queue.recv().await {
                    Some(waiting) => waiting,
                    None => return,
                },
            };
            if is_busy {
                self.settle().await;
            }
            let gathered;
            (gathered, leftover) = self.gather(first);
            is_busy = gathered.len() > BUSY_COMMANDS && leftover.is_none();
            self.commit(gathered).await;
        }
    }

    /// Yields while commands keep arriving. The clients of the last entry usually write again at
    /// once, and would otherwise just miss the next entry and its fsync. A timer is too coarse.
    async fn settle(&self) {
        let mut quiet_turns = 0;
        while quiet_turns < SETTLED_TURNS && self.queue.len() < BATCH_COMMANDS_MAX {
            let queued = self.queue.len();
            tokio::task::yield_now().await;
            quiet_turns = if self.queue.len() == queued { quiet_turns + 1 } else { 0 };
        }
    }

    /// Collects queued proposals up to the limits of one entry. Also returns the first proposal
    /// that did not fit.
    fn gather(&mut self, first: QueuedProposal) -> (Vec<QueuedProposal>, Option<QueuedProposal>) {
        let mut bytes = first.bytes;
        let mut gathered = vec![first];
        while gathered.len() < BATCH_COMMANDS_MAX {
            let Ok(next) = self.queue.try_recv() else { break };
            if bytes + next.bytes > BATCH_BYTES_MAX {
                return (gathered, Some(next));
            }
            bytes += next.bytes;
            gathered.push(next);
        }
        (gathered, None)
    }

    /// Returns the entry for these proposals, followed by the commands that they make due.
    fn entry(&self, gathered: Vec<QueuedProposal>) -> (Batch, Vec<ReplySender>) {
        let now = self.store.now();
        let bytes: usize = gathered.iter().map(|queued| queued.bytes).sum();
        let split = |QueuedProposal { command, requester, reply, .. }| {
            (Proposal { now, command: command.into(), requester: requester.map(Into::into) }, reply)
        };
        let (mut proposals, replies): (Vec<_>, Vec<_>) = gathered.into_iter().map(split).unzip();
        let commands: Vec<_> = proposals.iter().map(|proposal| proposal.command.clone()).collect();
        if bytes <= LOOKAHEAD_BYTES_MAX
            && let Some(lookahead) = self.store.read(|state| Lookahead::new(state, &commands, now))
        {
            let proposal =
                |command: Command| Proposal { now, command: command.into(), requester: None };
            proposals
                .extend(lookahead.follow_ups(&commands, &mut RandomIds).into_iter().map(proposal));
        }
        (Batch(proposals), replies)
    }

    async fn commit(&mut self, gathered: Vec<QueuedProposal>) {
        let (batch, replies) = self.entry(gathered);
        let is_deposed = |current: &Leadership| current.leader.as_ref() != Some(&self.node);
        // openraft would reject the entry too, but only once its disk responds.
        if is_deposed(&self.leadership.borrow())
            && self.raft.metrics().borrow_watched().running_state.is_ok()
        {
            return respond(replies, Err(Failure::NotLeader));
        }
        let raft = self.raft.clone();
        let mut write = Box::pin(async move { raft.client_write(batch).await });
        tokio::select! {
            biased;
            result = within(COMMIT_TIMEOUT, &mut write) => return respond(replies, result),
            _ = self.leadership.wait_for(is_deposed) => {}
        }
        // The queued commands can go to the next leader without waiting for this entry.
        tokio::spawn(async move { respond(replies, within(OUTCOME_TIMEOUT, write).await) });
    }
}

async fn within(
    limit: Duration,
    write: impl Future<Output = Result<ClientWriteResponse<TypeConfig>, WriteError>>,
) -> Result<ClientWriteResponse<TypeConfig>, Failure> {
    const UNKNOWN: &str = "no quorum of masters acknowledged it in time; it may still be committed";
    let result = tokio::time::timeout(limit, write).await;
    Ok(result.map_err(|_| Failure::Unavailable(UNKNOWN.into()))??)
}

fn respond(replies: Vec<ReplySender>, result: Result<ClientWriteResponse<TypeConfig>, Failure>) {
    match result {
        Ok(response) => {
            let index = response.log_id.index;
            let Outcomes(outcomes) = response.data;
            for (reply, outcome) in replies.into_iter().zip(outcomes) {
                let outcome = outcome.map(|events| Committed { index, events });
                // A caller that has stopped waiting can find the result in the store.
                let _ = reply.send(outcome.map_err(ProposeError::Rejected));
            }
        }
        Err(failure) => {
            for reply in replies {
                let _ = reply.send(Err(failure.to_error()));
            }
        }
    }
}

/// Returns the error that proposers get after the log is closed.
pub(super) fn shut_down() -> ProposeError {
    ProposeError::Unavailable("this master is shutting down".to_string())
}

type ReplySender = oneshot::Sender<Result<Committed, ProposeError>>;

/// The failure of a batch, which is converted to a [`ProposeError`] for each of its proposers.
enum Failure {
    NotLeader,
    Unavailable(String),
}

impl Failure {
    fn to_error(&self) -> ProposeError {
        match self {
            Failure::NotLeader => ProposeError::NotLeader,
            Failure::Unavailable(reason) => ProposeError::Unavailable(reason.clone()),
        }
    }
}

type WriteError = RaftError<TypeConfig, ClientWriteError<TypeConfig>>;

impl From<WriteError> for Failure {
    fn from(error: WriteError) -> Self {
        match error {
            RaftError::APIError(ClientWriteError::ForwardToLeader(_)) => Failure::NotLeader,
            RaftError::APIError(ClientWriteError::LogEntryDiscarded(_)) => Failure::Unavailable(
                "the leader changed before a quorum acknowledged it; it may still be committed"
                    .into(),
            ),
            RaftError::APIError(other) => Failure::Unavailable(other.to_string()),
            RaftError::Fatal(fatal) => Failure::Unavailable(fatal.to_string()),
        }
    }
}
