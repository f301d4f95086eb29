//! Runs external tools on the host and captures their output for error messages.

use super::error::{DiskError, ErrorContext};
use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::io::ErrorKind;
use std::process::{Command, Output, Stdio};

/// Host tools and the Debian packages that provide them.
const PACKAGES: [(&str, &str); 12] = [
    ("apt-get", "apt"),
    ("apt-cache", "apt"),
    ("dpkg-deb", "dpkg"),
    ("mksquashfs", "squashfs-tools"),
    ("mke2fs", "e2fsprogs"),
    ("debugfs", "e2fsprogs"),
    ("grub-mkimage", "grub-common"),
    ("qemu-img", "qemu-utils"),
    ("qemu-system-x86_64", "qemu-system-x86"),
    ("ip", "iproute2"),
    ("ssh", "openssh-client"),
    ("ssh-keygen", "openssh-client"),
];
/// Error messages show at most this many trailing bytes of a tool's output.
const OUTPUT_BYTES_MAX: usize = 2000;

/// Creates a command whose output does not depend on the user's environment.
pub fn tool(program: &str) -> Command {
    let mut command = Command::new(program);
    let path = std::env::var("PATH").unwrap_or_default();
    command.env("PATH", format!("{path}:/usr/local/sbin:/usr/sbin:/sbin"));
    command.env("LC_ALL", "C").env_remove("SOURCE_DATE_EPOCH").stdin(Stdio::null());
    command
}

/// Checks that the tools are installed, so that a long operation fails early.
///
/// # Errors
/// Some tools are missing. The error lists all of them.
pub fn check(programs: &[&str]) -> Result<(), DiskError> {
    let missing = |program: &&str| {
        // Only whether the tool starts matters, not its exit status.
        let started = tool(program).arg("--version").output();
        started.is_err_and(|error| error.kind() == ErrorKind::NotFound)
    };
    let missing: Vec<_> = programs.iter().copied().filter(missing).collect();
    if missing.is_empty() { Ok(()) } else { Err(not_installed(&missing)) }
}

fn not_installed(programs: &[&str]) -> DiskError {
    let package = |program: &&str| {
        let entry = PACKAGES.iter().find(|(entry, _)| entry == program);
        entry.map_or(program.to_string(), |(_, package)| package.to_string())
    };
    let packages: BTreeSet<_> = programs.iter().map(package).collect();
    let packages = packages.into_iter().collect::<Vec<_>>().join(" ");
    DiskError::MissingTools { programs: programs.join(", "), packages }
}

/// Runs a command to completion and returns its stdout.
///
/// # Errors
/// The command is not installed, or it failed.
pub fn run(command: &mut Command) -> Result<Vec<u8>, DiskError> {
    let name = command.get_program().to_string_lossy().into_owned();
    let output = match command.output() {
        Err(error) if error.kind() == ErrorKind::NotFound => return Err(not_installed(&[&name])),
        output => output.with_context(|| format!("failed to start {name}"))?,
    };
    if output.status.success() {
        return Ok(output.stdout);
    }
    Err(DiskError::Tool { said: failure_details(command, &output), program: name })
}

fn failure_details(command: &Command, output: &Output) -> String {
    let details = [output.stderr.as_slice(), &output.stdout].concat();
    let details = String::from_utf8_lossy(&details).trim().to_string();
    let from = details.len().saturating_sub(OUTPUT_BYTES_MAX);
    let from = (from..details.len()).find(|at| details.is_char_boundary(*at)).unwrap_or(0);
    let arguments: Vec<_> = command.get_args().map(OsStr::to_string_lossy).collect();
    format!("{} ({}; arguments: {})", &details[from..], output.status, arguments.join(" "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_missing_tools_are_reported_together() {
        assert!(check(&["true", "sh"]).is_ok());
        let error = check(&["true", "absent", "gone"]).unwrap_err().to_string();
        assert_eq!(error, "not installed: absent, gone (on Debian: apt-get install absent gone)");
        let error = not_installed(&["ssh", "qemu-img", "ssh-keygen"]).to_string();
        assert!(error.ends_with("apt-get install openssh-client qemu-utils)"), "{error}");
    }
}
