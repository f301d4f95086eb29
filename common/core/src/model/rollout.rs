//! Rollouts: the progress of a new version, and its rollback target.

use super::{AppId, DeploymentId, LaunchDelay, Time};
use serde::{Deserialize, Serialize};
use std::fmt;

/// How a new version is rolled out.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RolloutKind {
    /// Replace instances without pausing, according to the app's upgrade strategy.
    Rolling,
    /// Start `count` instances first, and the rest after promotion.
    Canary { count: u32 },
    /// Start all instances next to the old ones, and stop the old ones after promotion.
    BlueGreen,
}

/// The progress of a new version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RolloutPhase {
    /// The app's step has not started.
    Pending,
    /// The canaries or the green set are starting.
    Trying,
    /// The new instances are healthy and wait for a user to promote or withdraw them.
    Waiting,
    /// The new version is replacing the old one.
    Rolling,
    /// All new instances became healthy before the deadline.
    Proven,
}

/// The rollout of an app's new version. Apps without rollout labels have none.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rollout {
    pub kind: RolloutKind,
    pub phase: RolloutPhase,
    /// The rollback target: the last version without an unfinished rollout of its own.
    pub stable: Time,
    /// The desired instance count of the stable version.
    pub stable_instances: u32,
    pub rollback_after_ms: Option<u64>,
    /// The deadline of the current phase; `None` means no limit.
    pub deadline: Option<Time>,
    /// The launch delay of the stable version. It is tracked separately because the new version may
    /// be crash-looping.
    pub stable_delay: LaunchDelay,
}

impl Rollout {
    /// Returns whether canaries or a green set are starting or running next to the stable version.
    pub fn is_staged(&self) -> bool {
        self.kind != RolloutKind::Rolling
            && matches!(self.phase, RolloutPhase::Trying | RolloutPhase::Waiting)
    }

    /// Returns whether this version may become a rollback target: it was promoted, or became
    /// healthy before its deadline.
    pub fn is_trusted(&self) -> bool {
        self.deadline.is_none()
            && matches!(self.phase, RolloutPhase::Rolling | RolloutPhase::Proven)
    }

    /// Returns the desired count of new instances in the current phase, given the app's final count
    /// `instances`.
    pub fn desired_new_instances(&self, instances: u32) -> u32 {
        match self.kind {
            RolloutKind::Canary { count } if self.is_staged() => count.max(1).min(instances),
            _ => instances,
        }
    }

    /// Enters a phase at `now`. The two phases in which instances must become healthy have a
    /// deadline.
    pub fn enter(&mut self, phase: RolloutPhase, now: Time) {
        let limited = matches!(phase, RolloutPhase::Trying | RolloutPhase::Rolling);
        self.deadline = self.rollback_after_ms.filter(|_| limited).map(|ms| now.plus_ms(ms));
        self.phase = phase;
    }
}

/// The version that an app keeps launching while a newer one is on trial or has no image yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StableVersion {
    pub version: Time,
    pub instances: u32,
    /// Separate from the app's launch delay, which the newer version's failures raise.
    pub delay: LaunchDelay,
}

/// Whether an update has the images that it needs to begin.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ImageWait {
    Pulling(StableVersion),
    Done,
}

/// Identifies a deployment that another one rolls back.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RollbackOf {
    pub id: DeploymentId,
    pub reason: RollbackReason,
}

/// Why a deployment was rolled back.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RollbackReason {
    /// A user requested the rollback, which is possible for any deployment.
    Requested,
    /// A user withdrew the new version instead of promoting it.
    Withdrawn,
    /// An app's new version was not healthy in time.
    Overdue { app_id: AppId, after_ms: u64 },
}

impl fmt::Display for RollbackReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            RollbackReason::Requested => f.write_str("The deployment was rolled back"),
            RollbackReason::Withdrawn => f.write_str("The deployment was withdrawn"),
            RollbackReason::Overdue { app_id, after_ms } => {
                let seconds = after_ms / 1000;
                write!(f, "The new version of {app_id} was not healthy within {seconds} s")
            }
        }
    }
}
