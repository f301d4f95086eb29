//! The full backups that a command reads: from a directory, or through the cluster from a restic repository.

use super::args::{PlaceArgs, RepositoryArgs};
use super::sealed_file::ItemReader;
use super::{directory, passphrase};
use crate::api::{Body, Client, ResticOverrides};
use crate::output::note;
use anyhow::{Context, Result, bail, ensure};
use bramble_io::SealingKey;
use bramble_io::backup::{Backup, is_sealed, open};
use bramble_io::sealed_file::CHUNK_BYTES;
use bramble_protocol::backup::{
    BackupContents, BackupItem, ItemFailure, RepositoryRequest, STATE_FILE, StoredBackup,
    backup_time, restic_host,
};
use bramble_protocol::native::BackupSchedulePatch;
use bramble_protocol::operations as op;
use bramble_protocol::secret::Secret;
use bytes::Bytes;
use futures_util::{Stream, TryStreamExt, stream};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Frame;
use indicatif::ProgressBar;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::sync::OnceCell;

/// The items of one backup.
pub(super) struct Source {
    pub contents: BackupContents,
    pub restic: ResticOverrides,
    /// The directory and the key of its files; `None` for a repository.
    files: Option<(PathBuf, Arc<SealingKey>)>,
}

pub(super) enum Entry {
    Directory(directory::Saved),
    Repository(StoredBackup),
}

impl Entry {
    fn id(&self) -> &str {
        match self {
            Self::Directory(saved) => &saved.id,
            Self::Repository(stored) => &stored.id,
        }
    }

    /// Identifies the cluster, unless the backup is damaged.
    fn host(&self) -> Option<String> {
        match self {
            Self::Directory(saved) => saved.cluster().as_deref().map(restic_host),
            Self::Repository(stored) => Some(stored.host.clone()),
        }
    }
}

/// The backups in one place.
pub(super) struct Backups<'a> {
    client: &'a Client,
    restic: ResticOverrides,
    passphrase_file: Option<&'a Path>,
    passphrase: OnceCell<Option<Secret>>,
    /// Newest first, and never empty.
    pub entries: Vec<Entry>,
}

pub(super) async fn has_schedule(client: &Client) -> Result<bool> {
    match client.call(op::GetBackupSchedule::new()).await {
        Err(error) if error.status() == Some(http::StatusCode::NOT_FOUND) => Ok(false),
        response => Ok(response.map(|_| true)?),
    }
}

impl<'a> Backups<'a> {
    /// Lists a directory, which needs no cluster, or else the repository.
    pub async fn open(
        client: &'a Client,
        path: Option<&Path>,
        access: &RepositoryArgs,
        passphrase_file: Option<&'a Path>,
    ) -> Result<Self> {
        let patch = access.patch()?;
        let has_repository = patch != BackupSchedulePatch::default();
        let restic = ResticOverrides { image: patch.image.clone(), memory_mib: patch.memory_mib };
        let entries: Vec<Entry> = match path {
            Some(_) if has_repository => bail!("name either a directory or a repository"),
            Some(path) => directory::backups(path)?.into_iter().map(Entry::Directory).collect(),
            None if !has_repository && !has_schedule(client).await? => {
                bail!(
                    "no backups are scheduled, so name the directory of a backup. `bramble restore` also takes a restic repository with --repository and --env-file"
                )
            }
            None => {
                let has_credentials = !patch.environment.is_empty() || patch.ssh_key.is_some();
                if has_repository
                    && client.open_repository(patch).await?.parse()?.has_passphrase
                    && has_credentials
                {
                    note!(
                        "note: the credentials of the cluster's schedule are used, not those of this command"
                    );
                }
                note!("opening the repository");
                let stored: Vec<StoredBackup> =
                    client.use_repository(&RepositoryRequest::List, &restic).await?.json().await?;
                stored.into_iter().rev().map(Entry::Repository).collect()
            }
        };
        ensure!(
            !entries.is_empty(),
            "{} has no backup",
            path.unwrap_or("the repository".as_ref()).display()
        );
        Ok(Self { client, restic, passphrase_file, passphrase: OnceCell::new(), entries })
    }

    pub async fn at(client: &'a Client, place: &'a PlaceArgs) -> Result<Self> {
        Self::open(
            client,
            place.from.as_deref(),
            &RepositoryArgs::default(),
            place.passphrase_file.as_deref(),
        )
        .await
    }

    /// Keeps one backup and the earlier ones of its cluster: that with `id`, or the newest of `cluster`, or the newest.
    pub fn start_at(&mut self, id: Option<&str>, cluster: &str) -> Result<()> {
        let first = match id {
            // `backup status` prints the time with colons.
            Some(id) => self
                .entries
                .iter()
                .position(|entry| entry.id() == id.replace(':', "-"))
                .with_context(|| {
                    format!("there is no backup {id}. Run `bramble backup ls --all`")
                })?,
            None => self
                .entries
                .iter()
                .position(|entry| {
                    entry.host().is_none_or(|host| host == restic_host(cluster))
                        && !cluster.is_empty()
                })
                .unwrap_or(0),
        };
        self.entries.drain(..first);
        let host = self.entries[0].host();
        self.entries.retain(|entry| entry.host() == host);
        Ok(())
    }

    /// Like [`Self::start_at`], but a backup that the user names is the only one.
    pub fn select(mut self, id: Option<&str>, cluster: &str) -> Result<Self> {
        self.start_at(id, cluster)?;
        if id.is_some() {
            self.entries.truncate(1);
        }
        Ok(self)
    }

    async fn decrypt(&self, file: &[u8]) -> Result<(Backup, BackupContents)> {
        let read = || passphrase::read(self.passphrase_file, false);
        let passphrase = if is_sealed(file)?.1 {
            self.passphrase.get_or_try_init(read).await?.as_ref()
        } else {
            None
        };
        let state = open(file, passphrase)?;
        let contents = state
            .contents
            .clone()
            .context("it has only the state. Restore it on a node, without --all")?;
        Ok((state, contents))
    }

    pub async fn with_state(&self, entry: &Entry) -> Result<(Backup, Source)> {
        let restic = self.restic.clone();
        match entry {
            Entry::Directory(saved) => {
                let file = saved.path.join(STATE_FILE);
                let opened = async { self.decrypt(&std::fs::read(&file)?).await };
                let (state, contents) =
                    opened.await.with_context(|| format!("failed to open {}", file.display()))?;
                let key = contents.key.as_ref().context(
                    "this is the state of a backup in a restic repository. Use --repository",
                )?;
                let files = Some((saved.path.clone(), Arc::new(SealingKey::new(key)?)));
                Ok((state, Source { contents, restic, files }))
            }
            Entry::Repository(stored) => {
                let request = RepositoryRequest::Read {
                    snapshot: stored.snapshot.clone(),
                    path: format!("/{STATE_FILE}"),
                };
                let file = self.client.use_repository(&request, &restic).await?.all_data().await?;
                let (state, mut contents) = self
                    .decrypt(&file)
                    .await
                    .with_context(|| format!("failed to open the backup {}", stored.id))?;
                follow_listing(&mut contents, stored);
                Ok((state, Source { contents, restic, files: None }))
            }
        }
    }

    /// A repository lists its items without the passphrase, unless all its backups are from 0.3.
    pub async fn source(&self, entry: &Entry) -> Result<Source> {
        let is_listed = |entry: &Entry| matches!(entry, Entry::Repository(stored) if !stored.items.is_empty() || stored.partial);
        match entry {
            Entry::Repository(stored) if self.entries.iter().any(is_listed) => {
                let started_at = backup_time(&stored.id).unwrap_or_default();
                let mut contents =
                    BackupContents { started_at, items: stored.items.clone(), ..<_>::default() };
                add_missing(&mut contents, stored.missing.clone());
                Ok(Source { contents, restic: self.restic.clone(), files: None })
            }
            _ => Ok(self.with_state(entry).await?.1),
        }
    }
}

fn add_missing(contents: &mut BackupContents, items: Vec<BackupItem>) {
    if !items.is_empty() {
        contents.failures.push(ItemFailure { items, message: "not in the repository".into() });
    }
}

/// Applies what restic has done since the backup: a copy has other snapshot IDs, and a repair may have cut items.
fn follow_listing(contents: &mut BackupContents, stored: &StoredBackup) {
    let is_same = |one: &BackupItem, other: &BackupItem| {
        one.name == other.name && one.data_item() == other.data_item()
    };
    let is_cut =
        |item: &mut BackupItem| stored.missing.iter().any(|missing| is_same(missing, item));
    let cut = contents.items.extract_if(.., is_cut).collect();
    add_missing(contents, cut);
    for item in &mut contents.items {
        let listed: Vec<_> = stored.items.iter().filter(|listed| is_same(listed, item)).collect();
        if let [listed] = listed[..] {
            item.snapshot.clone_from(&listed.snapshot);
        }
    }
}

impl Source {
    pub fn made_at(&self) -> String {
        bramble_protocol::timestamp::format(self.contents.started_at)
    }

    /// Opens an item's file, and checks that it has its full length. Returns `None` for a repository.
    pub fn file(&self, item: &BackupItem) -> Result<Option<ItemReader>> {
        let file = self
            .files
            .as_ref()
            .map(|(directory, key)| ItemReader::open(directory, item, key.clone()));
        file.transpose()
    }

    /// Returns the tar archive of an item.
    pub async fn archive(
        &self,
        client: &Client,
        item: &BackupItem,
        bar: &ProgressBar,
    ) -> Result<Body> {
        if let Some(mut reader) = self.file(item)? {
            return Ok(body(
                stream::iter(std::iter::from_fn(move || {
                    reader.next_bytes(CHUNK_BYTES).transpose()
                })),
                bar.clone(),
            ));
        }
        let snapshot = item.snapshot.clone().unwrap_or_default();
        let frames = client
            .use_repository(
                &RepositoryRequest::Read { snapshot, path: item.path.clone() },
                &self.restic,
            )
            .await?;
        let chunks = stream::try_unfold(frames, |mut frames| async {
            Ok(frames.next_data().await?.map(|bytes| (bytes, frames)))
        });
        Ok(body(chunks, bar.clone()))
    }
}

fn body(
    chunks: impl Stream<Item = Result<Bytes>> + Send + Sync + 'static,
    bar: ProgressBar,
) -> Body {
    let chunks = chunks.inspect_ok(move |bytes| bar.inc(bytes.len() as u64)).map_ok(Frame::data);
    BodyExt::boxed(StreamBody::new(
        chunks.map_err(|error| std::io::Error::other(format!("{error:#}"))),
    ))
}
