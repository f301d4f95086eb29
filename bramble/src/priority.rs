//! Gives the node a higher CPU priority than its tasks, so that a master still handles heartbeats
//! in time and the cluster keeps its leader when many tasks start at once or saturate the CPUs.
//! Also protects the node, its gateway and its executors from the OOM killer.

use nix::unistd::{getpid, getsid};
use rustix::process::{getpriority_process, setpriority_process};

const DEFAULT_NICE: i32 = 0;
const NODE_NICE: i32 = -5;
/// With autogroup scheduling, nice values only apply within a session. A node that runs as a
/// service has its own session, and so does each executor.
const AUTOGROUP_FILE: &str = "/proc/self/autogroup";
const OOM_SCORE_FILE: &str = "/proc/self/oom_score_adj";
/// At -1000, the kernel could not even end a leak of bramble's own.
const NODE_OOM_SCORE: &str = "-900";

/// Raises the priority. Call this before starting threads, so that they inherit it. A nice value or
/// OOM score set by the user is left unchanged, and a permission error is ignored.
pub(crate) fn raise() {
    change(DEFAULT_NICE, NODE_NICE);
    if std::fs::read_to_string(OOM_SCORE_FILE).is_ok_and(|score| score.trim() == "0") {
        let _not_allowed = std::fs::write(OOM_SCORE_FILE, NODE_OOM_SCORE);
    }
    if getsid(None) == Ok(getpid()) {
        let _absent_or_not_allowed = std::fs::write(AUTOGROUP_FILE, NODE_NICE.to_string());
    }
}

/// Restores the default priority for tasks.
pub(crate) fn lower() {
    change(NODE_NICE, DEFAULT_NICE);
}

fn change(from: i32, to: i32) {
    if getpriority_process(None) == Ok(from) {
        let _not_allowed = setpriority_process(None, to);
    }
}
