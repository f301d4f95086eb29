//! Computes cgroup limits from a task's size and applies them to a running container, in an order
//! that the kernel accepts. libcontainer sets the initial limits.

use super::cgroup::{CPU_PERIOD_US, CgroupError, TaskCgroup};
use super::error::ConfigError;
use bramble_core::docker::{Parameters, Ulimit};
use bramble_core::model::TaskSpec;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

/// The kernel's per-process limit on open files, which also applies to root.
const OPEN_FILES_MAX: &str = "/proc/sys/fs/nr_open";
/// v1 weight of one whole CPU.
const SHARES_PER_CPU: u64 = 1024;
/// Range of v1 weights that the kernel accepts.
const SHARES_MIN: u64 = 2;
const SHARES_MAX: u64 = 262_144;
/// The largest v2 weight.
const WEIGHT_MAX: u64 = 10_000;
/// The smallest quota that the kernel accepts, in microseconds.
const QUOTA_US_MIN: u64 = 1000;

/// Converts millicores to cgroup v1 CPU shares.
pub(super) fn shares(cpus_milli: u64) -> u64 {
    (cpus_milli.saturating_mul(SHARES_PER_CPU) / 1000).clamp(SHARES_MIN, SHARES_MAX)
}

/// Converts a limit in millicores to microseconds of CPU per [`CPU_PERIOD_US`].
pub(super) fn quota_us(limit_milli: u64) -> u64 {
    (limit_milli.saturating_mul(CPU_PERIOD_US) / 1000).max(QUOTA_US_MIN)
}

/// Converts millicores to a cgroup v2 weight. libcontainer would derive it from the shares on a curve, which is not
/// proportional.
pub(super) fn weight(cpus_milli: u64) -> u64 {
    cpus_milli.div_ceil(10).clamp(1, WEIGHT_MAX)
}

/// Returns the limit for memory and swap together, or `None` for any amount of swap.
pub(super) fn memory_and_swap(mem_limit_bytes: u64, parameters: &Parameters) -> Option<u64> {
    let total = parameters.memory_swap.map_or(Ok(0), u64::try_from).ok()?;
    Some(total.max(mem_limit_bytes))
}

impl TaskCgroup<'_> {
    /// Applies the limits from `spec`. Memory goes first, so that nothing changes if the kernel
    /// rejects it. Missing controllers are skipped, as they are at container start.
    ///
    /// # Errors
    /// The task uses more memory than the new limit, or the kernel rejects a value.
    pub fn resize(&self, spec: &TaskSpec) -> Result<(), CgroupError> {
        let total = spec
            .mem_limit_bytes
            .and_then(|limit| memory_and_swap(limit, &spec.docker_parameters()));
        self.set_memory(spec.mem_limit_bytes, total)?;
        let swap = total.zip(spec.mem_limit_bytes).map(|(total, memory)| total - memory);
        self.set_swap_max(&swap.map_or("max".into(), |bytes| bytes.to_string()));
        let cpus_milli = spec.resources.cpus_milli;
        let value = if self.is_unified() { weight(cpus_milli) } else { shares(cpus_milli) };
        if let Some(path) = self.existing_file("cpu", "cpu.shares", "cpu.weight") {
            put(path, value.to_string())?;
        }
        self.set_cpu_quota(spec.cpu_limit_milli.map(quota_us))
    }

    fn set_memory(&self, limit: Option<u64>, total: Option<u64>) -> Result<(), CgroupError> {
        let Some(path) = self.existing_file("memory", "memory.limit_in_bytes", "memory.max") else {
            return Ok(());
        };
        let before = read(&path).and_then(|text| text.parse::<u64>().ok()).unwrap_or(u64::MAX);
        match (self.is_unified(), limit) {
            (true, Some(limit)) if limit < before => shrink_unified(&path, limit),
            (true, _) => put(path, limit.map_or("max".into(), |bytes| bytes.to_string())),
            (false, _) => {
                let swap = self.existing_file("memory", "memory.memsw.limit_in_bytes", "");
                set_memory_v1(&path, swap.as_deref(), before, limit, total)
            }
        }
    }

    /// Returns the path of a controller's file, if it exists in this cgroup.
    fn existing_file(&self, controller: &str, v1: &str, v2: &str) -> Option<PathBuf> {
        self.controller_file(controller, v1, v2).filter(|path| path.is_file())
    }
}

/// In v1 the memory limit may never exceed the combined memory and swap limit, so the write order
/// depends on whether the limit grows or shrinks. The kernel reclaims what it can, and rejects a
/// limit below the remaining usage.
fn set_memory_v1(
    path: &Path,
    swap: Option<&Path>,
    before: u64,
    limit: Option<u64>,
    total: Option<u64>,
) -> Result<(), CgroupError> {
    let text = |bytes: Option<u64>| bytes.map_or("-1".into(), |bytes| bytes.to_string());
    let memory = || put_memory(path, &text(limit), limit);
    let set_memsw = || swap.map_or(Ok(()), |swap| put_memory(swap, &text(total), total));
    if limit.is_none_or(|limit| limit >= before) {
        return set_memsw().and_then(|()| memory());
    }
    memory()?;
    set_memsw().inspect_err(|_| {
        // Restoring the previous value cannot fail, because it is larger.
        let _kept = fs::write(path, before.to_string());
    })
}

fn put_memory(path: &Path, value: &str, limit: Option<u64>) -> Result<(), CgroupError> {
    match (put(path.to_path_buf(), value.to_string()), limit) {
        (Err(CgroupError::Write { source, .. }), Some(limit_bytes))
            if source.raw_os_error() == Some(libc::EBUSY) =>
        {
            let usage = path.with_file_name("memory.usage_in_bytes");
            Err(in_use(&usage, limit_bytes))
        }
        (result, _) => result,
    }
}

/// On v2, lowering the limit below the usage would trigger the OOM killer. `memory.high` reclaims
/// memory without killing, so the remaining usage can be checked against the limit first.
fn shrink_unified(path: &Path, limit: u64) -> Result<(), CgroupError> {
    let high = path.with_file_name("memory.high");
    put(high.clone(), limit.to_string())?;
    let current = path.with_file_name("memory.current");
    let used = read(&current).and_then(|text| text.parse::<u64>().ok()).unwrap_or_default();
    let result = if used > limit {
        Err(in_use(&current, limit))
    } else {
        put(path.to_path_buf(), limit.to_string())
    };
    put(high, "max".into())?;
    result
}

fn in_use(usage: &Path, limit_bytes: u64) -> CgroupError {
    let used_bytes = read(usage).and_then(|text| text.parse().ok()).unwrap_or_default();
    CgroupError::MemoryInUse { used_bytes, limit_bytes }
}

fn read(path: &Path) -> Option<String> {
    fs::read_to_string(path).ok().map(|text| text.trim().to_string())
}

fn put(path: PathBuf, value: String) -> Result<(), CgroupError> {
    let result: io::Result<()> = fs::write(&path, &value);
    result.map_err(|source| CgroupError::Write { path, value, source })
}

/// Rejects an open-file limit above the kernel's maximum, for which the kernel would only return
/// EPERM.
///
/// # Errors
/// The error names the limit and the sysctl that raises the maximum.
pub fn check_files(limits: &[Ulimit]) -> Result<(), ConfigError> {
    let nr_open = fs::read_to_string(OPEN_FILES_MAX).ok();
    let Some(nr_open) = nr_open.and_then(|text| text.trim().parse::<u64>().ok()) else {
        return Ok(());
    };
    match limits.iter().find(|limit| limit.kind == "RLIMIT_NOFILE" && limit.hard > nr_open) {
        Some(limit) => Err(ConfigError::OpenFiles { asked: limit.hard, most: nr_open }),
        None => Ok(()),
    }
}

/// Returns whether a container may use swap: without a memory limit, or with a higher limit for memory
/// and swap together.
pub fn may_swap(mem_limit_bytes: Option<u64>, parameters: &Parameters) -> bool {
    mem_limit_bytes.is_none_or(|limit| memory_and_swap(limit, parameters) != Some(limit))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_nofile_limit_above_nr_open_is_rejected() {
        let limit = |hard| Ulimit { kind: "RLIMIT_NOFILE".into(), soft: 1024, hard };
        assert!(check_files(&[limit(1024)]).is_ok());
        let error = check_files(&[limit(u64::MAX)]).expect_err("exceeds fs.nr_open").to_string();
        assert!(error.contains("fs.nr_open"), "{error}");
    }

    #[test]
    fn shares_and_weights_are_proportional() {
        // (millicores, v1 shares, v2 weight)
        let cases = [(0, 2, 1), (1, 2, 1), (250, 256, 25), (1000, 1024, 100), (2000, 2048, 200)];
        for (milli, v1, v2) in cases {
            assert_eq!((shares(milli), weight(milli)), (v1, v2), "{milli}");
        }
        assert_eq!((shares(u64::MAX), weight(u64::MAX)), (SHARES_MAX, WEIGHT_MAX));
    }

    #[test]
    fn the_cpu_quota_is_at_least_the_kernel_minimum() {
        assert_eq!([0, 5, 500, 2000].map(quota_us), [1000, 1000, 50_000, 200_000]);
    }

    #[test]
    fn v1_limits_are_written_in_a_valid_order() {
        let dir = tempfile::tempdir().expect("temporary directory");
        let (memory, memsw) = (dir.path().join("memory"), dir.path().join("both"));
        let write = |path: &Path, value: &str| fs::write(path, value).expect("writes");
        write(&memory, "100");
        write(&memsw, "100");
        set_memory_v1(&memory, Some(&memsw), 100, Some(200), Some(500)).expect("grows");
        assert_eq!((read(&memory), read(&memsw)), (Some("200".into()), Some("500".into())));
        set_memory_v1(&memory, None, 200, None, None).expect("without swap accounting");
        assert_eq!(read(&memory), Some("-1".into()));
        // If the combined limit is rejected, the memory limit is rolled back.
        write(&memory, "200");
        let absent = dir.path().join("absent/both");
        set_memory_v1(&memory, Some(&absent), 200, Some(50), Some(50))
            .expect_err("no such directory");
        assert_eq!(read(&memory), Some("200".into()));
    }
}
