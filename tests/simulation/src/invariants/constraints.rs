//! Every task placement satisfies its app's constraints.

use super::{CheckedIndexes, Invariant, WorldView};
use crate::client::Kind;
use bramble_core::model::State;
use std::collections::BTreeSet;

#[derive(Default)]
pub struct Constraints(CheckedIndexes);

impl Invariant for Constraints {
    fn name(&self) -> &'static str {
        "constraints hold"
    }

    fn check(&mut self, view: &WorldView) -> Result<(), String> {
        self.0.check_changed(view, check_constraints)
    }
}

/// The simulated apps allow no extra instances during an update, so `UNIQUE` holds across versions.
fn check_constraints(state: &State) -> Result<(), String> {
    let mut occupied = BTreeSet::new();
    for instance in state.instances.values() {
        let Some(task) = instance.task.as_ref().filter(|task| !task.state.is_terminal()) else {
            continue;
        };
        match Kind::of(instance.app_id.as_str()) {
            Some(Kind::Spread) if !occupied.insert((&instance.app_id, &task.agent_id)) => {
                return Err(format!("{} is twice on {}", instance.app_id, task.agent_id));
            }
            Some(Kind::Racked) => {
                let attributes = state.attributes_of(&task.agent_id);
                if attributes.get("rack").map(String::as_str) != Some("r1") {
                    return Err(format!("{} is on {}", instance.id, task.agent_id));
                }
            }
            _ => {}
        }
    }
    Ok(())
}
