//! Reads sysfs. A missing or unreadable file is treated as an unknown value, because drivers differ
//! and a device may be unplugged mid-scan.

use std::path::{Path, PathBuf};

/// Maximum number of entries that are read in one directory.
const ENTRIES_MAX: usize = 1024;

pub(super) struct Sysfs {
    root: PathBuf,
}

impl Sysfs {
    pub fn new(root: &Path) -> Self {
        Self { root: root.to_path_buf() }
    }

    /// Lists the subdirectories of `directory` (relative to the root), sorted by name.
    pub fn list(&self, directory: &str) -> Vec<PathBuf> {
        entries(&self.root.join(directory))
    }

    /// Reads a file relative to the root.
    pub fn text(&self, file: &str) -> Option<String> {
        text(&self.root.join(file))
    }
}

/// Returns the subdirectories and symlinks of a directory, sorted by name. Symlinks in sysfs always
/// point to directories, so they need no extra stat.
pub(super) fn entries(directory: &Path) -> Vec<PathBuf> {
    let Ok(dir_entries) = std::fs::read_dir(directory) else { return Vec::new() };
    let listed = dir_entries.flatten().take(ENTRIES_MAX);
    let listed = listed.filter(|entry| entry.file_type().is_ok_and(|kind| !kind.is_file()));
    let mut paths: Vec<PathBuf> = listed.map(|entry| entry.path()).collect();
    paths.sort();
    paths
}

/// Reads a file and trims whitespace.
pub(super) fn text(path: &Path) -> Option<String> {
    std::fs::read_to_string(path).ok().map(|text| text.trim().to_string())
}

/// Parses a file as a number.
pub(super) fn number<T: std::str::FromStr>(path: &Path) -> Option<T> {
    text(path)?.parse().ok()
}

/// Returns the last path component.
pub(super) fn name(path: &Path) -> String {
    path.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default()
}
