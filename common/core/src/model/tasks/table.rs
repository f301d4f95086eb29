//! The instances of a cluster, with indexes and a record of which of them have changed.

use crate::model::{AgentId, AppId, Instance, InstanceId, TaskId, TaskState};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Deref;

/// A map of instances. Only the map itself is stored, compared and cloned.
///
/// [`get_mut`](Self::get_mut), [`insert`](Self::insert) and [`remove`](Self::remove) maintain the
/// indexes. The methods that visit all instances drop them, and queries then scan the whole map
/// until the next [`reindex`](Self::reindex). A query therefore never returns an outdated result.
#[derive(Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct InstanceTable {
    by_id: BTreeMap<InstanceId, Instance>,
    #[serde(skip)]
    index: Option<Index>,
}

#[derive(Default)]
struct Index {
    by_agent: BTreeMap<AgentId, BTreeSet<InstanceId>>,
    unsettled: BTreeSet<InstanceId>,
    /// The last instance that was borrowed mutably. It is in neither of the indexes.
    borrowed: Option<InstanceId>,
    /// `None` until the changes are taken for the first time.
    changes: Option<InstanceChanges>,
}

/// The apps and agents whose instances may have changed.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct InstanceChanges {
    pub apps: BTreeSet<AppId>,
    pub agents: BTreeSet<AgentId>,
}

fn is_unsettled(instance: &Instance) -> bool {
    instance.is_waiting()
        || instance.owner.run().is_some()
        || instance.task.as_ref().is_some_and(|task| {
            task.state < TaskState::Running || task.misplaced.is_some() || task.rebalanced.is_some()
        })
}

/// Returns the agent that has an instance's task or, between tasks, its writable layer.
fn agent_of(instance: &Instance) -> Option<&AgentId> {
    let of_layer = instance.layer.as_ref().map(|layer| &layer.agent_id);
    instance.task.as_ref().map(|task| &task.agent_id).or(of_layer)
}

impl Index {
    fn add(&mut self, id: &InstanceId, instance: &Instance) {
        if let Some(agent_id) = agent_of(instance) {
            self.by_agent.entry(agent_id.clone()).or_default().insert(id.clone());
        }
        if is_unsettled(instance) {
            self.unsettled.insert(id.clone());
        }
        self.record(instance);
    }

    fn remove(&mut self, id: &InstanceId, instance: &Instance) {
        if let Some(agent_id) = agent_of(instance)
            && let Some(ids) = self.by_agent.get_mut(agent_id)
            && ids.remove(id)
            && ids.is_empty()
        {
            self.by_agent.remove(agent_id);
        }
        self.unsettled.remove(id);
        self.record(instance);
    }

    fn record(&mut self, instance: &Instance) {
        if let Some(changes) = &mut self.changes {
            changes.apps.insert(instance.app_id.clone());
            changes.agents.extend(agent_of(instance).cloned());
        }
    }
}

impl InstanceTable {
    pub fn get_mut(&mut self, id: &InstanceId) -> Option<&mut Instance> {
        self.return_borrowed();
        let instance = self.by_id.get_mut(id)?;
        if let Some(index) = &mut self.index {
            index.remove(id, instance);
            index.borrowed = Some(id.clone());
        }
        Some(instance)
    }

    pub fn insert(&mut self, id: InstanceId, instance: Instance) {
        self.remove(&id);
        self.index.iter_mut().for_each(|index| index.add(&id, &instance));
        self.by_id.insert(id, instance);
    }

    pub fn remove(&mut self, id: &InstanceId) -> Option<Instance> {
        self.return_borrowed();
        let instance = self.by_id.remove(id)?;
        self.index.iter_mut().for_each(|index| index.remove(id, &instance));
        Some(instance)
    }

    /// Drops the indexes, and counts as a change to all instances.
    pub fn values_mut(&mut self) -> impl Iterator<Item = &mut Instance> {
        self.index = None;
        self.by_id.values_mut()
    }

    /// Drops the indexes, and counts as a change to all instances.
    pub fn retain(&mut self, keep: impl FnMut(&InstanceId, &mut Instance) -> bool) {
        self.index = None;
        self.by_id.retain(keep);
    }

    fn return_borrowed(&mut self) {
        if let Some(index) = &mut self.index
            && let Some(id) = index.borrowed.take()
            && let Some(instance) = self.by_id.get(&id)
        {
            index.add(&id, instance);
        }
    }

    /// Builds the indexes if they are missing.
    pub fn reindex(&mut self) {
        self.index.get_or_insert_with(|| {
            let mut index = Index::default();
            self.by_id.iter().for_each(|(id, instance)| index.add(id, instance));
            index
        });
    }

    /// Returns the changes since the previous call, or `None` if any instance may have changed.
    pub fn take_changes(&mut self) -> Option<InstanceChanges> {
        self.reindex();
        self.return_borrowed();
        self.index.as_mut()?.changes.replace(InstanceChanges::default())
    }

    /// Returns the instances that have a task on an agent, in id order.
    pub fn on<'a>(&'a self, agent_id: &'a AgentId) -> impl Iterator<Item = &'a Instance> {
        let is_on = move |instance: &&Instance| {
            instance.task.as_ref().is_some_and(|t| t.agent_id == *agent_id)
        };
        self.candidates(|index| index.by_agent.get(agent_id)).into_iter().filter(is_on)
    }

    /// Returns the writable layers that an agent must keep.
    pub fn layers_on(&self, agent_id: &AgentId) -> BTreeSet<TaskId> {
        let instances = self.candidates(|index| index.by_agent.get(agent_id)).into_iter();
        instances
            .filter_map(|instance| instance.layer.as_ref())
            .filter(|layer| layer.agent_id == *agent_id)
            .map(|layer| layer.id.clone())
            .collect()
    }

    /// Returns the instances that are pending, starting or migrating, and all job runs, in id order.
    pub fn unsettled(&self) -> impl Iterator<Item = &Instance> {
        self.candidates(|index| Some(&index.unsettled))
            .into_iter()
            .filter(|instance| is_unsettled(instance))
    }

    fn candidates<'a>(
        &'a self,
        select: impl FnOnce(&'a Index) -> Option<&'a BTreeSet<InstanceId>>,
    ) -> Vec<&'a Instance> {
        let Some(index) = &self.index else { return self.by_id.values().collect() };
        let mut ids: Vec<&InstanceId> = select(index).into_iter().flatten().collect();
        if let Some(borrowed) = &index.borrowed {
            ids.insert(ids.partition_point(|id| *id < borrowed), borrowed);
        }
        ids.into_iter().filter_map(|id| self.by_id.get(id)).collect()
    }
}

impl Deref for InstanceTable {
    type Target = BTreeMap<InstanceId, Instance>;

    fn deref(&self) -> &Self::Target {
        &self.by_id
    }
}

impl Clone for InstanceTable {
    fn clone(&self) -> Self {
        Self { by_id: self.by_id.clone(), index: None }
    }
}

impl PartialEq for InstanceTable {
    fn eq(&self, other: &Self) -> bool {
        self.by_id == other.by_id
    }
}

impl Eq for InstanceTable {}

impl fmt::Debug for InstanceTable {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.by_id.fmt(formatter)
    }
}

impl FromIterator<(InstanceId, Instance)> for InstanceTable {
    fn from_iter<I: IntoIterator<Item = (InstanceId, Instance)>>(instances: I) -> Self {
        Self { by_id: instances.into_iter().collect(), index: None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{Task, Time};
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn indexes_agree_with_a_scan_and_every_change_is_recorded(
            steps in prop::collection::vec((0..6u8, 0..6u8, 0..3u8, any::<bool>()), 0..60),
        ) {
            let agents = [0, 1, 2].map(|n| AgentId::new(n.to_string()));
            let (mut table, mut before) = (InstanceTable::default(), InstanceTable::default());
            prop_assert_eq!(table.take_changes(), None);
            for (operation, number, agent, is_running) in steps {
                let app_id = AppId::new(format!("/{}", number % 3));
                let id = InstanceId::compose(&app_id, &number.to_string());
                let mut task = Task::staging(id.task(1), agents[agent as usize].clone(), "", Time(0));
                task.state = if is_running { TaskState::Running } else { TaskState::Staging };
                match operation {
                    0 => table.insert(id.clone(), Instance::waiting(id, app_id, Time(0), Time(0))),
                    1 => drop(table.remove(&id)),
                    2 | 3 => table.get_mut(&id).into_iter().for_each(|instance| instance.task = Some(task.clone())),
                    4 => table.values_mut().take(1).for_each(|instance| instance.task = None),
                    _ => {
                        if let Some(changes) = table.take_changes() {
                            let all = table.values().chain(before.values());
                            for changed in all.filter(|instance| table.get(&instance.id) != before.get(&instance.id)) {
                                prop_assert!(changes.apps.contains(&changed.app_id));
                                let mut tasks = changed.task.iter();
                                prop_assert!(tasks.all(|task| changes.agents.contains(&task.agent_id)));
                            }
                        }
                        before = table.clone();
                    }
                }
                let unindexed = table.clone();
                prop_assert!(table.unsettled().eq(unindexed.unsettled()));
                prop_assert!(agents.iter().all(|agent| table.on(agent).eq(unindexed.on(agent))));
            }
        }
    }
}
