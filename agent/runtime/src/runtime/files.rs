//! Generates the small files that a container uses from its task's run directory: `/etc/hosts` and
//! related files, and the root of a command task. Must never copy a host file that contains a
//! secret.

use super::launch::Launch;
use super::mounts::{self, NAME_RESOLUTION_FILES};
use super::resolv_conf::ResolvConf;
use bramble_core::docker::{HOST_GATEWAY, Parameters};
use std::fmt::Write as _;
use std::fs;
use std::io;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt, symlink};
use std::path::{Path, PathBuf};

/// Root of a command task, in the task's run directory.
pub const COMMAND_ROOT: &str = "rootfs";
/// Mount point of an image's overlay, in the task's run directory.
pub const OVERLAY_ROOT: &str = "rootfs";
/// Host files that are copied into a command task's `/etc`. Larger files are mounted (`mounts.rs`).
const ETC_COPIED: [&str; 8] = [
    "passwd",
    "group",
    "nsswitch.conf",
    "protocols",
    "services",
    "timezone",
    "os-release",
    "mime.types",
];
/// Largest host file that is copied, in bytes.
const COPY_BYTES_MAX: u64 = 128 * 1024;

/// Writes `hosts`, `hostname` and `resolv.conf` into `dir`.
///
/// # Errors
/// The run directory cannot be written.
pub fn write_name_resolution_files(
    launch: &Launch,
    parameters: &Parameters,
    dir: &Path,
) -> io::Result<()> {
    let hostname = parameters.hostname.as_deref().unwrap_or(&launch.hostname);
    // Files that the container can write go on disk next to its upper layer, because the run
    // directory is in memory.
    let target_dir = if mounts::may_write_name_resolution_files(launch, parameters) {
        &launch.work_dir
    } else {
        dir
    };
    let texts = [hosts(launch, parameters, hostname), format!("{hostname}\n"), String::new()];
    for (name, text) in NAME_RESOLUTION_FILES.iter().zip(texts) {
        write_readable(&target_dir.join(name), &text)?;
        if target_dir != dir {
            symlink(target_dir.join(name), dir.join(name))?;
        }
    }
    let servers = parameters.dns.iter().map(ToString::to_string).collect();
    ResolvConf::new(mounts::own_network(launch), servers, parameters.dns_search.clone()).create(dir)
}

fn write_readable(path: &Path, text: &str) -> io::Result<()> {
    fs::write(path, text)?;
    // Set the mode regardless of the umask, because every user in the container must be able to
    // read the file.
    fs::set_permissions(path, fs::Permissions::from_mode(0o644))
}

fn hosts(launch: &Launch, parameters: &Parameters, hostname: &str) -> String {
    let default_hosts =
        || "127.0.0.1\tlocalhost\n::1\tlocalhost ip6-localhost ip6-loopback\n".to_string();
    let mut text = if mounts::own_network(launch) {
        default_hosts()
    } else {
        // With host networking, the container uses the host's `/etc/hosts`.
        fs::read_to_string("/etc/hosts").unwrap_or_else(|_| default_hosts())
    };
    if !text.ends_with('\n') {
        text.push('\n');
    }
    let _infallible = writeln!(text, "127.0.1.1\t{hostname}");
    for (name, address) in &parameters.hosts {
        // On the bridge, the gateway address is not known until the container is attached.
        let is_localhost = address == HOST_GATEWAY && !mounts::own_network(launch);
        let address = if is_localhost { "127.0.0.1" } else { address };
        let _infallible = writeln!(text, "{address}\t{name}");
    }
    text
}

/// Creates the root of a command task: symlinks as on the host, a minimal `/etc`, and its `/tmp` in
/// `work_dir`. libcontainer creates the mount points; the root is read-only afterwards.
///
/// # Errors
/// The run or data directory cannot be written.
pub fn make_command_root(dir: &Path, work_dir: &Path) -> io::Result<PathBuf> {
    let root = dir.join(COMMAND_ROOT);
    let etc = root.join("etc");
    // This directory becomes `/` for the task's user.
    fs::DirBuilder::new().recursive(true).mode(0o755).create(&etc)?;
    for path in [&root, &etc] {
        fs::set_permissions(path, fs::Permissions::from_mode(0o755))?;
    }
    for path in mounts::host_roots() {
        if let (Ok(target), Some(name)) = (fs::read_link(&path), path.file_name()) {
            symlink(target, root.join(name))?;
        }
    }
    for name in ETC_COPIED {
        let source = Path::new("/etc").join(name);
        if source.metadata().is_ok_and(|m| m.is_file() && m.len() <= COPY_BYTES_MAX) {
            let text = fs::read(&source)?;
            fs::write(etc.join(name), text)?;
            fs::set_permissions(etc.join(name), fs::Permissions::from_mode(0o644))?;
        }
    }
    for name in NAME_RESOLUTION_FILES {
        // Use hard links, so that later updates reach the task.
        fs::hard_link(dir.join(name), etc.join(name))?;
    }
    let tmp = work_dir.join("tmp");
    fs::create_dir_all(&tmp)?;
    fs::set_permissions(&tmp, fs::Permissions::from_mode(0o1777))?;
    Ok(root)
}
