//! Limits the unwritten data of a slow disk while the agent runs, so that a task cannot delay the node's syncs.

use bramble_image_format::sysctl::DIRTY_LIMITS;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// The settings to restore, as JSON. It is in the run directory, so it outlasts a crash but not a reboot.
const UNDO_FILE: &str = "dirty-limit";

/// Restores the host's settings when it is dropped.
pub(super) struct DirtyLimit {
    undo_file: PathBuf,
}

impl DirtyLimit {
    /// Returns `None` unless the data is on an SD card, eMMC or a removable disk. `vm_dir` is `/proc/sys/vm`.
    pub fn apply(sysfs: &Path, vm_dir: &Path, data_dir: &Path, run_dir: &Path) -> Option<Self> {
        let limit = Self { undo_file: run_dir.join(UNDO_FILE) };
        limit.restore();
        let (disks, bdi) = devices_of(sysfs, data_dir)?;
        if !disks.iter().any(|disk| is_slow(disk)) {
            return None;
        }
        let [(host_limit, bytes), _] = DIRTY_LIMITS;
        let read = |path: PathBuf| Some((fs::read_to_string(&path).ok()?.trim().to_string(), path));
        // Linux 6.2 added `max_bytes`. Like `vm.dirty_bytes`, it replaces a ratio.
        let (undo, changes) = if bdi.join("max_bytes").exists() {
            let changes = [(bdi.join("max_bytes"), bytes), (bdi.join("strict_limit"), 1)];
            (["max_ratio", "strict_limit"].map(|name| read(bdi.join(name))), changes)
        } else if read(vm_dir.join(host_limit))?.0 == "0" {
            let changes = DIRTY_LIMITS.map(|(name, bytes)| (vm_dir.join(name), bytes));
            (["dirty_ratio", "dirty_background_ratio"].map(|name| read(vm_dir.join(name))), changes)
        } else {
            return None;
        };
        let undo = Vec::from_iter(undo.into_iter().flatten());
        let applied = fs::write(&limit.undo_file, serde_json::to_vec(&undo).ok()?).and_then(|()| {
            changes.iter().try_for_each(|(path, value)| fs::write(path, value.to_string()))
        });
        match applied {
            Ok(()) => {
                tracing::info!(path = %changes[0].0.display(), bytes, "limited the unwritten data of the slow disk")
            }
            // A device cannot have a higher limit than its host.
            Err(error) if error.kind() == std::io::ErrorKind::InvalidInput => return None,
            Err(error) => {
                tracing::warn!(%error, "failed to limit the unwritten data of the slow disk");
                return None;
            }
        }
        Some(limit)
    }

    fn restore(&self) {
        let Ok(saved) = fs::read(&self.undo_file) else { return };
        for (value, path) in
            serde_json::from_slice::<Vec<(String, PathBuf)>>(&saved).unwrap_or_default()
        {
            let _unplugged = fs::write(path, value);
        }
        let _restored_again = fs::remove_file(&self.undo_file);
    }
}

impl Drop for DirtyLimit {
    fn drop(&mut self) {
        self.restore();
    }
}

fn entries(directory: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path())
}

/// Returns the sysfs directories of a file system's block devices, and the one that accounts for its unwritten data.
fn devices_of(sysfs: &Path, directory: &Path) -> Option<(Vec<PathBuf>, PathBuf)> {
    let number = directory.metadata().ok()?.dev();
    let name = format!("dev/block/{}:{}", rustix::fs::major(number), rustix::fs::minor(number));
    if let Some(disk) = whole_disk(&sysfs.join(name)) {
        return Some((vec![disk.clone()], disk.join("bdi")));
    }
    // btrfs has a device number and an account of its own.
    let source =
        source_of(&directory.canonicalize().ok()?, &fs::read_to_string("/proc/self/mounts").ok()?)?;
    let name = source.canonicalize().ok()?.file_name()?.to_owned();
    let btrfs =
        entries(&sysfs.join("fs/btrfs")).find(|it| it.join("devices").join(&name).exists())?;
    Some((
        entries(&btrfs.join("devices")).filter_map(|device| whole_disk(&device)).collect(),
        btrfs.join("bdi"),
    ))
}

/// Returns the device of the innermost mount that contains `directory`.
fn source_of(directory: &Path, mounts: &str) -> Option<PathBuf> {
    let mounts = mounts.lines().filter_map(|line| {
        let mut fields = line.split(' ');
        Some((fields.next()?, fields.next()?.replace("\\040", " ")))
    });
    let containing = mounts.filter(|(_, mount_point)| directory.starts_with(mount_point));
    containing.max_by_key(|(_, mount_point)| mount_point.len()).map(|(source, _)| source.into())
}

fn whole_disk(device: &Path) -> Option<PathBuf> {
    let device = device.canonicalize().ok()?;
    if device.join("partition").exists() { device.parent().map(Into::into) } else { Some(device) }
}

/// Also looks below LVM, LUKS and RAID.
fn is_slow(disk: &Path) -> bool {
    disk.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"mmcblk"))
        || fs::read_to_string(disk.join("removable")).is_ok_and(|text| text.trim() == "1")
        || entries(&disk.join("slaves"))
            .filter_map(|lower| whole_disk(&lower))
            .any(|lower| is_slow(&lower))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::symlink;

    #[test]
    fn a_slow_disk_is_limited_until_the_agent_stops_even_after_a_crash() {
        let device_limit = "sys/dm-0/bdi/strict_limit";
        // The disk below the data's device, its files, and the setting that changes.
        for (disk, files, changed) in [
            ("mmcblk0", &[("sys/dm-0/bdi/max_bytes", "999")][..], Some((device_limit, "1"))),
            ("sda", &[("sys/sda/removable", "1\n")], Some(("vm/dirty_bytes", "8388608"))),
            ("mmcblk0", &[("vm/dirty_bytes", "4096")], None),
            ("nvme0n1", &[("sys/dm-0/bdi/max_bytes", "999"), ("sys/nvme0n1/removable", "0")], None),
        ] {
            let directory = tempfile::tempdir().unwrap();
            let (root, partition) = (directory.path(), format!("sys/{disk}/p2/partition"));
            let defaults = [
                (&*partition, "2"),
                (device_limit, "0"),
                ("vm/dirty_bytes", "0"),
                ("vm/dirty_ratio", "20"),
            ];
            for (path, text) in defaults
                .iter()
                .chain(files)
                .chain(&[("sys/dev/block/.", ""), ("sys/dm-0/slaves/.", "")])
            {
                fs::create_dir_all(root.join(path.rsplit_once('/').unwrap().0)).unwrap();
                let _directory = fs::write(root.join(path), text);
            }
            let number = root.metadata().unwrap().dev();
            let name = format!(
                "sys/dev/block/{}:{}",
                rustix::fs::major(number),
                rustix::fs::minor(number)
            );
            symlink(root.join("sys/dm-0"), root.join(name)).unwrap();
            symlink(root.join(format!("sys/{disk}/p2")), root.join("sys/dm-0/slaves/p2")).unwrap();
            let read = |path: &str| fs::read_to_string(root.join(path)).unwrap();
            let apply = || DirtyLimit::apply(&root.join("sys"), &root.join("vm"), root, root);
            let first = apply();
            assert_eq!(first.is_some(), changed.is_some(), "{disk} {files:?}");
            let Some((path, value)) = changed else { continue };
            assert_eq!(read(path), value);
            std::mem::forget(first);
            // The kernel clears a ratio when its bytes are set.
            if path != device_limit {
                fs::write(root.join("vm/dirty_ratio"), "0").unwrap();
            }
            drop(apply());
            assert_eq!((read(device_limit), read("vm/dirty_ratio")), ("0".into(), "20".into()));
        }
    }
}
