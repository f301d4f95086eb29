//! Host devices, identified by ids that do not depend on where they are plugged in.
//!
//! An agent's devices are listed in its offers and never stored, because a USB device may be
//! unplugged at any moment. The state only stores which device a task holds.

use crate::model::App;
use serde::{Deserialize, Serialize};

/// Maximum number of devices per task.
pub const TASK_DEVICES_MAX: u32 = 16;
/// Maximum number of devices that an agent offers.
pub const OFFERED_DEVICES_MAX: u32 = 256;
/// The prefixes of device ids.
pub const DEVICE_KINDS: [&str; 4] = ["usb", "serial", "i2c", "gpio"];
/// Maximum id length in bytes. Some vendors put whole sentences into serial numbers.
const ID_BYTES_MAX: usize = 128;

/// A device that an app requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeviceRequest {
    pub id: String,
    /// The path in the task; `None` means the same as on the host.
    pub path: Option<String>,
}

/// A device that an agent has.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OfferedDevice {
    /// Identifies this device on its agent.
    pub key: String,
    /// The ids by which apps can request the device.
    pub ids: Vec<String>,
    /// Whether several tasks may use the device at once, as with the lines of a GPIO chip or the
    /// addresses of a bus.
    pub shared: bool,
    /// Whether a task already holds the device.
    #[serde(rename = "taken")]
    pub in_use: bool,
}

/// A device allocated to a task.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeldDevice {
    pub key: String,
    pub shared: bool,
}

impl HeldDevice {
    /// Returns whether holding this device prevents another task from holding `other`.
    pub fn excludes(&self, other: &HeldDevice) -> bool {
        self.key == other.key && !(self.shared && other.shared)
    }
}

/// A task's device as it appears in the agent's assignment.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskDevice {
    /// The id that the app uses.
    pub id: String,
    pub held: HeldDevice,
    pub path: Option<String>,
}

impl App {
    /// Returns whether the app's tasks need devices, which binds them to the nodes that have those.
    pub fn wants_devices(&self) -> bool {
        !self.policy().devices().is_empty()
    }
}

/// Parses the label's value.
///
/// # Errors
/// Describes the problem and the valid format.
pub fn device_requests(text: &str) -> Result<Vec<DeviceRequest>, String> {
    let parts = text.split(',').map(str::trim).filter(|part| !part.is_empty());
    let requests = parts.map(device_request).collect::<Result<Vec<_>, _>>()?;
    if requests.is_empty() {
        return Err("must list at least one device, for example usb:10c4:ea60".into());
    }
    if requests.len() > TASK_DEVICES_MAX as usize {
        return Err(format!("must not list more than {TASK_DEVICES_MAX} devices"));
    }
    let mut paths: Vec<&str> = requests.iter().filter_map(|r| r.path.as_deref()).collect();
    paths.sort_unstable();
    if let Some(pair) = paths.windows(2).find(|pair| pair[0] == pair[1]) {
        return Err(format!("maps two devices to the path {}", pair[0]));
    }
    Ok(requests)
}

fn device_request(text: &str) -> Result<DeviceRequest, String> {
    let (id, path) = match text.split_once('=') {
        Some((id, path)) => (id.trim(), Some(path.trim())),
        None => (text, None),
    };
    let (kind, name) = id.split_once(':').unwrap_or((id, ""));
    let is_token = |text: &str| !text.is_empty() && text.chars().all(|c| !c.is_whitespace());
    if !DEVICE_KINDS.contains(&kind) || !is_token(name) || id.len() > ID_BYTES_MAX {
        return Err(format!(
            "'{id}' is not a valid device id. Use usb:VENDOR:PRODUCT (usb:10c4:ea60), \
             usb:VENDOR:PRODUCT:SERIAL, usb:VENDOR:PRODUCT@PORT, serial:SERIAL, serial:ttyAMA0, i2c:1 or gpio:0"
        ));
    }
    if kind == "usb" && !is_usb(name) {
        return Err(format!(
            "'{id}': USB vendor and product ids must be four hexadecimal digits each, as in \
             usb:10c4:ea60"
        ));
    }
    let is_valid_path = |path: &str| {
        let rest = path.strip_prefix("/dev/").unwrap_or_default();
        is_token(rest) && rest.split('/').all(|part| !["", ".", ".."].contains(&part))
    };
    if let Some(path) = path.filter(|path| !is_valid_path(path)) {
        return Err(format!("'{path}': the device path in the task must be under /dev/"));
    }
    Ok(DeviceRequest { id: device_id(id), path: path.map(str::to_string) })
}

/// Returns whether the name is a USB id such as `10c4:ea60`, alone or with a serial number or a port.
fn is_usb(name: &str) -> bool {
    let is_port = |port: &str| {
        !port.is_empty() && port.bytes().all(|b| b.is_ascii_digit() || b"-.".contains(&b))
    };
    let name =
        name.split_once('@').filter(|(_, port)| is_port(port)).map_or(name, |(product, _)| product);
    let mut parts = name.splitn(3, ':');
    let hex = |part: Option<&str>| {
        part.is_some_and(|p| p.len() == 4 && p.bytes().all(|b| b.is_ascii_hexdigit()))
    };
    hex(parts.next()) && hex(parts.next()) && parts.next() != Some("")
}

/// Normalizes a device id so that apps and agents agree. The kernel prints USB ids in lower case,
/// but labels on USB sticks do not.
pub fn device_id(id: &str) -> String {
    let Some(numbers) = id.strip_prefix("usb:") else { return id.to_string() };
    let mut parts = numbers.splitn(3, ':');
    let mut next_lowercase = || parts.next().unwrap_or_default().to_ascii_lowercase();
    let (vendor, product) = (next_lowercase(), next_lowercase());
    match parts.next() {
        Some(serial) => format!("usb:{vendor}:{product}:{serial}"),
        None => format!("usb:{vendor}:{product}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_are_read() {
        let request = |id: &str, path: Option<&str>| DeviceRequest {
            id: id.into(),
            path: path.map(str::to_string),
        };
        let rows = [
            ("usb:10C4:EA60", vec![request("usb:10c4:ea60", None)]),
            (
                " usb:10c4:ea60:AbC = /dev/zigbee , i2c:1,",
                vec![request("usb:10c4:ea60:AbC", Some("/dev/zigbee")), request("i2c:1", None)],
            ),
            ("serial:ttyAMA0", vec![request("serial:ttyAMA0", None)]),
            ("usb:1A86:7523@1-1.4", vec![request("usb:1a86:7523@1-1.4", None)]),
            ("gpio:0,gpio:0", vec![request("gpio:0", None); 2]),
        ];
        for (text, expected) in rows {
            assert_eq!(device_requests(text), Ok(expected), "{text}");
        }
    }

    #[test]
    fn parse_errors_name_the_problem() {
        let too_many = vec!["i2c:1"; TASK_DEVICES_MAX as usize + 1].join(",");
        let too_long = format!("serial:{}", "x".repeat(ID_BYTES_MAX));
        let rows = [
            ("", "at least one device"),
            (" , ", "at least one device"),
            ("usb", "'usb' is not a valid device id"),
            ("tty:0", "'tty:0' is not a valid device id"),
            ("i2c:", "'i2c:' is not a valid device id"),
            ("serial:a b", "is not a valid device id"),
            ("usb:10c4", "four hexadecimal digits"),
            ("usb:10c4:ea6g", "four hexadecimal digits"),
            ("usb:10c4:ea60:", "four hexadecimal digits"),
            ("i2c:1=/tmp/x", "under /dev/"),
            ("i2c:1=/dev/", "under /dev/"),
            ("i2c:1=/dev/../etc/passwd", "under /dev/"),
            ("i2c:1=/dev/a,i2c:2=/dev/a", "two devices to the path /dev/a"),
            (too_many.as_str(), "more than 16"),
            (too_long.as_str(), "is not a valid device id"),
        ];
        for (text, part) in rows {
            let error = device_requests(text).expect_err(text);
            assert!(error.contains(part), "{text}: {error}");
        }
    }

    #[test]
    fn only_shared_devices_are_held_twice() {
        let device = |key: &str, shared| HeldDevice { key: key.into(), shared };
        assert!(device("a", false).excludes(&device("a", false)));
        assert!(device("a", true).excludes(&device("a", false)));
        assert!(!device("a", true).excludes(&device("a", true)));
        assert!(!device("a", false).excludes(&device("b", false)));
    }
}
