//! Two tasks of a single-instance app never run at the same time.

use super::{Invariant, WorldView};
use crate::agent::AgentNode;
use std::collections::BTreeMap;

pub struct OneLeaseHolder;

impl Invariant for OneLeaseHolder {
    fn name(&self) -> &'static str {
        "one holder of a lease"
    }

    fn check(&mut self, view: &WorldView) -> Result<(), String> {
        let mut holders = BTreeMap::new();
        // A user who forces a failover does not wait for the lease.
        let is_fenced = |agent: &&AgentNode| {
            view.world
                .storage
                .as_ref()
                .is_none_or(|storage| !storage.ledger().is_unfenced(&agent.record.id))
        };
        let running = view
            .world
            .agents
            .iter()
            .filter(is_fenced)
            .flat_map(|agent| agent.host.running_containers());
        for (id, process) in running.filter(|(_, process)| process.holds_lease()) {
            if let Some(other) = holders.insert(process.app_id.clone(), id.clone()) {
                return Err(format!("{} runs as {other} and as {id}", process.app_id));
            }
        }
        Ok(())
    }
}
