//! No agent is overcommitted, either in any master's state or by the agent's own accounting.

use super::{CheckedIndexes, Invariant, WorldView};

#[derive(Default)]
pub struct NoOvercommit(CheckedIndexes);

impl Invariant for NoOvercommit {
    fn name(&self) -> &'static str {
        "no overcommit"
    }

    fn check(&mut self, sight: &WorldView) -> Result<(), String> {
        self.0.check_changed(sight, |state| {
            for agent in state.agents.values() {
                let used = state.used_on(&agent.id).resources;
                if !agent.total.holds(&used) {
                    let (name, total) = (&agent.name, &agent.total);
                    return Err(format!("{name} has {total:?} but is assigned {used:?}"));
                }
            }
            Ok(())
        })?;
        for node in &sight.world.agents {
            let Some(reconciling) = node.reconciling() else { continue };
            let held = reconciling.held.borrow();
            if !node.record.total.holds(&held.taken) {
                return Err(format!("{} holds {:?}", node.record.name, held.taken));
            }
        }
        Ok(())
    }
}
