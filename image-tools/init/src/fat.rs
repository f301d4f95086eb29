//! Writes to the configuration partition.
//!
//! FAT has no journal, SD cards wear out, and power can fail at any time, so the partition is
//! mounted read-write only during a write. A small file whose size is unchanged is overwritten with
//! a single sector write. Any other file is written under a temporary name and renamed.

use bramble_image_format::layout::{BOOT_DIR, SECTOR_BYTES};
use nix::mount::{MsFlags, mount};
use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

/// Serializes writers. Otherwise the first to finish would remount the partition read-only under
/// the others.
/// The value is true while the partition is being copied and must not change.
static WRITER: Mutex<bool> = Mutex::new(false);

/// A guard that keeps the configuration partition writable until it is dropped.
struct Writable<'a> {
    _writer: MutexGuard<'a, bool>,
}

impl Writable<'_> {
    fn open() -> io::Result<Self> {
        let writer = WRITER.lock().unwrap_or_else(PoisonError::into_inner);
        if *writer {
            return Err(io::ErrorKind::ResourceBusy.into());
        }
        remount(MsFlags::empty())?;
        Ok(Self { _writer: writer })
    }
}

impl Drop for Writable<'_> {
    fn drop(&mut self) {
        // A failure is tolerable, because the partition just stays writable.
        let _ = remount(MsFlags::MS_RDONLY);
    }
}

/// Runs `copy`, and rejects writes in the meantime.
pub fn while_frozen<T>(copy: impl FnOnce() -> T) -> T {
    let freeze = |is_frozen| *WRITER.lock().unwrap_or_else(PoisonError::into_inner) = is_frozen;
    freeze(true);
    let result = copy();
    freeze(false);
    result
}

fn remount(flags: MsFlags) -> io::Result<()> {
    let flags =
        flags | MsFlags::MS_REMOUNT | MsFlags::MS_NOATIME | MsFlags::MS_NODEV | MsFlags::MS_NOEXEC;
    Ok(mount(None::<&str>, BOOT_DIR, None::<&str>, flags, None::<&str>)?)
}

/// Returns the path of a file on the configuration partition.
pub fn path(name: &str) -> PathBuf {
    Path::new(BOOT_DIR).join(name)
}

/// Atomically writes a file on the configuration partition.
///
/// # Errors
/// The partition is unmounted, full or unwritable. The file is left unchanged.
pub fn write(name: &str, bytes: &[u8]) -> io::Result<()> {
    let path = path(name);
    if fs::read(&path).is_ok_and(|existing| existing == bytes) {
        return Ok(());
    }
    let writable = Writable::open()?;
    let result = put(&path, bytes);
    drop(writable);
    result
}

/// Like [`write`], but also overwrites the old content, which would stay readable in the free clusters.
///
/// # Errors
/// As [`write`].
pub fn write_and_wipe(name: &str, bytes: &[u8]) -> io::Result<()> {
    let (path, _writable) = (path(name), Writable::open()?);
    let mut old = OpenOptions::new().write(true).open(&path)?;
    put(&path, bytes)?;
    // This is either the same file, or an unlinked one whose clusters are freed when it is closed.
    old.write_all(bytes)?;
    old.sync_all()
}

/// Removes a file from the configuration partition.
///
/// # Errors
/// The partition cannot be written.
pub fn remove(name: &str) -> io::Result<()> {
    let writable = Writable::open()?;
    let removed = fs::remove_file(path(name))
        .and_then(|()| super::sys::sync_file_system(File::open(BOOT_DIR)?));
    drop(writable);
    removed
}

/// Atomically writes a file on any FAT file system that is mounted for writing.
pub fn put(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let existing = fs::read(path).unwrap_or_default();
    if let Some(length) = one_sector(&existing, bytes) {
        let mut file = OpenOptions::new().write(true).open(path)?;
        file.write_all(&bytes[..length])?;
        return file.sync_all();
    }
    let temp_path = path.with_extension("new");
    let mut file = File::create(&temp_path)?;
    let result = file.write_all(bytes).and_then(|()| file.sync_all());
    drop(file);
    if let Err(error) = result.and_then(|()| fs::rename(&temp_path, path)) {
        let _ = fs::remove_file(&temp_path);
        return Err(error);
    }
    let dir = File::open(path.parent().unwrap_or(Path::new("/")))?;
    super::sys::sync_file_system(&dir)
}

/// Returns the number of bytes to overwrite if the change is confined to the first sector. Disks
/// write a single sector atomically.
fn one_sector(existing: &[u8], bytes: &[u8]) -> Option<usize> {
    let length = bytes.len().min(SECTOR_BYTES as usize);
    (existing.len() == bytes.len() && existing[length..] == bytes[length..]).then_some(length)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_boot_choice_is_one_sector() {
        use bramble_image_format::Slot;
        use bramble_image_format::boot::{BootChoice, write_autoboot, write_grub};
        let a = write_grub(None, BootChoice::permanent(Slot::A)).unwrap();
        let b = write_grub(None, BootChoice { slot: Slot::B, once: Some(Slot::A) }).unwrap();
        assert_eq!(one_sector(&a, &b), Some(512));
        let trial_boot = BootChoice { slot: Slot::A, once: Some(Slot::B) };
        let (a, b) = (write_autoboot(BootChoice::permanent(Slot::A)), write_autoboot(trial_boot));
        assert_eq!(one_sector(a.as_bytes(), b.as_bytes()), Some(a.len()));
        assert_eq!(one_sector(b"abc", b"ab"), None);
        assert_eq!(one_sector(&[0; 1024], &[1; 1024]), None);
        assert_eq!(one_sector(b"", b"ab"), None);
    }

    #[test]
    fn replacing_a_file_leaves_no_temporary_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("status.txt");
        for text in ["one", "two", "longer than before", ""] {
            put(&path, text.as_bytes()).unwrap();
            assert_eq!(fs::read_to_string(&path).unwrap(), text);
            assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
        }
    }
}
