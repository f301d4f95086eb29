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

    fn check(&mut self, view: &WorldView) -> Result<(), String> {
        let writes = &view.world.client.acknowledged;
        for (node_index, master) in view.world.masters.iter().enumerate() {
            let Some(handles) = master.running() else { continue };
            let leadership = handles.consensus.leadership().borrow().clone();
            let now = (view.world.nodes[node_index].incarnation, leadership.term, writes.len());
            if !leadership.is_leader || self.0.get(&node_index) == Some(&now) {
                continue;
            }
            let lost = handles.store.read(|state| {
                let old = writes.iter().filter(|write| write.index <= state.applied_index);
                let mut lost = old.filter(|write| !state.nodes.contains_key(&write.marker));
                lost.next().cloned()
            });
            if let Some(write) = lost {
                return Err(format!(
                    "master {node_index} leads term {} without {write:?}",
                    leadership.term
                ));
            }
            self.0.insert(node_index, now);
        }
        Ok(())
    }

    fn check_final(&mut self, view: &WorldView) -> Result<(), String> {
        let client = &view.world.client;
        for (node_index, master) in view.world.masters.iter().enumerate() {
            let Some(handles) = master.running() else {
                return Err(format!("{node_index} is down"));
            };
            let is_leader = handles.consensus.is_leader();
            handles.store.read(|state| {
                // A follower may not have received the last entries yet.
                if state.applied_index < client.last_index && !is_leader {
                    return Ok(());
                }
                for write in &client.acknowledged {
                    if !state.nodes.contains_key(&write.marker) {
                        return Err(format!("master {node_index} is missing {write:?}"));
                    }
                }
                for (id, expected) in &client.apps {
                    let ExpectedApp::Confirmed(desired) = expected else { continue };
                    let app = state.apps.get(id).map(|record| &record.app);
                    let actual = app.map(|app| (app.instances, app.cmd.clone()));
                    if actual != *desired {
                        return Err(format!(
                            "{id} is {actual:?} on master {node_index}, not {desired:?}"
                        ));
                    }
                }
                Ok(())
            })?;
        }
        Ok(())
    }
}
