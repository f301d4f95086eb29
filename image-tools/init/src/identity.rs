//! A node's machine ID and default hostname.
//!
//! SD cards get cloned, and DHCP servers and users would mistake two hosts with the same ID for
//! one. The ID is therefore stored with a hardware digest, and replaced when the digest changes.

use super::console::log;
use bramble_image_format::layout::{NODE_DIR, SYSTEM_DATA_DIR};
use bramble_image_format::name::{default_hostname, parse_mac};
use sha2::{Digest, Sha256};
use std::fs;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

const FILE: &str = "machine";
const NAME_FILE: &str = "name";
/// Files that hold the board's serial numbers, in order of preference.
const SERIALS: [&str; 3] = [
    "/sys/firmware/devicetree/base/serial-number",
    "/sys/class/dmi/id/product_uuid",
    "/sys/class/dmi/id/board_serial",
];

/// Returns PID 1's state directory on the data partition.
pub fn state_dir() -> PathBuf {
    Path::new(SYSTEM_DATA_DIR).join(NODE_DIR)
}

/// The node's machine ID: 32 random hex digits, stored on the data partition. `moved` is set if the
/// card was previously in another host.
pub struct MachineId {
    pub id: String,
    pub moved: bool,
}

impl MachineId {
    /// Loads or creates the ID. Without a data partition, the ID does not survive a reboot.
    pub fn load_or_create() -> MachineId {
        let path = state_dir().join(FILE);
        let hardware = hardware_digest();
        let saved = fs::read_to_string(&path).ok();
        let saved = saved.as_deref().and_then(parse);
        if let Some((id, saved_hardware)) = saved
            && saved_hardware == hardware
        {
            return MachineId { id: id.into(), moved: false };
        }
        let id = random_id();
        let save = || -> io::Result<()> {
            fs::create_dir_all(state_dir())?;
            write_durably(&path, format!("{id} {hardware}\n").as_bytes())
        };
        if let Err(error) = save() {
            log(&format!("failed to save the machine ID: {error}"));
        }
        MachineId { id, moved: saved.is_some() }
    }
}

/// Parses the ID and the digest of the hardware that it was created on.
fn parse(text: &str) -> Option<(&str, &str)> {
    let (id, hardware) = text.trim_end().split_once(' ')?;
    let is_valid = |text: &str| text.len() == 32 && text.bytes().all(|b| b.is_ascii_hexdigit());
    (is_valid(id) && is_valid(hardware)).then_some((id, hardware))
}

/// Returns a digest of the host's serial numbers or, if it has none, of its MAC addresses. MAC
/// addresses are only a fallback because a slow driver would change the digest between boots.
pub fn hardware_digest() -> String {
    let mut hash = Sha256::new();
    let serials = SERIALS.map(|path| fs::read(path).unwrap_or_default());
    let serials: Vec<_> = serials.into_iter().filter(|serial| is_real_serial(serial)).collect();
    for serial in &serials {
        hash.update(serial);
        hash.update([0]);
    }
    // USB adapters may be unplugged.
    let built_in = network_interfaces().into_iter().filter(|(path, _)| !path.contains("/usb"));
    for (_, address) in built_in.filter(|_| serials.is_empty()) {
        hash.update(address);
    }
    hex(&hash.finalize()[..16])
}

/// Returns whether a serial number is real. Vendors that set none write zeros or placeholder text.
fn is_real_serial(serial: &[u8]) -> bool {
    let digits = serial.iter().filter(|byte| byte.is_ascii_digit());
    digits.clone().any(|digit| *digit != b'0') && digits.count() >= 4
}

/// Returns the device path and MAC address of each physical network interface.
fn network_interfaces() -> Vec<(String, [u8; 6])> {
    let Ok(entries) = fs::read_dir("/sys/class/net") else { return Vec::new() };
    let interface = |path: PathBuf| {
        let device = fs::canonicalize(path.join("device")).ok()?;
        let address = fs::read_to_string(path.join("address")).ok()?;
        Some((device.to_string_lossy().into_owned(), parse_mac(&address)?))
    };
    let mut interfaces: Vec<_> =
        entries.flatten().filter_map(|entry| interface(entry.path())).collect();
    interfaces.sort();
    interfaces
}

/// Returns the node's default hostname. It is persisted, because network interfaces may change.
pub fn hostname(machine_id: &MachineId) -> String {
    let path = state_dir().join(NAME_FILE);
    let saved = fs::read_to_string(&path).ok().filter(|name| !machine_id.moved && !name.is_empty());
    saved.unwrap_or_else(|| {
        let name = name(&machine_id.id);
        // Without a data partition, the hostname is recomputed on every boot.
        let _ = write_durably(&path, name.as_bytes());
        name
    })
}

fn name(id: &str) -> String {
    let universal_macs = network_interfaces().into_iter().map(|(_, address)| address);
    let universal_macs =
        universal_macs.filter(|address| address[0] & 0b11 == 0 && *address != [0; 6]).min();
    default_hostname(universal_macs, id)
}

pub fn random_id() -> String {
    let mut bytes = [0; 16];
    // /dev/urandom does not block. The kernel may lack entropy at boot, but the ID is not a secret.
    let random = fs::File::open("/dev/urandom").and_then(|mut file| file.read_exact(&mut bytes));
    if let Err(error) = random {
        log(&format!("/dev/urandom: {error}"));
    }
    hex(&bytes)
}

pub fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Atomically replaces a file on the data partition, so that a power failure leaves either the old
/// or the new content.
pub fn write_durably(path: &Path, bytes: &[u8]) -> io::Result<()> {
    use std::io::Write;
    let temp_path = path.with_extension("new");
    let mut file = fs::File::create(&temp_path)?;
    file.write_all(bytes)?;
    file.sync_all()?;
    fs::rename(&temp_path, path)?;
    fs::File::open(path.parent().unwrap_or(Path::new("/")))?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn saved_id_is_read_and_a_torn_one_is_rejected() {
        let (id, hardware) = ("0".repeat(32), "f".repeat(32));
        assert_eq!(parse(&format!("{id} {hardware}\n")), Some((&id[..], &hardware[..])));
        for invalid in ["", "\n", "00 ff", &id, &format!("{id} "), &format!("{id}\n{hardware}")] {
            assert_eq!(parse(invalid), None, "{invalid}");
        }
        assert_ne!(random_id(), random_id());
        assert_eq!(random_id().len(), 32);
        assert_eq!(hardware_digest(), hardware_digest());
        for (serial, expected) in [
            (&b"10000000abcdef01\0"[..], true),
            (b"4c4c4544-0042-3510-8056-b4c04f4d3732\n", true),
            (b"00000000-0000-0000-0000-000000000000\n", false),
            (b"Not Specified\n", false),
            (b"", false),
        ] {
            assert_eq!(is_real_serial(serial), expected, "{}", String::from_utf8_lossy(serial));
        }
    }
}
