//! Kernel settings for hosts with a slow disk or little memory.

/// Limits the unwritten data to what an SD card writes in about a second. By default the kernel
/// allows a fifth of the memory, and a sync of the Raft log can wait for all of it.
pub const DIRTY_LIMITS: [(&str, u64); 2] =
    [("dirty_bytes", 8 << 20), ("dirty_background_bytes", 2 << 20)];

/// The directory of the files that [`DIRTY_LIMITS`] names.
pub const VM_DIR: &str = "/proc/sys/vm";
