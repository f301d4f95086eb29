//! Requests about the OS and the disks of a node that runs from a node image.

use bramble_core::date::ClockReading;
use bramble_core::model::Time;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Requests to a node that runs from a system image.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum OsRequest {
    Slots,
    /// Boots the spare slot once. With `self_confirm`, no client will confirm the new slot, so the
    /// node confirms it after reconnecting to the cluster. The node then accepts tasks again,
    /// unless an operator had `drained` it.
    Try {
        #[serde(rename = "alone")]
        self_confirm: bool,
        #[serde(default)]
        drained: bool,
    },
    /// Makes the running slot the default.
    Confirm,
    Reboot,
    ShutDown,
    /// Reads the end of the logs, or with `saved` those of the last failure and the last shutdown.
    Log {
        saved: bool,
    },
    Disks,
    UseDisk {
        disk: String,
        change: DiskChange,
    },
    /// Unmounts the disk with this name in `/mnt`.
    Unmount {
        name: String,
    },
    ReadClock,
    /// Sets the clock to the cluster's date, unless the node has a better source.
    FollowDate(Time),
    /// Sets the clock for an administrator.
    SetDate(Time),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum OsReply {
    Done,
    Slots(OsSlots),
    Log(String),
    Disks(OsDisks),
    Clock(ClockReading),
    /// The request was rejected for this reason.
    Refused(String),
}

/// A node's A/B system slots, named `a` and `b`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct OsSlots {
    pub board: String,
    /// The version in the running slot.
    pub version: String,
    /// The running slot.
    pub slot: String,
    /// The slot that is booted by default.
    #[serde(rename = "lasting")]
    pub default: String,
    pub spare_version: Option<String>,
    /// Seconds until the node rolls back to the default slot, if the running slot is unconfirmed.
    pub trial_seconds_left: Option<u64>,
    /// Whether an update is being written to the other slot.
    #[serde(default)]
    pub writing: bool,
}

/// Response to `GET /v1/bramble/agents/{agent}/os/disks`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct OsDisks {
    pub disks: Vec<OsDisk>,
    /// Problems with the configured disks.
    pub warnings: Vec<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct OsDisk {
    /// The kernel's name, which may change at a reboot.
    pub name: String,
    /// Changes when the disk is replaced or formatted.
    pub id: String,
    pub model: String,
    pub size_bytes: u64,
    /// The type and label of each file system.
    pub content: Vec<String>,
    /// Whether the node can mount one of them.
    pub mountable: bool,
    /// Whether the node has booted from this disk.
    pub system: bool,
    /// Whether it holds the data directory.
    pub data: bool,
    /// The names under which it is mounted in `/mnt`.
    pub mounts: Vec<String>,
}

impl OsDisk {
    pub fn is_in_use(&self) -> bool {
        self.system || self.data || !self.mounts.is_empty()
    }
}

/// Body of `PUT /v1/bramble/agents/{agent}/os/disks/{disk}`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct DiskChange {
    /// The disk's ID from the list. It ensures that no other disk with that name is erased.
    pub id: String,
    #[serde(rename = "use")]
    pub purpose: DiskUse,
    /// For `mount`, the name of the directory in `/mnt`.
    #[serde(default)]
    pub name: String,
    /// Allows the node to delete everything on the disk.
    #[serde(default)]
    pub erase: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum DiskUse {
    /// The node reboots, and moves its data directory to the disk.
    Data,
    Mount,
    /// The node reboots, moves itself to the disk, and powers off.
    System,
}
