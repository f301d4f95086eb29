//! One leader per term (Raft, section 5.2: election safety), as openraft defines it.
//!
//! openraft's term is a pair of a number and the candidate's ID. Within one number, a candidate
//! with a larger ID may replace one with a smaller ID, which then commits nothing more. The reverse
//! is a violation: a master that first becomes leader after one with a larger ID was elected by a
//! master that had lost its vote.

use super::{Invariant, WorldView};
use std::collections::{BTreeMap, BTreeSet};

/// The leaders of each term number. Node indexes have the same order as Raft IDs.
#[derive(Default)]
pub struct OneLeader(BTreeMap<u64, BTreeSet<usize>>);

impl Invariant for OneLeader {
    fn name(&self) -> &'static str {
        "one leader per term"
    }

    fn check(&mut self, view: &WorldView) -> Result<(), String> {
        for (node_index, master) in view.world.masters.iter().enumerate() {
            let Some(handles) = master.running() else { continue };
            let leadership = handles.consensus.leadership().borrow().clone();
            if !leadership.is_leader {
                continue;
            }
            let leaders = self.0.entry(leadership.term).or_default();
            let largest = leaders.last().copied();
            if leaders.insert(node_index)
                && let Some(other) = largest.filter(|largest| *largest > node_index)
            {
                let term = leadership.term;
                return Err(format!(
                    "master {node_index} leads term {term}, which {other} has led"
                ));
            }
        }
        Ok(())
    }
}
