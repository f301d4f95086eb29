//! Why a task or a job run terminated.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The cause of a termination, for programs and translations. The accompanying message has the
/// details. A new variant needs a new feature level.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum ExitReason {
    /// The process exited by itself. The exit code tells whether it succeeded.
    Exited,
    /// A signal that bramble did not send terminated the process.
    Signaled,
    OutOfMemory,
    /// The task was stopped by a user, a deployment or its node.
    Stopped,
    HealthCheckFailed,
    /// The node had no contact with a master for longer than the task allows.
    Disconnected,
    NodeShutdown,
    NodeRebooted,
    /// The node became unreachable, or lost its record of the task.
    NodeLost,
    ExecutorDied,
    ImagePullFailed,
    /// The container could not be created or started.
    StartFailed,
    /// The node does not allow something that the task requests.
    Rejected,
    /// A job run exceeded its `maxCompletionTime`.
    TimeLimitExceeded,
    /// A reason that a later version introduced.
    #[serde(other)]
    Unknown,
}
