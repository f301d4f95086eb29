//! Stores snapshots as plain files. This module owns the directory `snapshots/` and never modifies
//! the log.
//!
//! A snapshot is written to a temporary file, synced and renamed, and then its directory is synced,
//! so any file with the `.cbor` suffix is complete. The two newest snapshots are retained in case
//! the newest is unreadable, and the log is only purged up to the older of the two.

use super::disk::{create_dir, sync_dir};
use super::types::{LogId, SnapshotMeta, StoredMembership};
use bramble_core::model::State;
use bramble_protocol::codec::{self, CodecError};
use parking_lot::Mutex;
use serde::de::{SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use sha2::{Digest, Sha256};
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use thiserror::Error;
use tokio::sync::watch;

/// File format version. bramble reads this version and all earlier ones.
const SNAPSHOT_FORMAT: u32 = 1;
/// Number of retained snapshots, including the newest.
const SNAPSHOTS_RETAINED: usize = 2;
const SUFFIX: &str = ".cbor";
const UNFINISHED_SUFFIX: &str = ".unfinished";
/// Width of the zero-padded index in a file name, so that names sort by index.
const INDEX_DIGITS: usize = 20;

#[derive(Debug, Error)]
pub enum SnapshotError {
    #[error("failed to {operation} {path}")]
    File {
        operation: &'static str,
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("failed to encode a snapshot")]
    Encode(#[source] CodecError),
    #[error("failed to decode a snapshot of {bytes} bytes")]
    Decode {
        bytes: usize,
        #[source]
        source: CodecError,
    },
    #[error("snapshot has format {0}, but this bramble supports {SNAPSHOT_FORMAT}")]
    Format(u32),
    #[error("snapshot checksum mismatch")]
    Digest,
}

/// The state as of a log entry.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Contents {
    pub last_applied: Option<LogId>,
    pub membership: StoredMembership,
    pub state: State,
}

#[derive(Serialize, Deserialize)]
struct Envelope {
    format: u32,
    sha256: Octets,
    contents: Octets,
}

/// Bytes that serialize as a byte string instead of a list of numbers, which would be twice as
/// large.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Octets(pub Vec<u8>);

impl Serialize for Octets {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&self.0)
    }
}

impl<'de> Deserialize<'de> for Octets {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_byte_buf(OctetsVisitor)
    }
}

struct OctetsVisitor;

impl<'de> Visitor<'de> for OctetsVisitor {
    type Value = Octets;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("a byte string")
    }

    fn visit_bytes<E>(self, bytes: &[u8]) -> Result<Octets, E> {
        Ok(Octets(bytes.to_vec()))
    }

    fn visit_byte_buf<E>(self, bytes: Vec<u8>) -> Result<Octets, E> {
        Ok(Octets(bytes))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<Octets, A::Error> {
        let mut bytes = Vec::new();
        while let Some(byte) = seq.next_element()? {
            bytes.push(byte);
        }
        Ok(Octets(bytes))
    }
}

impl Contents {
    /// Encodes the contents as a snapshot file.
    pub fn encode(&self) -> Result<Vec<u8>, SnapshotError> {
        let mut contents = Vec::new();
        self.write(&mut contents)?;
        envelop(contents)
    }

    /// Writes the contents without their [envelope](envelop).
    pub fn write(&self, writer: &mut dyn io::Write) -> Result<(), SnapshotError> {
        codec::to_writer(writer, self).map_err(SnapshotError::Encode)
    }

    /// Decodes a snapshot file.
    pub fn decode(file: impl AsRef<[u8]>) -> Result<Self, SnapshotError> {
        let bytes = file.as_ref().len();
        let decode = |source| SnapshotError::Decode { bytes, source };
        let envelope: Envelope = codec::from_bytes(file.as_ref()).map_err(decode)?;
        // An owned file is freed before the state takes its memory.
        drop(file);
        if envelope.format != SNAPSHOT_FORMAT {
            return Err(SnapshotError::Format(envelope.format));
        }
        if Sha256::digest(&envelope.contents.0).as_slice() != envelope.sha256.0 {
            return Err(SnapshotError::Digest);
        }
        codec::from_bytes(&envelope.contents.0).map_err(decode)
    }

    /// Returns the snapshot's metadata for openraft.
    pub fn meta(&self) -> SnapshotMeta {
        SnapshotMeta { last_log_id: self.last_applied, last_membership: self.membership.clone() }
    }
}

/// Makes a snapshot file of the output of [`Contents::write`].
pub(super) fn envelop(contents: Vec<u8>) -> Result<Vec<u8>, SnapshotError> {
    let sha256 = Octets(Sha256::digest(&contents).to_vec());
    let envelope = Envelope { format: SNAPSHOT_FORMAT, sha256, contents: Octets(contents) };
    codec::to_bytes(&envelope).map_err(SnapshotError::Encode)
}

struct RetainedSnapshots {
    newest: Option<SnapshotMeta>,
    /// Oldest first.
    files: Vec<(u64, PathBuf)>,
    /// A received snapshot could not be stored.
    installation_failed: bool,
}

/// Marks an installation as failed unless it is finished.
pub(super) struct Installation(Option<watch::Sender<RetainedSnapshots>>);

impl Installation {
    pub fn finish(mut self) {
        self.0 = None;
    }
}

impl Drop for Installation {
    fn drop(&mut self) {
        if let Some(retained) = &self.0 {
            retained.send_modify(|retained| retained.installation_failed = true);
        }
    }
}

/// The directory of snapshots.
pub(super) struct Snapshots {
    dir: PathBuf,
    retained: watch::Sender<RetainedSnapshots>,
    /// Keeps a local snapshot and a received snapshot from being written concurrently.
    writing: Mutex<()>,
}

impl Snapshots {
    /// Opens the directory, removes unfinished files and loads the newest readable snapshot.
    pub fn open(dir: &Path) -> Result<(Self, Option<Contents>), SnapshotError> {
        create_dir(dir).map_err(file_error("create", dir))?;
        let mut files = Vec::new();
        for entry in fs::read_dir(dir).map_err(file_error("list", dir))? {
            let path = entry.map_err(file_error("list", dir))?.path();
            let name = path.file_name().map(|n| n.to_string_lossy().into_owned());
            let name = name.unwrap_or_default();
            if name.ends_with(UNFINISHED_SUFFIX) {
                fs::remove_file(&path).map_err(file_error("remove", &path))?;
            } else if let Some(index) = name.strip_suffix(SUFFIX).and_then(|n| n.parse().ok()) {
                files.push((index, path));
            }
        }
        files.sort_unstable();
        let mut newest = None;
        while let Some((_, path)) = files.last() {
            match load(path) {
                Ok(contents) => {
                    newest = Some(contents);
                    break;
                }
                Err(error) => {
                    tracing::error!(
                        path = %path.display(),
                        error = &error as &dyn std::error::Error,
                        "failed to read snapshot, trying the previous one"
                    );
                    set_aside(path)?;
                    files.pop();
                }
            }
        }
        let meta = newest.as_ref().map(Contents::meta);
        let retained = watch::Sender::new(RetainedSnapshots {
            newest: meta,
            files,
            installation_failed: false,
        });
        Ok((Self { dir: dir.to_path_buf(), retained, writing: Mutex::default() }, newest))
    }

    /// Stores `bytes`, the encoded contents for `meta`, as the newest snapshot.
    ///
    /// Does nothing if a newer snapshot exists.
    pub fn write(&self, meta: &SnapshotMeta, bytes: &[u8]) -> Result<(), SnapshotError> {
        let index = meta.last_log_id.map_or(0, |id| id.index);
        let _writing = self.writing.lock();
        if self.retained.borrow().files.last().is_some_and(|(newest, _)| *newest > index) {
            return Ok(());
        }
        let path = self.dir.join(format!("{index:0INDEX_DIGITS$}{SUFFIX}"));
        let unfinished = self.dir.join(format!("{index:0INDEX_DIGITS$}{UNFINISHED_SUFFIX}"));
        let mut file = File::create(&unfinished).map_err(file_error("create", &unfinished))?;
        bramble_storage::write_and_sync(&mut file, bytes)
            .map_err(file_error("write", &unfinished))?;
        fs::rename(&unfinished, &path).map_err(file_error("rename the snapshot to", &path))?;
        sync_dir(&self.dir).map_err(file_error("sync", &self.dir))?;
        let mut obsolete = Vec::new();
        self.retained.send_modify(|retained| {
            retained.files.retain(|(i, _)| *i < index);
            retained.files.push((index, path));
            retained.newest = Some(meta.clone());
            let surplus = retained.files.len().saturating_sub(SNAPSHOTS_RETAINED);
            obsolete.extend(retained.files.drain(..surplus));
        });
        obsolete
            .iter()
            .try_for_each(|(_, old)| fs::remove_file(old).map_err(file_error("remove", old)))
    }

    pub fn begin_installation(&self) -> Installation {
        Installation(Some(self.retained.clone()))
    }

    /// Waits until a snapshot on disk covers `index`. Returns `false` if its installation failed.
    pub async fn wait_until_covered(&self, index: u64) -> bool {
        let covers = |retained: &RetainedSnapshots| {
            retained.files.last().is_some_and(|(last, _)| *last >= index)
        };
        let mut retained = self.retained.subscribe();
        let settled =
            retained.wait_for(|retained| covers(retained) || retained.installation_failed).await;
        settled.is_ok_and(|retained| covers(&retained))
    }

    /// Returns the metadata and path of the newest snapshot.
    pub fn newest(&self) -> Option<(SnapshotMeta, PathBuf)> {
        let retained = self.retained.borrow();
        Some((retained.newest.clone()?, retained.files.last()?.1.clone()))
    }

    /// Returns the index that every retained snapshot covers, once there are enough snapshots.
    pub fn purgeable(&self) -> Option<u64> {
        let retained = self.retained.borrow();
        (retained.files.len() == SNAPSHOTS_RETAINED).then(|| retained.files[0].0)
    }

    /// Creates the file for an incoming snapshot. It has no name, so it never outlives its transfer.
    pub fn create_received(&self) -> Result<File, SnapshotError> {
        tempfile::tempfile_in(&self.dir).map_err(file_error("create a file in", &self.dir))
    }
}

fn load(path: &Path) -> Result<Contents, SnapshotError> {
    Contents::decode(fs::read(path).map_err(file_error("read", path))?)
}

/// Renames an unreadable snapshot, so that the next startup ignores it and an operator can inspect
/// it.
fn set_aside(path: &Path) -> Result<(), SnapshotError> {
    let mut aside = path.as_os_str().to_owned();
    aside.push(".unreadable");
    fs::rename(path, &aside).map_err(file_error("rename", path))
}

fn file_error(
    operation: &'static str,
    path: &Path,
) -> impl FnOnce(io::Error) -> SnapshotError + use<> {
    let path = path.to_path_buf();
    move |source| SnapshotError::File { operation, path, source }
}

#[cfg(test)]
bramble_golden::encodings!(snapshot: Contents, snapshot_envelope: Envelope);
