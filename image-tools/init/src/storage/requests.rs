//! Lists disks, and puts them to use.

use super::probe::{self, FileSystem};
use super::record::{Install, Location};
use super::{Worker, files};
use crate::console::log;
use crate::disk::Disk;
use crate::disk_error::DiskError;
use crate::identity::random_id;
use crate::sys::ShutdownMode;
use bramble_image_format::config::mount_name;
use bramble_image_format::control::{self, Disks, Purpose, Reply, Request};
use bramble_image_format::layout::{DISKS_DIR, SECTOR_BYTES};
use std::path::Path;

/// The label of a new data disk. It differs from that of a system disk's data partition.
const DATA_DISK_LABEL: &str = "bramble-data";
/// The room that a destination needs besides the data: for the system, and for its file system.
const SPARE_BYTES: u64 = 512 << 20;

impl Worker {
    pub(super) fn handle(&mut self, request: Request) -> Result<Reply, DiskError> {
        match request {
            Request::UseDisk { disk, id, purpose, erase } => {
                self.use_disk(&disk, &id, purpose, erase)?;
            }
            Request::Unmount { name } => self.forget_mount(&name)?,
            _ => {
                let disks = probe::disks().map(|disk| self.describe(&disk)).collect();
                return Ok(Reply::Disks(Disks { disks, warnings: self.status().warnings }));
            }
        }
        Ok(Reply::Done)
    }

    fn describe(&self, disk: &Disk) -> control::Disk {
        let file_systems = probe::file_systems(disk);
        let holds = |directory: &Path| {
            file_systems.iter().any(|found| self.devices.get(directory) == Some(&found.device))
        };
        let is_system = *disk == self.system;
        let mounts = self.wanted_mounts().into_keys();
        control::Disk {
            is_system,
            is_data: match &self.record.data {
                Location::System => is_system,
                location => holds(&location.directory()),
            },
            mounts: mounts.filter(|name| holds(&Path::new(DISKS_DIR).join(name))).collect(),
            ..probe::describe(disk, &file_systems)
        }
    }

    fn use_disk(
        &mut self,
        name: &str,
        id: &str,
        purpose: Purpose,
        erase: bool,
    ) -> Result<(), DiskError> {
        let disk = probe::disks().find(|disk| disk.name() == name);
        let disk = disk.ok_or_else(|| DiskError::Unknown(name.into()))?;
        let view = self.describe(&disk);
        if view.id != id {
            return Err(DiskError::Changed(name.into()));
        }
        if self.status().shutdown.is_some() {
            return Err(DiskError::Rebooting);
        }
        if purpose == Purpose::Data && self.data_setting.is_some() {
            return Err(DiskError::DataDiskConfigured);
        }
        let is_move_back = purpose == Purpose::Data && view.is_system && !view.is_data;
        if (view.is_system && !is_move_back) || view.is_data || !view.mounts.is_empty() {
            return Err(DiskError::InUse(name.into()));
        }
        match purpose {
            Purpose::Mount(directory) => return self.add_mount(&disk, &directory, erase),
            _ if !erase && !is_move_back => return Err(DiskError::NeedsErasing(name.into())),
            Purpose::Data => {
                check_size(&view, &self.record.data)?;
                let to = if is_move_back {
                    Location::System
                } else {
                    Location::Disk(format_disk(&disk, DATA_DISK_LABEL)?.uuid)
                };
                self.record.change(|record| record.move_to = Some(to))?;
            }
            Purpose::System => {
                check_size(&view, &Location::System)?;
                let sector =
                    std::fs::read_to_string(format!("/sys/block/{name}/queue/logical_block_size"));
                if sector.is_ok_and(|bytes| bytes.trim() != SECTOR_BYTES.to_string()) {
                    return Err(DiskError::SectorSize(name.into()));
                }
                let mark = format!("bramble install {}", random_id());
                files::erase(&disk, &mark)?;
                self.record
                    .change(|record| record.install = Some(Install { mark, is_copied: false }))?;
            }
        }
        self.report(|status| status.shutdown = Some(ShutdownMode::Reboot));
        Ok(())
    }

    fn add_mount(&mut self, disk: &Disk, name: &str, erase: bool) -> Result<(), DiskError> {
        mount_name(name)
            .map_err(|hint| DiskError::InvalidName { name: name.into(), hint: hint.to_string() })?;
        // A name whose disk is gone may be used again.
        if self.devices.contains_key(&Path::new(DISKS_DIR).join(name))
            || self.mount_settings.contains_key(name)
        {
            return Err(DiskError::InUse(format!("{DISKS_DIR}/{name}")));
        }
        let found = if erase {
            format_disk(disk, name)?
        } else {
            let mut all = probe::file_systems(disk).into_iter();
            let usable = all.find(|found| found.mount_options().is_some());
            usable.ok_or(DiskError::NoFileSystem)?
        };
        self.mount_further_disk(name, &found.spec())?;
        self.record.change(|record| drop(record.mounts.insert(name.into(), found.spec())))
    }

    fn forget_mount(&mut self, name: &str) -> Result<(), DiskError> {
        if self.mount_settings.contains_key(name) {
            return Err(DiskError::MountConfigured(name.into()));
        }
        if !self.record.mounts.contains_key(name) {
            return Err(DiskError::NotMounted(name.into()));
        }
        self.record.change(|record| drop(record.mounts.remove(name)))?;
        self.unmount(&Path::new(DISKS_DIR).join(name));
        Ok(())
    }
}

fn check_size(disk: &control::Disk, source: &Location) -> Result<(), DiskError> {
    let needed = files::used_bytes(&source.directory()) / 10 * 11 + SPARE_BYTES;
    if disk.bytes < needed {
        Err(DiskError::TooSmall { disk: disk.name.clone(), needed_mib: needed >> 20 })
    } else {
        Ok(())
    }
}

/// Puts one file system on the whole disk.
fn format_disk(disk: &Disk, label: &str) -> Result<FileSystem, DiskError> {
    log(&format!("formatting {}", disk.name()));
    files::erase(disk, "")?;
    files::format(&disk.path(), label)?;
    let found = probe::file_systems(disk).into_iter().next();
    found.ok_or_else(|| DiskError::Broken(disk.name().to_string()))
}
