//! The invariants, one per file. They read the state of nodes and hosts and never modify it.

mod acknowledged;
mod constraints;
mod converges;
mod frameworks;
mod host_data;
mod leases;
mod log_matching;
mod no_overcommit;
mod one_agent;
mod one_leader;
mod reads;
mod volumes;

pub use converges::not_converged;

use crate::world::World;
use bramble_core::model::State;
use std::collections::BTreeMap;

/// The read-only view that an invariant checks.
pub struct WorldView<'a> {
    pub world: &'a World,
}

/// For each incarnation of a master: the last index that was checked.
#[derive(Default)]
pub(crate) struct CheckedIndexes(BTreeMap<(usize, u64), u64>);

impl CheckedIndexes {
    /// Checks the state of each master that has changed since the last check.
    ///
    /// # Errors
    /// Returns the first error from the callback.
    fn check_changed(
        &mut self,
        view: &WorldView,
        mut check: impl FnMut(&State) -> Result<(), String>,
    ) -> Result<(), String> {
        for (node_index, master) in view.world.masters.iter().enumerate() {
            let Some(handles) = master.running() else { continue };
            let checked_index =
                self.0.entry((node_index, view.world.nodes[node_index].incarnation)).or_default();
            handles.store.read(|state| {
                if state.applied_index == *checked_index {
                    return Ok(());
                }
                *checked_index = state.applied_index;
                check(state)
            })?;
        }
        Ok(())
    }
}

pub trait Invariant {
    fn name(&self) -> &'static str;

    /// Checks the invariant during the run.
    ///
    /// # Errors
    /// The invariant is violated.
    fn check(&mut self, view: &WorldView) -> Result<(), String>;

    /// Checks the invariant at the end, after the cluster has converged.
    ///
    /// # Errors
    /// The invariant is violated.
    fn check_final(&mut self, view: &WorldView) -> Result<(), String> {
        self.check(view)
    }
}

pub fn all() -> Vec<Box<dyn Invariant>> {
    let mut all: Vec<Box<dyn Invariant>> = vec![
        Box::new(one_leader::OneLeader::default()),
        Box::new(log_matching::LogMatching::default()),
        Box::new(acknowledged::Acknowledged::default()),
        Box::new(reads::LinearizableReads),
        Box::new(one_agent::OneAgent),
        Box::new(host_data::NoEmptyStart),
        Box::new(leases::OneLeaseHolder),
        Box::new(no_overcommit::NoOvercommit::default()),
        Box::new(constraints::Constraints::default()),
        Box::new(frameworks::OffersUsedOnce::default()),
        Box::new(frameworks::TerminalUpdates::default()),
    ];
    all.extend(volumes::all());
    all
}
