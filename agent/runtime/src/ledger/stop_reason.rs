//! Reasons for which the agent stops a task on its own initiative.

use bramble_core::model::ExitReason;
use serde::{Deserialize, Serialize};

/// User-facing message for a task stopped by `bramble down`.
pub const NODE_SHUTDOWN: &str = "node went down";
/// User-facing message for a task whose app does not allow running while disconnected.
pub const DISCONNECTED: &str = "stopped: no master was reachable for longer than the app allows";
/// User-facing message for a task that failed its health check.
pub const UNHEALTHY: &str = "health check failed";
/// The stored form of [`StopReason::Disconnected`].
const DISCONNECTED_STORED: &str =
    "stopped: no master could be reached for longer than the app bears";

/// Why the agent stopped a task, for cases in which the exit code is not enough.
///
/// The ledger stores the reason as text, as its original format did. Stored messages must not
/// change, because other versions parse them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
pub enum StopReason {
    /// The node was shut down together with its tasks. No launch backoff applies to their apps.
    NodeShutdown,
    /// No master could be reached for longer than the app allows.
    Disconnected,
    /// A health check failed. The message ends with [`UNHEALTHY`].
    Unhealthy(String),
    /// Any other reason, such as an unplugged device.
    Other(String),
}

impl StopReason {
    /// The reason for a failed health check of an app, or of one container of a pod.
    pub fn unhealthy(container: Option<&str>) -> Self {
        let prefix = container.map(|name| format!("container {name}: ")).unwrap_or_default();
        StopReason::Unhealthy(prefix + UNHEALTHY)
    }

    /// Returns the user-facing message.
    pub fn text(&self) -> &str {
        match self {
            StopReason::NodeShutdown => NODE_SHUTDOWN,
            StopReason::Disconnected => DISCONNECTED,
            StopReason::Unhealthy(text) | StopReason::Other(text) => text,
        }
    }

    pub fn exit_reason(&self) -> ExitReason {
        match self {
            StopReason::NodeShutdown => ExitReason::NodeShutdown,
            StopReason::Disconnected => ExitReason::Disconnected,
            StopReason::Unhealthy(_) => ExitReason::HealthCheckFailed,
            StopReason::Other(_) => ExitReason::Stopped,
        }
    }
}

impl From<String> for StopReason {
    fn from(text: String) -> Self {
        match text.as_str() {
            NODE_SHUTDOWN => StopReason::NodeShutdown,
            DISCONNECTED_STORED => StopReason::Disconnected,
            _ if text.ends_with(UNHEALTHY) => StopReason::Unhealthy(text),
            _ => StopReason::Other(text),
        }
    }
}

impl From<StopReason> for String {
    fn from(reason: StopReason) -> Self {
        match reason {
            StopReason::Disconnected => DISCONNECTED_STORED.into(),
            reason => reason.text().into(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_messages_match_the_original_format() {
        let rows = [
            (StopReason::NodeShutdown, r#""node went down""#),
            (
                StopReason::Disconnected,
                r#""stopped: no master could be reached for longer than the app bears""#,
            ),
            (StopReason::unhealthy(None), r#""health check failed""#),
            (StopReason::unhealthy(Some("b")), r#""container b: health check failed""#),
            (StopReason::Other("unplugged".into()), r#""unplugged""#),
        ];
        for (reason, stored) in rows {
            assert_eq!(serde_json::to_string(&reason).unwrap(), stored);
            assert_eq!(serde_json::from_str::<StopReason>(stored).unwrap(), reason);
        }
    }
}
