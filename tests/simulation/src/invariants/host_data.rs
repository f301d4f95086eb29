//! No task starts on an empty stand-in for an item that has held data.

use super::{Invariant, WorldView};

pub struct NoEmptyStart;

impl Invariant for NoEmptyStart {
    fn name(&self) -> &'static str {
        "no task starts without its data"
    }

    fn check(&mut self, view: &WorldView) -> Result<(), String> {
        let disk = view.world.agents.iter().find_map(|agent| agent.host.data_disk());
        disk.and_then(|disk| disk.observations().violation.clone()).map_or(Ok(()), Err)
    }
}
