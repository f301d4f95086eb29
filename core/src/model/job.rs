//! Jobs (Chronos): commands that run to completion on a schedule, after other jobs or on demand.

use super::tasks::lease::{LEASE_MARGIN_MS, LEASE_MS};
use super::{
    AgentId, App, AppId, BackoffStrategy, InstanceId, LABEL_ON_PARTITION, LaunchDelay, PPM, State,
    TaskId, Time, UnreachableStrategy,
};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeSet, VecDeque};
use std::fmt;
use std::sync::Arc;

/// Largest number of jobs.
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
/// The beginning of the paths of jobs among apps. No app can have it: `@` is not allowed in its id.
const PATH: &str = "/@jobs/";

/// The name of a job: letters, digits, `_`, `-` and `.`; in old ones also spaces and `#`.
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

    /// Returns the app path under which the job's runs appear, for task ids and user permissions.
    pub fn path(&self) -> AppId {
        let mut path = String::from(PATH);
        for c in self.0.chars() {
            match c {
                // Chronos 2 allowed both, and ids become names of files.
                ' ' => path.push_str("+s"),
                '#' => path.push_str("+n"),
                c => path.push(c),
            }
        }
        AppId(path)
    }
}

impl fmt::Display for JobName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl InstanceId {
    /// The id prefix of all job runs.
    pub const JOB_PREFIX: &str = "@jobs_";
}

impl AppId {
    /// Whether this is the path of a job.
    pub fn is_job(&self) -> bool {
        self.0.starts_with(PATH)
    }
}

/// A job's definition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Job {
    pub name: JobName,
    pub trigger: Trigger,
    /// The definition of each run. Its id is [`JobName::path`], and its version is the job's.
    pub app: Arc<App>,
    /// How often a run that failed is started again; the delay is the backoff of `app`.
    pub retries: u32,
    pub missed: MissedRunPolicy,
    /// With [`MissedRunPolicy::Skip`]: a start that is later than this many milliseconds is left out.
    pub late_ms: u64,
    pub disabled: bool,
    /// Whether a run may start while another one is under way. If not, one run may wait for it.
    pub concurrent: bool,
    /// Jobs that wait for this one also start when it fails.
    pub soft_error: bool,
    /// A run whose command succeeded has no outcome until somebody reports one (`async` of Chronos 2).
    pub reports_end: bool,
    /// A run is stopped after this long.
    pub stop_after_ms: Option<u64>,
    pub description: String,
    /// The owners' addresses and name.
    pub owner: String,
    pub owner_name: String,
    /// The command as the user wrote it: with `shell` a line, else a program with `arguments`.
    pub command: String,
    pub shell: bool,
    pub arguments: Vec<String>,
    /// The remaining Chronos fields as a JSON object, so that responses contain everything from the
    /// request. `app` holds their parsed form.
    pub written: String,
}

/// Milliseconds until a run that failed is tried again (Chronos).
pub const RETRY_DELAY_MS: u64 = 60_000;
/// Milliseconds by which a start may be late, unless the job says something else (Chronos).
pub const LATE_MS: u64 = 60_000;
/// How long a run's node may be unreachable before the outcome counts as unknown.
const UNREACHABLE_TIMEOUT_MS: u64 = 60_000;
/// Default seconds for which a run of a job that is not concurrent continues without a master.
pub const DISCONNECT_S: u64 = 60;
/// The message of a run that was stopped because of its job's time limit.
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

    /// Stop a run whose node has had no master for this long, and give it up only once that has
    /// certainly happened.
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
    /// Each of these jobs has succeeded since the last start.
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
    /// How many starts it has in all; `None` = no limit.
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
    /// They are left out once they are late, also if they had to wait for the previous run.
    Skip,
    /// One run for all of them, at once (Chronos).
    #[default]
    Once,
    /// A run for each.
    All,
}

/// A job with its schedule state and history.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobRecord {
    pub job: Job,
    /// The next due time; `None` if there is none.
    pub next: Option<Time>,
    /// Starts by the schedule that remain; `None` = no limit.
    pub left: Option<u32>,
    pub counts: RunCounts,
    /// Parents that have succeeded since the last start.
    pub succeeded_parents: BTreeSet<JobName>,
    /// Past runs, the latest last.
    pub runs: VecDeque<PastRun>,
    /// The latest due times that got no run, the latest last.
    #[serde(default, skip_serializing_if = "VecDeque::is_empty")]
    pub skips: VecDeque<Time>,
}

/// The runs of a job that have ended. A run that was killed does not count.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunCounts {
    pub successes: u32,
    pub errors: u32,
    pub errors_since_success: u32,
    pub last_success: Option<Time>,
    pub last_error: Option<Time>,
    /// Due times without a run of their own.
    pub skipped: u32,
}

impl RunCounts {
    /// Whether the last run succeeded; `None`: there was none.
    pub fn last_succeeded(&self) -> Option<bool> {
        match (self.last_success, self.last_error) {
            (None, None) => None,
            (success, error) => Some(success >= error),
        }
    }
}

/// The owner of an instance, which decides what happens when a task exits.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Owner {
    /// An app: another task follows.
    #[default]
    App,
    /// A run of a job: it is over, or tried again.
    Job(Arc<Run>),
}

impl Owner {
    pub fn is_app(&self) -> bool {
        *self == Owner::App
    }

    pub fn run(&self) -> Option<&Run> {
        match self {
            Owner::App => None,
            Owner::Job(run) => Some(run),
        }
    }
}

/// A run of a job that has not ended. Its tasks, one for each try, are those of its instance.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Run {
    pub job: JobName,
    /// The job's definition and owner, copied in case the job is changed or removed.
    pub app: Arc<App>,
    pub owner: String,
    pub cause: Cause,
    /// When it was due, or asked for.
    pub due: Time,
    /// When its first task was started.
    pub started: Option<Time>,
    /// How often it may be started again after a failure.
    pub retries: u32,
    pub delay: LaunchDelay,
    pub stop_after_ms: Option<u64>,
    /// The run exceeded its time limit, so its exit counts as a failure.
    pub overdue: bool,
    /// The last try that failed.
    pub failed: Option<FailedAttempt>,
    /// The status code that was reported for the present try.
    pub reported: Option<i32>,
    /// Elements that it says it has processed.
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

/// A run that has ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PastRun {
    pub instance_id: InstanceId,
    pub cause: Cause,
    pub due: Time,
    pub started: Option<Time>,
    pub ended: Time,
    pub outcome: Outcome,
    /// How often it was started.
    pub tries: u32,
    /// Elements that it says it has processed.
    pub processed: u64,
    pub exit_code: Option<i32>,
    /// The agent's final message, or the reason why there is no outcome.
    pub message: String,
    /// The last task and where it ran; `None` if the run was never scheduled.
    pub last: Option<(TaskId, AgentId, String)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    Succeeded,
    Failed,
    /// Somebody stopped it.
    Killed,
    /// The node was lost during the run, which may or may not have completed.
    Unknown,
    /// Its command has ended, and the work goes on elsewhere until its end is reported.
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
    /// The runs of a job that have not ended, in the order of their ids.
    pub fn runs_of(&self, name: &JobName) -> Vec<&super::Instance> {
        let path = name.path();
        let prefix = InstanceId::prefix(&path);
        let like = self.instances.range(InstanceId(prefix.clone())..);
        let like = like.take_while(|(id, _)| id.0.starts_with(&prefix));
        like.map(|(_, instance)| instance).filter(|one| one.app_id == path).collect()
    }

    /// Whether a job has or has had a run.
    pub fn has_run(&self, name: &JobName) -> bool {
        self.jobs.get(name).is_some_and(|record| !record.runs.is_empty())
            || !self.runs_of(name).is_empty()
    }

    /// Records a finished run and prunes the oldest ones.
    pub(crate) fn record_run(&mut self, name: &JobName, mut run: PastRun) {
        let (most, least) = RUNS_RETAINED_PER_JOB;
        let kept = (RUNS_RETAINED_MAX / self.jobs.len().max(1)).clamp(least, most);
        if let Some((end, _)) = run.message.char_indices().nth(MESSAGE_CHARS_MAX) {
            run.message.truncate(end);
        }
        let Some(record) = self.jobs.get_mut(name).map(Arc::make_mut) else { return };
        record.runs.push_back(run);
        while record.runs.len() > kept {
            record.runs.pop_front();
        }
    }
}
