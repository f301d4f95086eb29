//! A read sees every entry that any master had applied when the read began.

use super::{Invariant, WorldView};

pub struct LinearizableReads;

impl Invariant for LinearizableReads {
    fn name(&self) -> &'static str {
        "reads are linearizable"
    }

    fn check(&mut self, view: &WorldView) -> Result<(), String> {
        view.world.reads.record().stale.clone().map_or(Ok(()), Err)
    }
}
