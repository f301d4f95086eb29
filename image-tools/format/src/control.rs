//! The protocol on PID 1's control socket: one JSON line per request and one per response.

use super::Slot;
use serde::{Deserialize, Serialize};

/// Maximum length of a request and of a response, in bytes.
pub const REQUEST_BYTES_MAX: usize = 16 << 10;
pub const REPLY_BYTES_MAX: usize = 2 << 20;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "verb", rename_all = "kebab-case")]
pub enum Request {
    /// Query the state of the slots.
    Slots,
    /// Write an update file from the data partition to the spare slot.
    Stage {
        path: String,
    },
    /// Boot the spare slot once. With `alone`, no client confirms the update: the node confirms it
    /// after rejoining its cluster, and undrains itself unless the user had `drained` it.
    Try {
        #[serde(default)]
        alone: bool,
        #[serde(default)]
        drained: bool,
    },
    /// Make the running slot the default.
    Confirm,
    Reboot,
    Poweroff,
    /// Read the end of the logs, or with `saved` those of the last failure and the last shutdown.
    Log {
        saved: bool,
    },
    /// Read the clock, after a change if there is one.
    Clock {
        change: Option<DateChange>,
    },
    Disks,
    /// Put a disk to use. `id` is that of its [`Disk`].
    UseDisk {
        disk: String,
        id: String,
        purpose: Purpose,
        erase: bool,
    },
    /// Unmount a further disk, and do not mount it again.
    Unmount {
        name: String,
    },
}

/// A date in milliseconds since 1970.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum DateChange {
    /// From the leader. A node with a better source ignores it.
    Follow(u64),
    /// From an administrator.
    Set(u64),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Clock {
    pub unix_ms: u64,
    pub is_synchronized: bool,
    /// See [`crate::layout::RESTORED_CLOCK`].
    pub is_restored: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Purpose {
    /// Move the data directory to the disk, and reboot.
    Data,
    /// Mount the disk under this name in `/mnt`.
    Mount(String),
    /// Move the whole node to the disk, and power off.
    System,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Disk {
    /// The kernel's name, which may change at a reboot.
    pub name: String,
    /// A digest of the disk's identity and file systems. It ensures that a request affects the disk
    /// that the user has seen.
    pub id: String,
    pub model: String,
    pub bytes: u64,
    /// The type and label of each file system.
    pub content: Vec<String>,
    pub is_mountable: bool,
    pub is_system: bool,
    pub is_data: bool,
    /// The names under which it is mounted in `/mnt`.
    pub mounts: Vec<String>,
}

/// The disks of a node, and what is wrong with those that it should use.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Disks {
    pub disks: Vec<Disk>,
    pub warnings: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Reply {
    Done,
    Slots(Slots),
    Log(String),
    Disks(Disks),
    Clock(Clock),
    /// The request was rejected for this reason. Nothing was changed unless the message says so.
    Refused(String),
}

/// The state of a node's two slots.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Slots {
    pub board: String,
    pub running: Slot,
    /// The slot that boots by default.
    #[serde(rename = "lasting")]
    pub default: Slot,
    /// Version in the running slot.
    pub version: String,
    /// Version in the other slot, or `None` if that slot has no complete system.
    #[serde(default)]
    pub spare_version: Option<String>,
    /// During a trial boot, the seconds until the node rolls back to the default slot.
    #[serde(default)]
    pub trial_seconds_left: Option<u64>,
    /// Whether an update is being written to the other slot.
    #[serde(default)]
    pub writing: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wire_format_is_stable() {
        let slots = Slots {
            board: "x86".into(),
            running: Slot::B,
            default: Slot::A,
            version: "1".into(),
            spare_version: None,
            trial_seconds_left: Some(5),
            writing: false,
        };
        for (text, request) in [
            (r#"{"verb":"slots"}"#, Request::Slots),
            (r#"{"verb":"stage","path":"/x"}"#, Request::Stage { path: "/x".into() }),
            (
                r#"{"verb":"try","alone":true,"drained":false}"#,
                Request::Try { alone: true, drained: false },
            ),
            (r#"{"verb":"poweroff"}"#, Request::Poweroff),
        ] {
            assert_eq!(serde_json::to_string(&request).unwrap(), text);
            assert_eq!(serde_json::from_str::<Request>(text).unwrap(), request);
        }
        let text = r#"{"slots":{"board":"x86","running":"b","lasting":"a","version":"1","#;
        let text =
            format!(r#"{text}"spare_version":null,"trial_seconds_left":5,"writing":false}}}}"#);
        assert_eq!(serde_json::to_string(&Reply::Slots(slots)).unwrap(), text);
        assert_eq!(serde_json::to_string(&Reply::Done).unwrap(), r#""done""#);
    }
}
