//! The events that the reconciler receives from its handle and its task runners, and its responses.

use super::terminal_status::TerminalStatus;
use crate::ledger::LedgerError;
use bramble_core::model::{
    Assignment, ContainerStatus, ProbeReport, SizeReport, TaskId, TaskState, Time, VolumeId,
};
use bramble_io::SealError;
use bramble_protocol::message::{AssignmentSet, StatusKey};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use thiserror::Error;
use tokio::sync::oneshot;

/// A task of this agent, from its ledger.
#[derive(Clone, Debug)]
pub struct LocalTask {
    pub assignment: Arc<Assignment>,
    pub state: TaskState,
    pub healthy: Option<bool>,
    pub ip: Option<String>,
    /// `None` if the task has not started running during the current boot.
    pub running_for: Option<Duration>,
    /// The containers of a pod; empty for an app.
    pub containers: Vec<ContainerStatus>,
}

#[derive(Debug, Error)]
pub enum ReconcileError {
    #[error("failed to persist the assignments")]
    Ledger(#[source] LedgerError),
    #[error("failed to encrypt the secrets of an assignment set")]
    Seal(#[source] SealError),
    #[error("the reconciler has stopped")]
    Stopped,
}

/// The outcome of applying an assignment set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ApplyOutcome {
    /// The set was persisted and is in effect.
    Applied,
    /// The set was rejected because the leader that sent it has older state.
    Stale,
    /// An earlier update was missed, so a complete set is needed.
    Gap,
}

pub(crate) enum Event {
    Assignments {
        set: AssignmentSet,
        reply: oneshot::Sender<Result<ApplyOutcome, ReconcileError>>,
    },
    Acknowledged(Vec<StatusKey>),
    /// A session with a leader began or ended.
    LeaderConnected(bool),
    Task(TaskId, TaskEvent),
    /// A request for the list of all tasks.
    ListTasks(oneshot::Sender<Vec<LocalTask>>),
    StopAll {
        done: oneshot::Sender<()>,
    },
    /// All volumes that the cluster has released.
    VolumesReleased(BTreeSet<VolumeId>),
    VolumesRemoved(BTreeSet<VolumeId>),
    /// Keys of all devices that are plugged in.
    Devices(BTreeSet<String>),
}

pub(crate) enum TaskEvent {
    Progress(String),
    Starting,
    /// The task is running with the size defined by this version of its app.
    Running {
        ip: Option<String>,
        version: Time,
        probes: Option<ProbeReport>,
        image_digests: std::collections::BTreeMap<String, String>,
    },
    Resized(SizeReport),
    /// The result of a probe changed.
    Probed {
        healthy: Option<bool>,
        probes: ProbeReport,
    },
    /// The state of a pod's containers changed. Includes all containers.
    Containers {
        containers: Vec<ContainerStatus>,
        healthy: Option<bool>,
        probes: ProbeReport,
    },
    Unhealthy {
        /// The container that failed, if the task is a pod.
        container: Option<String>,
    },
    Exited {
        terminal: TerminalStatus,
        durable: oneshot::Sender<()>,
    },
    Cleaned,
}
