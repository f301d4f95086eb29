//! The entries of `/dev` that udev would create, and that apps name in `--device`.

use nix::sys::stat::{Mode, SFlag, makedev, mknod};
use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::Path;

const SERIAL_LINKS: &str = "/dev/serial/by-id";

/// Creates the device files in `modules.devname`. Opening one makes the kernel load its module.
pub fn create_static_nodes(device_names: &str) {
    for (name, major, minor) in device_names.lines().filter_map(parse_device_name) {
        let path = Path::new("/dev").join(name);
        let _ = path.parent().map(fs::create_dir_all);
        let is_new = mknod(&path, SFlag::S_IFCHR, Mode::empty(), makedev(major, minor)).is_ok();
        let mode = if ["net/tun", "fuse"].contains(&name) { 0o666 } else { 0o600 };
        if is_new {
            let _ = fs::set_permissions(&path, fs::Permissions::from_mode(mode));
        }
    }
}

/// Parses `tun net/tun c10:200`.
fn parse_device_name(line: &str) -> Option<(&str, u64, u64)> {
    let mut words = line.split(' ').skip(1);
    let (name, (major, minor)) = (words.next()?, words.next()?.strip_prefix('c')?.split_once(':')?);
    Some((name, major.parse().ok()?, minor.parse().ok()?))
}

/// Makes the links in `/dev/serial/by-id` match the USB serial adapters that are plugged in.
pub fn link_serial_ports() {
    let entries = |directory| fs::read_dir(directory).into_iter().flatten().flatten();
    for link in entries(SERIAL_LINKS).filter(|link| !link.path().exists()) {
        let _ = fs::remove_file(link.path());
    }
    for port in entries("/sys/class/tty") {
        let name = port.file_name().to_string_lossy().into_owned();
        if (name.starts_with("ttyUSB") || name.starts_with("ttyACM"))
            && let Some(id) = serial_id(&port.path())
        {
            let (link, target) = (Path::new(SERIAL_LINKS).join(id), format!("../../{name}"));
            if fs::read_link(&link).is_ok_and(|old| old != Path::new(&target)) {
                let _ = fs::remove_file(&link);
            }
            let _ = fs::create_dir_all(SERIAL_LINKS).and_then(|()| symlink(target, link));
        }
    }
}

/// Returns the name that udev's 60-serial.rules gives to a port in sysfs.
fn serial_id(port: &Path) -> Option<String> {
    let read = |directory: &Path, name: &str| {
        let text = fs::read_to_string(directory.join(name)).ok()?;
        let text = text.split_whitespace().collect::<Vec<_>>().join("_");
        let is_unsafe = |c: char| c.is_ascii() && !c.is_alphanumeric() && !"#+-.:=@_".contains(c);
        Some(text.replace(is_unsafe, "_")).filter(|text| !text.is_empty())
    };
    let device = fs::canonicalize(port.join("device")).ok()?;
    let interface = device.ancestors().find(|parent| parent.join("bInterfaceNumber").exists())?;
    let usb = interface.parent()?;
    let vendor = read(usb, "manufacturer").or_else(|| read(usb, "idVendor"))?;
    let model = read(usb, "product").or_else(|| read(usb, "idProduct"))?;
    let serial = read(usb, "serial").map(|serial| format!("_{serial}")).unwrap_or_default();
    let port = read(&device, "port_number").map(|port| format!("-port{port}")).unwrap_or_default();
    Some(format!("usb-{vendor}_{model}{serial}-if{}{port}", read(interface, "bInterfaceNumber")?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_serial_port_gets_the_name_that_udev_gives_it() {
        let root = tempfile::tempdir().unwrap();
        let (usb, port) = (root.path().join("1-1"), root.path().join("ttyUSB0"));
        fs::create_dir_all(usb.join("1-1:1.0/ttyUSB0")).unwrap();
        fs::create_dir(&port).unwrap();
        symlink(usb.join("1-1:1.0/ttyUSB0"), port.join("device")).unwrap();
        for (name, text) in [
            ("idVendor", "1a86\n"),
            ("product", "USB2.0 Serial/Port \n"),
            ("1-1:1.0/bInterfaceNumber", "00\n"),
            ("1-1:1.0/ttyUSB0/port_number", "0\n"),
        ] {
            fs::write(usb.join(name), text).unwrap();
        }
        assert_eq!(serial_id(&port).unwrap(), "usb-1a86_USB2.0_Serial_Port-if00-port0");
        assert_eq!(parse_device_name("tun net/tun c10:200"), Some(("net/tun", 10, 200)));
    }
}
