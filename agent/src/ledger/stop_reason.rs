//! Reasons for which the agent stops a task on its own initiative.

use serde::{Deserialize, Serialize};

/// User-facing message for a task stopped by `bramble down`.
pub const WENT_DOWN: &str = "node went down";
/// User-facing message for a task whose app does not allow running while disconnected.
pub const CUT_OFF: &str = "stopped: no master could be reached for longer than the app bears";

/// Why the agent stopped a task, for cases in which the exit code is not enough.
///
/// For compatibility with its first format, the ledger stores the user-facing message. If the
/// messages above change, the old strings must still be parsed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
pub enum StopReason {
    /// The node was shut down together with its tasks. No launch backoff applies to their apps.
    WentDown,
    /// No master could be reached for longer than the app allows.
    CutOff,
    /// Any other reason, such as a failed health check or an unplugged device.
    Other(String),
}

impl StopReason {
    /// Returns the user-facing message.
    pub fn text(&self) -> &str {
        match self {
            StopReason::WentDown => WENT_DOWN,
            StopReason::CutOff => CUT_OFF,
            StopReason::Other(text) => text,
        }
    }
}

impl From<String> for StopReason {
    fn from(text: String) -> Self {
        match text.as_str() {
            WENT_DOWN => StopReason::WentDown,
            CUT_OFF => StopReason::CutOff,
            _ => StopReason::Other(text),
        }
    }
}

impl From<StopReason> for String {
    fn from(reason: StopReason) -> Self {
        reason.text().to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_ledger_holds_the_text_of_its_first_format() {
        let rows = [
            (StopReason::WentDown, r#""node went down""#),
            (
                StopReason::CutOff,
                r#""stopped: no master could be reached for longer than the app bears""#,
            ),
            (StopReason::Other("health check failed".into()), r#""health check failed""#),
        ];
        for (reason, stored) in rows {
            assert_eq!(serde_json::to_string(&reason).unwrap(), stored);
            assert_eq!(serde_json::from_str::<StopReason>(stored).unwrap(), reason);
        }
    }
}
