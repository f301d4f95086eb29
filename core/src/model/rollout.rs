//! Rollouts: the progress of a new version, and its rollback target. `labels::rollout` parses the
//! labels that request one.

use super::{AppId, DeploymentId, LaunchDelay, Time};
use serde::{Deserialize, Serialize};
use std::fmt;

/// Label that rolls a change back automatically if not all instances are healthy after this time.
pub const LABEL_ROLLBACK_AFTER: &str = "BRAMBLE_ROLLBACK_AFTER";
/// Label that enables canary deployments.
pub const LABEL_CANARY: &str = "BRAMBLE_CANARY";
/// Label that enables blue/green deployments.
pub const LABEL_BLUE_GREEN: &str = "BRAMBLE_BLUEGREEN";

/// Label that says how long a new instance without checks has to run before it counts as working.
pub const LABEL_READY_AFTER: &str = "BRAMBLE_READY_AFTER";

/// How a new version is rolled out.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RolloutKind {
    /// Without a stop, according to the app's upgrade strategy.
    Rolling,
    /// This many instances first; the rest once it is promoted.
    Canary { count: u32 },
    /// All instances beside the old ones; the old ones are stopped once the new version is
    /// promoted.
    BlueGreen,
}

/// The progress of a new version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RolloutPhase {
    /// Its step has not begun.
    Pending,
    /// The canaries or the green set are starting.
    Trying,
    /// The new instances work: a user has to promote or withdraw them.
    Waiting,
    /// The new version is replacing the old one.
    Rolling,
    /// All its instances worked before its deadline.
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
    /// When the present phase must be over; `None`: no limit.
    pub deadline: Option<Time>,
    /// Launch delay of the stable version while it still runs: separate from the delay of the new
    /// version, which may fail again and again.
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

    /// Enter a phase at `now`; the two phases in which instances have to become healthy have a
    /// deadline.
    pub fn enter(&mut self, phase: RolloutPhase, now: Time) {
        let limited = matches!(phase, RolloutPhase::Trying | RolloutPhase::Rolling);
        self.deadline = self.rollback_after_ms.filter(|_| limited).map(|ms| now.plus_ms(ms));
        self.phase = phase;
    }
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
    /// By a user; this is possible for every deployment.
    Requested,
    /// By a user, instead of promoting it.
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
