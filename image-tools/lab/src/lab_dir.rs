//! A lab's directory, and the lock that lets only one process change it.
//!
//! | Path | Content |
//! |---|---|
//! | `lab.json` | The network. Marks a lab, so it is created first and removed last. |
//! | `lock` | Held while anything is created or removed. |
//! | `keys/` | The cluster's bootstrap file and token, and an SSH key. |
//! | `images/` | Base images of the VM disks. |
//! | `accel` | The cached result of the KVM probe, which runs in `trial/`. |
//! | `machines/NAME/` | `machine.json`, `disk.qcow2`, `settings.iso`, `console.log`, `pid` |

use super::config::{Machine, network_of};
use super::error::LabError;
use super::network::{Network, host_address};
use bramble_disk::error::{ErrorContext, failed_to};
use nix::errno::Errno;
use nix::fcntl::{Flock, FlockArg};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::fs::{self, DirBuilder, File};
use std::io;
use std::net::Ipv4Addr;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

const DESCRIPTION: &str = "lab.json";
const LOCK: &str = "lock";
const KEYS: &str = "keys";
const IMAGES: &str = "images";
const MACHINES: &str = "machines";
const ACCEL: &str = "accel";
const KVM_PROBE: &str = "trial";
/// Length of a lab's ID, which must fit in network interface names.
const ID_LENGTH: usize = 8;

/// A lab's immutable settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Description {
    network: Ipv4Addr,
    host: Ipv4Addr,
}

/// A handle to a lab's directory.
#[derive(Debug)]
pub struct LabDir {
    top: PathBuf,
    description: Description,
}

/// The files of one machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VmFiles {
    pub top: PathBuf,
    pub description: PathBuf,
    pub disk: PathBuf,
    pub settings: PathBuf,
    pub console: PathBuf,
    pub pid: PathBuf,
}

impl VmFiles {
    /// Returns the files in a machine's own directory.
    pub fn within(top: &Path) -> VmFiles {
        let path = |name: &str| top.join(name);
        VmFiles {
            description: path("machine.json"),
            disk: path("disk.qcow2"),
            settings: path("settings.iso"),
            console: path("console.log"),
            pid: path("pid"),
            top: top.into(),
        }
    }

    pub fn exist(&self) -> bool {
        self.top.exists()
    }
}

/// An exclusive lock on the lab, released on drop.
#[derive(Debug)]
pub struct LabLock(#[expect(dead_code, reason = "held until dropped")] Flock<File>);

impl LabDir {
    /// Opens the lab in a directory, or returns `None` if the directory has no lab.
    ///
    /// # Errors
    /// `lab.json` cannot be read.
    pub fn open(directory: &Path) -> Result<Option<LabDir>, LabError> {
        let path = directory.join(DESCRIPTION);
        let text = match fs::read(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            text => text.with_context(failed_to("read", &path))?,
        };
        let top = directory.canonicalize().with_context(failed_to("resolve", directory))?;
        let description = serde_json::from_slice(&text)
            .map_err(io::Error::from)
            .with_context(failed_to("read", &path))?;
        Ok(Some(LabDir { top, description }))
    }

    /// Opens or creates the lab for these machines, and returns whether it was created.
    ///
    /// # Errors
    /// The directory contains unrelated files, or the lab uses a different network.
    pub fn open_or_create(
        directory: &Path,
        machines: &[Machine],
    ) -> Result<(LabDir, bool), LabError> {
        let used_ips: Vec<_> = machines.iter().map(|machine| machine.ip).collect();
        let network = network_of(used_ips[0]);
        if let Some(lab_dir) = LabDir::open(directory)? {
            let existing = lab_dir.description;
            let display_path = directory.display();
            if existing.network != network {
                return Err(LabError::refused(format!(
                    "the lab in {display_path} uses network {}, but the config file specifies \
                     {network}. Destroy the lab first or choose another with --dir",
                    existing.network
                )));
            }
            if used_ips.contains(&existing.host) {
                return Err(LabError::refused(format!(
                    "{} is this host's address in the lab in {display_path}. Assign the machine \
                     another address",
                    existing.host
                )));
            }
            return Ok((lab_dir, false));
        }
        create_private_dir(directory)?;
        let mut entries = fs::read_dir(directory).with_context(failed_to("read", directory))?;
        if entries.next().is_some() {
            return Err(LabError::refused(format!(
                "{} is not empty and is not a lab. Choose another directory with --dir",
                directory.display()
            )));
        }
        let top = directory.canonicalize().with_context(failed_to("resolve", directory))?;
        let lab_dir = LabDir {
            top,
            description: Description { network, host: host_address(network, &used_ips)? },
        };
        write_json(&lab_dir.top.join(DESCRIPTION), &lab_dir.description)?;
        Ok((lab_dir, true))
    }

    pub fn keys(&self) -> PathBuf {
        self.top.join(KEYS)
    }

    /// Returns the image directory, creating it if necessary.
    ///
    /// # Errors
    /// The directory cannot be created.
    pub fn images(&self) -> Result<PathBuf, LabError> {
        let path = self.top.join(IMAGES);
        create_private_dir(&path)?;
        Ok(path)
    }

    pub fn accel(&self) -> PathBuf {
        self.top.join(ACCEL)
    }

    /// Returns the files of the KVM probe VM, creating its directory if necessary.
    ///
    /// # Errors
    /// The directory cannot be created.
    pub fn probe_files(&self) -> Result<VmFiles, LabError> {
        let files = VmFiles::within(&self.top.join(KVM_PROBE));
        create_private_dir(&files.top)?;
        Ok(files)
    }

    pub fn network(&self) -> Network {
        let digest = Sha256::digest(self.top.as_os_str().as_encoded_bytes());
        let id = hex::encode(digest)[..ID_LENGTH].to_string();
        Network::of(&id, self.description.network, self.description.host)
    }

    pub fn files(&self, name: &str) -> VmFiles {
        VmFiles::within(&self.top.join(MACHINES).join(name))
    }

    /// Creates a machine's directory and saves its definition there.
    ///
    /// # Errors
    /// The directory or file cannot be written.
    pub fn save_vm(&self, machine: &Machine) -> Result<VmFiles, LabError> {
        create_private_dir(&self.top.join(MACHINES))?;
        let files = self.files(&machine.name);
        create_private_dir(&files.top)?;
        write_json(&files.description, machine)?;
        Ok(files)
    }

    /// Returns all created machines, including incomplete machines, sorted by name.
    ///
    /// # Errors
    /// The directory cannot be read.
    pub fn machines(&self) -> Result<Vec<(String, Option<Machine>)>, LabError> {
        let path = self.top.join(MACHINES);
        let entries = match fs::read_dir(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries.with_context(failed_to("read", &path))?,
        };
        let mut machines = Vec::new();
        for entry in entries {
            let name = entry.with_context(failed_to("read", &path))?.file_name();
            let name = name.to_string_lossy().into_owned();
            let text = fs::read(self.files(&name).description).ok();
            let machine = text.and_then(|text| serde_json::from_slice(&text).ok());
            machines.push((name, machine));
        }
        machines.sort_by(|a, b| a.0.cmp(&b.0));
        Ok(machines)
    }

    /// Acquires the lab's exclusive lock without blocking.
    ///
    /// # Errors
    /// Another process holds the lock.
    pub fn try_lock(&self) -> Result<LabLock, LabError> {
        self.lock(FlockArg::LockExclusiveNonblock)
    }

    /// Acquires the lab's exclusive lock, blocking until it is available.
    ///
    /// # Errors
    /// The lock file cannot be created or locked.
    pub fn wait_for_lock(&self) -> Result<LabLock, LabError> {
        self.lock(FlockArg::LockExclusive)
    }

    fn lock(&self, mode: FlockArg) -> Result<LabLock, LabError> {
        let path = self.top.join(LOCK);
        let file = File::create(&path).with_context(failed_to("write", &path))?;
        Flock::lock(file, mode).map(LabLock).map_err(|(_, error)| match error {
            Errno::EWOULDBLOCK => LabError::refused(format!(
                "another `bramble-image lab` command is running in {}. Wait for it to finish",
                self.top.display()
            )),
            error => LabError::refused(format!("failed to lock {}: {error}", path.display())),
        })
    }

    /// Removes a machine's files.
    ///
    /// # Errors
    /// The files cannot be removed.
    pub fn remove_vm(&self, name: &str) -> Result<(), LabError> {
        remove(&self.files(name).top)
    }

    /// Removes the lab's files, and its directory unless it contains other files.
    ///
    /// # Errors
    /// The files cannot be removed.
    pub fn remove(self) -> Result<(), LabError> {
        let keys = self.keys();
        let machines = self.top.join(MACHINES);
        for path in [machines, keys.with_extension("new"), keys] {
            remove(&path)?;
        }
        // Remove `lab.json` last, because it marks the directory as a lab.
        for name in [IMAGES, KVM_PROBE, ACCEL, LOCK, DESCRIPTION] {
            remove(&self.top.join(name))?;
        }
        let _ = fs::remove_dir(&self.top);
        Ok(())
    }
}

/// Creates a directory that only its owner can read, because it contains keys.
fn create_private_dir(path: &Path) -> Result<(), LabError> {
    Ok(DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(path)
        .with_context(failed_to("create", path))?)
}

/// Removes a file or a directory, if it exists.
fn remove(path: &Path) -> Result<(), LabError> {
    let removed = if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) };
    match removed {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => Ok(removed.with_context(failed_to("remove", path))?),
    }
}

fn write_json(path: &Path, value: &impl Serialize) -> Result<(), LabError> {
    let temp_path = path.with_extension("new");
    let text = serde_json::to_vec(value).map_err(io::Error::from);
    let result = text.and_then(|text| fs::write(&temp_path, text));
    Ok(result.and_then(|()| fs::rename(&temp_path, path)).with_context(failed_to("write", path))?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config;
    use std::os::unix::fs::MetadataExt;

    fn machines(text: &str) -> Vec<Machine> {
        config::parse(text, "f").unwrap()
    }

    #[test]
    fn lab_lifecycle_leaves_other_files_untouched() {
        let dir = tempfile::tempdir().unwrap();
        let top = dir.path().join("some/lab");
        assert!(LabDir::open(&top).unwrap().is_none());
        let configured = machines("m1: {ip: 10.1.2.1}\na1: {ip: 10.1.2.3}");
        let (lab_dir, new) = LabDir::open_or_create(&top, &configured).unwrap();
        assert!(new && top.metadata().unwrap().mode() & 0o777 == 0o700);
        assert_eq!(lab_dir.description.host, Ipv4Addr::new(10, 1, 2, 2));
        let files = lab_dir.save_vm(&configured[1]).unwrap();
        assert!(files.exist() && !lab_dir.files("m1").exist());
        fs::create_dir(lab_dir.files("half").top).unwrap();
        let saved = lab_dir.machines().unwrap();
        assert_eq!(saved, [("a1".into(), Some(configured[1].clone())), ("half".into(), None)]);
        let lock = lab_dir.try_lock().unwrap();
        assert!(lab_dir.try_lock().unwrap_err().to_string().contains("command is running"));
        drop(lock);
        // The same lab is reopened, unless the machines' addresses conflict with it.
        let (reopened, new) = LabDir::open_or_create(&top, &configured).unwrap();
        assert!(!new && reopened.network().namespace == lab_dir.network().namespace);
        let error_for =
            |text: &str| LabDir::open_or_create(&top, &machines(text)).unwrap_err().to_string();
        assert!(error_for("m1: {ip: 10.1.3.1}").contains("--dir"));
        assert!(error_for("m1: {ip: 10.1.2.2}").contains("this host's address"));
        fs::write(top.join("mine"), "").unwrap();
        lab_dir.images().unwrap();
        lab_dir.remove_vm("a1").unwrap();
        assert_eq!(lab_dir.machines().unwrap().len(), 1);
        lab_dir.remove().unwrap();
        let remaining: Vec<_> =
            fs::read_dir(&top).unwrap().flatten().map(|e| e.file_name()).collect();
        assert_eq!(remaining, ["mine"]);
        let message = LabDir::open_or_create(&top, &configured).unwrap_err().to_string();
        assert!(message.contains("not empty"), "{message}");
        fs::remove_file(top.join("mine")).unwrap();
        let (lab_dir, _) = LabDir::open_or_create(&top, &configured).unwrap();
        lab_dir.remove().unwrap();
        assert!(!top.exists());
    }
}
