//! Saves the items of a backup as snapshots of restic.

use super::catalog::{ID, PREPARATION, archive_path, item_tags, path_of};
use super::loan::Loan;
use super::read::{LIST_TIMEOUT, check_access};
use super::session::{CACHE_PATH, Mount, Session, Setup};
use crate::backup::FullBackupError;
use crate::backup::exec::{Input, Output};
use crate::backup::full::{Destination, Part};
use crate::leader::{Directory, Leader};
use crate::streams::AgentStream;
use bramble_core::backup::CopyMethod;
use bramble_core::model::{AgentId, Repository};
use bramble_protocol::backup::{BackupItem, ItemKind, STATE_FILE};
use bramble_protocol::message::StreamRequest;
use bramble_protocol::volume::VolumeRequest;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// During a pause, the repository counts as unreachable if it takes twice as long to open as before, plus this.
const PROBE_MARGIN: Duration = Duration::from_secs(2);
/// Loads the index into the cache.
const LOAD_INDEX: &str = "exec restic list blobs --no-lock > /dev/null";
/// restic's exit code for a snapshot that lacks files that it could not read.
const EXIT_INCOMPLETE: i32 = 3;

/// How much of the end of restic's output is searched for its summary, in bytes.
const SUMMARY_BYTES_MAX: usize = 16 * 1024;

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

pub(super) struct ResticDestination<'a> {
    leader: &'a Leader,
    repository: &'a Repository,
    host: &'a str,
    id: &'a str,
    /// The session without an item's files. Only one session runs at a time.
    session: Option<Session>,
    /// How long the repository took to open before the current pause.
    opening_time: Duration,
    /// restic's cache on each node, which lasts for one backup.
    caches: BTreeMap<AgentId, Loan>,
    /// The local copies that wait for their upload, by their paths in the repository.
    copies: BTreeMap<String, Loan>,
    pub items: Vec<BackupItem>,
}

impl<'a> ResticDestination<'a> {
    pub fn new(leader: &'a Leader, repository: &'a Repository, host: &'a str, id: &'a str) -> Self {
        let (session, opening_time, caches, copies, items) = Default::default();
        Self { leader, repository, host, id, session, opening_time, caches, copies, items }
    }

    pub async fn session(&mut self) -> Result<&Session, FullBackupError> {
        let session = match self.session.take() {
            Some(session) => session,
            None => Session::start(self.leader, self.repository).await?,
        };
        Ok(self.session.insert(session))
    }

    pub async fn end_session(&mut self) {
        if let Some(session) = self.session.take() {
            session.stop().await;
        }
    }

    /// A task on another node cannot reach a local repository.
    fn needs_archive(&self, item: &BackupItem) -> bool {
        self.repository.node.as_ref().is_some_and(|node| *node != item.node)
    }

    async fn start_on(
        &mut self,
        agent_id: &AgentId,
        data: Option<Mount<'_>>,
    ) -> Result<Session, FullBackupError> {
        let node = self.leader.agent_name(agent_id);
        if self
            .leader
            .store
            .read(|state| state.is_draining(agent_id) || state.is_restricted(agent_id))
        {
            return Err(FullBackupError::Unschedulable {
                place: node,
                memory_mib: self.repository.memory_mib,
                is_local: false,
            });
        }
        self.end_session().await;
        if !self.caches.contains_key(agent_id) {
            let cache =
                Loan::accept(self.leader.open(agent_id, StreamRequest::LendScratch).await?).await?;
            self.caches.insert(agent_id.clone(), cache);
        }
        let cache = self.caches.get(agent_id).map(|cache| Mount {
            host_path: &cache.host_path,
            path: CACHE_PATH,
            writable: true,
        });
        let mounts: Vec<_> = data.into_iter().chain(cache).collect();
        let started = Session::start_with(
            self.leader,
            self.repository,
            &Setup { node: Some(&node), mounts: &mounts, ..Setup::default() },
        )
        .await;
        // A loan ends with the agent's connection.
        started.inspect_err(|_| drop(self.caches.remove(agent_id)))
    }

    fn arguments(&self, id: &str, tags: Vec<String>, more: &[&str]) -> Vec<String> {
        let mut arguments =
            Vec::from(["backup", "--json", "--host", self.host].map(str::to_string));
        arguments.extend(
            tags.into_iter().chain([format!("{ID}{id}")]).map(|tag| format!("--tag={tag}")),
        );
        arguments.extend(more.iter().map(|argument| argument.to_string()));
        arguments
    }

    pub async fn save_state(
        &mut self,
        state: &[u8],
        tags: Vec<String>,
    ) -> Result<(), FullBackupError> {
        let mut arguments =
            self.arguments(self.id, tags, &["--stdin", "--stdin-filename", STATE_FILE]);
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

    async fn upload(
        &mut self,
        id: &str,
        item: &BackupItem,
        directory: &Directory,
    ) -> Result<Summary, FullBackupError> {
        let path = path_of(item);
        let loan = match self.copies.remove(&path) {
            Some(copy) => copy,
            None => {
                Loan::accept(
                    self.leader
                        .open_directory(directory, VolumeRequest::Lend { writable: false })
                        .await?,
                )
                .await?
            }
        };
        let mut arguments = self.arguments(id, item_tags(item), &[]);
        // A repository inside the directory would double in size with each backup.
        if let Ok(inner) = Path::new(&self.repository.location).strip_prefix(&item.name)
            && item.kind == ItemKind::HostDirectory
        {
            arguments.push(format!("--exclude={path}/{}", inner.display()));
        }
        arguments.extend(["--".into(), path.clone()]);
        let mount = Mount { host_path: &loan.host_path, path: &path, writable: false };
        let session = self.start_on(&directory.agent_id, Some(mount)).await?;
        let saved = async {
            let (_input, output) = session.spawn(&borrowed(&arguments)).await?;
            summary(output, id == PREPARATION || item.method == Some(CopyMethod::Live)).await
        };
        let saved = saved.await;
        session.stop().await;
        let summary = saved?;
        loan.end().await.map(|_| summary)
    }
}

impl Destination for ResticDestination<'_> {
    async fn progress(&mut self, _step: &str) -> Result<(), FullBackupError> {
        Ok(())
    }

    async fn prepare(&mut self, parts: &[Part]) -> Result<(), FullBackupError> {
        self.copies.clear();
        let Some((_, first)) = parts.first().filter(|(item, _)| !self.needs_archive(item)) else {
            return self.session().await.map(drop);
        };
        let session = self.start_on(&first.agent_id, None).await?;
        let (session, began) = (self.session.insert(session), Instant::now());
        check_access(session).await?;
        self.opening_time = began.elapsed();
        if self.repository.node.is_some() {
            return Ok(());
        }
        let (_input, mut output) = session.spawn_script(LOAD_INDEX, &[]).await?;
        let _only_faster = timeout(LIST_TIMEOUT, output.next()).await;
        for (item, directory) in parts {
            // The first upload is the long one. After it, the pause sends only what has changed.
            if self
                .leader
                .store
                .read(|state| state.item_record(&item.data_item()?).scheduled)
                .is_none()
            {
                let _repeated_during_the_pause =
                    Box::pin(self.upload(PREPARATION, item, directory)).await;
            }
        }
        if self.session.is_none() {
            self.session = Some(self.start_on(&first.agent_id, None).await?);
        }
        Ok(())
    }

    async fn detach(&mut self, parts: &[Part]) -> Result<bool, FullBackupError> {
        let limit = self.opening_time * 2 + PROBE_MARGIN;
        if self.repository.node.is_some()
            || matches!(timeout(limit, check_access(self.session().await?)).await, Ok(Ok(())))
        {
            return Ok(false);
        }
        for (item, directory) in parts {
            let copy = async {
                Loan::accept(self.leader.open_directory(directory, VolumeRequest::LendCopy).await?)
                    .await
            };
            let copy = copy.await.map_err(|error| {
                error.context("the repository is unreachable while its apps are stopped")
            })?;
            self.copies.insert(path_of(item), copy);
        }
        Ok(true)
    }

    async fn save_archive(
        &mut self,
        item: BackupItem,
        mut archive: AgentStream,
    ) -> Result<(), FullBackupError> {
        let path = archive_path(&item);
        let arguments =
            self.arguments(self.id, item_tags(&item), &["--stdin", "--stdin-filename", &path[1..]]);
        let (mut input, output) = self.session().await?.spawn(&borrowed(&arguments)).await?;
        let ((), summary) =
            tokio::try_join!(feed(&mut archive, &mut input), summary(output, false))?;
        self.record(BackupItem { path, ..item }, summary);
        Ok(())
    }

    async fn save_directory(
        &mut self,
        item: BackupItem,
        directory: &Directory,
    ) -> Result<(), FullBackupError> {
        if self.needs_archive(&item) {
            let archive = self
                .leader
                .open_directory(directory, VolumeRequest::Export { snapshot: None })
                .await?;
            return self.save_archive(item, archive).await;
        }
        // The app on which the repository depends is starting again.
        let deadline = Instant::now() + LIST_TIMEOUT;
        while !self.copies.is_empty()
            && let Err(error) = check_access(self.session().await?).await
        {
            if Instant::now() > deadline {
                return Err(error);
            }
            tokio::time::sleep(PROBE_MARGIN).await;
        }
        let summary = self.upload(self.id, &item, directory).await?;
        self.record(BackupItem { path: path_of(&item), is_archive: false, ..item }, summary);
        Ok(())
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

fn borrowed(arguments: &[String]) -> Vec<&str> {
    arguments.iter().map(String::as_str).collect()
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
