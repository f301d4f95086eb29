//! Builds a node's initramfs, which contains `bramble-init` and the drivers of disks.

use super::board::Board;
use super::cpio::Archive;
use super::error::{DiskError, ErrorContext, failed_to};
use super::modules;
use super::parts::Parts;
use bramble_image_format::layout;
use flate2::{Compression, GzBuilder};
use std::collections::BTreeSet;
use std::fs;
use std::io::Write;
use std::path::Path;

/// Builds the initramfs.
///
/// # Errors
/// An input file cannot be read.
pub fn make(board: Board, init: &Path, parts: &Parts) -> Result<Vec<u8>, DiskError> {
    let mut archive = Archive::default();
    for directory in ["dev", "etc", "proc", "run", "sys"] {
        archive.directory(directory);
    }
    archive.device("dev/console", 0o600, (5, 1));
    archive.device("dev/null", 0o666, (1, 3));
    let init = fs::read(init).with_context(failed_to("read", init))?;
    archive.file(layout::INIT_FILE, 0o755, &init);
    let names = board.first_modules().map(|name| -> &str { name });
    let names = names.chain(parts.hardware.disk_drivers.iter().map(String::as_str));
    let mut directories = BTreeSet::new();
    for (path, bytes) in modules::files(&parts.modules, &parts.modules_directory, names)? {
        for (at, _) in path.match_indices('/') {
            if directories.insert(path[..at].to_string()) {
                archive.directory(&path[..at]);
            }
        }
        archive.file(&path, 0o644, &bytes);
    }
    let list: String = board.first_modules().map(|name| format!("{name}\n")).collect();
    archive.file(layout::MODULES_FILE.trim_start_matches('/'), 0o644, list.as_bytes());
    let archive = archive.finish();
    Ok(if board.saves_slot_space() { gzip(&archive) } else { archive })
}

/// Compresses data with gzip, omitting the timestamp and file name.
pub fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = GzBuilder::new().mtime(0).write(Vec::new(), Compression::best());
    let result = encoder.write_all(bytes).and_then(|()| encoder.finish());
    result.expect("writing to a Vec cannot fail")
}
