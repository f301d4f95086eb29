//! A file with the host's boot ID, whose name shows whether the node's last run ended cleanly.

use bramble_agent::clock::boot_id;
use bramble_protocol::journal::{NodeStart, StartCause};
use std::fs;
use std::path::Path;

const RUNNING: &str = "running";
const STOPPED: &str = "stopped";

/// Describes this start. Call it before [`mark_running`].
pub fn read(data_dir: &Path) -> NodeStart {
    let is_same_boot =
        |name| fs::read_to_string(data_dir.join(name)).ok().map(|id| Some(id) == boot_id().ok());
    let cause = match (is_same_boot(RUNNING), is_same_boot(STOPPED)) {
        (Some(true), _) => StartCause::Crash,
        (Some(false), _) => StartCause::PowerLoss,
        (None, Some(false)) => StartCause::Boot,
        (None, _) => StartCause::Start,
    };
    NodeStart { cause, version: env!("CARGO_PKG_VERSION").into() }
}

pub fn mark_running(data_dir: &Path) {
    let id = boot_id().unwrap_or_default();
    let _disk_is_full = bramble_storage::write_private(&data_dir.join(RUNNING), id.as_bytes());
}

/// A rename also works on a full disk.
pub fn mark_stopped(data_dir: &Path) {
    let _never_marked = fs::rename(data_dir.join(RUNNING), data_dir.join(STOPPED));
}
