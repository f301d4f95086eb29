//! Decides on which agents a task finds the data of its host paths and bound paths.

use crate::model::{AgentId, App, DataItem, Operator, State, VolumeConflict};
use std::collections::{BTreeMap, BTreeSet};

impl State {
    /// Returns the agents that lack the data of an app's paths.
    pub(super) fn path_conflicts(&self, app: &App) -> BTreeMap<AgentId, VolumeConflict> {
        let mut conflicts = BTreeMap::new();
        if app.host_paths().chain(app.bound_paths()).next().is_none() {
            return conflicts;
        }
        if let Some((directory, _)) = self.paths_of(app).next()
            && self.is_anchored(app)
        {
            for agent in self.agents.values() {
                let has_data = self.paths_of(app).any(|(directory, record)| {
                    directory.node == agent.name || record.holder.as_ref() == Some(&agent.id)
                });
                if !has_data {
                    let conflict = VolumeConflict::PathElsewhere(directory.clone());
                    conflicts.insert(agent.id.clone(), conflict);
                }
            }
        }
        for (directory, record) in self.path_records().filter(|(it, _)| it.is_mounted_by(app)) {
            for agent in self.agents.values().filter(|agent| agent.name == directory.node) {
                let item = || DataItem::Path(directory.clone());
                let obstacle = record.state_on(&agent.id).obstacle(item);
                conflicts.extend(obstacle.map(|conflict| (agent.id.clone(), conflict)));
            }
        }
        conflicts
    }

    /// Whether an app that no constraint pins must stay on the nodes where it has written to host paths. An app with
    /// one task per node has separate data on each, so it may spread to more of them.
    pub fn is_anchored(&self, app: &App) -> bool {
        let nodes = BTreeSet::from_iter(self.paths_of(app).map(|(directory, _)| &directory.node));
        let is_one_per_node = app.constraints.iter().any(|rule| {
            rule.operator == Operator::Unique
                && matches!(rule.field.as_str(), "hostname" | "@hostname")
        });
        let may_spread =
            app.policy().is_global() || (is_one_per_node && nodes.len() < app.instances as usize);
        !nodes.is_empty() && !may_spread && app.confined_node().is_none()
    }
}
