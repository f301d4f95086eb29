//! The resources that this node offers to tasks, detected at startup unless overridden by flags.
//!
//! Also parses `--resources` and `--attributes`. These are totals; resources in use are subtracted
//! when an offer is built.

mod parse;

pub use parse::{ParseError, ResourceOverrides, parse_attributes, parse_resources};

use bramble_core::model::{BYTES_PER_MIB, PortRange, Resources};
use std::path::{Path, PathBuf};
use thiserror::Error;

/// Cap on the memory reserved for the system and bramble, which is otherwise a quarter of the
/// total.
pub const SYSTEM_MEM_BYTES_MAX: u64 = 512 * BYTES_PER_MIB;
/// Cap on the disk reserved for the system, images and logs, which is otherwise a quarter of the
/// total.
pub const SYSTEM_DISK_BYTES_MAX: u64 = 5 * 1024 * BYTES_PER_MIB;
/// The ports offered by default (Mesos' own default).
pub const PORTS_DEFAULT: PortRange = PortRange { begin: 31_000, end: 32_000 };
/// Attribute that marks nodes on which memory limits are not enforced.
pub const ATTRIBUTE_NO_MEMORY_CGROUP: (&str, &str) = ("memory_limits", "soft");

#[derive(Debug, Error)]
pub enum InventoryError {
    #[error("failed to read MemTotal from /proc/meminfo")]
    NoMemTotal,
    #[error("failed to get the size of the file system at {}", path.display())]
    FileSystem {
        path: PathBuf,
        #[source]
        source: nix::errno::Errno,
    },
}

/// The resources that this node offers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Inventory {
    pub total: Resources,
    pub ports: Vec<PortRange>,
    /// False if the kernel has no memory cgroup (the default on Raspberry Pi OS), in which case
    /// task memory limits are not enforced.
    pub memory_cgroup: bool,
}

/// Detects the host's resources and applies the user's overrides.
///
/// # Errors
/// `/proc` or the file system of `data_dir` cannot be read.
pub fn measure(
    data_dir: &Path,
    overrides: &ResourceOverrides,
) -> Result<Inventory, InventoryError> {
    let mem_bytes = match overrides.mem_bytes {
        Some(bytes) => bytes,
        None => allocatable(
            bramble_storage::total_memory().ok_or(InventoryError::NoMemTotal)?,
            SYSTEM_MEM_BYTES_MAX,
        ),
    };
    let disk_bytes = match overrides.disk_bytes {
        Some(bytes) => bytes,
        None => allocatable(total_disk(data_dir)?, SYSTEM_DISK_BYTES_MAX),
    };
    Ok(Inventory {
        total: Resources {
            cpus_milli: overrides.cpus_milli.unwrap_or_else(cores_milli),
            mem_bytes,
            disk_bytes,
            gpus: overrides.gpus.unwrap_or(0),
        },
        ports: overrides.ports.clone().unwrap_or_else(|| vec![PORTS_DEFAULT]),
        memory_cgroup: has_memory_cgroup(Path::new("/proc"), Path::new("/sys/fs/cgroup")),
    })
}

/// Returns `total` minus the system reservation: a quarter of `total`, capped at `reserved_max`.
fn allocatable(total: u64, reserved_max: u64) -> u64 {
    total - (total / 4).min(reserved_max)
}

fn cores_milli() -> u64 {
    // Fails only if the CPU affinity cannot be read; every host has at least one core.
    std::thread::available_parallelism().map_or(1, |n| n.get() as u64) * 1000
}

// The width of statvfs' fields differs between 32- and 64-bit targets.
#[allow(clippy::useless_conversion, clippy::unnecessary_cast)]
fn total_disk(path: &Path) -> Result<u64, InventoryError> {
    // Use the total size, not the free space, so that the offer is stable across restarts.
    let stats = nix::sys::statvfs::statvfs(path)
        .map_err(|source| InventoryError::FileSystem { path: path.to_path_buf(), source })?;
    Ok((stats.blocks() as u64).saturating_mul(stats.fragment_size() as u64))
}

/// Returns whether a memory controller is available in cgroup v2 or v1.
fn has_memory_cgroup(proc: &Path, cgroup: &Path) -> bool {
    if let Ok(text) = std::fs::read_to_string(cgroup.join("cgroup.controllers"))
        && text.split_whitespace().any(|name| name == "memory")
    {
        return true;
    }
    // Columns: name, hierarchy, cgroups, enabled. Hierarchy 0 means that the controller is not
    // mounted, or belongs to cgroup v2, which was checked above.
    std::fs::read_to_string(proc.join("cgroups")).is_ok_and(|text| {
        text.lines().map(|line| line.split_whitespace().collect::<Vec<_>>()).any(|columns| {
            matches!(columns.as_slice(), ["memory", hierarchy, _, "1"] if *hierarchy != "0")
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reserves_a_quarter_up_to_a_limit() {
        let mib = BYTES_PER_MIB;
        assert_eq!(allocatable(1024 * mib, SYSTEM_MEM_BYTES_MAX), 768 * mib);
        assert_eq!(allocatable(8192 * mib, SYSTEM_MEM_BYTES_MAX), 7680 * mib);
        assert_eq!(allocatable(0, SYSTEM_MEM_BYTES_MAX), 0);
    }

    #[test]
    fn measures_the_host_and_applies_overrides() {
        let directory = tempfile::tempdir().unwrap();
        let inventory = measure(directory.path(), &ResourceOverrides::default()).unwrap();
        assert!(inventory.total.cpus_milli >= 1000);
        assert!(inventory.total.mem_bytes > 0);
        assert!(inventory.total.disk_bytes > 0);
        assert_eq!(inventory.ports, vec![PORTS_DEFAULT]);
        let overrides = parse_resources("cpus:0.5;mem:64;disk:10;gpus:1;ports:[5-6]").unwrap();
        let inventory = measure(Path::new("/nonexistent"), &overrides).unwrap();
        let total = Resources {
            cpus_milli: 500,
            mem_bytes: 64 * BYTES_PER_MIB,
            disk_bytes: 10 * BYTES_PER_MIB,
            gpus: 1,
        };
        assert_eq!(
            (inventory.total, inventory.ports),
            (total, vec![PortRange { begin: 5, end: 6 }])
        );
    }

    #[test]
    fn detects_the_memory_cgroup() {
        let head = "#subsys_name\thierarchy\tnum_cgroups\tenabled\n";
        let cases = [
            ("v2", Some("cpu memory pids\n"), "", true),
            ("v1", None, "memory\t9\t80\t1\n", true),
            ("hybrid", Some("\n"), "memory\t9\t80\t1\n", true),
            ("off by the kernel's command line", None, "memory\t0\t80\t0\n", false),
            ("nowhere", None, "cpu\t3\t1\t1\n", false),
        ];
        for (name, controllers, cgroups, expected) in cases {
            let directory = tempfile::tempdir().unwrap();
            if let Some(text) = controllers {
                std::fs::write(directory.path().join("cgroup.controllers"), text).unwrap();
            }
            std::fs::write(directory.path().join("cgroups"), format!("{head}{cgroups}")).unwrap();
            assert_eq!(has_memory_cgroup(directory.path(), directory.path()), expected, "{name}");
        }
    }
}
