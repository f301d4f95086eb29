//! Supervises Raft: publishes leadership changes and failures, and triggers snapshots and log
//! purges.
//!
//! This module also switches the cluster clock between this master's time and the leader's. Its
//! only change to the state is the migration of old data, before this master acts as the leader.

use super::engine::Voter;
use super::proposer::Proposer;
use super::snapshot::Snapshots;
use super::types::{LogId, Metrics, RaftId, TypeConfig, Vote};
use bramble_core::command::{Command, DiskPriority};
use bramble_core::level::{PREVIOUS_LEVEL, PREVIOUS_RELEASE};
use bramble_core::model::{NodeId, State};
use openraft::ServerState;
use openraft::errors::Fatal;
use openraft::rt::WatchReceiver;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;

/// Number of appended bytes that triggers a snapshot, regardless of the number of entries.
const LOG_BYTES_MAX: u64 = 16 * 1024 * 1024;
const MIGRATION_RETRY: Duration = Duration::from_secs(1);

/// The current leader as known to this master.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Leadership {
    pub term: u64,
    pub leader: Option<NodeId>,
    /// Whether this master is the leader and has applied everything committed before its term.
    pub is_leader: bool,
}

pub(super) struct Supervisor {
    pub voter: Arc<Voter>,
    pub leadership: watch::Sender<Leadership>,
    pub failure: watch::Sender<Option<String>>,
    pub snapshots: Arc<Snapshots>,
    pub appended_bytes: Arc<AtomicU64>,
    pub snapshot_every: u64,
    pub proposer: Arc<Proposer>,
    pub may_migrate: bool,
}

/// State carried between iterations of the supervisor loop.
#[derive(Default)]
struct SupervisorState {
    /// The term in which this master is the leader, and the log index that its store must reach
    /// before it acts as the leader.
    own_term: Option<(u64, Option<u64>)>,
    /// The log position (and, in `bytes_before`, the appended bytes) at the last snapshot request.
    snapshot_requested: Option<LogId>,
    bytes_before: u64,
    purged: Option<u64>,
    /// The last term in which this master knew a leader.
    led_term: Option<u64>,
    /// The term for which the clock has been set to this master's time.
    clock_term: Option<u64>,
    migration: Option<AbortOnDropHandle<()>>,
    /// The level at the start or at the last snapshot request. `None` until the cluster has an agent.
    saved_level: Option<u32>,
}

impl Supervisor {
    /// Runs until Raft stops.
    pub async fn run(self) {
        let mut metrics = self.voter.raft.metrics();
        let mut votes = self.voter.election.watch_highest_vote();
        let mut suspended = self.voter.suspended.subscribe();
        let mut loop_state = SupervisorState::default();
        loop {
            let current = metrics.borrow_and_update().clone();
            if let Err(fatal) = &current.running_state {
                self.stopped(Some(fatal));
                return;
            }
            let (vote, suspended_vote) =
                (*votes.borrow_and_update(), *suspended.borrow_and_update());
            let mut leadership = loop_state.leadership(&current, vote, suspended_vote);
            // Set the clock first, because other modules may use its time as soon as they see that
            // this master is the leader.
            self.set_clock(&leadership, &mut loop_state);
            if leadership.is_leader && self.must_migrate(leadership.term) {
                leadership.is_leader = false;
                loop_state.migration.get_or_insert_with(|| self.start_migration());
            } else {
                loop_state.migration = None;
            }
            if leadership.leader.is_some()
                && loop_state
                    .led_term
                    .replace(leadership.term)
                    .is_some_and(|term| term < leadership.term)
            {
                bramble_storage::record_leader_change();
            }
            self.publish(leadership);
            self.compact(&current, &mut loop_state).await;
            let is_running = tokio::select! {
                changed = metrics.changed() => changed.is_ok(),
                changed = votes.changed() => changed.is_ok(),
                changed = suspended.changed() => changed.is_ok(),
            };
            if !is_running {
                // Raft's final metrics contain the reason why it stopped. If there is no reason, it
                // panicked.
                let fatal = metrics.borrow_watched().running_state.clone().err();
                self.stopped(fatal.as_ref());
                return;
            }
        }
    }

    fn set_clock(&self, latest: &Leadership, loop_state: &mut SupervisorState) {
        let term = latest.is_leader.then_some(latest.term);
        if std::mem::replace(&mut loop_state.clock_term, term) == term {
            return;
        }
        match term {
            Some(_) => self.voter.store.clock().become_leader(),
            None => self.voter.store.clock().step_down(),
        }
    }

    /// A master that already leads in this term has just bootstrapped the cluster, and raises the level itself.
    fn must_migrate(&self, term: u64) -> bool {
        let published = self.leadership.borrow().clone();
        let is_leading = published.is_leader && published.term == term;
        !is_leading && self.voter.store.read(State::needs_migration)
    }

    fn start_migration(&self) -> AbortOnDropHandle<()> {
        let proposer = self.proposer.clone();
        let failure = self.failure.clone();
        let may_migrate = self.may_migrate;
        AbortOnDropHandle::new(tokio::spawn(async move {
            if !may_migrate {
                failure.send_replace(Some(format!(
                    "the cluster's data is from a release before {PREVIOUS_RELEASE}, and the old node image \
                     could not read it after a migration. Update the node to {PREVIOUS_RELEASE} first"
                )));
                return;
            }
            tracing::info!(level = PREVIOUS_LEVEL, "migrating the data of an earlier release");
            let raise = Command::RaiseLevel { level: PREVIOUS_LEVEL };
            while let Err(error) = proposer.propose(raise.clone(), None).await {
                tracing::warn!(%error, "failed to migrate the cluster's data, will retry");
                tokio::time::sleep(MIGRATION_RETRY).await;
            }
        }))
    }

    fn publish(&self, latest: Leadership) {
        self.leadership.send_if_modified(|current| {
            if *current == latest {
                return false;
            }
            let leader = latest.leader.as_ref().map(NodeId::as_str).unwrap_or_default();
            let is_leader = latest.is_leader;
            tracing::info!(term = latest.term, leader, is_leader, "leadership changed");
            *current = latest;
            true
        });
    }

    fn stopped(&self, fatal: Option<&Fatal<TypeConfig>>) {
        let reason = match fatal {
            Some(Fatal::Stopped) => None,
            Some(fatal) => Some(fatal.to_string()),
            None => Some("raft panicked".to_string()),
        };
        self.leadership.send_modify(|current| {
            current.leader = None;
            current.is_leader = false;
        });
        if let Some(reason) = reason {
            tracing::error!(reason, "raft stopped, this master must be restarted");
            self.failure.send_replace(Some(reason));
        }
    }

    async fn compact(&self, metrics: &Metrics, loop_state: &mut SupervisorState) {
        let level =
            self.voter.store.read(|state| (!state.agents.is_empty()).then_some(state.level));
        loop_state.saved_level = loop_state.saved_level.or(level);
        if self.snapshot_is_due(metrics, loop_state, level > loop_state.saved_level) {
            match self.voter.space.check(DiskPriority::Adds) {
                Ok(()) => {
                    loop_state.snapshot_requested = metrics.last_applied;
                    loop_state.saved_level = level;
                    loop_state.bytes_before = self.appended_bytes.load(Ordering::Relaxed);
                    // This only fails if raft has stopped, which the loop notices next.
                    let _ = self.voter.raft.trigger().snapshot().await;
                }
                Err(error) => {
                    // Retry on a later entry. A snapshot can wait, whereas a failed snapshot stops
                    // Raft.
                    tracing::debug!(
                        error = &error as &dyn std::error::Error,
                        "not enough disk space, postponing raft snapshot"
                    );
                }
            }
        }
        if let Some(upto) = self.snapshots.purgeable().filter(|u| loop_state.purged != Some(*u)) {
            loop_state.purged = Some(upto);
            let _ = self.voter.raft.trigger().purge_log(upto).await;
        }
    }

    fn snapshot_is_due(
        &self,
        metrics: &Metrics,
        loop_state: &SupervisorState,
        has_migrated: bool,
    ) -> bool {
        let Some(applied) = metrics.last_applied else { return false };
        // A snapshot is in progress or has just been installed.
        if loop_state.snapshot_requested > metrics.snapshot || Some(applied) <= metrics.snapshot {
            return false;
        }
        let next = |id: Option<LogId>| id.map_or(0, |id| id.index + 1);
        let entries = next(Some(applied)).saturating_sub(next(metrics.snapshot));
        let bytes = self.appended_bytes.load(Ordering::Relaxed) - loop_state.bytes_before;
        has_migrated || entries >= self.snapshot_every || bytes >= LOG_BYTES_MAX
    }
}

impl SupervisorState {
    /// `highest` is ahead of the metrics while openraft waits for the disk.
    fn leadership(
        &mut self,
        metrics: &Metrics,
        highest: Option<Vote>,
        suspended: Option<Vote>,
    ) -> Leadership {
        let node =
            |id: RaftId| Some(metrics.membership_config.membership().get_node(&id)?.id.clone());
        if let Some(vote) = highest.filter(|vote| *vote > metrics.vote) {
            let leader =
                Some(vote.leader_id.node_id).filter(|id| vote.committed && *id != metrics.id);
            return Leadership {
                term: vote.leader_id.term,
                leader: leader.and_then(node),
                is_leader: false,
            };
        }
        let term = metrics.current_term;
        let has_other_voters = metrics.membership_config.voter_ids().any(|id| id != metrics.id);
        if suspended == Some(metrics.vote) && has_other_voters {
            return Leadership { term, leader: None, is_leader: false };
        }
        let is_leader = if metrics.state == ServerState::Leader {
            let target = match self.own_term {
                Some((recorded_term, target)) if recorded_term == term => target,
                _ => metrics.last_log_index,
            };
            self.own_term = Some((term, target));
            metrics.last_applied.map(|id| id.index) >= target
        } else {
            self.own_term = None;
            false
        };
        Leadership { term, leader: metrics.current_leader.and_then(node), is_leader }
    }
}
