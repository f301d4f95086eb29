//! Identifies the content of a project's files in the same way on a client and in a volume.

use digest_io::IoWrapper;
use sha2::{Digest, Sha256};
use std::io::{self, Read};
use std::path::Path;

pub const DIRECTORY: &str = "directory";

/// Returns the content ID of a regular file.
///
/// # Errors
/// The file cannot be read.
pub fn file_id(mut file: impl Read) -> io::Result<String> {
    let mut hash = IoWrapper(Sha256::new());
    io::copy(&mut file, &mut hash)?;
    Ok(hex::encode(&hash.0.finalize()[..12]))
}

pub fn link_id(target: &Path) -> String {
    format!("link:{}", target.display())
}
