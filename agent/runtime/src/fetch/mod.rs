//! Fetches the artifacts that a task needs in its sandbox before it starts (Marathon's `fetch`,
//! formerly `uris`).
//!
//! Owns the sources, size and time limits, the cache, and each file's destination in the sandbox.
//! Never writes outside a sandbox or the agent's directory. `bramble-oci` resolves paths and
//! extracts archives.

mod cache;
mod http;
mod source;
mod staging;

use bramble_core::model::Fetch;
use bramble_oci::extract::{self, ArchiveFormat, ExtractError, Source as Disposition};
use bramble_protocol::settings::how_to_allow;
use cache::Cache;
use http::HttpError;
use source::{Source, SourceError};
use staging::{Staged, Staging, StopOnDrop};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;
use thiserror::Error;

/// Maximum file size in bytes, regardless of free disk space.
const FILE_BYTES_MAX: u64 = 16 * 1024 * 1024 * 1024;
/// Maximum download time per file.
const DOWNLOAD_TIMEOUT: Duration = Duration::from_secs(30 * 60);
const MODE_FILE: u32 = 0o644;
const MODE_EXECUTABLE: u32 = 0o755;
const ANY_EXECUTE_BIT: u32 = 0o111;

/// Reports the progress of a fetch to the user.
pub type Progress<'a> = &'a (dyn Fn(String) + Send + Sync);

/// A file could not be fetched. The message includes the URI with its credentials redacted.
#[derive(Debug, Error)]
#[error("failed to fetch {uri}")]
pub struct FetchError {
    pub uri: String,
    #[source]
    pub source: FetchFailure,
}

/// Why a file could not be fetched.
#[derive(Debug, Error)]
pub enum FetchFailure {
    #[error(transparent)]
    Source(#[from] SourceError),
    #[error(
        "this node does not allow tasks to fetch host files. Serve the file over HTTP, or {}",
        how_to_allow("allow-host-volumes")
    )]
    FilesNotAllowed,
    #[error("{} is not a regular file", .0.display())]
    NotRegular(PathBuf),
    #[error("failed to read {}", path.display())]
    Read {
        path: PathBuf,
        #[source]
        source: std::io::Error,
    },
    #[error(transparent)]
    Http(#[from] HttpError),
    #[error("timed out after {} minutes", .0.as_secs() / 60)]
    Timeout(Duration),
    #[error("the file is larger than the {limit_bytes} bytes available on this node")]
    TooLarge { limit_bytes: u64 },
    #[error(transparent)]
    Extract(#[from] ExtractError),
    #[error("{0} in the sandbox is reserved for the task's output and must be a regular file")]
    ReservedLogPath(&'static str),
    #[error("the fetch was cancelled")]
    Cancelled,
}

/// The agent's fetcher could not be opened.
#[derive(Debug, Error)]
#[error("failed to create {}", path.display())]
pub struct OpenError {
    path: PathBuf,
    #[source]
    source: std::io::Error,
}

pub struct Fetcher {
    staging: Staging,
    cache: Cache,
    allow_files: Box<dyn Fn() -> bool + Send + Sync>,
}

/// Checks that `stdout` and `stderr` in the sandbox are regular files, if they exist. A directory
/// or symlink with either name would lose the task's output.
fn check_log_files(sandbox: &Path) -> Result<(), FetchFailure> {
    for name in ["stdout", "stderr"] {
        let metadata = std::fs::symlink_metadata(sandbox.join(name));
        if metadata.is_ok_and(|metadata| !metadata.is_file()) {
            return Err(FetchFailure::ReservedLogPath(name));
        }
    }
    Ok(())
}

impl Fetcher {
    /// Opens the fetcher in `dir` and removes partial downloads left by a previous process.
    ///
    /// # Errors
    /// An I/O error occurs.
    pub fn open(
        dir: &Path,
        allow_files: impl Fn() -> bool + Send + Sync + 'static,
    ) -> Result<Self, OpenError> {
        let failed = |path: &Path| {
            let path = path.to_path_buf();
            move |source| OpenError { path, source }
        };
        let (staging, cache) = (dir.join("staging"), dir.join("cache"));
        Ok(Self {
            staging: Staging::open(&staging).map_err(failed(&staging))?,
            cache: Cache::open(&cache).map_err(failed(&cache))?,
            allow_files: Box::new(allow_files),
        })
    }

    /// Fetches files into a sandbox sequentially. Cancel-safe.
    ///
    /// # Errors
    /// Stops at the first file that cannot be fetched. Earlier files remain in the sandbox.
    pub async fn fetch(
        &self,
        artifacts: &[Fetch],
        sandbox: &Path,
        progress: Progress<'_>,
    ) -> Result<(), FetchError> {
        for file in artifacts {
            progress(format!("fetching {}", source::redacted(&file.uri)));
            let result = self.fetch_one(file, sandbox, progress).await;
            result.map_err(|source| FetchError { uri: source::redacted(&file.uri), source })?;
        }
        Ok(())
    }

    async fn fetch_one(
        &self,
        artifact: &Fetch,
        sandbox: &Path,
        progress: Progress<'_>,
    ) -> Result<(), FetchFailure> {
        let source = Source::parse(&artifact.uri)?;
        let dest_path = artifact.dest_path.clone().filter(|path| !path.is_empty());
        let name = match dest_path {
            Some(name) => name,
            None => source.file_name()?,
        };
        let (from, disposition, executable) = match &source {
            Source::Http(url) => {
                let staged = self.download(url, artifact, progress).await?;
                // The task must not be able to write to a file that the cache also holds.
                let disposition =
                    if artifact.cache { Disposition::Kept } else { Disposition::Moved };
                (Origin::Staged(staged), disposition, artifact.executable)
            }
            Source::File(path) => {
                let executable = self.check_host_file(path)?;
                (Origin::Host(path.clone()), Disposition::Kept, artifact.executable || executable)
            }
        };
        let mode = if executable { MODE_EXECUTABLE } else { MODE_FILE };
        let archive_format =
            (artifact.extract && !artifact.executable).then(|| ArchiveFormat::of(&name)).flatten();
        // As in Mesos: an archive that is not cached is kept beside its extracted files.
        let keep_archive = archive_format.is_none() || !artifact.cache;
        let sandbox = sandbox.to_path_buf();
        blocking(move |stop| {
            if let Some(archive_format) = archive_format {
                extract::extract(from.path(), archive_format, &sandbox, stop)?;
            }
            if keep_archive {
                extract::place(from.path(), disposition, &sandbox, &name, mode)?;
            }
            check_log_files(&sandbox)
        })
        .await
    }

    /// Returns whether a host file is executable. Fails if the node does not allow fetching host
    /// files.
    fn check_host_file(&self, path: &Path) -> Result<bool, FetchFailure> {
        if !(self.allow_files)() {
            return Err(FetchFailure::FilesNotAllowed);
        }
        let metadata = std::fs::metadata(path)
            .map_err(|source| FetchFailure::Read { path: path.into(), source })?;
        if !metadata.is_file() {
            return Err(FetchFailure::NotRegular(path.into()));
        }
        let limit_bytes = self.limit()?;
        if metadata.len() > limit_bytes {
            return Err(FetchFailure::TooLarge { limit_bytes });
        }
        Ok(metadata.permissions().mode() & ANY_EXECUTE_BIT != 0)
    }

    async fn download(
        &self,
        url: &source::Url,
        artifact: &Fetch,
        progress: Progress<'_>,
    ) -> Result<Staged, FetchFailure> {
        if !artifact.cache {
            return self.transfer(url, progress).await;
        }
        // Hold the lock so that concurrent tasks on this node download the file only once.
        let lock = self.cache.download_lock(&artifact.uri);
        let _guard = lock.lock().await;
        let staged = self.staging.name();
        if self.cache.get(&artifact.uri, staged.path()) {
            return Ok(staged);
        }
        let staged = self.transfer(url, progress).await?;
        self.cache.put(&artifact.uri, staged.path());
        Ok(staged)
    }

    async fn transfer(
        &self,
        url: &source::Url,
        progress: Progress<'_>,
    ) -> Result<Staged, FetchFailure> {
        let staged = self.staging.name();
        let limit_bytes = self.limit()?;
        let transfer = http::download(url, staged.path(), limit_bytes, progress);
        match tokio::time::timeout(DOWNLOAD_TIMEOUT, transfer).await {
            Ok(Ok(())) => Ok(staged),
            Ok(Err(HttpError::TooLarge)) => Err(FetchFailure::TooLarge { limit_bytes }),
            Ok(Err(error)) => Err(error.into()),
            Err(_) => Err(FetchFailure::Timeout(DOWNLOAD_TIMEOUT)),
        }
    }

    fn limit(&self) -> Result<u64, FetchFailure> {
        Ok(extract::available_bytes(self.staging.dir())?.min(FILE_BYTES_MAX))
    }
}

/// The location of a fetched file's contents.
enum Origin {
    Staged(Staged),
    Host(PathBuf),
}

impl Origin {
    fn path(&self) -> &Path {
        match self {
            Origin::Staged(staged) => staged.path(),
            Origin::Host(path) => path,
        }
    }
}

/// Runs blocking disk work on a thread, and signals the work to stop if the caller is dropped.
async fn blocking(
    work: impl FnOnce(&staging::Stop) -> Result<(), FetchFailure> + Send + 'static,
) -> Result<(), FetchFailure> {
    let stop = StopOnDrop::default();
    let stop_flag = stop.flag();
    tokio::task::spawn_blocking(move || work(&stop_flag))
        .await
        .unwrap_or(Err(FetchFailure::Cancelled))
}

#[cfg(test)]
mod tests;
