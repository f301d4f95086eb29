//! Finds the missing privilege behind a failed container check. The kernel's own error is usually only
//! "Operation not permitted", from whichever step came first.

use crate::runtime::cgroup::Hierarchies;
use bramble_core::model::{HostAlert, HostAlertKind};
use nix::sys::statvfs::{FsFlags, statvfs};
use std::fs::read_to_string;

const CAP_NET_ADMIN: u32 = 12;
const CAP_SYS_ADMIN: u32 = 21;

pub(super) fn alert(kind: HostAlertKind, detail: impl Into<String>) -> HostAlert {
    HostAlert { kind, detail: detail.into(), command: String::new() }
}

/// Returns the failure of a node that an ordinary user has started.
pub fn not_root() -> HostAlert {
    alert(HostAlertKind::NotRoot, "bramble is not running as root")
}

/// Explains why no container runs.
pub(super) fn of_containers(error: String) -> HostAlert {
    if !nix::unistd::geteuid().is_root() {
        not_root()
    } else if is_in_user_namespace() {
        alert(HostAlertKind::Unprivileged, "bramble is root only in a user namespace")
    } else if lacks_capability(CAP_SYS_ADMIN) {
        alert(HostAlertKind::Unprivileged, "bramble lacks the capability CAP_SYS_ADMIN")
    } else if has_read_only_cgroups() {
        alert(HostAlertKind::Unprivileged, "the cgroup file system is read-only")
    } else {
        alert(HostAlertKind::ContainersFailed, error)
    }
}

/// Explains why containers cannot be connected to a bridge.
pub(super) fn of_network(error: String) -> HostAlert {
    if lacks_capability(CAP_NET_ADMIN) {
        alert(HostAlertKind::NetworkUnprivileged, "bramble lacks the capability CAP_NET_ADMIN")
    } else {
        alert(HostAlertKind::NetworkFailed, error)
    }
}

fn lacks_capability(number: u32) -> bool {
    let status = read_to_string("/proc/self/status").unwrap_or_default();
    let effective = status.lines().find_map(|line| line.strip_prefix("CapEff:"));
    let effective = effective.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok());
    effective.is_some_and(|mask| mask & (1 << number) == 0)
}

fn is_in_user_namespace() -> bool {
    const ALL_USERS: [&str; 3] = ["0", "0", "4294967295"];
    read_to_string("/proc/self/uid_map").is_ok_and(|map| map.split_whitespace().ne(ALL_USERS))
}

fn has_read_only_cgroups() -> bool {
    let Hierarchies { v1, unified, .. } = Hierarchies::detect().unwrap_or_default();
    let mut mounts = v1.into_iter().map(|hierarchy| hierarchy.mount).chain(unified);
    mounts
        .any(|mount| statvfs(&mount).is_ok_and(|stats| stats.flags().contains(FsFlags::ST_RDONLY)))
}
