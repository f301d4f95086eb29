//! Sets up a running node's file systems: the mounts on top of the read-only root, and `/etc`.

use super::console::log;
use bramble_image_format::layout::{CA_ROOTS, DISKS_DIR, TRUST_STORE};
use nix::mount::{MsFlags, mount};
use std::fs;
use std::io::{self, Write};
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt, symlink};
use std::path::Path;

pub const BRAMBLE_CONFIG: &str = "/etc/bramble/bramble.toml";
pub const RESOLV_CONF: &str = "/etc/resolv.conf";
/// Mount options for a tmpfs that only holds small files, such as logs and sockets.
const SMALL_TMPFS_OPTIONS: &str = "mode=755,size=16m";
/// Sysctls that make the host reboot after a kernel error instead of continuing to run.
const SYSCTLS: [(&str, &str); 3] = [
    ("/proc/sys/kernel/panic", "10"),
    ("/proc/sys/kernel/panic_on_oops", "1"),
    ("/proc/sys/kernel/hung_task_timeout_secs", "0"),
];

/// Mounts the file systems of a running node. A failed mount is logged and does not stop the
/// remaining mounts.
pub fn mount_all() {
    let strict = MsFlags::MS_NOSUID | MsFlags::MS_NODEV;
    let all = [
        ("devpts", "/dev/pts", MsFlags::MS_NOSUID | MsFlags::MS_NOEXEC, "mode=620,ptmxmode=666"),
        ("tmpfs", "/dev/shm", strict, "mode=1777,size=25%"),
        ("mqueue", "/dev/mqueue", strict | MsFlags::MS_NOEXEC, ""),
        ("tmpfs", "/tmp", strict, "mode=1777,size=25%"),
        ("tmpfs", "/var", strict, SMALL_TMPFS_OPTIONS),
        ("tmpfs", DISKS_DIR, strict, "mode=755,size=1m"),
        ("tmpfs", "/root", strict, "mode=700,size=4m"),
        ("cgroup2", "/sys/fs/cgroup", strict | MsFlags::MS_NOEXEC, "nsdelegate"),
    ];
    for (kind, mount_point, flags, options) in all {
        let _ = fs::create_dir_all(mount_point);
        if let Err(error) = mount(Some(kind), mount_point, Some(kind), flags, Some(options)) {
            log(&format!("failed to mount {mount_point}: {error}"));
        }
    }
    for dir in ["/var/lib/bramble", "/var/log", "/var/tmp", "/run/log", "/run/net"] {
        let _ = fs::create_dir_all(dir);
    }
    for (link, to) in [
        ("/var/run", "/run"),
        ("/dev/fd", "/proc/self/fd"),
        ("/dev/stdin", "/proc/self/fd/0"),
        ("/dev/stdout", "/proc/self/fd/1"),
        ("/dev/stderr", "/proc/self/fd/2"),
    ] {
        let _ = symlink(to, link);
    }
    if let Err(error) = make_etc_writable() {
        log(&format!("failed to make /etc writable: {error}"));
    }
    delegate_controllers();
    for (path, value) in SYSCTLS {
        // Some settings do not exist in every kernel.
        let _ = fs::write(path, value);
    }
}

/// Bind-mounts a writable copy of `/etc` over the image's `/etc`.
fn make_etc_writable() -> io::Result<()> {
    const COPY: &str = "/run/etc";
    fs::create_dir_all(COPY)?;
    copy(Path::new("/etc"), Path::new(COPY))?;
    mount(Some(COPY), "/etc", None::<&str>, MsFlags::MS_BIND, None::<&str>)?;
    Ok(())
}

fn copy(from: &Path, to: &Path) -> io::Result<()> {
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let (kind, to) = (entry.file_type()?, to.join(entry.file_name()));
        if kind.is_dir() {
            fs::create_dir(&to)?;
            copy(&entry.path(), &to)?;
        } else if kind.is_symlink() {
            symlink(fs::read_link(entry.path())?, &to)?;
        } else {
            fs::copy(entry.path(), &to)?;
        }
    }
    Ok(())
}

/// Enables all controllers for the children of the root cgroup.
fn delegate_controllers() {
    let controllers = fs::read_to_string("/sys/fs/cgroup/cgroup.controllers").unwrap_or_default();
    for controller in controllers.split_ascii_whitespace() {
        let _ = fs::write("/sys/fs/cgroup/cgroup.subtree_control", format!("+{controller}"));
    }
}

/// Sets the hostname and writes the files that contain it.
pub fn set_hostname(hostname: &str, machine_id: &str) {
    if let Err(error) = nix::unistd::sethostname(hostname) {
        log(&format!("failed to set the hostname: {error}"));
    }
    let hosts = format!("127.0.0.1\tlocalhost {hostname}\n::1\tlocalhost\n");
    write_file("/etc/hostname", format!("{hostname}\n"), 0o644);
    write_file("/etc/hosts", &hosts, 0o644);
    write_file("/etc/machine-id", format!("{machine_id}\n"), 0o444);
    for (path, text) in [
        (
            "/etc/passwd",
            "root:x:0:0:root:/root:/bin/sh\nnobody:x:65534:65534:nobody:/:/bin/false\n",
        ),
        ("/etc/group", "root:x:0:\nnogroup:x:65534:\n"),
        ("/etc/shells", "/bin/sh\n"),
        (RESOLV_CONF, ""),
    ] {
        if !Path::new(path).exists() {
            write_file(path, text, 0o644);
        }
    }
}

/// Adds the user's CA certificates to the image's trust store.
pub fn trust(certificates: &[String]) {
    if !certificates.is_empty() {
        // Remove the symlink first, because it points into the read-only root.
        let _ = fs::remove_file(TRUST_STORE);
        let roots = fs::read_to_string(CA_ROOTS).unwrap_or_default();
        write_file(TRUST_STORE, roots + &certificates.concat(), 0o644);
    }
}

/// Writes a file, creating its parent directory. Errors are logged.
pub fn write_file(path: &str, content: impl AsRef<[u8]>, mode: u32) {
    let write = || -> io::Result<()> {
        if let Some(dir) = Path::new(path).parent() {
            fs::create_dir_all(dir)?;
        }
        let mut options = fs::OpenOptions::new();
        let mut file = options.write(true).create(true).truncate(true).mode(mode).open(path)?;
        file.set_permissions(fs::Permissions::from_mode(mode))?;
        file.write_all(content.as_ref())
    };
    if let Err(error) = write() {
        log(&format!("failed to write {path}: {error}"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copy_is_recursive_and_preserves_symlinks() {
        let (from, to) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        fs::create_dir(from.path().join("d")).unwrap();
        fs::write(from.path().join("d/f"), "x").unwrap();
        symlink("d/f", from.path().join("l")).unwrap();
        copy(from.path(), to.path()).unwrap();
        assert_eq!(fs::read_to_string(to.path().join("l")).unwrap(), "x");
        assert!(fs::symlink_metadata(to.path().join("l")).unwrap().is_symlink());
    }
}
