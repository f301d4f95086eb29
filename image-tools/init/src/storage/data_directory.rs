//! Finds or moves the data directory at boot, and mounts it.

use super::record::Location;
use super::{Worker, files, probe};
use crate::bramble::IDENTITY;
use crate::console::log;
use crate::data;
use crate::disk_error::{DiskError, NotReady, failed_to};
use crate::identity::write_durably;
use bramble_image_format::layout::{DATA_DIR, HOST_DIR, PERSISTENT_DIRS};
use nix::mount::{MsFlags, mount};
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::{fs, io};

/// Takes the place of bramble's identity directory on the system disk. A release that knows no data
/// disks then fails, and does not start as a new node.
const MOVED_NOTE: &str =
    "This node's data is on a data disk, which needs bramble 0.3.0 or later.\n";

/// Marks a data disk from which the data has moved on, so that no node continues with its old state.
const OUTDATED_FILE: &str = "outdated";

impl Worker {
    /// # Errors
    /// The node must wait. The error says for what.
    pub(super) fn prepare_data(&mut self) -> Result<(), NotReady> {
        self.finish_install()?;
        let current = self.mount_location(&self.record.data.clone()).map_err(NotReady::DataDisk)?;
        if let Err(problem) = self.follow_setting(&current) {
            if !files::has_node(&current) || self.may_yet_appear() {
                return Err(NotReady::ConfiguredDisk(problem));
            }
            self.notes.push(format!("disks.data is ignored: {problem}"));
        }
        if let Some(to) = self.record.move_to.clone() {
            self.move_data(&current, &to)?;
        }
        let system = Location::System.directory();
        if self.record.has_originals && self.record.data != Location::System {
            let cleared = files::clear(&system)
                .and_then(|()| self.record.change(|record| record.has_originals = false));
            self.notes.extend(cleared.err().map(|error| error.to_string()));
        }
        if self.record.data != Location::System && !system.join(IDENTITY).exists() {
            let noted = write_durably(&system.join(IDENTITY), MOVED_NOTE.as_bytes());
            noted.unwrap_or_else(|error| log(&format!("failed to mark the system disk: {error}")));
        }
        Ok(self.publish(&self.record.data.directory())?)
    }

    fn mount_location(&mut self, location: &Location) -> Result<PathBuf, DiskError> {
        let directory = location.directory();
        if let Location::Disk(uuid) = location
            && !self.devices.contains_key(&directory)
        {
            let device = probe::find(&self.system, &format!("UUID={uuid}"))?.device;
            data::mount_ext4(&device, &directory).map_err(failed_to("mount", device.display()))?;
            self.devices.insert(directory.clone(), device);
        }
        Ok(directory)
    }

    /// Plans the move to an empty disk that the settings name. If the disk has a node's data and this
    /// node is new, as after its card was replaced, the node continues with that data.
    fn follow_setting(&mut self, current: &Path) -> Result<(), DiskError> {
        let Some(spec) = self.data_setting.clone() else { return Ok(()) };
        let found = probe::find(&self.system, &spec)?;
        let wanted = Location::Disk(found.uuid);
        if wanted == self.record.data || self.record.move_to.is_some() {
            return Ok(());
        }
        // After a rollback, the other slot's release might not find the data.
        if self.is_on_trial {
            return Err(DiskError::UnconfirmedUpdate);
        }
        if found.kind != "ext4" {
            return Err(DiskError::NotExt4 { spec, kind: found.kind });
        }
        let directory = self.mount_location(&wanted)?;
        if files::is_empty(&directory) {
            self.record.change(|record| record.move_to = Some(wanted))
        } else if files::has_node(&directory)
            && !files::has_node(current)
            && !directory.join(OUTDATED_FILE).exists()
        {
            self.record.change(|record| record.data = wanted)
        } else {
            self.unmount(&directory);
            Err(DiskError::NotEmpty(spec))
        }
    }

    /// The data stays where it is until the copy is complete. A failed move is given up.
    fn move_data(&mut self, from: &Path, to: &Location) -> Result<(), NotReady> {
        let copied = match self.mount_location(to) {
            Err(problem) if self.may_yet_appear() => {
                return Err(NotReady::NewDataDisk(problem));
            }
            // The next boot tries again. That keeps the right to clear a partial copy.
            Err(_) if self.data_setting.is_some() => return Ok(()),
            directory => directory.and_then(|directory| {
                let mib = files::used_bytes(from) >> 20;
                self.report(|status| status.activity = format!("moving {mib} MiB of data"));
                let copied =
                    files::clear(&directory).and_then(|()| files::copy(from, &directory, false));
                copied.inspect_err(|_| drop(files::clear(&directory)))
            }),
        };
        let was_on_disk = self.record.data != Location::System;
        let unsaved = self.record.conclude(|record| {
            record.move_to = None;
            if copied.is_ok() {
                record.has_originals = record.data == Location::System;
                record.data = to.clone();
            }
        })?;
        if self.record.data != *to {
            self.unmount(&to.directory());
            let problem =
                copied.err().or(unsaved).map(|error| error.to_string()).unwrap_or_default();
            self.notes.push(format!("the data was not moved: {problem}"));
        } else if was_on_disk {
            let marked = write_durably(&from.join(OUTDATED_FILE), b"");
            self.notes.extend(
                marked.err().map(|error| format!("failed to mark the old data disk: {error}")),
            );
            self.unmount(from);
        }
        Ok(())
    }

    /// Mounts the persistent host directories, and then the data directory inside one of them.
    fn publish(&mut self, data: &Path) -> Result<(), DiskError> {
        let bind = |from: &Path, to: &str| -> io::Result<()> {
            Ok(mount(Some(from), to, None::<&str>, MsFlags::MS_BIND, None::<&str>)?)
        };
        let stored = |path: &str| data.join(HOST_DIR).join(path.trim_start_matches('/'));
        let persist = || {
            fs::create_dir_all(stored(DATA_DIR))?;
            for (link, target) in [("/var/run", "/run"), ("/var/tmp", "/tmp")] {
                let _exists = symlink(target, stored(link));
            }
            fs::create_dir_all(stored("/var/log"))?;
            PERSISTENT_DIRS.into_iter().try_for_each(|path| {
                fs::create_dir_all(stored(path)).and_then(|()| bind(&stored(path), path))
            })
        };
        // A full disk must not keep bramble from starting. It refuses directories that are not persistent.
        if let Err(error) = persist() {
            self.notes.push(format!("host directories are unavailable: {error}"));
        }
        bind(data, DATA_DIR).map_err(failed_to("mount", DATA_DIR))
    }
}
