//! Uses generations to decide whether an assignment set can be applied on top of the agent's
//! current set.

use bramble_core::model::{Assignment, TaskId};
use bramble_protocol::message::AssignmentSet;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The result of comparing an assignment set with the current assignments.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AssignmentDiff {
    /// The set is older than the agent's, because the leader that sent it has older state.
    Stale,
    /// The set is a delta against a generation that the agent does not have.
    Gap,
    /// The assignments that differ from the current ones.
    Change { put: Vec<Arc<Assignment>>, remove: Vec<TaskId> },
}

/// Compares a set with the current assignments at `generation`.
///
/// A set of the same generation is accepted, because every session starts with a complete set.
pub fn diff_assignments(
    generation: u64,
    current: &BTreeMap<TaskId, Arc<Assignment>>,
    set: AssignmentSet,
) -> AssignmentDiff {
    if set.generation < generation {
        return AssignmentDiff::Stale;
    }
    let remove: Vec<TaskId> = match set.base {
        Some(base) if base != generation => return AssignmentDiff::Gap,
        Some(_) => set.remove.into_iter().filter(|id| current.contains_key(id)).collect(),
        None => {
            let listed: BTreeSet<&TaskId> = set.put.iter().map(|a| &a.task_id).collect();
            current.keys().filter(|id| !listed.contains(id)).cloned().collect()
        }
    };
    let put = set
        .put
        .into_iter()
        .filter(|new| current.get(&new.task_id).is_none_or(|old| **old != *new))
        .map(Arc::new)
        .collect();
    AssignmentDiff::Change { put, remove }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::samples::assignment;

    #[test]
    fn sets_are_compared_by_generation() {
        let current: BTreeMap<_, _> = ["a", "b"]
            .map(|id| (TaskId::new(id), Arc::new(assignment(id, true))))
            .into_iter()
            .collect();
        let set = |generation, base, put: &[(&str, bool)], remove: &[&str]| AssignmentSet {
            generation,
            base,
            put: put.iter().map(|(id, run)| assignment(id, *run)).collect(),
            remove: remove.iter().map(|id| TaskId::new(*id)).collect(),
            ..AssignmentSet::default()
        };
        let change = |put: &[(&str, bool)], remove: &[&str]| AssignmentDiff::Change {
            put: put.iter().map(|(id, run)| Arc::new(assignment(id, *run))).collect(),
            remove: remove.iter().map(|id| TaskId::new(*id)).collect(),
        };
        let cases = [
            ("older complete", set(4, None, &[], &[]), AssignmentDiff::Stale),
            ("older difference", set(4, Some(3), &[], &[]), AssignmentDiff::Stale),
            ("the same again", set(5, None, &[("a", true), ("b", true)], &[]), change(&[], &[])),
            ("complete drops the unnamed", set(6, None, &[("b", true), ("c", true)], &[]), {
                change(&[("c", true)], &["a"])
            }),
            ("chained difference", set(6, Some(5), &[("a", false)], &["b", "unknown"]), {
                change(&[("a", false)], &["b"])
            }),
            ("difference not on ours", set(7, Some(6), &[("c", true)], &[]), AssignmentDiff::Gap),
            (
                "difference on an older base",
                set(7, Some(4), &[("c", true)], &[]),
                AssignmentDiff::Gap,
            ),
        ];
        for (name, set, expected) in cases {
            assert_eq!(diff_assignments(5, &current, set), expected, "{name}");
        }
    }

    #[test]
    fn a_delta_sent_to_a_new_agent_is_a_gap() {
        let set = AssignmentSet { generation: 9, base: Some(8), ..AssignmentSet::default() };
        assert_eq!(diff_assignments(0, &BTreeMap::new(), set), AssignmentDiff::Gap);
    }
}
