//! Provides the data directory, on the system disk or a data disk, and mounts further disks.
//!
//! A thread does the work, because a disk may be slow or missing while the network, the status and
//! SSH must function. Data is copied only at boot, before bramble has opened it.

mod data_directory;
mod files;
mod install;
mod probe;
mod record;
mod requests;

use super::console::log;
use super::control::PendingRequest;
use super::disk::{self, Disk};
use super::process::spawn_thread;
use super::sys::ShutdownMode;
use crate::disk_error::{DiskError, failed_to};
use bramble_image_format::NodeConfig;
use bramble_image_format::control::Reply;
use bramble_image_format::layout::DISKS_DIR;
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use record::{Location, Record};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};
use std::{fs, io};

/// How long a node that can run without a disk waits for it at boot.
const APPEAR_TIMEOUT: Duration = Duration::from_secs(20);
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StorageStatus {
    /// Whether the data directory is mounted.
    pub is_ready: bool,
    /// The operation in progress while the data directory is not mounted.
    pub activity: String,
    pub warnings: Vec<String>,
    /// The shutdown that completes a change.
    pub shutdown: Option<ShutdownMode>,
}

pub struct Storage {
    status: Arc<Mutex<StorageStatus>>,
    /// `None` reports that a disk was added or removed.
    messages: Sender<Option<PendingRequest>>,
}

impl Storage {
    /// The data partition of `system` must be mounted.
    ///
    /// # Errors
    /// It is unknown where the data is.
    pub fn start(
        system: Disk,
        config: &NodeConfig,
        is_on_trial: bool,
    ) -> Result<Storage, DiskError> {
        let mut worker = Worker {
            system,
            is_on_trial,
            data_setting: config.data_disk.clone(),
            mount_settings: config.mounts.clone(),
            record: Record::load()?,
            devices: BTreeMap::new(),
            notes: Vec::new(),
            started_at: Instant::now(),
            status: Arc::default(),
        };
        // Without a data disk, bramble starts in the first pass of the main loop.
        if worker.data_setting.is_none() && worker.record.needs_only_system_disk() {
            worker.update_data();
        }
        let (status, (messages, receiver)) = (worker.status.clone(), channel());
        spawn_thread(move || worker.run(&receiver))?;
        Ok(Storage { status, messages })
    }

    pub fn status(&self) -> StorageStatus {
        self.status.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub fn rescan(&self) {
        let _ = self.messages.send(None);
    }

    pub fn handle(&self, request: PendingRequest) {
        let _ = self.messages.send(Some(request));
    }
}

struct Worker {
    system: Disk,
    is_on_trial: bool,
    data_setting: Option<String>,
    mount_settings: BTreeMap<String, String>,
    record: Record,
    /// The device of each mount point that the worker has mounted.
    devices: BTreeMap<PathBuf, PathBuf>,
    /// The warnings that last until the next boot.
    notes: Vec<String>,
    started_at: Instant,
    status: Arc<Mutex<StorageStatus>>,
}

impl Worker {
    fn run(mut self, messages: &Receiver<Option<PendingRequest>>) {
        loop {
            self.update_data();
            self.update_mounts();
            let message = if self.status().is_ready {
                messages.recv().map_err(RecvTimeoutError::from)
            } else {
                messages.recv_timeout(RETRY_INTERVAL)
            };
            match message {
                Ok(Some(PendingRequest { request, reply })) => {
                    let _ = reply.send(
                        self.handle(request)
                            .unwrap_or_else(|error| Reply::Refused(error.to_string())),
                    );
                }
                Ok(None) | Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return,
            }
        }
    }

    fn status(&self) -> StorageStatus {
        self.status.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Changes the status, and wakes the main loop.
    fn report(&self, change: impl FnOnce(&mut StorageStatus)) {
        change(&mut self.status.lock().unwrap_or_else(PoisonError::into_inner));
        let _ = kill(Pid::this(), Signal::SIGHUP);
    }

    fn may_yet_appear(&self) -> bool {
        self.started_at.elapsed() < APPEAR_TIMEOUT
    }

    fn update_data(&mut self) {
        let status = self.status();
        if status.shutdown.is_some() {
            return;
        }
        if !status.is_ready {
            let prepared = self.prepare_data();
            return self.report(|status| {
                status.is_ready = prepared.is_ok();
                status.activity =
                    prepared.err().map(|reason| reason.to_string()).unwrap_or_default();
            });
        }
        let device = self.devices.get(&self.record.data.directory());
        // After the reboot, the node waits for the disk.
        if self.record.data != Location::System && device.is_some_and(|device| !device.exists()) {
            log("the data disk was disconnected");
            self.report(|status| status.shutdown = Some(ShutdownMode::Reboot));
        }
    }

    /// Returns the file system for each name in `/mnt`.
    fn wanted_mounts(&self) -> BTreeMap<String, String> {
        self.record.mounts.clone().into_iter().chain(self.mount_settings.clone()).collect()
    }

    fn update_mounts(&mut self) {
        let mut warnings = self.notes.clone();
        for (name, file_system) in self.wanted_mounts() {
            if let Err(problem) = self.mount_further_disk(&name, &file_system) {
                warnings.push(format!("{DISKS_DIR}/{name} is not mounted: {problem}"));
            }
        }
        let others = disk::with_image().into_iter().filter(|other| *other != self.system);
        warnings.extend(others.map(|other| {
            let (other, own) = (other.name(), self.system.name());
            format!("{other} also holds a bramble image. It is not used, because {own} was booted")
        }));
        self.report(|status| status.warnings = warnings);
    }

    /// The directory exists only while the disk is mounted, so that apps cannot start without it.
    fn mount_further_disk(&mut self, name: &str, spec: &str) -> Result<(), DiskError> {
        let directory = Path::new(DISKS_DIR).join(name);
        match self.devices.get(&directory) {
            Some(device) if device.exists() => return Ok(()),
            Some(_) => self.unmount(&directory),
            None => {}
        }
        let found = probe::find(&self.system, spec)?;
        let location = Location::Disk(found.uuid.clone());
        if location == self.record.data || self.record.move_to == Some(location) {
            return Err(DiskError::IsDataDisk(spec.into()));
        }
        let options = found.mount_options().ok_or_else(|| DiskError::Unsupported {
            spec: spec.into(),
            kind: found.kind.clone(),
        })?;
        let _ = fs::create_dir(&directory);
        let flags = MsFlags::MS_NOATIME | MsFlags::MS_NODEV | MsFlags::MS_NOSUID;
        if let Err(error) =
            mount(Some(&found.device), &directory, Some(&*found.kind), flags, Some(options))
        {
            let _ = fs::remove_dir(&directory);
            return Err(failed_to("mount", found.device.display())(io::Error::from(error)));
        }
        log(&format!("mounted {} at {}", found.device.display(), directory.display()));
        self.devices.insert(directory, found.device);
        Ok(())
    }

    /// Containers that have the directory mounted keep it until they exit.
    fn unmount(&mut self, directory: &Path) {
        if self.devices.remove(directory).is_some() {
            let _ = umount2(directory, MntFlags::MNT_DETACH);
            let _ = fs::remove_dir(directory);
        }
    }
}
