//! Builds a node's initramfs, which contains `bramble-init` and the storage modules.

use super::board::Board;
use super::cpio::Archive;
use super::error::{DiskError, ErrorContext, failed_to};
use super::modules::{Modules, module_bytes};
use bramble_image_format::layout;
use flate2::{Compression, GzBuilder};
use std::fs;
use std::io::Write;
use std::path::Path;

/// Builds the initramfs. It is left uncompressed: all its files are also in the root file system,
/// so the duplicates cost nothing once the whole image is compressed.
///
/// # Errors
/// An input file cannot be read.
pub fn make(
    board: Board,
    init: &Path,
    modules: &Modules,
    modules_directory: &Path,
) -> Result<Vec<u8>, DiskError> {
    let mut archive = Archive::default();
    for directory in ["dev", "etc", "modules", "proc", "run", "sys"] {
        archive.directory(directory);
    }
    archive.device("dev/console", 0o600, (5, 1));
    archive.device("dev/null", 0o666, (1, 3));
    let init = fs::read(init).with_context(failed_to("read", init))?;
    archive.file(layout::INIT_FILE, 0o755, &init);
    let mut list = String::new();
    let count = modules.closure(board.first_modules()).len();
    let all = board.first_modules().chain(board.storage_modules());
    for (at, module) in modules.closure(all).into_iter().enumerate() {
        if at == count {
            list += &format!("{}\n", layout::DISK_PROBE_MODULES_MARKER);
        }
        let path = format!("modules/{}.ko", module.name());
        archive.file(&path, 0o644, &module_bytes(&modules_directory.join(&module.path))?);
        list += &format!("/{path}\n");
    }
    archive.file(layout::MODULES_FILE, 0o644, list.as_bytes());
    Ok(archive.finish())
}

/// Compresses data with gzip, omitting the timestamp and file name.
pub fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = GzBuilder::new().mtime(0).write(Vec::new(), Compression::best());
    let result = encoder.write_all(bytes).and_then(|()| encoder.finish());
    result.expect("writing to a Vec cannot fail")
}
