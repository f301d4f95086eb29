//! No acknowledged write is lost: every leader has it, and at the end all masters have it.

use super::{Invariant, WorldView};
use crate::client::ExpectedApp;
use std::collections::BTreeMap;

/// For each master: its incarnation, its term and the number of writes at the last check.
#[derive(Default)]
pub struct Acknowledged(BTreeMap<usize, (u64, u64, usize)>);

impl Invariant for Acknowledged {
    fn name(&self) -> &'static str {
        "no acknowledged write is lost"
    }

    fn check(&mut self, sight: &WorldView) -> Result<(), String> {
        let writes = &sight.world.client.acknowledged;
        for (place, master) in sight.world.masters.iter().enumerate() {
            let Some(inside) = master.running() else { continue };
            let seen = inside.consensus.leadership().borrow().clone();
            let now = (sight.world.nodes[place].incarnation, seen.term, writes.len());
            if !seen.is_leader || self.0.get(&place) == Some(&now) {
                continue;
            }
            let lost = inside.store.read(|state| {
                let old = writes.iter().filter(|write| write.index <= state.applied_index);
                let mut lost = old.filter(|write| !state.nodes.contains_key(&write.marker));
                lost.next().cloned()
            });
            if let Some(write) = lost {
                return Err(format!("master {place} leads term {} without {write:?}", seen.term));
            }
            self.0.insert(place, now);
        }
        Ok(())
    }

    fn check_final(&mut self, sight: &WorldView) -> Result<(), String> {
        let client = &sight.world.client;
        for (place, master) in sight.world.masters.iter().enumerate() {
            let Some(inside) = master.running() else { return Err(format!("{place} is down")) };
            let leads = inside.consensus.is_leader();
            inside.store.read(|state| {
                // A follower may not have received the last entries yet.
                if state.applied_index < client.last_index && !leads {
                    return Ok(());
                }
                for write in &client.acknowledged {
                    if !state.nodes.contains_key(&write.marker) {
                        return Err(format!("master {place} is missing {write:?}"));
                    }
                }
                for (id, known) in &client.apps {
                    let ExpectedApp::Confirmed(wanted) = known else { continue };
                    let app = state.apps.get(id).map(|record| &record.app);
                    let found = app.map(|app| (app.instances, app.cmd.clone()));
                    if found != *wanted {
                        return Err(format!("{id} is {found:?} on master {place}, not {wanted:?}"));
                    }
                }
                Ok(())
            })?;
        }
        Ok(())
    }
}
