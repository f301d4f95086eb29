//! The promises to frameworks: an offer launches the tasks of one call only, and the scheduler
//! receives the terminal update of every task that was launched.

use super::{CheckedIndexes, Invariant, WorldView};
use std::collections::{BTreeMap, BTreeSet};

/// Every task that has been in the state of any master.
#[derive(Default)]
struct Launched {
    checked: CheckedIndexes,
    tasks: BTreeSet<String>,
}

impl Launched {
    fn update(&mut self, view: &WorldView) -> Result<&BTreeSet<String>, String> {
        self.checked.check_changed(view, |state| {
            for framework in state.frameworks.values() {
                let completed = framework.completed.iter().map(|(id, _)| id);
                self.tasks.extend(framework.tasks.keys().chain(completed).cloned());
            }
            Ok(())
        })?;
        Ok(&self.tasks)
    }
}

#[derive(Default)]
pub struct OffersUsedOnce(Launched);

impl Invariant for OffersUsedOnce {
    fn name(&self) -> &'static str {
        "no offer is used twice"
    }

    fn check(&mut self, view: &WorldView) -> Result<(), String> {
        self.0.update(view).map(drop)
    }

    fn check_final(&mut self, view: &WorldView) -> Result<(), String> {
        let (record, mut by_offer) = (view.world.schedulers.record(), BTreeMap::new());
        for task in self.0.update(view)? {
            let offer = &record.offer_of[task];
            if let Some(other) = by_offer.insert(offer, task) {
                return Err(format!("offer {offer} has launched {other} and {task}"));
            }
        }
        Ok(())
    }
}

#[derive(Default)]
pub struct TerminalUpdates(Launched);

impl Invariant for TerminalUpdates {
    fn name(&self) -> &'static str {
        "no terminal update is lost"
    }

    fn check(&mut self, view: &WorldView) -> Result<(), String> {
        self.0.update(view).map(drop)
    }

    fn check_final(&mut self, view: &WorldView) -> Result<(), String> {
        let record = view.world.schedulers.record();
        if let Some(task) =
            self.0.update(view)?.iter().find(|task| !record.ended.contains_key(*task))
        {
            return Err(format!("the scheduler was not told that {task} has ended"));
        }
        for task in record.hosts.iter().flat_map(|host| host.executors().finished.clone()) {
            if let Some(state) = record.ended.get(&task).filter(|state| *state != "TASK_FINISHED") {
                return Err(format!(
                    "the executor has finished {task}, but the scheduler got {state}"
                ));
            }
        }
        Ok(())
    }
}
