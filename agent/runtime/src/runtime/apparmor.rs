//! Loads a permissive AppArmor profile for containers.
//!
//! The kernel attaches the host's profiles by path to unconfined processes, so a container's own
//! `/usr/sbin/rsyslogd` would get the rules written for the host's. A process that already has a
//! profile keeps it across `execve`.

use std::fs;
use std::io::{self, Write};
use std::process::{Command, Stdio};

const NAME: &str = "bramble-default";
/// Complain mode keeps access types that later kernels add from being denied.
const PROFILE: &str = "\
profile bramble-default flags=(attach_disconnected,mediate_deleted,complain) {
  capability, network, unix, dbus, signal, ptrace, mount, umount, pivot_root, file,
}
";

/// Returns the profile's name, or `None` on a host that does not use AppArmor.
pub(super) fn load_profile() -> Option<&'static str> {
    let profiles = fs::read_to_string("/sys/kernel/security/apparmor/profiles").ok()?;
    if profiles.lines().any(|line| line.split(' ').next() == Some(NAME)) {
        return Some(NAME);
    }
    match run_parser() {
        Ok(()) => Some(NAME),
        // Without the parser, the host has loaded no profiles either.
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        Err(error) => {
            tracing::warn!(%error, "failed to load the AppArmor profile; the host's may apply to containers");
            None
        }
    }
}

fn run_parser() -> io::Result<()> {
    let mut parser = Command::new("/sbin/apparmor_parser")
        .args(["--replace", "--skip-cache"])
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()?;
    let result = parser.stdin.take().map(|mut stdin| stdin.write_all(PROFILE.as_bytes()));
    let output = parser.wait_with_output()?;
    if !output.status.success() {
        return Err(io::Error::other(String::from_utf8_lossy(&output.stderr).trim().to_string()));
    }
    result.unwrap_or(Ok(()))
}
