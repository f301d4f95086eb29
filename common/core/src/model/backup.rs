//! The settings of full backups, their schedule, and the progress of a restore.

use super::{AgentId, JobName, JobRecord, Outcome, Schedule, State, Time, Trigger};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The job whose runs execute restic. Only administrators may change it or enter its tasks.
pub const BACKUP_JOB: &str = "bramble-backup";

/// The contents of a full backup, and how they are copied.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct BackupOptions {
    /// Required if an app or a job uses a plain volume.
    pub plain_volumes: Option<PlainVolumeCopy>,
    /// The names of the volumes to leave out.
    pub exclude: BTreeSet<String>,
    pub host_directories: BTreeSet<HostDirectory>,
}

/// How volumes without snapshots are copied.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum PlainVolumeCopy {
    /// The volume's apps are stopped during the copy.
    Pause,
    Live,
}

impl BackupOptions {
    /// Whether the user has named the directory, or one above it.
    pub fn includes(&self, directory: &HostDirectory) -> bool {
        let mut named = self.host_directories.iter();
        named.any(|parent| parent.node == directory.node && parent.contains(&directory.path))
    }

    pub fn excludes(&self, directory: &HostDirectory) -> bool {
        self.exclude.iter().any(|parent| std::path::Path::new(&directory.path).starts_with(parent))
    }
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub struct HostDirectory {
    /// The name of the node.
    pub node: String,
    pub path: String,
}

/// The scheduled backup to a restic repository.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupSchedule {
    pub settings: BackupSettings,
    /// The due times up to this date have been handled.
    pub handled_until: Time,
    /// The log index of a request to back up now.
    pub request: Option<u64>,
    /// When the last complete backup to this repository began. Until there is one, a missing
    /// repository is created. Afterward, it means that a disk is not mounted.
    pub last_success: Option<Time>,
    /// The failure of the last attempt.
    pub last_failure: Option<BackupFailure>,
    #[serde(default, skip_serializing_if = "Verification::is_default")]
    pub verification: Verification,
}

/// The results of reading a repository back.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verification {
    /// The number of checks so far, which selects the next part.
    pub count: u64,
    /// Stays until a check of all data succeeds.
    pub damage: Option<String>,
}

impl Verification {
    fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

/// How long a backup may keep apps stopped, unless their labels say otherwise, in milliseconds.
pub const PAUSE_LIMIT_DEFAULT_MS: u64 = 2 * 60 * 60 * 1000;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupSettings {
    pub repository: Repository,
    pub schedule: Schedule,
    pub options: BackupOptions,
    pub keep: Retention,
    pub paused: bool,
}

/// How to run restic. Its environment and credentials are secrets.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Repository {
    /// The repository's location, without a password.
    pub location: String,
    /// The name of the node that has the repository, if it is a local directory.
    pub node: Option<String>,
    pub image: String,
    pub memory_mib: u32,
}

/// How many backups to keep, as for `restic forget`. The newest is always kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Retention {
    pub daily: u32,
    pub weekly: u32,
    pub monthly: u32,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupFailure {
    pub at: Time,
    pub message: String,
}

/// The full backup from which this cluster was restored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreRecord {
    /// Identifies the backup, so that only the same restore can resume.
    pub backup: String,
    /// The agent that takes the place of each node of the old cluster, by the old node's name.
    pub nodes: BTreeMap<String, AgentId>,
    /// Whether all records are in the state. Volumes may still wait for their data.
    pub has_all_records: bool,
}

impl Default for Retention {
    fn default() -> Self {
        Self { daily: 7, weekly: 4, monthly: 6 }
    }
}

impl JobName {
    pub fn is_backup(&self) -> bool {
        self.as_str() == BACKUP_JOB
    }
}

impl BackupSchedule {
    /// Returns the date of the next backup, which may be in the past.
    pub fn due(&self) -> Option<Time> {
        self.settings.schedule.next_after(self.handled_until)
    }
}

impl State {
    /// Returns the name of the node that has the backup repository, if that is a local directory.
    pub fn repository_node(&self) -> Option<&String> {
        self.backups.as_ref()?.settings.repository.node.as_ref()
    }

    pub fn is_repository_damaged(&self) -> bool {
        self.backups.as_ref().is_some_and(|backups| backups.verification.damage.is_some())
    }

    /// Returns the names of the jobs that a full backup restores.
    pub fn lasting_jobs(&self) -> impl Iterator<Item = &JobName> {
        let jobs = self.jobs.iter().filter(|(_, record)| record.job.trigger != Trigger::Single);
        jobs.map(|(name, _)| name).filter(|name| !name.is_backup())
    }
}

impl State {
    /// Returns the result of a job's last run. The backup job's runs only host restic, so a failed backup overrides them.
    pub fn last_outcome(&self, record: &JobRecord) -> Option<Outcome> {
        let has_failed = record.job.name.as_str() == BACKUP_JOB
            && self.backups.as_ref().is_some_and(|backups| backups.last_failure.is_some());
        record.runs.back().map(|run| if has_failed { Outcome::Failed } else { run.outcome })
    }
}
