//! Saves a full backup in a restic repository, and removes the backups that have expired.

use super::read::{DATA_TIMEOUT, OPEN_TIMEOUT, check_access, snapshots};
use super::session::Session;
use super::{BackupSecret, COMPLETE, ID_TAG};
use crate::backup::BackupSource;
use crate::backup::FullBackupError;
use crate::backup::exec::{Input, Output};
use crate::backup::full::{Destination, FullBackup};
use crate::leader::backup_activity::ActivityGuard;
use crate::leader::{Directory, Leader};
use crate::streams::AgentStream;
use crate::vault::Vault;
use bramble_core::backup::{CopyMethod, plan_backup};
use bramble_core::model::{BackupSchedule, Repository, Retention, Time, VolumeId};
use bramble_io::backup as file;
use bramble_protocol::backup::{BackupContents, BackupItem, ItemKind, STATE_FILE, backup_id};
use bramble_protocol::secret::Secret;
use bramble_protocol::volume::VolumeRequest;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::Instant;

/// restic's exit code for a snapshot that lacks files that it could not read.
const EXIT_INCOMPLETE: i32 = 3;
/// How much of the end of restic's output is searched for its summary, in bytes.
const SUMMARY_BYTES_MAX: usize = 16 * 1024;
/// restic keeps only the last backup of a day, which may be from just after a loss of data.
const KEEP_ALL_WITHIN: &str = "2d";
/// The number of snapshots that one `restic forget` removes.
const FORGET_BATCH: usize = 200;
/// restic takes the end of its input for the end of the file, so a truncated state must not reach it.
const SAVE_STATE: &str = r#"cat > /tmp/state && [ $(wc -c < /tmp/state) = $1 ] && shift && exec restic "$@" < /tmp/state"#;

/// A backup that makes no progress for this long fails, so that paused apps start again.
const STALL_TIMEOUT: Duration = Duration::from_secs(30 * 60);

/// A progress record in the output of `restic backup --json`.
#[derive(Default, PartialEq, Deserialize)]
#[serde(default)]
struct Status {
    total_files: u64,
    files_done: u64,
    bytes_done: u64,
}

/// The last record in the output of `restic backup --json`.
#[derive(Deserialize)]
struct Summary {
    snapshot_id: String,
    total_bytes_processed: u64,
}

struct ResticDestination<'a> {
    leader: &'a Leader,
    repository: &'a Repository,
    /// The arguments of `restic backup` that all snapshots of this backup share.
    arguments: Vec<String>,
    /// The session for data that arrives on standard input. Only one session runs at a time.
    session: Option<Session>,
    items: Vec<BackupItem>,
}

/// Takes the scheduled backup. Returns the saved volumes, and why old backups were not removed.
///
/// # Errors
/// The backup is not complete.
pub async fn take_backup(
    leader: &Leader,
    (vault, source): (&Vault, &BackupSource),
    activity: &ActivityGuard<'_>,
    schedule: &BackupSchedule,
    started_at: Time,
) -> Result<(Vec<VolumeId>, Option<String>), FullBackupError> {
    let settings = &schedule.settings;
    let (plan, passphrase, cluster) = leader.store.read(|state| {
        let passphrase = vault.open(state, &BackupSecret::Passphrase.name())?;
        let passphrase = passphrase.ok_or(FullBackupError::NoPassphrase)?;
        let cluster = state.cluster.as_ref().map(|cluster| cluster.id.clone()).unwrap_or_default();
        let plan = plan_backup(state, &settings.options)?;
        Ok::<_, FullBackupError>((plan, passphrase, cluster))
    })?;
    let source = source.clone();
    let state = blocking(move || Ok(source()?)).await?;
    // Retention is per host, so clusters that share a repository leave each other's backups alone.
    let (host, tag) = (format!("bramble-{cluster}"), format!("{ID_TAG}{}", backup_id(started_at)));
    let arguments = ["backup", "--json", "--host", &host, "--tag", &tag].map(str::to_string).into();
    let mut destination = ResticDestination {
        leader,
        repository: &settings.repository,
        arguments,
        session: None,
        items: Vec::new(),
    };
    let result = async {
        activity.update(|running| running.progress = "opening the repository".into());
        open_repository(destination.session().await?, schedule.last_success.is_none()).await?;
        let omitted =
            FullBackup { leader, activity, destination: &mut destination }.run(&plan).await?;
        activity.update(|running| running.progress = "copying the cluster state".into());
        let contents =
            BackupContents { started_at, items: destination.items.clone(), omitted, key: None };
        destination
            .save_state(&blocking(move || seal(&state, contents, &passphrase)).await?)
            .await?;
        let expired = async {
            // A user who requests a backup or changes a setting has not asked to delete anything.
            if schedule.request.is_some() {
                return Ok(());
            }
            activity.update(|running| running.progress = "removing old backups".into());
            expire(destination.session().await?, &host, settings.keep).await
        };
        let error = expired
            .await
            .err()
            .map(|error| format!("it is complete, but old backups were not removed, which the next scheduled backup tries again: {error}"));
        let volumes = plan.volumes.iter().flat_map(|set| &set.volumes);
        Ok((volumes.map(|volume| volume.id.clone()).collect(), error))
    };
    let result = result.await;
    destination.end_session().await;
    result
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, FullBackupError> + Send + 'static,
) -> Result<T, FullBackupError> {
    tokio::task::spawn_blocking(work).await?
}

fn seal(
    state: &[u8],
    contents: BackupContents,
    passphrase: &Secret,
) -> Result<Vec<u8>, FullBackupError> {
    let sealed = file::open(state, None)
        .and_then(|backup| file::write(&file::Backup { contents: Some(contents), ..backup }))
        .and_then(|plaintext| file::seal(&plaintext, passphrase));
    Ok(sealed?)
}

async fn open_repository(session: &Session, may_create: bool) -> Result<(), FullBackupError> {
    match check_access(session).await {
        // The first error explains more, such as a wrong password for a repository that exists.
        Err(error) if may_create && !error.is_retryable() => {
            let created = session.run(&["init"], OPEN_TIMEOUT).await;
            created
                .map(drop)
                .map_err(|other| if is_already_initialized(&other) { error } else { other })
        }
        Err(error) => Err(error),
        // Removes only the locks of processes that have been gone for half an hour.
        Ok(()) => session.run(&["unlock"], OPEN_TIMEOUT).await.map(drop),
    }
}

/// `restic init` has no exit code for this.
fn is_already_initialized(error: &FullBackupError) -> bool {
    let FullBackupError::Exited { stderr, .. } = error.root_cause() else { return false };
    stderr.0.iter().any(|line| line.contains("already"))
}

/// Lets restic's policy choose among the complete backups, and then removes all snapshots that belong
/// to none of those that remain.
async fn expire(session: &Session, host: &str, keep: Retention) -> Result<(), FullBackupError> {
    let [daily, weekly, monthly] =
        [keep.daily, keep.weekly, keep.monthly].map(|count| count.to_string());
    let mut policy = vec![
        "--keep-last",
        "1",
        "--keep-daily",
        &daily,
        "--keep-weekly",
        &weekly,
        "--keep-monthly",
        &monthly,
    ];
    if keep.daily > 0 {
        policy.extend(["--keep-within", KEEP_ALL_WITHIN]);
    }
    session
        .run(
            &[&["forget", "--quiet", "--host", host, "--tag", COMPLETE], &policy[..]].concat(),
            DATA_TIMEOUT,
        )
        .await?;
    let all = snapshots(session, &["--host", host]).await?;
    let kept: BTreeSet<&str> = all
        .iter()
        .filter(|snapshot| snapshot.is_complete())
        .filter_map(|snapshot| snapshot.backup())
        .collect();
    let expired =
        all.iter().filter(|snapshot| snapshot.backup().is_some_and(|id| !kept.contains(id)));
    let expired: Vec<&str> = expired.map(|snapshot| snapshot.id.as_str()).collect();
    for ids in expired.chunks(FORGET_BATCH) {
        session.run(&[&["forget", "--quiet"], ids].concat(), DATA_TIMEOUT).await?;
    }
    if expired.is_empty() {
        Ok(())
    } else {
        session.run(&["prune", "--quiet"], DATA_TIMEOUT).await.map(drop)
    }
}

/// Reads the output of `restic backup` to its end. In a live copy, files may vanish.
async fn summary(mut output: Output, is_live: bool) -> Result<Summary, FullBackupError> {
    let (mut tail, mut progress, mut deadline) = (Vec::new(), None, Instant::now() + STALL_TIMEOUT);
    let finished = loop {
        match tokio::time::timeout_at(deadline, output.next()).await {
            Ok(Ok(Some(bytes))) => tail.extend(bytes),
            Ok(end) => break end.map(drop),
            Err(_) => break Err(FullBackupError::Stalled { stderr: output.last_lines() }),
        }
        tail.drain(..tail.len().saturating_sub(SUMMARY_BYTES_MAX));
        if let Some(status) =
            last_record::<Status>(&tail).filter(|status| Some(status) != progress.as_ref())
        {
            (progress, deadline) = (Some(status), Instant::now() + STALL_TIMEOUT);
        }
    };
    let has_only_vanished = |errors: String| {
        let mut about_files = errors.lines().filter(|line| line.contains(r#""during":"#));
        about_files.all(|line| line.contains("no such file") || line.contains(r#""Err":2}"#))
    };
    match finished {
        Err(FullBackupError::Exited { code: EXIT_INCOMPLETE, .. })
            if is_live && output.all_errors().is_some_and(has_only_vanished) => {}
        finished => finished.map_err(|error| error.context("restic backup failed"))?,
    }
    last_record(&tail).ok_or(FullBackupError::NoSummary)
}

fn last_record<T: DeserializeOwned>(lines: &[u8]) -> Option<T> {
    lines.split(|byte| *byte == b'\n').rev().find_map(|line| serde_json::from_slice(line).ok())
}

impl ResticDestination<'_> {
    async fn session(&mut self) -> Result<&Session, FullBackupError> {
        let session = match self.session.take() {
            Some(session) => session,
            None => Session::start(self.leader, self.repository).await?,
        };
        Ok(self.session.insert(session))
    }

    async fn end_session(&mut self) {
        if let Some(session) = self.session.take() {
            session.stop().await;
        }
    }

    fn arguments(&self, more: &[&str]) -> Vec<String> {
        self.arguments
            .iter()
            .cloned()
            .chain(more.iter().map(|argument| argument.to_string()))
            .collect()
    }

    async fn save_state(&mut self, state: &[u8]) -> Result<(), FullBackupError> {
        let mut arguments =
            self.arguments(&["--tag", COMPLETE, "--stdin", "--stdin-filename", STATE_FILE]);
        arguments.insert(0, state.len().to_string());
        let (mut input, output) =
            self.session().await?.spawn_script(SAVE_STATE, &borrowed(&arguments)).await?;
        let writing = async {
            input.write(state).await;
            input.close().await;
        };
        tokio::join!(writing, summary(output, false)).1.map(drop)
    }

    fn record(&mut self, item: BackupItem, summary: Summary) {
        self.items.push(BackupItem {
            bytes: summary.total_bytes_processed,
            snapshot: Some(summary.snapshot_id),
            ..item
        });
    }
}

fn borrowed(arguments: &[String]) -> Vec<&str> {
    arguments.iter().map(String::as_str).collect()
}

/// Returns an item's path in its snapshot. It must not change, or restic would read all files again.
fn path_of(item: &BackupItem) -> String {
    match item.kind {
        ItemKind::Image => format!("/backup/images/{}", item.name),
        ItemKind::Volume => format!("/backup/volumes/{}", item.name),
        ItemKind::HostDirectory => format!("/backup/hosts/{}{}", item.node, item.name),
    }
}

async fn feed(archive: &mut AgentStream, input: &mut Input) -> Result<(), FullBackupError> {
    while let Some(chunk) = archive.next_chunk().await? {
        if !input.write(&chunk).await {
            break;
        }
    }
    input.close().await;
    Ok(())
}

impl Destination for ResticDestination<'_> {
    async fn progress(&mut self, _step: &str) -> Result<(), FullBackupError> {
        Ok(())
    }

    async fn save_archive(
        &mut self,
        item: BackupItem,
        mut archive: AgentStream,
    ) -> Result<(), FullBackupError> {
        // restic before 0.17 cannot save standard input in a subdirectory.
        let name =
            format!("{}.tar", path_of(&item).trim_start_matches("/backup/").replace('/', "_"));
        let arguments = self.arguments(&["--stdin", "--stdin-filename", &name]);
        let (mut input, output) = self.session().await?.spawn(&borrowed(&arguments)).await?;
        let ((), summary) =
            tokio::try_join!(feed(&mut archive, &mut input), summary(output, false))?;
        self.record(BackupItem { path: format!("/{name}"), ..item }, summary);
        Ok(())
    }

    async fn save_directory(
        &mut self,
        item: BackupItem,
        directory: &Directory,
    ) -> Result<(), FullBackupError> {
        // A task on another node cannot reach a local repository.
        if self.repository.node.as_ref().is_some_and(|node| *node != item.node) {
            let archive = self
                .leader
                .open_directory(directory, VolumeRequest::Export { snapshot: None })
                .await?;
            return self.save_archive(item, archive).await;
        }
        self.end_session().await;
        let (path, is_live) = (path_of(&item), item.method == Some(CopyMethod::Live));
        let arguments = self.arguments(&["--", &path]);
        let save = async |session: &Session| {
            let (_input, output) = session.spawn(&borrowed(&arguments)).await?;
            summary(output, is_live).await
        };
        let (summary, _) =
            Session::with_directory(self.leader, self.repository, (directory, &path, false), save)
                .await?;
        self.record(BackupItem { path, is_archive: false, ..item }, summary);
        Ok(())
    }
}
