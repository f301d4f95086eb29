//! The protocol on PID 1's control socket: one JSON line per request and one per response.

use super::Slot;
use serde::{Deserialize, Serialize};

/// Maximum line length in either direction, in bytes.
pub const LINE_BYTES_MAX: usize = 16 << 10;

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
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Reply {
    Done,
    Slots(Slots),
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
