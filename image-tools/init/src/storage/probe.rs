//! Identifies disks and their file systems.

use crate::disk::{self, Disk};
use crate::disk_error::DiskError;
use crate::identity::hex;
use crate::process::run;
use bramble_image_format::control;
use bramble_image_format::layout::SECTOR_BYTES;
use sha2::{Digest, Sha256};
use std::fs;
use std::path::{Path, PathBuf};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FileSystem {
    pub device: PathBuf,
    pub kind: String,
    pub label: String,
    pub uuid: String,
}

impl FileSystem {
    /// Returns `None` if the node cannot mount this kind.
    pub fn mount_options(&self) -> Option<&'static str> {
        match self.kind.as_str() {
            "ext2" | "ext3" | "ext4" | "btrfs" => Some(""),
            // They have no owners, and apps run as any user.
            "exfat" => Some("umask=0"),
            "vfat" => Some("umask=0,utf8"),
            _ => None,
        }
    }

    pub fn spec(&self) -> String {
        format!("UUID={}", self.uuid)
    }

    fn matches(&self, spec: &str) -> bool {
        spec.eq_ignore_ascii_case(&self.spec()) || spec.strip_prefix("LABEL=") == Some(&self.label)
    }
}

/// Returns the disks that have a medium.
pub fn disks() -> impl Iterator<Item = Disk> {
    let all = disk::disks().into_iter().map(|name| Disk::named(&name));
    all.filter(|disk| disk.path().exists() && disk.sectors().is_ok_and(|sectors| sectors > 0))
}

/// Returns the file systems on a disk or its partitions, the largest first.
pub fn file_systems(disk: &Disk) -> Vec<FileSystem> {
    let script = r#"for path in /sys/block/"$1" /sys/block/"$1"/"$1"*; do
        /usr/sbin/blkid --probe --output export "/dev/${path##*/}" 2>/dev/null; echo; done"#;
    let mut found = parse(&run(script, &[&disk.name()]).output);
    let sectors = |device: &Path| {
        Disk::named(&device.file_name().unwrap_or_default().to_string_lossy())
            .sectors()
            .unwrap_or(0)
    };
    found.sort_by_key(|found| std::cmp::Reverse(sectors(&found.device)));
    found
}

/// Finds the file system with `LABEL=..` or `UUID=..` on a disk other than `system`.
///
/// # Errors
/// None matches, or several do.
pub fn find(system: &Disk, spec: &str) -> Result<FileSystem, DiskError> {
    let all = disks().filter(|disk| disk != system).flat_map(|disk| file_systems(&disk));
    let mut matching = all.filter(|found| found.matches(spec));
    match (matching.next(), matching.next()) {
        (Some(only), None) => Ok(only),
        (Some(_), Some(_)) => Err(DiskError::Ambiguous(spec.into())),
        (None, _) => Err(DiskError::NotFound(spec.into())),
    }
}

/// Describes a disk, without its use.
pub fn describe(disk: &Disk, file_systems: &[FileSystem]) -> control::Disk {
    let read = |names: &[&str]| {
        let directory = Path::new("/sys/block").join(disk.name());
        let texts: Vec<_> =
            names.iter().flat_map(|name| fs::read_to_string(directory.join(name))).collect();
        // A virtio disk has a vendor's number, but no name.
        let words = texts.iter().flat_map(|text| text.split_whitespace());
        words.filter(|word| !word.starts_with("0x")).collect::<Vec<_>>().join(" ")
    };
    let model = read(&["device/vendor", "device/model", "device/name"]);
    let serial = read(&["serial", "device/serial", "device/wwid"]);
    let bytes = disk.sectors().unwrap_or(0) * SECTOR_BYTES;
    let content = |found: &FileSystem| match found.label.as_str() {
        "" => found.kind.clone(),
        label => format!("{} \"{label}\"", found.kind),
    };
    control::Disk {
        name: disk.name().into(),
        id: hex(&Sha256::digest(format!("{model} {serial} {bytes} {file_systems:?}"))[..6]),
        model,
        bytes,
        content: file_systems.iter().map(content).collect(),
        is_mountable: file_systems.iter().any(|found| found.mount_options().is_some()),
        ..control::Disk::default()
    }
}

/// Parses blkid's `export` format, which escapes characters as a shell does.
fn parse(text: &str) -> Vec<FileSystem> {
    let parse_block = |block: &str| {
        let value = |key: &str| {
            let value = block.lines().find_map(|line| line.strip_prefix(key)).unwrap_or_default();
            value.split("\\\\").map(|part| part.replace('\\', "")).collect::<Vec<_>>().join("\\")
        };
        let device = value("DEVNAME=").into();
        FileSystem { device, kind: value("TYPE="), label: value("LABEL="), uuid: value("UUID=") }
    };
    text.split("\n\n").map(parse_block).filter(|found| !found.kind.is_empty()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_systems_are_matched_by_label_or_uuid() {
        let text = "DEVNAME=/dev/sda\nPTUUID=1\nPTTYPE=dos\n\nDEVNAME=/dev/sda1\nLABEL=My\\ Passport\n\
                    UUID=AB12-CD34\nTYPE=exfat\nPART_ENTRY_TYPE=0x7\n\n\nDEVNAME=/dev/sda2\nTYPE=ntfs\n\n";
        let [exfat, ntfs] = &parse(text)[..] else { panic!("{:?}", parse(text)) };
        assert_eq!(exfat.device, Path::new("/dev/sda1"));
        assert!(exfat.matches("LABEL=My Passport") && exfat.matches("UUID=ab12-cd34"));
        assert!(!exfat.matches("LABEL=My") && !ntfs.matches("UUID=1"));
        assert!(exfat.mount_options().is_some() && ntfs.mount_options().is_none());
    }
}
