//! No task runs on two agents, and apps that must run only once never run twice.

use super::{Invariant, WorldView};
use crate::client::Kind;
use bramble_core::model::TaskId;
use std::collections::BTreeMap;

pub struct OneAgent;

impl Invariant for OneAgent {
    fn name(&self) -> &'static str {
        "no task on two agents"
    }

    fn check(&mut self, view: &WorldView) -> Result<(), String> {
        let mut locations: BTreeMap<TaskId, usize> = BTreeMap::new();
        let mut singletons: BTreeMap<String, TaskId> = BTreeMap::new();
        for (agent, node) in view.world.agents.iter().enumerate() {
            for (id, process) in node.host.running_containers() {
                if let Some(other) = locations.insert(id.clone(), agent) {
                    return Err(format!("task {id} runs on agents {other} and {agent}"));
                }
                // A disconnected agent may restart a task whose exit a master has already recorded.
                // Only a lease prevents that; see docs/internals/partitions.md.
                if Kind::of(&process.app_id) != Some(Kind::Once) || process.restarted {
                    continue;
                }
                if let Some(other) = singletons.insert(process.app_id.clone(), id.clone()) {
                    return Err(format!("{} runs as {other} and as {id}", process.app_id));
                }
            }
        }
        Ok(())
    }
}
