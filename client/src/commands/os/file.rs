//! Reads the header of update files, which `bramble-image build` writes.

use anyhow::{Context, Result, bail};
use serde::Deserialize;
use std::fs::{File, TryLockError};
use std::path::{Path, PathBuf};
use tokio::io::AsyncReadExt;

/// Size of the header in bytes.
const HEADER_BYTES: usize = 4096;
/// The first line of the header. The CLI reads only the header; the node verifies the whole file.
const MAGIC: &str = "# bramble node update 2\n";

/// An OS update file for one board type.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UpdateFile {
    pub path: PathBuf,
    pub version: String,
    pub board: String,
    pub bytes: u64,
}

#[derive(Deserialize)]
struct Header {
    version: String,
    board: String,
    length: u64,
}

impl UpdateFile {
    /// Reads the header of an update file and checks the file's size against it.
    ///
    /// # Errors
    /// The file cannot be read, is not an update file, or is incomplete.
    pub async fn open(path: &Path) -> Result<Self> {
        let display_path = path.display();
        let mut file = tokio::fs::File::open(path)
            .await
            .with_context(|| format!("failed to open {display_path}"))?;
        let bytes =
            file.metadata().await.with_context(|| format!("failed to read {display_path}"))?.len();
        let mut header = Vec::new();
        let result = (&mut file).take(HEADER_BYTES as u64).read_to_end(&mut header).await;
        result.with_context(|| format!("failed to read {display_path}"))?;
        let Some(header) = parse(&header) else {
            bail!(
                "{display_path} is not an update file. Use the .update file that `bramble-image \
                 build` writes next to the image"
            );
        };
        if bytes != HEADER_BYTES as u64 + header.length {
            bail!(
                "{display_path} is incomplete: its size ({bytes} bytes) does not match its header"
            );
        }
        Ok(Self { path: path.into(), version: header.version, board: header.board, bytes })
    }
}

/// Locks the file so that no other process on this host can start an update with it. This matters
/// because an update keeps running after its terminal disconnects.
///
/// # Errors
/// Another update with this file is running.
pub fn lock_file(path: &Path) -> Result<Option<File>> {
    if cfg!(windows) {
        // A lock would block the upload, and an update ends with its console.
        return Ok(None);
    }
    let file = File::open(path).with_context(|| format!("failed to open {}", path.display()))?;
    match file.try_lock() {
        Err(TryLockError::WouldBlock) => bail!(
            "an update with {} is already running. Check its progress with `bramble os \
             status`",
            path.display()
        ),
        // The file system does not support locks.
        result => Ok(result.ok().map(|()| file)),
    }
}

fn parse(header: &[u8]) -> Option<Header> {
    let text = header.get(..HEADER_BYTES)?.strip_prefix(MAGIC.as_bytes())?;
    let end = text.iter().position(|byte| *byte == 0).unwrap_or(text.len());
    toml::from_str(std::str::from_utf8(&text[..end]).ok()?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_update_at_a_time_uses_a_file() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let lock = lock_file(file.path()).unwrap();
        assert!(lock.is_some());
        assert!(lock_file(file.path()).unwrap_err().to_string().contains("already running"));
        drop(lock);
        assert!(lock_file(file.path()).is_ok());
    }

    async fn open(content: &[u8]) -> Result<UpdateFile> {
        let dir = tempfile::tempdir()?;
        let path = dir.path().join("x.update");
        std::fs::write(&path, content)?;
        UpdateFile::open(&path).await
    }

    #[tokio::test]
    async fn update_files_are_identified_by_their_header() {
        let mut content = format!(
            "{MAGIC}version = \"2\"\nboard = \"pi\"\nlength = 5\nunpacked = 7\nfilesystem = 9\n\
             sha256 = \"x\"\n"
        )
        .into_bytes();
        content.resize(HEADER_BYTES, 0);
        let short = open(&content).await.expect_err("truncated file").to_string();
        assert!(short.contains("incomplete"), "{short}");
        content.extend(b"12345");
        let file = open(&content).await.expect("an update file");
        assert_eq!((&*file.version, &*file.board, file.bytes), ("2", "pi", 4101));
        for bad in [&b""[..], MAGIC.as_bytes(), &[0; 5000]] {
            let error = open(bad).await.expect_err("not an update file").to_string();
            assert!(error.contains("bramble-image build"), "{error}");
        }
    }
}
