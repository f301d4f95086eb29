//! Stores an executor's updates until they are committed, one file each.

use bramble_core::model::ExecutorUpdate;
use bramble_protocol::codec;
use std::collections::BTreeMap;
use std::error::Error;
use std::fs;
use std::path::{Path, PathBuf};

pub struct Journal(PathBuf);

impl Journal {
    pub fn of(work_dir: &Path) -> Self {
        Self(work_dir.join("executor-updates"))
    }

    pub(super) fn write(&self, number: u64, update: &ExecutorUpdate) -> Result<(), Box<dyn Error>> {
        Ok(bramble_storage::write_private(
            &self.0.join(number.to_string()),
            &codec::to_bytes(update)?,
        )?)
    }

    /// The removal is not synced, because the masters recognize a repeated update.
    pub(super) fn remove(&self, number: u64) {
        let _never_written = fs::remove_file(self.0.join(number.to_string()));
    }

    /// Returns the readable updates, oldest first.
    pub fn read(&self) -> Vec<ExecutorUpdate> {
        let read = |file: fs::DirEntry| {
            Some((
                file.file_name().to_str()?.parse().ok()?,
                codec::from_bytes(&fs::read(file.path()).ok()?).ok()?,
            ))
        };
        let all: BTreeMap<u64, ExecutorUpdate> =
            fs::read_dir(&self.0).into_iter().flatten().flatten().filter_map(read).collect();
        all.into_values().collect()
    }
}
