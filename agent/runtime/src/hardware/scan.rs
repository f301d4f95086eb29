//! Discovers USB devices, serial ports, I2C buses and GPIO chips, with their stable IDs and the
//! character devices that a task needs to use them.

use super::sysfs::{Sysfs, entries, name, number, text};
use bramble_core::model::{OFFERED_DEVICES_MAX, OfferedDevice, device_id};
use std::path::{Path, PathBuf};

/// `bDeviceClass` of a hub.
const USB_CLASS_HUB: &str = "09";
/// `bInterfaceClass` of a disk.
const USB_CLASS_STORAGE: &str = "08";
/// Maximum search depth under a USB device, enough for interface, tty, tty class and device node.
const DEPTH_MAX: usize = 8;
/// Maximum number of device nodes per device.
const NODES_MAX: usize = 64;
/// Device nodes for raw access to a disk or network interface that the host may be using. Tasks
/// never get these.
const RAW_NODE_PREFIXES: [&str; 3] = ["bus/", "bsg/", "sg"];
/// `type` of an 8250 port that does not exist.
const NO_UART: &str = "0";

/// A device of this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Device {
    pub offered: OfferedDevice,
    /// The device nodes, with the most commonly needed first.
    pub nodes: Vec<DeviceNode>,
}

/// A character device.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeviceNode {
    /// The kernel's name relative to `/dev/`, such as `ttyUSB0`.
    pub name: String,
    pub major: u32,
    pub minor: u32,
}

impl Device {
    /// Returns whether this is the device that had `key` before it was plugged in again. Only its serial number or its
    /// port can tell it from another of its model.
    pub fn succeeds(&self, key: &str) -> bool {
        let Some((id, port)) = key.rsplit_once('#').and_then(|(place, _)| place.rsplit_once('@'))
        else {
            return false;
        };
        let has_serial = id.splitn(4, ':').count() == 4;
        self.offered.ids.contains(&if has_serial { id.into() } else { format!("{id}@{port}") })
    }
}

/// Returns all devices, sorted by key.
pub(super) fn devices(sysfs: &Sysfs) -> Vec<Device> {
    let mut usb_paths = Vec::new();
    let mut found: Vec<Device> = Vec::new();
    for path in sysfs.list("bus/usb/devices") {
        if let Some(device) = usb(&path) {
            usb_paths.extend(path.canonicalize());
            found.push(device);
        }
    }
    // Skip ports that belong to a USB device, because the whole device is assigned to one task.
    let is_onboard = |path: &PathBuf| {
        path.canonicalize()
            .is_ok_and(|canonical| !usb_paths.iter().any(|usb| canonical.starts_with(usb)))
    };
    let consoles = sysfs.text("class/tty/console/active").unwrap_or_default();
    let consoles: Vec<&str> = consoles.split_whitespace().collect();
    let ports = sysfs.list("class/tty").into_iter();
    let ports =
        ports.filter(|path| !is_virtual_console(&name(path)) && path.join("device").exists());
    for path in ports.filter(is_onboard) {
        let present = text(&path.join("type")).as_deref() != Some(NO_UART)
            && !consoles.contains(&name(&path).as_str());
        found.extend(
            present.then(|| onboard_device("serial", &name(&path), &path, false)).flatten(),
        );
    }
    for path in sysfs.list("class/i2c-dev").into_iter().filter(is_onboard) {
        let number = name(&path).trim_start_matches("i2c-").to_string();
        found.extend(onboard_device("i2c", &number, &path, true));
    }
    for path in sysfs.list("bus/gpio/devices").into_iter().filter(is_onboard) {
        let number = name(&path).trim_start_matches("gpiochip").to_string();
        found.extend(onboard_device("gpio", &number, &path, true));
    }
    found.sort_by(|left, other| left.offered.key.cmp(&other.offered.key));
    if found.len() > OFFERED_DEVICES_MAX as usize {
        tracing::warn!(devices = found.len(), offered = OFFERED_DEVICES_MAX, "too many devices");
        found.truncate(OFFERED_DEVICES_MAX as usize);
    }
    found
}

/// Reads a USB device. Returns `None` for hubs and interfaces.
fn usb(path: &Path) -> Option<Device> {
    let vendor = text(&path.join("idVendor"))?;
    let product = text(&path.join("idProduct"))?;
    if text(&path.join("bDeviceClass")).as_deref() == Some(USB_CLASS_HUB) {
        return None;
    }
    let product_id = device_id(&format!("usb:{vendor}:{product}"));
    let serial = text(&path.join("serial")).filter(|serial| is_label_safe(serial));
    let mut nodes = Vec::new();
    if nodes_below(path, DEPTH_MAX, &mut nodes) {
        nodes.retain(|node| !RAW_NODE_PREFIXES.iter().any(|raw| node.name.starts_with(raw)));
    }
    nodes.sort_by_key(|node| (rank(&node.name), node.name.clone()));
    let mut ids = vec![product_id.clone()];
    if let Some(serial) = &serial {
        ids.push(format!("{product_id}:{serial}"));
        if nodes.iter().any(|node| node.name.starts_with("tty")) {
            ids.push(format!("serial:{serial}"));
        }
    }
    // `devnum` changes on every plug-in, so a replugged device counts as a new device. Any process
    // that had it open has lost its handle.
    let devnum: u32 = number(&path.join("devnum")).unwrap_or(0);
    let key = format!("{}@{}#{devnum}", ids.get(1).unwrap_or(&product_id), name(path));
    ids.push(format!("{product_id}@{}", name(path)));
    let offered_device = OfferedDevice { key, ids, shared: false, in_use: false };
    (!nodes.is_empty()).then_some(Device { offered: offered_device, nodes })
}

/// Reads an onboard port, bus or chip. Its number depends on driver load order, but its hardware
/// name (`3f201000.serial`) is stable.
fn onboard_device(kind: &str, number: &str, path: &Path, shared: bool) -> Option<Device> {
    let node = node(path)?;
    let mut ids = vec![format!("{kind}:{number}")];
    ids.extend(hardware_name(path).map(|hardware| format!("{kind}:{hardware}")));
    let key = format!("{}@{}", ids[0], node.name);
    let offered = OfferedDevice { key, ids, shared, in_use: false };
    Some(Device { offered, nodes: vec![node] })
}

/// Returns the path component that names memory-mapped hardware, in device tree style.
fn hardware_name(path: &Path) -> Option<String> {
    let canonical = path.canonicalize().ok()?;
    let parts: Vec<String> =
        canonical.iter().map(|part| part.to_string_lossy().into_owned()).collect();
    let is_name = |part: &&String| {
        let (address, kind) = part.split_once('.').unwrap_or_default();
        let hex = address.len() >= 4 && address.bytes().all(|b| b.is_ascii_hexdigit());
        hex && !kind.is_empty() && is_label_safe(part)
    };
    parts.iter().rev().find(is_name).cloned()
}

/// Collects the character devices of a USB device and its drivers, excluding downstream USB
/// devices. Returns whether the device is a disk or a network adapter.
fn nodes_below(directory: &Path, depth: usize, nodes: &mut Vec<DeviceNode>) -> bool {
    nodes.extend(node(directory).filter(|_| nodes.len() < NODES_MAX));
    if depth == 0 {
        return false;
    }
    // Also check the interface class, because the block device appears slightly later.
    let mut host_owned =
        text(&directory.join("bInterfaceClass")).as_deref() == Some(USB_CLASS_STORAGE);
    for child in entries(directory) {
        // Symlinks point to drivers, subsystems and the parent, so they are not followed.
        let link = child.symlink_metadata().is_ok_and(|meta| meta.is_symlink());
        if link || child.join("idVendor").exists() {
            continue;
        }
        host_owned |= match name(&child).as_str() {
            "block" | "net" => true,
            _ => nodes_below(&child, depth - 1, nodes),
        };
    }
    host_owned
}

/// Returns the character device that a sysfs directory describes.
fn node(directory: &Path) -> Option<DeviceNode> {
    let numbers = text(&directory.join("dev"))?;
    let (major, minor) = numbers.split_once(':')?;
    let uevent = text(&directory.join("uevent"))?;
    let name = uevent.lines().find_map(|line| line.strip_prefix("DEVNAME="))?;
    let is_valid = |part: &str| !["", ".", ".."].contains(&part);
    if !name.split('/').all(is_valid) || !is_label_safe(name) {
        return None;
    }
    Some(DeviceNode { name: name.into(), major: major.parse().ok()?, minor: minor.parse().ok()? })
}

/// Returns whether this is one of the 64 virtual consoles (such as `tty7`), which make up most
/// ttys.
fn is_virtual_console(port: &str) -> bool {
    port.strip_prefix("tty").is_some_and(|rest| rest.bytes().all(|byte| byte.is_ascii_digit()))
}

/// Sort key: serial ports first, then other devices, then the raw USB device.
fn rank(name: &str) -> u8 {
    match name {
        _ if name.starts_with("tty") => 0,
        _ if name.starts_with("bus/") => 2,
        _ => 1,
    }
}

/// Returns whether the text can be used in a label.
fn is_label_safe(text: &str) -> bool {
    let valid_length = !text.is_empty() && text.len() <= 64;
    valid_length && text.chars().all(|c| c.is_ascii_graphic() && !",=".contains(c))
}
