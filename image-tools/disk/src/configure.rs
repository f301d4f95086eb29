//! Edits a node's settings, which are in `bramble.toml` on the first partition of an image or card.

use super::error::{DiskError, ErrorContext, failed_to};
use super::fat::Editor;
use super::mbr::{self, Partition};
use super::settings::Settings;
use bramble_image_format::{Release, config, layout};
use std::fs::OpenOptions;
use std::io::{Read, Seek, SeekFrom, Write};
use std::path::Path;

/// Changes to the first partition of an image or card.
#[derive(Clone, Debug, Default)]
pub struct Changes {
    pub settings: Settings,
    /// The bootstrap file to write to the partition.
    pub bootstrap_file: Option<Vec<u8>>,
}

impl Changes {
    pub fn is_empty(&self) -> bool {
        self.settings.is_empty() && self.bootstrap_file.is_none()
    }
}

/// Looks up a partition in the disk's partition table.
fn partition(
    disk: &mut (impl Read + Seek),
    name: &str,
    number: u32,
) -> Result<Partition, DiskError> {
    let mut sector = [0; 512];
    let bytes = disk.seek(SeekFrom::End(0)).with_context(|| format!("failed to read {name}"))?;
    if bytes < sector.len() as u64 {
        return Err(too_short(name));
    }
    disk.seek(SeekFrom::Start(0))
        .and_then(|_| disk.read_exact(&mut sector))
        .with_context(|| format!("failed to read the partition table of {name}"))?;
    check_complete(&sector, bytes, name)?;
    mbr::partition(&sector, number).map_err(|error| DiskError::Mbr(name.into(), error))
}

/// Returns the error for a disk that is too short for a partition table.
pub fn too_short(name: &str) -> DiskError {
    DiskError::Refused(format!(
        "{name} is too short to be a node image. Create one with `bramble-image build`"
    ))
}

/// Rejects a disk or image that ends before its last partition does.
///
/// # Errors
/// The disk is truncated or has no partition table.
pub fn check_complete(sector: &[u8; 512], bytes: u64, name: &str) -> Result<(), DiskError> {
    let end = mbr::end(sector).map_err(|error| DiskError::Mbr(name.into(), error))?;
    if end > bytes {
        let text = format!(
            "{name} is truncated: it has {bytes} bytes, but its partitions end at {end}. \
             Download or build it again"
        );
        return Err(DiskError::Refused(text));
    }
    Ok(())
}

/// Applies `changes` to the first partition of an image or card. `name` is used in error messages.
///
/// # Errors
/// The disk is not a node image, or the settings are invalid. Nothing is modified in either case.
pub fn change<D: Read + Write + Seek>(
    mut disk: D,
    name: &str,
    changes: &Changes,
) -> Result<(), DiskError> {
    let config_partition = partition(&mut disk, name, layout::CONFIG_PARTITION)?;
    change_at(disk, config_partition, name, changes)
}

/// Like [`change`], for a disk whose partition table is not written yet.
///
/// # Errors
/// See [`change`].
pub fn change_at<D: Read + Write + Seek>(
    disk: D,
    config_partition: Partition,
    name: &str,
    changes: &Changes,
) -> Result<(), DiskError> {
    let context = || format!("failed to open the first partition of {name}");
    let mut editor = Editor::open(disk, config_partition.bytes().start).with_context(context)?;
    let old = match editor.read(layout::CONFIG_FILE) {
        Ok(bytes) => match bramble_image_format::text::read(&bytes) {
            // Saving the file must not replace invalid bytes.
            Ok(_) => bramble_image_format::boot_text::read(&bytes),
            Err(error) => {
                let file = layout::CONFIG_FILE;
                return Err(DiskError::Refused(format!("{file} in {name}: {error}")));
            }
        },
        Err(super::fat::FatError::NotFound(_)) => config::TEMPLATE.to_string(),
        Err(error) => {
            return Err(error).with_context(|| format!("failed to read {}", layout::CONFIG_FILE));
        }
    };
    let new = changes.settings.apply(&old)?;
    let mut write = |file: &str, bytes: &[u8]| {
        editor.write(file, bytes).with_context(|| format!("failed to write {file} in {name}"))
    };
    if new != old {
        write(layout::CONFIG_FILE, new.as_bytes())?;
    }
    if let Some(bootstrap_file) = &changes.bootstrap_file {
        write(layout::BOOTSTRAP_FILE, bootstrap_file)?;
    }
    editor.finish().with_context(|| format!("failed to write to {name}"))?;
    Ok(())
}

/// Reads a file from a partition.
///
/// # Errors
/// This is not a node image, or the file does not exist.
pub fn read<D: Read + Write + Seek>(
    mut disk: D,
    name: &str,
    number: u32,
    file: &str,
) -> Result<Vec<u8>, DiskError> {
    let partition = partition(&mut disk, name, number)?;
    let mut editor = Editor::open(disk, partition.bytes().start)
        .with_context(|| format!("failed to open {name}"))?;
    editor.read(file).with_context(|| format!("failed to read {file} in {name}"))
}

/// Returns the release in slot A of an image.
///
/// # Errors
/// This is not a node image.
pub fn release(path: &Path) -> Result<Release, DiskError> {
    let name = path.display().to_string();
    let disk = OpenOptions::new()
        .read(true)
        .write(true)
        .open(path)
        .with_context(failed_to("open", path))?;
    let text = read(disk, &name, layout::SLOT_A_PARTITION, layout::RELEASE_FILE)?;
    Release::parse(&String::from_utf8_lossy(&text))
        .map_err(|error| DiskError::Refused(format!("{error} in {name}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changing_settings_preserves_other_files() {
        use crate::fat::{Content, Volume};
        let mut disk = std::io::Cursor::new(Vec::new());
        let mut volume = Volume::new("BRAMBLE");
        volume.add(layout::CONFIG_FILE, Content::Bytes(config::TEMPLATE.into()));
        volume.add("boot/grub/grubenv", Content::Bytes(vec![b'#'; 1024]));
        disk.seek(SeekFrom::Start(layout::ALIGN_BYTES)).unwrap();
        volume.write(&mut disk, layout::CONFIG_BYTES).unwrap();
        let end = layout::ALIGN_BYTES + layout::CONFIG_BYTES;
        let table = [Partition::new(layout::TYPE_FAT32, layout::ALIGN_BYTES..end).unwrap(); 4];
        disk.get_mut()[..512].copy_from_slice(&mbr::write(&[], 1, &table));
        disk.get_mut().resize(end as usize, 0);
        let settings = Settings { hostname: Some("pi-1".into()), ..Settings::default() };
        let bootstrap_file = Some(b"founding".to_vec());
        change(&mut disk, "card", &Changes { settings, bootstrap_file }).unwrap();
        let mut file = |name: &str| read(&mut disk, "card", 1, name).unwrap();
        assert_eq!(file(layout::BOOTSTRAP_FILE), b"founding");
        assert_eq!(file("boot/grub/grubenv"), vec![b'#'; 1024]);
        assert!(String::from_utf8(file(layout::CONFIG_FILE)).unwrap().contains("pi-1"));
        let before = disk.get_ref().clone();
        let bad = Settings { role: Some("boss".into()), ..Settings::default() };
        let changes = Changes { settings: bad, bootstrap_file: None };
        assert!(change(&mut disk, "card", &changes).is_err());
        assert!(*disk.get_ref() == before);
        let empty = std::io::Cursor::new(vec![0; 4096]);
        assert!(matches!(read(empty, "x", 1, "y"), Err(DiskError::Mbr(..))));
    }
}
