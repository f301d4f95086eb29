//! Defines the seccomp profiles. Each is compiled once per agent to a file that executors load,
//! because compiling takes about 11 ms of CPU, too much for every container start.

use libseccomp::{
    ScmpAction, ScmpArch, ScmpArgCompare, ScmpCompareOp, ScmpFilterContext, ScmpSyscall,
    error::SeccompError,
};
use sha2::{Digest, Sha256};
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use thiserror::Error;

/// Allowed system calls, by name.
const ALLOWED: &str = include_str!("seccomp_default.txt");
/// Increment this when the rules in this file change, because the hash does not cover them.
const RULES_VERSION: u8 = 3;
/// System calls that each capability additionally allows, as in Docker.
const WITH_CAPABILITY: [(&str, &str); 13] = [
    ("CAP_BPF", "bpf"),
    ("CAP_DAC_READ_SEARCH", "open_by_handle_at"),
    ("CAP_PERFMON", "perf_event_open"),
    (
        "CAP_SYS_ADMIN",
        "bpf clone fanotify_init fsconfig fsmount fsopen fspick lookup_dcookie lsm_get_self_attr \
         lsm_list_modules lsm_set_self_attr mount mount_setattr \
         move_mount open_tree perf_event_open quotactl quotactl_fd setdomainname sethostname setns \
         syslog umount umount2 unshare",
    ),
    ("CAP_SYS_BOOT", "reboot"),
    ("CAP_SYS_MODULE", "delete_module finit_module init_module"),
    ("CAP_SYS_NICE", "get_mempolicy mbind set_mempolicy set_mempolicy_home_node"),
    ("CAP_SYS_PACCT", "acct"),
    ("CAP_SYS_PTRACE", "kcmp pidfd_getfd process_madvise"),
    ("CAP_SYS_RAWIO", "iopl ioperm"),
    ("CAP_SYS_TIME", "clock_settime clock_settime64 settimeofday stime"),
    ("CAP_SYS_TTY_CONFIG", "vhangup"),
    ("CAP_SYSLOG", "syslog"),
];
/// System calls that are denied, either always or unless the capability above is granted. Calls in
/// no list are newer than these lists and return ENOSYS, so that programs fall back to older calls.
const DENIED: &str = "add_key io_uring_enter io_uring_register io_uring_setup kexec_file_load \
    kexec_load keyctl migrate_pages move_pages nfsservctl pivot_root request_key swapoff swapon \
    userfaultfd uselib vm86 vm86old";
/// Flags of clone and unshare that create namespaces (user, pid, net, mount, ipc, uts, cgroup).
const NEW_NAMESPACES: u64 = 0x7e02_0000;
/// Address family of the kernel's cryptography API, through which CVE-2026-31431 changes read-only files.
const AF_ALG: u64 = 38;
/// Address family of virtual machine sockets, which reach the hypervisor from any namespace.
const AF_VSOCK: u64 = 40;
/// More than Linux has defined.
const ADDRESS_FAMILIES: u64 = 64;
const INT_BITS: u64 = 0xffff_ffff;
/// Of the allowed personalities, only the query has this bit.
const QUERY_BIT: u64 = 1 << 31;
/// Personalities that programs need: Linux and Linux32, with or without UNAME26, and the query.
const PERSONALITIES: [u64; 5] = [0, 0x8, 0x2_0000, 0x2_0008, 0xffff_ffff];

#[derive(Debug, Error)]
pub enum SeccompProfileError {
    #[error("failed to compile the seccomp profile")]
    Compile(#[from] SeccompError),
    #[error("failed to write {path}")]
    Write {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
}

/// Returns the path in `run_dir` of the profile for a container with these capabilities, compiling
/// it first if this version does not exist yet.
///
/// # Errors
/// libseccomp rejects a rule, or the run directory cannot be written.
pub fn compiled(run_dir: &Path, granted: &[&str]) -> Result<PathBuf, SeccompProfileError> {
    let calls = syscalls_for_capabilities(granted);
    let path = run_dir.join(format!("seccomp-{}.bpf", version(&calls)));
    if path.is_file() {
        return Ok(path);
    }
    let temporary = path.with_extension("new");
    let failed = |source| SeccompProfileError::Write { path: path.clone(), source };
    let file = File::create(&temporary).map_err(failed)?;
    filter(&calls)?.export_bpf(&file)?;
    fs::rename(&temporary, &path).map_err(failed)?;
    Ok(path)
}

/// Returns the additional system calls that these capabilities allow.
fn syscalls_for_capabilities(granted: &[&str]) -> BTreeSet<&'static str> {
    let entries = WITH_CAPABILITY.iter().filter(|(capability, _)| granted.contains(capability));
    entries.flat_map(|(_, calls)| calls.split_whitespace()).collect()
}

fn version(calls: &BTreeSet<&str>) -> String {
    let mut hash = Sha256::new();
    hash.update([RULES_VERSION]);
    hash.update(ALLOWED);
    hash.update(format!("{calls:?}"));
    if let Ok(library) = libseccomp::ScmpVersion::current() {
        hash.update(format!("{library:?}"));
    }
    hex::encode(&hash.finalize()[..8])
}

fn filter(extra_syscalls: &BTreeSet<&str>) -> Result<ScmpFilterContext, SeccompError> {
    let mut filter = ScmpFilterContext::new(ScmpAction::Errno(libc::ENOSYS))?;
    for arch in compat_architectures() {
        filter.add_arch(*arch)?;
    }
    // Use a binary tree, because in a linear list the most frequent calls would come after hundreds
    // of others.
    filter.set_ctl_optimize(2)?;
    let allowed = ALLOWED.lines().filter(|l| !l.starts_with('#')).flat_map(str::split_whitespace);
    for name in allowed.chain(extra_syscalls.iter().copied()) {
        if let Ok(call) = ScmpSyscall::from_name(name) {
            filter.add_rule(ScmpAction::Allow, call)?;
        }
    }
    let with_capability = WITH_CAPABILITY.iter().flat_map(|(_, calls)| calls.split_whitespace());
    let denied: BTreeSet<&str> = DENIED.split_whitespace().chain(with_capability).collect();
    for name in denied.into_iter().filter(|name| !extra_syscalls.contains(name) && *name != "clone")
    {
        if let Ok(call) = ScmpSyscall::from_name(name) {
            filter.add_rule(ScmpAction::Errno(libc::EPERM), call)?;
        }
    }
    let deny = ScmpAction::Errno(libc::EPERM);
    let mut rule = |action, name: &str, compare, operand: u64| -> Result<(), SeccompError> {
        match ScmpSyscall::from_name(name) {
            Ok(call) => {
                let first = [ScmpArgCompare::new(0, compare, operand)];
                filter.add_rule_conditional(action, call, &first).map(|_| ())
            }
            Err(_) => Ok(()),
        }
    };
    if !extra_syscalls.contains("clone") {
        rule(ScmpAction::Allow, "clone", ScmpCompareOp::MaskedEqual(NEW_NAMESPACES), 0)?;
        for flag in (0..u64::BITS).map(|bit| 1 << bit).filter(|flag| NEW_NAMESPACES & flag != 0) {
            rule(deny, "clone", ScmpCompareOp::MaskedEqual(flag), flag)?;
        }
    }
    // The kernel ignores the upper half of the argument, so a large number is not a large family.
    for family in 0..ADDRESS_FAMILIES {
        let action = if [AF_ALG, AF_VSOCK].contains(&family) { deny } else { ScmpAction::Allow };
        rule(action, "socket", ScmpCompareOp::MaskedEqual(INT_BITS), family)?;
    }
    for personality in PERSONALITIES {
        rule(ScmpAction::Allow, "personality", ScmpCompareOp::Equal, personality)?;
    }
    // A rule cannot compare an argument twice, so the other values are denied by their bits.
    let allowed_bits = PERSONALITIES
        .iter()
        .filter(|value| *value & QUERY_BIT == 0)
        .fold(0, |all, bits| all | bits);
    for bit in (0..QUERY_BIT.ilog2()).map(|bit| 1 << bit).filter(|bit| allowed_bits & bit == 0) {
        rule(deny, "personality", ScmpCompareOp::MaskedEqual(bit | QUERY_BIT), bit)?;
    }
    // clone3 is in no list, because a filter cannot read its flags from memory. On ENOSYS every
    // libc falls back to clone; on EPERM it would fail.
    Ok(filter)
}

/// Returns the 32-bit architectures whose binaries this kernel can also run.
fn compat_architectures() -> &'static [ScmpArch] {
    if cfg!(target_arch = "x86_64") {
        &[ScmpArch::X86, ScmpArch::X32]
    } else if cfg!(target_arch = "aarch64") {
        &[ScmpArch::Arm]
    } else {
        &[]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_profile_compiles_once() {
        let dir = tempfile::tempdir().expect("temporary directory");
        let path = compiled(dir.path(), &["CAP_CHOWN"]).expect("compiles");
        let bytes = fs::read(&path).expect("reads");
        assert!(bytes.len() > 800 && bytes.len().is_multiple_of(8), "{} bytes", bytes.len());
        assert!(bytes.len() / 8 < 4096, "the kernel takes at most 4096 instructions");
        let modified = fs::metadata(&path).and_then(|m| m.modified()).expect("has a time");
        assert_eq!(compiled(dir.path(), &[]).expect("is cached"), path);
        let with_sys_time = compiled(dir.path(), &["CAP_SYS_TIME"]).expect("compiles");
        assert_ne!(with_sys_time, path, "the capability allows more system calls");
        assert_eq!(fs::metadata(&path).and_then(|m| m.modified()).expect("has a time"), modified);
    }

    #[test]
    fn dangerous_calls_are_not_listed() {
        let syscalls: Vec<&str> = ALLOWED
            .lines()
            .filter(|l| !l.starts_with('#'))
            .flat_map(str::split_whitespace)
            .collect();
        for call in [
            "mount",
            "umount2",
            "keyctl",
            "add_key",
            "request_key",
            "bpf",
            "kexec_load",
            "reboot",
            "init_module",
            "setns",
            "unshare",
            "open_by_handle_at",
            "userfaultfd",
            "swapon",
            "perf_event_open",
            "io_uring_setup",
            "pivot_root",
            "settimeofday",
            "move_mount",
            "clone3",
            "clone",
            "personality",
            "socket",
            "iopl",
            "quotactl",
            "acct",
            "syslog",
        ] {
            assert!(!syscalls.contains(&call), "{call}");
        }
        let mut sorted = syscalls.clone();
        sorted.sort_unstable();
        sorted.dedup();
        assert_eq!(sorted.len(), syscalls.len(), "no call is listed twice");
    }
}
