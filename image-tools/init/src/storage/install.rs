//! Moves a whole node to another disk, such as from a USB stick to a PC's own disk.
//!
//! The destination becomes bootable last. Then the source is cleared, because two disks with one
//! node's keys must not both run.

use super::record::{Install, Location, Record};
use super::{Worker, files, probe};
use crate::console::log;
use crate::disk::{Disk, Mbr};
use crate::disk_error::{DiskError, NotReady, failed_to};
use crate::sys::ShutdownMode;
use crate::{data, fat};
use bramble_image_format::layout::{
    DATA_LABEL, DATA_PARTITION, NODE_DIR, RESET_FILES, SECTOR_BYTES,
};
use nix::mount::umount;
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::path::Path;

const MOUNT_POINT: &str = "/run/install";

impl Worker {
    /// # Errors
    /// The node must not start: it waits for the destination, or has been installed there.
    pub(super) fn finish_install(&mut self) -> Result<(), NotReady> {
        if self.record.is_installed {
            if !RESET_FILES.iter().any(|name| fat::path(name).exists()) {
                return Err(self.installed());
            }
            self.record.change(|record| record.is_installed = false)?;
        }
        let Some(Install { mark, is_copied }) = self.record.install.clone() else { return Ok(()) };
        let target = probe::disks().find(|disk| has_mark(disk, &mark));
        if target.is_none() && self.may_yet_appear() {
            return Err(NotReady::InstallTarget);
        }
        if !is_copied {
            let copied = target.as_ref().ok_or(DiskError::Missing).and_then(|target| {
                self.report(|status| status.activity = format!("installing on {}", target.name()));
                self.copy_node(target, &mark)
            });
            let install = copied.is_ok().then_some(Install { mark, is_copied: true });
            let unsaved = self.record.conclude(|record| record.install = install)?;
            if let Some(problem) = copied.err().or(unsaved) {
                self.notes.push(format!("the node was not installed: {problem}"));
                return Ok(());
            }
        }
        match target {
            Some(target) => {
                let written = self.table_for(&target).and_then(|table| target.write_mbr(&table));
                written.map_err(failed_to("write", target.name()))?;
            }
            // The mark is gone if the power failed just after that write.
            None if crate::disk::with_image().len() > 1 => {}
            None => return Err(NotReady::InstallTarget),
        }
        files::clear(&Location::System.directory())?;
        self.record
            .change(|record| *record = Record { is_installed: true, ..Record::default() })?;
        let done = self.installed();
        log(&done.to_string());
        self.report(|status| status.shutdown = Some(ShutdownMode::Poweroff));
        Err(done)
    }

    fn installed(&self) -> NotReady {
        NotReady::Installed { source_disk: self.system.name().to_string() }
    }

    /// Returns the system disk's partition table, with a data partition that fills `target`.
    fn table_for(&self, target: &Disk) -> io::Result<Mbr> {
        let mut table = self.system.read_mbr()?;
        table.set_count(DATA_PARTITION, 0);
        let count = data::target(&table, target.sectors()?).ok_or(io::ErrorKind::StorageFull)?;
        table.set_count(DATA_PARTITION, u32::try_from(count).map_err(io::Error::other)?);
        Ok(table)
    }

    fn copy_node(&self, target: &Disk, mark: &str) -> Result<(), DiskError> {
        let copy_system = || {
            let table = self.table_for(target)?;
            let (mut from, mut to) =
                (File::open(self.system.path())?, files::open_exclusively(target)?);
            from.seek(SeekFrom::Start(SECTOR_BYTES))?;
            to.seek(SeekFrom::Start(SECTOR_BYTES))?;
            let bytes = (table.entry(DATA_PARTITION).start - 1) * SECTOR_BYTES;
            fat::while_frozen(|| io::copy(&mut from.take(bytes), &mut to))?;
            to.sync_all()?;
            target.write_mbr(&table.unbootable(mark))
        };
        copy_system().map_err(failed_to("write", target.name()))?;
        files::reread_partitions(target)?;
        let (device, directory) = (target.partition(DATA_PARTITION), Path::new(MOUNT_POINT));
        files::format(&device, DATA_LABEL)?;
        data::mount_ext4(&device, directory).map_err(failed_to("mount", device.display()))?;
        let record = Record { install: None, ..self.record.clone() };
        let copied = files::copy(&Location::System.directory(), directory, true)
            .and_then(|()| record.save_in(&directory.join(NODE_DIR)));
        copied.and(umount(directory).map_err(failed_to("unmount", device.display())))
    }
}

fn has_mark(disk: &Disk, mark: &str) -> bool {
    let mut start = vec![0; mark.len()];
    let read = File::open(disk.path()).and_then(|mut file| file.read_exact(&mut start));
    read.is_ok() && start == mark.as_bytes()
}
