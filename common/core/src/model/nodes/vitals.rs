//! Hardware health readings of a host. Sent with offers, never stored.

use crate::model::HostAlert;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A host's readings; `None` where it has no such sensor.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Vitals {
    /// The temperature of its hottest thermal zone, in whole degrees Celsius.
    pub temperature_c: Option<i32>,
    /// Whether the power supply voltage is too low.
    pub undervoltage: Option<Occurrence>,
    /// Whether the CPU is throttled because of heat or undervoltage.
    pub throttled: Option<Occurrence>,
    /// The percentage of the SD card's lifetime that is used up, as estimated by the card.
    pub wear_percent: Option<u8>,
    /// GiB written to its disks since boot.
    pub written_gib: Option<u64>,
    /// The memory page size in bytes; 0 if unknown.
    pub page_bytes: u64,
    /// Whether memory limits of tasks are enforced.
    pub memory_limits: bool,
    /// Free space on the node's data disk in MiB; `None` while there is enough.
    #[serde(default)]
    pub disk_left_mib: Option<u64>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub alerts: Vec<HostAlert>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pressure: Option<Pressure>,
    /// The version of bramble.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// Whether the node runs tasks as plain processes (`--isolation none`).
    #[serde(default, skip_serializing_if = "::core::ops::Not::not")]
    pub trial: bool,
    /// The IPv4 addresses of the host. Empty if the node does not report them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub addresses: Vec<::core::net::Ipv4Addr>,
}

impl Vitals {
    pub fn blocks_all_tasks(&self) -> bool {
        self.alerts.iter().any(|alert| alert.kind.blocks() == Some(crate::model::BlockedTasks::All))
    }
}

/// Signs that a host is too slow or too small for its load.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Pressure {
    /// The slowest write of the Raft log or the ledger in the last 15 minutes.
    pub slowest_sync_ms: Option<u64>,
    /// The share of the last minute in which all active processes waited for memory. `None` if the
    /// kernel has no pressure stall information.
    pub memory_stall_percent: Option<u8>,
    /// The leader changes that this master has seen in the last hour. 0 on an agent.
    pub leader_changes: u32,
}

/// Whether a problem exists now, or existed earlier.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Occurrence {
    Never,
    /// At some time since boot, but not now.
    Earlier,
    Now,
}

impl Occurrence {
    /// The text shown to users.
    pub fn as_str(self) -> &'static str {
        match self {
            Occurrence::Never => "never",
            Occurrence::Earlier => "earlier",
            Occurrence::Now => "now",
        }
    }
}
