//! An app's history: task exits, the nodes on which it failed, and the configurations that worked.

use crate::model::{AgentId, App, AppRecord, ExitReason, RollbackReason, TaskId, TaskState, Time};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Number of recent task exits retained per app.
pub const EXITS_MAX: u32 = 5;
/// The number of consecutive failures on an agent after which other agents are preferred. A single
/// failure may be a coincidence.
pub const FAILURES_TO_AVOID: u32 = 2;
/// How long an agent is avoided after the last failure on it.
const AVOIDED_FOR_MS: u64 = 10 * 60 * 1000;
/// If a task ran for this long, its failure is not attributed to its agent.
const STABLE_RUNTIME_MS: u64 = 60 * 1000;

/// The exit of a task that no user or master had stopped.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskExit {
    pub task_id: TaskId,
    pub agent_id: AgentId,
    pub host: String,
    pub state: TaskState,
    pub message: String,
    /// Exit code, or 128 + signal.
    pub exit_code: Option<i32>,
    /// `None` if the task never ran.
    pub started_at: Option<Time>,
    pub at: Time,
    /// The number of local restarts by the agent.
    pub restarts: u32,
    /// The last lines that the task wrote to its standard error.
    #[serde(rename = "last_words")]
    pub last_output: String,
    /// `None` before [`crate::replay::EXIT_REASONS`], or if the agent did not report one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<ExitReason>,
}

/// Failures of an app's current configuration on one agent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failures {
    /// The number of consecutive failures.
    pub count: u32,
    pub last: Time,
}

/// A change that was rolled back.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RollbackRecord {
    /// The version that was rolled back.
    pub version: Time,
    /// The version that replaced it.
    pub by: Time,
    pub at: Time,
    pub reason: RollbackReason,
}

impl AppRecord {
    /// A new app.
    pub fn new(app: impl Into<Arc<App>>) -> Self {
        Self {
            app: app.into(),
            versions: Vec::new(),
            delay: <_>::default(),
            last_failure: None,
            exits: Vec::new(),
            failures: BTreeMap::new(),
            known_good: <_>::default(),
            last_rollback: None,
            notes: <_>::default(),
            scaled_to_zero: false,
            first_pulls: BTreeMap::new(),
            updates: <_>::default(),
            last_task: None,
            stopped_during_pull: None,
            inherited: <_>::default(),
            stopped_from: None,
        }
    }

    /// Returns the last image update, if its version is current and has never worked.
    pub fn unproven_update(&self) -> Option<&crate::model::ImageUpdate> {
        let update =
            self.updates.last.as_ref().filter(|update| update.digests == self.app.image_digests);
        update.filter(|_| !self.known_good.contains(&self.app.last_config_change))
    }

    /// Records the exit of a task that should have kept running.
    pub(crate) fn record_exit(&mut self, exit: TaskExit) {
        if exit.state != TaskState::Finished {
            let failures = self.failures.entry(exit.agent_id.clone()).or_default();
            let was_stable =
                exit.started_at.is_some_and(|at| exit.at.since_ms(at) >= STABLE_RUNTIME_MS);
            let before = if was_stable { 0 } else { failures.count };
            *failures = Failures { count: before.saturating_add(1), last: exit.at };
        }
        self.exits.push(exit);
        let surplus = self.exits.len().saturating_sub(EXITS_MAX as usize);
        self.exits.drain(..surplus);
    }

    /// Returns the agents to avoid because the app recently failed there repeatedly, with the
    /// failure counts.
    pub fn avoided(&self, now: Time) -> BTreeMap<AgentId, u32> {
        let avoided = |failures: &Failures| {
            failures.count >= FAILURES_TO_AVOID && now.since_ms(failures.last) < AVOIDED_FOR_MS
        };
        let agents = self.failures.iter().filter(|(_, failures)| avoided(failures));
        agents.map(|(agent_id, failures)| (agent_id.clone(), failures.count)).collect()
    }

    /// Returns the latest version with a different configuration that worked, or else the one before
    /// the last image update. If no configuration is known to have worked, returns the latest different one.
    pub fn rollback_target(&self) -> Option<&App> {
        // A restart also creates a version, but with the same configuration.
        let config = self.app.last_config_change;
        let others = || {
            let earlier = self.versions.iter().map(Arc::as_ref).rev();
            earlier.filter(|v| v.last_config_change != config && !v.has_config_of(&self.app))
        };
        let known_good =
            others().find(|version| self.known_good.contains(&version.last_config_change));
        let before_update = || {
            let update = self.updates.last.as_ref()?;
            others().find(|version| version.version == update.previous)
        };
        known_good
            .or_else(before_update)
            .or_else(|| others().next().filter(|_| self.known_good.is_empty()))
    }
}
