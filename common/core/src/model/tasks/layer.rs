//! The writable layer that a container with Docker's lifecycle keeps from one task to the next.

use crate::model::{AgentId, Instance, TaskId};
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WritableLayer {
    /// The first task that had the layer. A container that returns to a node gets a new ID, and so
    /// never finds outdated files.
    pub id: TaskId,
    pub agent_id: AgentId,
    /// The container is being recreated, so its next task starts from the image.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_discarded: bool,
}

impl Instance {
    /// Returns the layer that the next task gets if it runs on the same agent.
    pub fn retained_layer(&self) -> Option<&WritableLayer> {
        self.layer.as_ref().filter(|layer| !layer.is_discarded)
    }

    /// Whether the last task ran and left files. Crashes then do not move the instance, whereas
    /// an agent that cannot start it does.
    pub fn restarts_with_its_files(&self) -> bool {
        self.retained_layer().is_some() && self.exit_code.is_some()
    }
}
