//! Jobs (Chronos): commands that run to completion on a schedule, after other jobs or on demand.

use super::JOBS_PATH;
use super::tasks::lease::{LEASE_MARGIN_MS, LEASE_MS};
use super::{
    AgentId, App, AppId, BackoffStrategy, InstanceId, LABEL_ON_PARTITION, LaunchDelay, PPM, State,
    TaskId, Time, UnreachableStrategy,
};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeSet, VecDeque};
use std::fmt;
use std::sync::Arc;

/// Maximum number of jobs.
pub const JOBS_MAX: u32 = 20_000;
/// Maximum number of active runs per job. Further starts wait.
pub const ACTIVE_RUNS_MAX: u32 = 100;
/// Past runs retained across all jobs.
const RUNS_RETAINED_MAX: usize = 20_000;
/// Maximum and minimum number of past runs retained per job.
const RUNS_RETAINED_PER_JOB: (usize, usize) = (50, 3);
/// Finished one-off jobs that are retained.
pub const ONE_OFF_JOBS_RETAINED_MAX: u32 = 100;
/// Maximum length of a run's stored exit message.
const MESSAGE_CHARS_MAX: usize = 300;

/// Stands for the slash of a project's job in its path.
const ESCAPED_SLASH: &str = "+g";

/// Returns the path whose permissions apply to the job at `path`, if the job belongs to a project.
pub fn job_scope(path: &str) -> Option<String> {
    let (project, name) = path.strip_prefix(JOBS_PATH)?.split_once(ESCAPED_SLASH)?;
    Some(format!("/{project}/{name}"))
}

/// A job name: letters, digits, `_`, `-` and `.`. Legacy names may also contain spaces and `#`. The job of a
/// project is named `PROJECT/SERVICE`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct JobName(pub String);

impl JobName {
    pub fn new(text: impl Into<String>) -> Self {
        Self(text.into())
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }

    pub fn of_service(id: &AppId) -> Self {
        Self::new(id.as_str().trim_start_matches('/'))
    }

    /// Returns the ID that the service of a project's job would have as an app.
    pub fn service(&self) -> Option<AppId> {
        self.0.contains('/').then(|| AppId::new(format!("/{self}")))
    }

    /// Reverses the escaping of [`Self::path`].
    pub fn unescaped(name: &str) -> Self {
        Self(name.replace("+s", " ").replace("+n", "#").replace(ESCAPED_SLASH, "/"))
    }

    /// Returns the app path under which the job's runs appear, for task ids and user permissions.
    pub fn path(&self) -> AppId {
        let mut path = String::from(JOBS_PATH);
        for c in self.0.chars() {
            match c {
                // Chronos 2 allowed both characters. They are escaped because ids are used as file
                // names.
                ' ' => path.push_str("+s"),
                '#' => path.push_str("+n"),
                '/' => path.push_str(ESCAPED_SLASH),
                c => path.push(c),
            }
        }
        AppId::new(path)
    }
}

impl fmt::Display for JobName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// A job's definition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Job {
    pub name: JobName,
    pub trigger: Trigger,
    /// The definition of each run. Its id is [`JobName::path`], and its version is the job's.
    pub app: Arc<App>,
    /// How many times a failed run is retried, with the backoff of `app`.
    pub retries: u32,
    pub missed: MissedRunPolicy,
    /// With [`MissedRunPolicy::Skip`], a start that is more than this many milliseconds late is
    /// skipped.
    pub late_ms: u64,
    pub disabled: bool,
    /// Whether runs may overlap. If not, one run may be queued behind the active run.
    pub concurrent: bool,
    /// Whether dependent jobs start even if this job fails.
    pub soft_error: bool,
    /// Whether a run must report its outcome through the API after its command succeeds (Chronos
    /// 2's `async`).
    pub reports_end: bool,
    /// The time limit of a run.
    pub stop_after_ms: Option<u64>,
    pub description: String,
    /// The owners' addresses and name.
    pub owner: String,
    pub owner_name: String,
    /// The command as submitted: a shell command line if `shell` is set, otherwise an executable
    /// that takes `arguments`.
    pub command: String,
    pub shell: bool,
    pub arguments: Vec<String>,
    /// The remaining Chronos fields as a JSON object, so that responses contain everything from the
    /// request. `app` holds their parsed form.
    pub written: String,
}

/// The delay before a failed run is retried, as in Chronos.
pub const RETRY_DELAY_MS: u64 = 60_000;
/// How late a start may be by default, as in Chronos.
pub const LATE_MS: u64 = 60_000;
/// How long a run's node may be unreachable before the outcome counts as unknown.
const UNREACHABLE_TIMEOUT_MS: u64 = 60_000;
/// How many seconds a run of a non-concurrent job continues without a master, by default.
pub const DISCONNECT_S: u64 = 60;
/// The message of a run that was stopped because of its job's time limit. The CLI matches it
/// when a master reports no exit reason, so it must not change.
pub const TIME_LIMIT_MESSAGE: &str = "it took longer than its job allows (maxCompletionTime)";

impl Job {
    /// Creates a job with default settings. `app` defines its runs.
    pub fn new(name: JobName, trigger: Trigger, mut app: App) -> Self {
        app.id = name.path();
        app.backoff =
            BackoffStrategy { initial_ms: RETRY_DELAY_MS, factor_ppm: PPM, max_ms: RETRY_DELAY_MS };
        app.unreachable = UnreachableStrategy::After {
            inactive_ms: UNREACHABLE_TIMEOUT_MS,
            expunge_ms: UNREACHABLE_TIMEOUT_MS,
        };
        Self {
            name,
            trigger,
            app: Arc::new(app),
            retries: 0,
            missed: MissedRunPolicy::Once,
            late_ms: LATE_MS,
            disabled: false,
            concurrent: false,
            soft_error: false,
            reports_end: false,
            stop_after_ms: None,
            description: String::new(),
            owner: String::new(),
            owner_name: String::new(),
            command: String::new(),
            shell: true,
            arguments: Vec::new(),
            written: String::new(),
        }
    }

    /// Makes runs stop when their node has been disconnected for `seconds`. The cluster considers a
    /// run lost only once it has certainly stopped.
    pub fn stop_when_disconnected(&mut self, seconds: u64) {
        let app = Arc::make_mut(&mut self.app);
        app.labels.insert(LABEL_ON_PARTITION.into(), format!("stop:{seconds}s"));
        let ms = seconds * 1000 + LEASE_MS + LEASE_MARGIN_MS;
        app.unreachable = UnreachableStrategy::After { inactive_ms: ms, expunge_ms: ms };
    }
}

/// The condition that starts a job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Trigger {
    Schedule(Schedule),
    /// Starts once all of these jobs have succeeded since the last start.
    Parents(BTreeSet<JobName>),
    /// On demand only.
    Request,
    /// Like `Request`, but only once. The job is removed some time after its run.
    Single,
}

/// Times at which a job starts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Schedule {
    pub rule: Rule,
    /// Name in the time zone database, or `+02:00`; empty = UTC.
    pub zone: String,
    /// The total number of starts; `None` means unlimited.
    pub times: Option<u32>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Rule {
    /// At `start`, and again after each `period` (ISO 8601), counted in the calendar of the zone.
    Every { start: Time, period: String },
    /// A cron expression with five fields, or `@daily`.
    Cron(String),
}

/// How to handle starts that were missed because there was no leader or the clock jumped.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum MissedRunPolicy {
    /// Skip late starts, even if they were delayed by the previous run.
    Skip,
    /// Start a single run immediately for all missed starts, as Chronos does.
    #[default]
    Once,
    /// Start one run for each missed start.
    All,
}

/// A job with its schedule state and history.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobRecord {
    pub job: Job,
    /// The next due time; `None` if there is none.
    pub next: Option<Time>,
    /// The number of scheduled starts remaining; `None` means unlimited.
    pub left: Option<u32>,
    pub counts: RunCounts,
    /// Parents that have succeeded since the last start.
    pub succeeded_parents: BTreeSet<JobName>,
    /// Past runs, oldest first.
    pub runs: VecDeque<PastRun>,
    /// The most recent skipped due times, oldest first.
    #[serde(default, skip_serializing_if = "VecDeque::is_empty")]
    pub skips: VecDeque<Time>,
}

/// Counts of a job's completed runs. Killed runs are not counted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunCounts {
    pub successes: u32,
    pub errors: u32,
    pub errors_since_success: u32,
    pub last_success: Option<Time>,
    pub last_error: Option<Time>,
    /// The number of due times that were skipped.
    pub skipped: u32,
}

impl RunCounts {
    /// Returns whether the last run succeeded, or `None` if there has been no run.
    pub fn last_succeeded(&self) -> Option<bool> {
        match (self.last_success, self.last_error) {
            (None, None) => None,
            (success, error) => Some(success >= error),
        }
    }
}

/// An active job run. Its instance has one task per attempt.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Run {
    pub job: JobName,
    /// The job's definition and owner, copied in case the job is changed or removed.
    pub app: Arc<App>,
    pub owner: String,
    pub cause: Cause,
    /// When the run was due or requested.
    pub due: Time,
    /// When its first task was started.
    pub started: Option<Time>,
    /// How many times the run may be retried after a failure.
    pub retries: u32,
    pub delay: LaunchDelay,
    pub stop_after_ms: Option<u64>,
    /// The run exceeded its time limit, so its exit counts as a failure.
    pub overdue: bool,
    /// The last failed attempt.
    pub failed: Option<FailedAttempt>,
    /// The status code reported for the current attempt.
    pub reported: Option<i32>,
    /// The number of elements that the run has reported as processed.
    pub processed: u64,
}

/// A failed attempt of a run that is still active.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailedAttempt {
    pub task_id: TaskId,
    pub agent_id: AgentId,
    pub host: String,
    pub message: String,
}

/// Why a run was started.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Cause {
    Schedule,
    Parents,
    Request,
}

impl Cause {
    /// Returns the machine-readable name.
    pub fn as_str(self) -> &'static str {
        match self {
            Cause::Schedule => "schedule",
            Cause::Parents => "parents",
            Cause::Request => "request",
        }
    }
}

/// A completed job run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PastRun {
    pub instance_id: InstanceId,
    pub cause: Cause,
    pub due: Time,
    pub started: Option<Time>,
    pub ended: Time,
    pub outcome: Outcome,
    /// The number of attempts.
    pub tries: u32,
    /// The number of elements that the run reported as processed.
    pub processed: u64,
    pub exit_code: Option<i32>,
    /// The agent's final message, or the reason why there is no outcome.
    pub message: String,
    /// The last task and where it ran; `None` if the run was never scheduled.
    pub last: Option<(TaskId, AgentId, String)>,
    /// `None` before [`crate::replay::EXIT_REASONS`], or if the agent did not report one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<crate::model::ExitReason>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    Succeeded,
    Failed,
    /// The run was stopped on request.
    Killed,
    /// The node was lost during the run, which may or may not have completed.
    Unknown,
    /// The command has exited, and the work continues elsewhere until its completion is reported.
    Unreported,
}

impl Outcome {
    /// Returns the machine-readable name.
    pub fn as_str(self) -> &'static str {
        match self {
            Outcome::Succeeded => "succeeded",
            Outcome::Failed => "failed",
            Outcome::Killed => "killed",
            Outcome::Unknown => "unknown",
            Outcome::Unreported => "unreported",
        }
    }
}

impl State {
    /// Returns the jobs of a project's services that have a schedule.
    pub fn scheduled_services(&self, project: &super::GroupId) -> impl Iterator<Item = &JobRecord> {
        let prefix = project.prefix()[1..].to_string();
        let own = self.jobs.range(JobName::new(&prefix)..);
        let own = own.take_while(move |(name, _)| name.as_str().starts_with(&prefix));
        own.map(|(_, record)| &**record).filter(|record| record.job.trigger != Trigger::Single)
    }
    pub fn dependents_of<'a>(&'a self, name: &'a JobName) -> impl Iterator<Item = &'a JobRecord> {
        let follows = move |it: &&JobRecord| matches!(&it.job.trigger, Trigger::Parents(parents) if parents.contains(name));
        self.jobs.values().map(|record| &**record).filter(follows)
    }

    /// Returns a job's active runs, sorted by id.
    pub fn runs_of(&self, name: &JobName) -> Vec<&super::Instance> {
        let path = name.path();
        let prefix = InstanceId::prefix(&path);
        let matching = self.instances.range(InstanceId::new(prefix.clone())..);
        let matching = matching.take_while(|(id, _)| id.as_str().starts_with(&prefix));
        matching
            .map(|(_, instance)| instance)
            .filter(|candidate| candidate.app_id == path)
            .collect()
    }

    /// Whether a job has or has had a run.
    pub fn has_run(&self, name: &JobName) -> bool {
        self.jobs.get(name).is_some_and(|record| !record.runs.is_empty())
            || !self.runs_of(name).is_empty()
    }

    /// Records a finished run and prunes the oldest ones.
    pub(crate) fn record_run(&mut self, name: &JobName, mut run: PastRun) {
        let (max, min) = RUNS_RETAINED_PER_JOB;
        let limit = (RUNS_RETAINED_MAX / self.jobs.len().max(1)).clamp(min, max);
        if let Some((end, _)) = run.message.char_indices().nth(MESSAGE_CHARS_MAX) {
            run.message.truncate(end);
        }
        let Some(record) = self.jobs.get_mut(name).map(Arc::make_mut) else { return };
        record.runs.push_back(run);
        while record.runs.len() > limit {
            record.runs.pop_front();
        }
    }
}
