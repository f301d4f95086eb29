//! Two tasks of a single-instance app never run at the same time.

use super::{Invariant, WorldView};
use std::collections::BTreeMap;

pub struct OneLeaseHolder;

impl Invariant for OneLeaseHolder {
    fn name(&self) -> &'static str {
        "one holder of a lease"
    }

    fn check(&mut self, view: &WorldView) -> Result<(), String> {
        let mut holders = BTreeMap::new();
        for (id, process) in view.world.lease_holders() {
            if let Some(other) = holders.insert(process.app_id.clone(), id.clone()) {
                return Err(format!("{} runs as {other} and as {id}", process.app_id));
            }
        }
        Ok(())
    }
}
