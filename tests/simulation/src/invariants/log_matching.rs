//! Log matching and state machine safety (Raft, section 5.3). An entry that one master has
//! committed is identical on every master, and two logs that share an entry are identical up to it.

use super::{Invariant, WorldView};
use crate::trace::digest;
use bramble_master::consensus::simulated::FakeDisk;
use std::collections::BTreeMap;

/// Number of checks between two comparisons of whole logs.
const FULL_CHECK_EVERY: u32 = 25;

/// The leader that wrote an entry, and a digest of its bytes.
type EntryDigest = ((u64, u64), u64);

#[derive(Default)]
pub struct LogMatching {
    /// Digests of committed entries, by index.
    committed: BTreeMap<u64, u64>,
    /// For each incarnation of a master: the index up to which committed entries were checked.
    checked_index: BTreeMap<(usize, u64), u64>,
    authors: BTreeMap<u64, (u64, u64)>,
    check_count: u32,
}

impl LogMatching {
    fn committed(&mut self, view: &WorldView) -> Result<(), String> {
        for (node_index, master) in view.world.masters.iter().enumerate() {
            let Some(handles) = master.running() else { continue };
            let applied = handles.store.read(|state| state.applied_index);
            let incarnation = view.world.nodes[node_index].incarnation;
            let from = self.checked_index.entry((node_index, incarnation)).or_default();
            if *from >= applied {
                continue;
            }
            for (index, bytes) in master.disk.raw_entries_after(*from) {
                if index > applied {
                    break;
                }
                let entry_digest = digest(&bytes);
                let first = *self.committed.entry(index).or_insert(entry_digest);
                if first != entry_digest {
                    return Err(format!(
                        "entry {index} of master {node_index} is not what was committed"
                    ));
                }
            }
            *from = applied;
        }
        Ok(())
    }

    /// The whole log of a master, as digests.
    fn log(&mut self, disk: &FakeDisk) -> BTreeMap<u64, EntryDigest> {
        let entries = disk.raw_entries_after(0).into_iter();
        let digests = entries.map(|(index, bytes)| {
            let sum = digest(&bytes);
            let author = self.authors.entry(sum).or_insert_with(|| FakeDisk::author(index, bytes));
            (index, (*author, sum))
        });
        digests.collect()
    }

    fn matching(&mut self, view: &WorldView) -> Result<(), String> {
        let masters = &view.world.masters;
        let logs: Vec<_> = masters.iter().map(|master| self.log(&master.disk)).collect();
        for (a, first_log) in logs.iter().enumerate() {
            for (b, other) in logs.iter().enumerate().skip(a + 1) {
                let mut agreed = false;
                for (index, (author, sum)) in first_log.iter().rev() {
                    let Some((other_author, other_sum)) = other.get(index) else { continue };
                    agreed |= author == other_author;
                    if agreed && sum != other_sum {
                        return Err(format!(
                            "the logs of masters {a} and {b} differ at {index} and agree later"
                        ));
                    }
                }
            }
        }
        Ok(())
    }
}

impl Invariant for LogMatching {
    fn name(&self) -> &'static str {
        "log matching"
    }

    fn check(&mut self, view: &WorldView) -> Result<(), String> {
        self.committed(view)?;
        self.check_count += 1;
        if self.check_count.is_multiple_of(FULL_CHECK_EVERY) { self.matching(view) } else { Ok(()) }
    }

    fn check_final(&mut self, view: &WorldView) -> Result<(), String> {
        self.committed(view)?;
        self.matching(view)
    }
}
