//! Device nodes of a container, and which devices it may open.

use super::error::ConfigError;
use super::launch::{Launch, LaunchDevice};
use bramble_core::docker::{HostDevice, Parameters};
use bramble_protocol::settings::how_to_allow;
use serde_json::{Value, json};
use std::fs;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

/// File mode of a device node that an app requested.
const DEVICE_MODE: u32 = 0o666;
/// Entries in `/dev` that are private to each container.
const PRIVATE_ENTRIES: [&str; 8] =
    ["pts", "shm", "mqueue", "fd", "console", "ptmx", "hugepages", "core"];
/// Maximum search depth for device directories. `/dev/bus/usb/001/004` has four levels.
const DEPTH_MAX: usize = 5;

/// A host device and its path in a container.
struct DeviceMapping {
    path: String,
    kind: &'static str,
    major: u32,
    minor: u32,
    mode: u32,
    /// The owner, copied from the host.
    uid: u32,
    gid: u32,
    access: String,
}

impl DeviceMapping {
    fn node(&self) -> Value {
        json!({ "path": self.path, "type": self.kind, "major": self.major, "minor": self.minor,
            "fileMode": self.mode, "uid": self.uid, "gid": self.gid })
    }

    fn rule(&self) -> Value {
        json!({ "allow": true, "type": self.kind, "major": self.major, "minor": self.minor,
            "access": self.access })
    }
}

/// Returns the device nodes to create and the cgroup rules for opening them.
///
/// # Errors
/// A device named by a Docker parameter does not exist, or this node does not allow host devices.
pub fn device_config(
    launch: &Launch,
    parameters: &Parameters,
    privileged: bool,
) -> Result<(Vec<Value>, Vec<Value>), ConfigError> {
    let mut mappings: Vec<DeviceMapping> =
        launch.devices.iter().flat_map(assigned_devices).collect();
    for device in &parameters.devices {
        if !launch.allow_host_volumes {
            let path = device.host_path.clone();
            return Err(ConfigError::HostDevice { path, way: how_to_allow("allow-host-volumes") });
        }
        mappings.extend(parameter_devices(device)?);
    }
    let mut rules = vec![json!({ "allow": privileged, "access": "rwm" })];
    rules.extend(mappings.iter().map(DeviceMapping::rule));
    if privileged {
        let all = devices_in_dir(Path::new("/dev"), "/dev", "rwm");
        let is_mapped = |path: &String| mappings.iter().any(|device| device.path == *path);
        let unmapped: Vec<DeviceMapping> =
            all.into_iter().filter(|device| !is_mapped(&device.path)).collect();
        mappings.extend(unmapped);
    }
    Ok((mappings.iter().map(DeviceMapping::node).collect(), rules))
}

/// Maps a device that the cluster assigned to this task. Every user in the container may use it.
fn assigned_devices(device: &LaunchDevice) -> Vec<DeviceMapping> {
    let mappings = device.container_paths().map(|(path, node)| DeviceMapping {
        path,
        kind: "c",
        major: node.major,
        minor: node.minor,
        mode: DEVICE_MODE,
        uid: 0,
        gid: 0,
        access: "rw".into(),
    });
    mappings.collect()
}

/// Maps a `device` parameter, which names either a device node or a directory of them.
fn parameter_devices(device: &HostDevice) -> Result<Vec<DeviceMapping>, ConfigError> {
    let HostDevice { host_path, container_path, access } = device;
    let host = fs::canonicalize(host_path)
        .map_err(|_| ConfigError::DeviceAbsent { path: host_path.clone() })?;
    if host.is_dir() {
        return Ok(devices_in_dir(&host, container_path, access));
    }
    let mapping = node(&host, container_path.clone(), access);
    mapping
        .map(|mapping| vec![mapping])
        .ok_or(ConfigError::DeviceAbsent { path: host_path.clone() })
}

/// Maps every device under a directory, except those that are private to each container.
fn devices_in_dir(directory: &Path, container_path: &str, access: &str) -> Vec<DeviceMapping> {
    let mut mappings = Vec::new();
    let mut pending: Vec<(PathBuf, String, usize)> =
        vec![(directory.into(), container_path.into(), 1)];
    while let Some((directory, container_path, depth)) = pending.pop() {
        for entry in fs::read_dir(&directory).into_iter().flatten().flatten() {
            let name = entry.file_name().to_string_lossy().into_owned();
            if depth == 1 && PRIVATE_ENTRIES.contains(&name.as_str()) {
                continue;
            }
            let path = format!("{container_path}/{name}");
            // Symlinks are skipped, as in Docker, since their targets have their own entries.
            match entry.file_type() {
                Ok(kind) if kind.is_dir() && depth < DEPTH_MAX => {
                    pending.push((entry.path(), path, depth + 1));
                }
                Ok(_) => mappings.extend(node(&entry.path(), path, access)),
                Err(_) => {}
            }
        }
    }
    mappings
}

/// Maps the device at a path, or returns `None` if the path is not a device.
fn node(host: &Path, path: String, access: &str) -> Option<DeviceMapping> {
    let metadata = fs::symlink_metadata(host).ok()?;
    let kind = match metadata.file_type() {
        kind if kind.is_char_device() => "c",
        kind if kind.is_block_device() => "b",
        _ => return None,
    };
    let number = metadata.rdev();
    Some(DeviceMapping {
        path,
        kind,
        major: u32::try_from(nix::sys::stat::major(number)).ok()?,
        minor: u32::try_from(nix::sys::stat::minor(number)).ok()?,
        mode: metadata.mode() & 0o7777,
        uid: metadata.uid(),
        gid: metadata.gid(),
        access: access.into(),
    })
}
