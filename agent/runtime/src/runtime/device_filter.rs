//! Enforces a container's device rules on cgroup v2, where that takes an eBPF program.
//!
//! libcgroups does this only when it is linked with libbpf, a C library that static cross builds
//! lack. The program needed here is a flat list of comparisons.

use super::cgroup::{CgroupError, TaskCgroup};
use super::config::Configured;
use oci_spec::runtime::{LinuxDeviceCgroup, LinuxDeviceType};
use std::fs::File;
use std::io;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd};
use std::path::Path;
use std::sync::Once;

/// Values of `linux/bpf.h`.
const PROG_LOAD: libc::c_long = 5;
const PROG_ATTACH: libc::c_long = 8;
const PROG_TYPE_CGROUP_DEVICE: u32 = 15;
const ATTACH_CGROUP_DEVICE: u32 = 6;
const ALLOW_MULTI: u32 = 2;
const BLOCK: i32 = 1;
const CHAR: i32 = 2;
const MKNOD: i32 = 1;
const READ: i32 = 2;
const WRITE: i32 = 4;
const ALL: i32 = MKNOD | READ | WRITE;
/// Opcodes.
const LOAD_WORD: u8 = 0x61;
const MOVE: u8 = 0xb7;
const MOVE_REGISTER: u8 = 0xbf;
const AND: u8 = 0x57;
const SHIFT_RIGHT: u8 = 0x77;
const JUMP_IF_NOT_EQUAL: u8 = 0x55;
const JUMP_IF_ANY_BIT: u8 = 0x45;
const EXIT: u8 = 0x95;

/// The character devices of every container, as on cgroup v1: null, zero, full, random, urandom,
/// tty, console, ptmx, tun and all pseudo-terminals.
const DEFAULT_DEVICES: [(i32, Option<i32>); 10] = [
    (1, Some(3)),
    (1, Some(5)),
    (1, Some(7)),
    (1, Some(8)),
    (1, Some(9)),
    (5, Some(0)),
    (5, Some(1)),
    (5, Some(2)),
    (10, Some(200)),
    (136, None),
];

/// Allows `access` to the matching devices; `None` matches any value.
#[derive(Clone, Copy)]
struct Rule {
    kind: Option<i32>,
    major: Option<i32>,
    minor: Option<i32>,
    access: i32,
}

impl Rule {
    fn of(rule: &LinuxDeviceCgroup) -> Self {
        let kind = match rule.typ() {
            Some(LinuxDeviceType::B) => Some(BLOCK),
            Some(LinuxDeviceType::C | LinuxDeviceType::U) => Some(CHAR),
            _ => None,
        };
        let letters = rule.access().as_deref().unwrap_or("rwm");
        let bits = [('m', MKNOD), ('r', READ), ('w', WRITE)].into_iter();
        let access = bits.filter(|(letter, _)| letters.contains(*letter)).map(|(_, bit)| bit).sum();
        // An out-of-range number is mapped to a value that matches no device.
        let number = |number: i64| i32::try_from(number).unwrap_or(i32::MAX);
        Self { kind, major: rule.major().map(number), minor: rule.minor().map(number), access }
    }
}

/// `struct bpf_insn` on a little-endian CPU.
#[repr(C)]
struct Instruction {
    opcode: u8,
    registers: u8,
    offset: i16,
    value: i32,
}

fn instruction(opcode: u8, target: u8, source: u8, offset: i16, value: i32) -> Instruction {
    Instruction { opcode, registers: source << 4 | target, offset, value }
}

/// Compiles a program that returns 1 for a request that a rule allows, and 0 otherwise.
fn compile(allowed: &[LinuxDeviceCgroup]) -> Vec<Instruction> {
    // Registers 2 to 5 receive type, access, major and minor from `struct bpf_cgroup_dev_ctx`.
    let mut program = vec![
        instruction(LOAD_WORD, 2, 1, 0, 0),
        instruction(MOVE_REGISTER, 3, 2, 0, 0),
        instruction(AND, 2, 0, 0, 0xffff),
        instruction(SHIFT_RIGHT, 3, 0, 0, 16),
        instruction(LOAD_WORD, 4, 1, 4, 0),
        instruction(LOAD_WORD, 5, 1, 8, 0),
    ];
    let any_mknod = Rule { kind: None, major: None, minor: None, access: MKNOD };
    let defaults = DEFAULT_DEVICES.map(|(major, minor)| Rule {
        kind: Some(CHAR),
        major: Some(major),
        minor,
        access: ALL,
    });
    let configured = allowed.iter().filter(|rule| rule.allow()).map(Rule::of);
    for rule in [any_mknod].into_iter().chain(defaults).chain(configured) {
        let equal = [(2, rule.kind), (4, rule.major), (5, rule.minor)].into_iter();
        let mut tests: Vec<Instruction> = equal
            .filter_map(|(register, value)| Some((register, value?)))
            .map(|(register, value)| instruction(JUMP_IF_NOT_EQUAL, register, 0, 0, value))
            .collect();
        tests.push(instruction(JUMP_IF_ANY_BIT, 3, 0, 0, !rule.access & ALL));
        // A failed test skips the remaining tests and the two instructions that allow the request.
        for (skipped, test) in (2..).zip(tests.iter_mut().rev()) {
            test.offset = skipped;
        }
        program.extend(tests);
        program.extend([instruction(MOVE, 0, 0, 0, 1), instruction(EXIT, 0, 0, 0, 0)]);
    }
    program.extend([instruction(MOVE, 0, 0, 0, 0), instruction(EXIT, 0, 0, 0, 0)]);
    program
}

/// # Safety
/// `attributes` must be a prefix of `union bpf_attr` for `command`, with valid pointers.
#[allow(unsafe_code)]
unsafe fn bpf<T>(command: libc::c_long, attributes: &T) -> io::Result<i32> {
    // SAFETY: the kernel only reads `size_of::<T>()` bytes, and the caller vouches for them.
    let result =
        unsafe { libc::syscall(libc::SYS_bpf, command, &raw const *attributes, size_of::<T>()) };
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(result as i32) }
}

/// Loads a filter that allows the default devices and those of the `allow` rules.
///
/// # Errors
/// The kernel lacks `CONFIG_CGROUP_BPF`, or the process may not load programs.
#[allow(unsafe_code)]
pub fn load(rules: &[LinuxDeviceCgroup]) -> io::Result<OwnedFd> {
    #[repr(C)]
    struct Load {
        kind: u32,
        count: u32,
        instructions: u64,
        license: u64,
    }
    let program = compile(rules);
    let attributes = Load {
        kind: PROG_TYPE_CGROUP_DEVICE,
        count: u32::try_from(program.len()).map_err(io::Error::other)?,
        instructions: program.as_ptr() as usize as u64,
        license: c"Apache-2.0".as_ptr() as usize as u64,
    };
    // SAFETY: both pointers outlive the call, which returns a new descriptor that nothing else
    // owns.
    unsafe { Ok(OwnedFd::from_raw_fd(bpf(PROG_LOAD, &attributes)?)) }
}

/// Attaches a filter to a cgroup. The kernel releases it with the cgroup.
///
/// # Errors
/// [`load`] fails, or the cgroup does not exist.
#[allow(unsafe_code)]
fn attach(cgroup: &Path, rules: &[LinuxDeviceCgroup]) -> io::Result<()> {
    let (program, cgroup) = (load(rules)?, File::open(cgroup)?);
    let attributes =
        [cgroup.as_raw_fd() as u32, program.as_raw_fd() as u32, ATTACH_CGROUP_DEVICE, ALLOW_MULTI];
    // SAFETY: these are the first four fields for this command, and none is a pointer.
    unsafe { bpf(PROG_ATTACH, &attributes) }.map(drop)
}

impl TaskCgroup<'_> {
    /// Applies the container's device rules on cgroup v2; on v1 libcontainer does.
    pub(super) fn restrict_devices(&self, container: &Configured) -> Result<(), CgroupError> {
        static WARNED: Once = Once::new();
        let resources =
            container.spec.linux().as_ref().and_then(|linux| linux.resources().as_ref());
        let rules = resources.and_then(|all| all.devices().as_deref()).unwrap_or_default();
        let privileged = rules.iter().any(|rule| rule.allow() && rule.typ().is_none());
        let dir = self.controller_file("devices", "", "");
        let Some(dir) = dir.filter(|_| self.is_unified() && !privileged) else { return Ok(()) };
        let Err(error) = attach(&dir, rules) else { return Ok(()) };
        // Loading eBPF programs may be forbidden in a nested container. Fail only if the task
        // explicitly restricts a device.
        if container.parameters.devices.iter().any(|device| !device.access.contains('w')) {
            return Err(CgroupError::DeviceFilter(error));
        }
        WARNED.call_once(|| tracing::warn!(%error, "failed to load the device filter, container device rules are not enforced"));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::cgroup::Hierarchies;
    use serde_json::json;
    use std::process::Command;

    #[test]
    #[ignore = "needs root and cgroup v2"]
    fn only_the_allowed_access_to_the_allowed_devices_succeeds() {
        bramble_skip::require_root();
        let unified = Hierarchies::detect().ok().and_then(|hierarchies| hierarchies.unified);
        let unified = unified.unwrap_or_else(|| bramble_skip::skip("needs cgroup v2"));
        let cgroup = tempfile::Builder::new().prefix("bramble-test-").tempdir_in(unified).unwrap();
        // /dev/kmsg is harmless to open and is not a default device.
        let kmsg = json!([{"allow": false, "access": "rwm"},
            {"allow": true, "type": "c", "major": 1, "minor": 11, "access": "r"}]);
        let rules: Vec<LinuxDeviceCgroup> = serde_json::from_value(kmsg).unwrap();
        let succeeds = |line: &str| {
            let script = format!("echo $$ > {}/cgroup.procs && {line}", cgroup.path().display());
            Command::new("sh").args(["-c", &script]).output().unwrap().status.success()
        };
        let opens = || ["true >/dev/null", "true </dev/kmsg", "true >/dev/kmsg"].map(succeeds);
        let unfiltered = opens();
        attach(cgroup.path(), &rules).unwrap();
        let read_only = opens();
        attach(cgroup.path(), &[]).unwrap();
        let defaults = opens();
        std::fs::remove_dir(cgroup.path()).unwrap();
        assert_eq!(unfiltered, [true, true, true]);
        assert_eq!(read_only, [true, true, false]);
        assert_eq!(defaults, [true, false, false]);
    }
}
