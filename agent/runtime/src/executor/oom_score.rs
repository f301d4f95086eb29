//! Keeps the `oom_score_adj` of a container and that of its executor apart. The node is protected
//! from the OOM killer, and a container must not inherit that protection.

use serde_json::Value;
use std::fs;

const FILE: &str = "/proc/self/oom_score_adj";

/// This process's score. libcontainer overwrites it with the container's before it forks.
pub struct Saved(i64);

impl Saved {
    pub fn read() -> Self {
        Self(fs::read_to_string(FILE).ok().and_then(|text| text.trim().parse().ok()).unwrap_or(0))
    }

    pub fn restore(self) {
        let _not_allowed = fs::write(FILE, self.0.to_string());
    }
}

/// Gives an OCI process an explicit score. It is no lower than this process's, because lowering a
/// score may not be permitted.
pub fn set_for(process: &mut Value) {
    let requested = process["oomScoreAdj"].as_i64().unwrap_or(0);
    process["oomScoreAdj"] = requested.max(Saved::read().0).into();
}
