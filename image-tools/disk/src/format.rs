//! Image file formats: raw and VM disk formats.

use super::error::{DiskError, ErrorContext, failed_to};
use super::tool::{run, tool};
use super::work::WorkDir;
use clap::ValueEnum;
use digest_io::IoWrapper;
use sha2::{Digest, Sha256};
use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::path::Path;

/// The tool that converts between VM disk formats.
pub const QEMU_IMG: &str = "qemu-img";

/// Form of an image file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Format {
    /// Raw disk image for SD cards
    Raw,
    /// For QEMU and libvirt
    Qcow2,
    /// For VirtualBox and VMware
    Vmdk,
}

impl Format {
    /// Converts a raw image to this format, consuming the raw file. The output appears atomically.
    ///
    /// # Errors
    /// I/O or `qemu-img` failed.
    pub fn convert(self, raw: &Path, output: &Path, work: &WorkDir) -> Result<(), DiskError> {
        let temp_path = work.path("converted");
        let options: &[&str] = match self {
            Format::Raw => return move_into_place(raw, output),
            Format::Qcow2 => &["-c", "-O", "qcow2"],
            Format::Vmdk => &["-O", "vmdk", "-o", "subformat=streamOptimized"],
        };
        run(tool(QEMU_IMG).args(["convert", "-f", "raw"]).args(options).arg(raw).arg(&temp_path))?;
        if self == Format::Vmdk {
            set_deterministic_cid(raw, &temp_path)?;
        }
        move_into_place(&temp_path, output)
    }
}

/// Rejects an output path that is not a regular file. Only `flash` writes to cards, because it
/// checks that they are not in use.
///
/// # Errors
/// The path is not a regular file, or its directory does not exist.
pub fn check_output(output: &Path) -> Result<(), DiskError> {
    if output.metadata().is_ok_and(|metadata| !metadata.is_file()) {
        let text = format!(
            "{} is not a regular file. Write to a file, then use `bramble-image flash`",
            output.display()
        );
        return Err(DiskError::Refused(text));
    }
    let directory = output.parent().filter(|directory| !directory.as_os_str().is_empty());
    if let Some(directory) = directory.filter(|directory| !directory.is_dir()) {
        let text = format!("directory {} does not exist. Create it first", directory.display());
        return Err(DiskError::Refused(text));
    }
    Ok(())
}

/// Moves a file to its final path, even across file systems.
///
/// # Errors
/// Writing failed. No partial file is left behind.
pub fn move_into_place(temp_path: &Path, output: &Path) -> Result<(), DiskError> {
    if fs::rename(temp_path, output).is_ok() {
        return Ok(());
    }
    let partial = output.with_extension("partial");
    let copied = fs::copy(temp_path, &partial).and_then(|_| fs::rename(&partial, output));
    if copied.is_err() {
        let _ = fs::remove_file(&partial);
    }
    copied.with_context(failed_to("write", output))
}

/// Replaces the random CID that qemu-img gives a vmdk with one derived from the content.
fn set_deterministic_cid(raw: &Path, vmdk: &Path) -> Result<(), DiskError> {
    const DIGITS: usize = 8;
    const HEADER_BYTES: u64 = 1 << 16;
    let mut digest = IoWrapper(Sha256::new());
    let mut source = File::open(raw).with_context(failed_to("read", raw))?;
    io::copy(&mut source, &mut digest).with_context(failed_to("read", raw))?;
    let cid = &hex::encode(digest.0.finalize())[..DIGITS];
    let mut file = OpenOptions::new()
        .read(true)
        .write(true)
        .open(vmdk)
        .with_context(failed_to("open", vmdk))?;
    let mut header = Vec::new();
    (&file).take(HEADER_BYTES).read_to_end(&mut header).with_context(failed_to("read", vmdk))?;
    let (offset, text) = replace_cid(&header, cid)
        .ok_or_else(|| DiskError::Refused("qemu-img wrote a vmdk without CID".into()))?;
    file.seek(SeekFrom::Start(offset as u64))
        .and_then(|_| file.write_all(&text))
        .with_context(failed_to("write", vmdk))
}

/// Returns the offset of the CID in a vmdk descriptor, and the rest of the descriptor with the new
/// CID. qemu-img omits leading zeros, so CIDs differ in length; the descriptor is padded with
/// zeros. Returns `None` if there is no CID or not enough space.
fn replace_cid(header: &[u8], cid: &str) -> Option<(usize, Vec<u8>)> {
    const KEY: &[u8] = b"\nCID=";
    let offset = header.windows(KEY.len()).position(|window| window == KEY)? + KEY.len();
    let rest = &header[offset..];
    let old = rest.iter().position(|byte| *byte == b'\n')?;
    let end = rest.iter().position(|byte| *byte == 0)?;
    let mut text = [cid.as_bytes(), rest.get(old..end)?].concat();
    // qemu-img replaces the CID once itself. If that shortens the descriptor, the end of the first one remains.
    text.resize(end + cid.len(), 0);
    (text.len() <= rest.len()).then_some((offset, text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cid_of_any_length_is_replaced() {
        for old in ["a45b4ecf", "8ed1faf", "d1faf0", "1"] {
            let text = |cid: &str| format!("# x\nversion=1\nCID={cid}\nparentCID=ffffffff\n");
            let mut header = text("ffffffff").into_bytes();
            header.resize(200, 0);
            let rewritten = format!("{}\0", text(old));
            header[..rewritten.len()].copy_from_slice(rewritten.as_bytes());
            let (offset, new) = replace_cid(&header, "0123abcd").unwrap();
            header[offset..offset + new.len()].copy_from_slice(&new);
            let mut expected = text("0123abcd").into_bytes();
            expected.resize(200, 0);
            assert_eq!(header, expected, "{old}");
        }
        assert_eq!(replace_cid(b"no number\0\0\0", "0123abcd"), None);
        assert_eq!(replace_cid(b"\nCID=1\nx\0y", "0123abcd"), None, "no room");
    }
}
