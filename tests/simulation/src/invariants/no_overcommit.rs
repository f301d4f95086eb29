//! No agent is overcommitted, either in any master's state or by the agent's own accounting.

use super::{CheckedIndexes, Invariant, WorldView};

#[derive(Default)]
pub struct NoOvercommit(CheckedIndexes);

impl Invariant for NoOvercommit {
    fn name(&self) -> &'static str {
        "no overcommit"
    }

    fn check(&mut self, view: &WorldView) -> Result<(), String> {
        self.0.check_changed(view, |state| {
            for agent in state.agents.values() {
                let used = state.used_on(&agent.id).resources;
                if !agent.total.holds(&used) {
                    let (name, total) = (&agent.name, &agent.total);
                    return Err(format!("{name} has {total:?} but is assigned {used:?}"));
                }
            }
            Ok(())
        })?;
        for node in &view.world.agents {
            let Some(reconciling) = node.reconciling() else { continue };
            let allocated = reconciling.allocated.borrow();
            if !node.record.total.holds(&allocated.used) {
                return Err(format!("{} holds {:?}", node.record.name, allocated.used));
            }
        }
        Ok(())
    }
}
