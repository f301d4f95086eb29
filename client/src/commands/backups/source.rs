//! A full backup that a restore reads: from a directory, or through the cluster from a restic repository.

use super::sealed_file::SealedReader;
use super::{directory, passphrase};
use crate::api::{Body, Client, ResticOverrides};
use anyhow::{Context, Result};
use bramble_io::SealingKey;
use bramble_io::backup::{Backup, is_sealed, open};
use bramble_protocol::backup::{
    BackupContents, BackupItem, RepositoryRequest, STATE_FILE, StoredBackup,
};
use bytes::Bytes;
use futures_util::{Stream, TryStreamExt, stream};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Frame;
use indicatif::ProgressBar;
use std::path::{Path, PathBuf};
use std::sync::Arc;

pub(super) struct Source {
    pub state: Backup,
    pub contents: BackupContents,
    pub restic: ResticOverrides,
    /// The directory and the key of its files; `None` for a repository.
    files: Option<(PathBuf, Arc<SealingKey>)>,
}

async fn decrypt(file: &[u8], passphrase_file: Option<&Path>) -> Result<(Backup, BackupContents)> {
    let passphrase =
        if is_sealed(file)?.1 { passphrase::read(passphrase_file, false).await? } else { None };
    let state = open(file, passphrase.as_ref())?;
    let contents = state
        .contents
        .clone()
        .context("it has only the state. Restore it on a node, without --all")?;
    Ok((state, contents))
}

impl Source {
    pub async fn from_directory(path: &Path, passphrase_file: Option<&Path>) -> Result<Self> {
        let directory = directory::find(path)?;
        let file = directory.join(STATE_FILE);
        let opened = async { decrypt(&std::fs::read(&file)?, passphrase_file).await };
        let (state, contents) =
            opened.await.with_context(|| format!("failed to open {}", file.display()))?;
        let key = contents
            .key
            .as_ref()
            .context("this is the state of a backup in a restic repository. Use --repository")?;
        let files = Some((directory, Arc::new(SealingKey::new(key)?)));
        Ok(Self { state, contents, files, restic: ResticOverrides::default() })
    }

    /// Opens the backup with this ID, or the newest.
    pub async fn from_repository(
        client: &Client,
        restic: ResticOverrides,
        id: Option<&str>,
        passphrase_file: Option<&Path>,
    ) -> Result<Self> {
        let stored: Vec<StoredBackup> =
            client.use_repository(&RepositoryRequest::List, &restic).await?.json().await?;
        let chosen = stored
            .into_iter()
            .rfind(|backup| id.is_none_or(|id| backup.id == id))
            .with_context(|| match id {
                Some(id) => format!("the repository has no backup {id}. Run `bramble backup ls`"),
                None => "the repository has no complete backup".into(),
            })?;
        let request =
            RepositoryRequest::Read { snapshot: chosen.snapshot, path: format!("/{STATE_FILE}") };
        let file = client.use_repository(&request, &restic).await?.all_data().await?;
        let opened = decrypt(&file, passphrase_file).await;
        let (state, contents) =
            opened.with_context(|| format!("failed to open the backup {}", chosen.id))?;
        Ok(Self { state, contents, files: None, restic })
    }

    /// Checks that an item's file is present and has its full length.
    pub fn check(&self, item: &BackupItem) -> Result<()> {
        self.files.as_ref().map_or(Ok(()), |(directory, key)| {
            SealedReader::open(directory, item, key.clone()).map(drop)
        })
    }

    /// Returns the tar archive of an item.
    pub async fn archive(
        &self,
        client: &Client,
        item: &BackupItem,
        bar: &ProgressBar,
    ) -> Result<Body> {
        if let Some((directory, key)) = &self.files {
            let mut reader = SealedReader::open(directory, item, key.clone())?;
            return Ok(body(
                stream::iter(std::iter::from_fn(move || reader.read().transpose())),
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
