//! Jobs and their runs.

use serde::{Deserialize, Serialize};

/// One item of `GET /v1/bramble/jobs`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct JobSummary {
    pub name: String,
    /// As Chronos writes it; empty for a job without one.
    pub schedule: String,
    /// The zone in which it counts; empty = UTC, or that of the schedule itself.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub time_zone: String,
    pub parents: Vec<String>,
    /// Those of them that have not succeeded since the last start.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub waits_for: Vec<String>,
    pub disabled: bool,
    /// What a run does, in short.
    pub command: String,
    /// The image in which it runs; empty = with the machine's own programs.
    pub image: String,
    /// The next due time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
    pub running: u32,
    /// Runs that wait for a machine, for another run, or to be tried again.
    pub waiting: u32,
    /// How the last run ended, as in [`RunView::state`]; `None` if there was none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_at: Option<String>,
    /// It is there for one run, which somebody started.
    pub single: bool,
}

/// Answer to `GET /v1/bramble/jobs/{job}`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct JobDetails {
    #[serde(flatten)]
    pub job: JobSummary,
    pub successes: u32,
    pub errors: u32,
    /// Due times without a run of their own.
    pub skipped: u32,
    /// The latest of these, the latest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub skips: Vec<String>,
    /// Present runs and past ones, the latest first.
    pub runs: Vec<RunView>,
}

/// A run of a job.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RunView {
    pub id: String,
    /// `waiting`, `starting` or `running`; `succeeded`, `failed`, `killed`, or `unknown`: the
    /// machine went away; `unreported`: an `async` job has not told its end yet.
    pub state: String,
    /// `schedule`, `parents` or `request`.
    pub cause: String,
    pub due: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub started: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ended: Option<String>,
    /// How often it was started.
    pub tries: u32,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exit_code: Option<i32>,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub message: String,
    /// The last task, which has the output, and its machine.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub task: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host: Option<String>,
}

/// Answer to a request that starts a run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RunStarted {
    pub job: String,
    pub run: String,
}
