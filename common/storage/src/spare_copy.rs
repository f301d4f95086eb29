//! Checksummed spare copies of small files that a node cannot start without.

use super::durable::write_private;
use sha2::{Digest, Sha256};
use std::fs;
use std::path::{Path, PathBuf};

const CHECKSUM_BYTES: usize = 32;

/// The spare copy of one file, stored as `NAME.copy` and prefixed with the SHA-256 of its content.
#[derive(Clone, Debug)]
pub struct BackupCopy {
    original: PathBuf,
    copy: PathBuf,
}

impl BackupCopy {
    pub fn of(original: PathBuf) -> Self {
        let mut copy = original.clone().into_os_string();
        copy.push(".copy");
        Self { original, copy: copy.into() }
    }

    /// Updates the copy from the original. The caller must have verified that the original is
    /// intact.
    pub fn save(&self) {
        let Ok(content) = fs::read(&self.original) else {
            let _absent = fs::remove_file(&self.copy);
            return;
        };
        if self.read().as_ref() != Some(&content) {
            write(&self.copy, &[&Sha256::digest(&content)[..], &content].concat());
        }
    }

    /// Replaces the original if it differs from an intact copy. A missing original stays missing.
    pub fn restore(&self) {
        self.restore_if(|_, _| true);
    }

    /// Like [`BackupCopy::restore`], for a file whose readers cannot detect corruption. Corruption
    /// overwrites bytes in place or truncates the file. Any other difference is treated as an
    /// update that was not copied yet.
    pub fn repair(&self) {
        self.restore_if(|original, copy| {
            original.len() == copy.len() || copy.starts_with(original)
        });
    }

    fn restore_if(&self, is_damage: impl Fn(&[u8], &[u8]) -> bool) {
        let Some(copy) = self.read().filter(|_| self.original.exists()) else { return };
        let original = fs::read(&self.original).unwrap_or_default();
        if original != copy && is_damage(&original, &copy) {
            tracing::warn!(path = %self.original.display(), "restoring a damaged file from its copy");
            write(&self.original, &copy);
        }
    }

    fn read(&self) -> Option<Vec<u8>> {
        let bytes = fs::read(&self.copy).ok()?;
        let (checksum, content) = bytes.split_at_checked(CHECKSUM_BYTES)?;
        (Sha256::digest(content)[..] == *checksum).then(|| content.to_vec())
    }
}

fn write(path: &Path, bytes: &[u8]) {
    if let Err(error) = write_private(path, bytes) {
        tracing::warn!(error = &error as &dyn std::error::Error, "failed to write a spare copy");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn damage_is_repaired_and_an_update_is_kept() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("index");
        let spare = BackupCopy::of(path.clone());
        fs::write(&path, "[one]").unwrap();
        spare.save();
        for (contents, expected) in
            [("[onf]", "[one]"), ("[o", "[one]"), ("[one,two]", "[one,two]")]
        {
            fs::write(&path, contents).unwrap();
            spare.repair();
            assert_eq!(fs::read_to_string(&path).unwrap(), expected);
        }
        fs::write(directory.path().join("index.copy"), [7; 40]).unwrap();
        spare.restore();
        assert_eq!(fs::read_to_string(&path).unwrap(), "[one,two]");
    }
}
