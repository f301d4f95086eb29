//! Jobs and their runs.

use bramble_core::model::ExitReason;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// One item of `GET /v1/bramble/jobs`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct JobSummary {
    pub name: String,
    /// The schedule in Chronos' format. Empty for unscheduled jobs.
    pub schedule: String,
    /// The schedule's time zone. Empty means UTC, or the zone given in the schedule itself.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub time_zone: String,
    pub parents: Vec<String>,
    /// The parents that have not succeeded since the last run.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub waits_for: Vec<String>,
    pub disabled: bool,
    /// A short form of the job's command.
    pub command: String,
    /// The job's image; empty if it runs the host's own binaries.
    pub image: String,
    /// The next due time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
    pub running: u32,
    /// Runs that are waiting for a node, another run or a retry.
    pub waiting: u32,
    /// Outcome of the last run, as in [`RunView::state`]. `None` if the job has not run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_at: Option<String>,
    /// Whether this is a one-off job that exists for a single manual run.
    pub single: bool,
}

/// Response to `GET /v1/bramble/jobs/{job}`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct JobDetails {
    #[serde(flatten)]
    pub job: JobSummary,
    pub successes: u32,
    pub errors: u32,
    /// Number of scheduled runs that were skipped.
    pub skipped: u32,
    /// The most recently skipped runs, newest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub skips: Vec<String>,
    /// Active and past runs, newest first.
    pub runs: Vec<RunView>,
}

/// A run of a job.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RunView {
    pub id: String,
    /// `waiting`, `starting`, `running`, `succeeded`, `failed`, `killed`, `unknown` (the node
    /// became unreachable) or `unreported` (an `async` job has not reported its result yet).
    pub state: String,
    /// `schedule`, `parents` or `request`.
    pub cause: String,
    pub due: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub started: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ended: Option<String>,
    /// Number of attempts.
    pub tries: u32,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exit_code: Option<i32>,
    /// Absent if the cluster or the agent predates exit reasons.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<ExitReason>,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub message: String,
    /// The task of the last attempt, whose logs hold the run's output. `host` is its node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub task: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host: Option<String>,
}

/// Response to a request that starts a run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RunStarted {
    pub job: String,
    pub run: String,
}

/// Body of `PATCH /v1/bramble/jobs/{job}`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct JobPatch {
    pub disabled: bool,
}
