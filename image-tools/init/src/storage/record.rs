//! Where the node's data is, and which change is under way. Each step of a change ends by saving this
//! record, so that the next boot resumes the change after a power failure.

use crate::disk_error::{DiskError, NotReady, failed_to};
use crate::identity::{state_dir, write_durably};
use crate::{process, sys};
use bramble_image_format::layout::SYSTEM_DATA_DIR;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

const FILE: &str = "disks.json";
/// Holds room for the next save. A full disk is the usual reason for a move.
const RESERVE_FILE: &str = "disks.reserve";
const RESERVE_BYTES: usize = 64 << 10;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Record {
    pub data: Location,
    /// The destination of a move. It holds nothing else, so a new attempt may clear it.
    pub move_to: Option<Location>,
    /// Whether the system disk still has the data that was moved from it.
    pub has_originals: bool,
    pub install: Option<Install>,
    /// Whether the node has moved from this disk to another.
    pub is_installed: bool,
    /// The file systems of further disks, by their name in `/mnt`.
    pub mounts: BTreeMap<String, String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Location {
    #[default]
    System,
    /// The file system with this UUID.
    Disk(String),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Install {
    /// The text at the start of the destination, until it becomes bootable.
    pub mark: String,
    pub is_copied: bool,
}

impl Location {
    /// Returns where its file system is mounted.
    pub fn directory(&self) -> PathBuf {
        match self {
            Location::System => SYSTEM_DATA_DIR.into(),
            Location::Disk(uuid) => Path::new("/run/data-disks").join(uuid),
        }
    }
}

impl Record {
    /// # Errors
    /// The file exists, but is unreadable.
    pub fn load() -> Result<Record, DiskError> {
        let loaded = match fs::read(state_dir().join(FILE)) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Record::default()),
            bytes => bytes.and_then(|bytes| Ok(serde_json::from_slice(&bytes)?)),
        };
        loaded.map_err(|cause| DiskError::UnreadableRecord { file: FILE, cause })
    }

    /// Applies a change only if it can be saved.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn change(&mut self, change: impl FnOnce(&mut Record)) -> Result<(), DiskError> {
        let mut changed = self.clone();
        change(&mut changed);
        let reserve = state_dir().join(RESERVE_FILE);
        // The blocks are free once the journal has the removal.
        let _ = fs::remove_file(&reserve)
            .and_then(|()| sys::sync_file_system(File::open(state_dir())?));
        changed.save_in(&state_dir())?;
        *self = changed;
        if self.move_to.is_some() || self.install.is_some() {
            let _ = fs::write(reserve, vec![0; RESERVE_BYTES]);
        }
        Ok(())
    }

    /// Like [`Record::change`], for the result of a copy. If that cannot be saved, the node starts with
    /// the saved record, and the next boot copies again.
    ///
    /// # Errors
    /// The node is shutting down, which may have interrupted the copy.
    pub fn conclude(
        &mut self,
        change: impl FnOnce(&mut Record),
    ) -> Result<Option<DiskError>, NotReady> {
        if process::are_being_stopped() {
            return Err(NotReady::ShuttingDown);
        }
        let Err(problem) = self.change(change) else { return Ok(None) };
        *self = Record { move_to: None, install: None, ..Record::load()? };
        Ok(Some(problem))
    }

    /// # Errors
    /// The file cannot be written.
    pub fn save_in(&self, directory: &Path) -> Result<(), DiskError> {
        let bytes = serde_json::to_vec(self).unwrap_or_default();
        let saved = write_durably(&directory.join(FILE), &bytes);
        saved.map_err(failed_to("save", FILE))
    }

    pub fn needs_only_system_disk(&self) -> bool {
        self.data == Location::System
            && self.move_to.is_none()
            && self.install.is_none()
            && !self.is_installed
    }
}
