//! Finds the running tasks that can be resized to their app's new size on their agent.

use crate::model::{
    AgentId, App, AppId, AppRecord, Goal, Instance, InstanceId, State, TaskPlacement, TaskState,
    Unresizable, Usage,
};
use crate::scheduler;
use std::collections::BTreeMap;

impl State {
    /// Returns, for each outdated instance, whether it can be resized in place to the app's current
    /// size. The resizable instances also fit if all of them are resized.
    pub fn resizable(&self, app_id: &AppId) -> Vec<(InstanceId, Result<(), Unresizable>)> {
        let Some(record) = self.apps.get(app_id) else { return Vec::new() };
        let app = &record.app;
        let outdated = |i: &&Instance| i.goal == Goal::Running && !self.is_current(i);
        let mut placed = self.current_placements(app);
        let mut used: BTreeMap<&AgentId, Usage> = BTreeMap::new();
        let mut results = Vec::new();
        for instance in self.instances_of(app_id).filter(outdated) {
            let verdict = self.verdict(record, instance, &mut used, &placed);
            if let (Ok(()), Some(task)) = (&verdict, &instance.task) {
                placed.push(self.place_of(task));
            }
            results.push((instance.id.clone(), verdict));
        }
        results
    }

    fn verdict<'a>(
        &'a self,
        record: &AppRecord,
        instance: &'a Instance,
        used: &mut BTreeMap<&'a AgentId, Usage>,
        placed: &[TaskPlacement],
    ) -> Result<(), Unresizable> {
        let app = &record.app;
        // A later version may have been rolled back, so compare the definition of the task's own
        // version.
        let instance_app = record.at_version(instance.version);
        if instance_app.is_none_or(|instance_app| instance_app.tasks_since() != app.tasks_since()) {
            return Err(Unresizable::NewTask);
        }
        let task = instance.task.as_ref().filter(|task| task.state == TaskState::Running);
        let task = task.ok_or(Unresizable::NotRunning)?;
        if let Some(resize) = &task.resize
            && record.is_current(resize.version)
            && let Some(why) = &resize.refused
        {
            return Err(Unresizable::Refused(why.clone()));
        }
        let agent = self.agents.get(&task.agent_id).filter(|agent| agent.reachable);
        let agent = agent.ok_or(Unresizable::AgentUnreachable)?;
        if !scheduler::accepts(app, &self.place_of(task), placed) {
            return Err(Unresizable::Constraint);
        }
        let used = used.entry(&task.agent_id).or_insert_with(|| self.used_on(&task.agent_id));
        let after = used.resources.minus(&task.resources);
        let after = after.plus(&task.resources.covering(&app.resources));
        if !agent.total.holds(&after) {
            return Err(Unresizable::NoCapacity);
        }
        used.resources = after;
        Ok(())
    }

    /// Returns the placements of the tasks that have the app's current configuration.
    fn current_placements(&self, app: &App) -> Vec<TaskPlacement> {
        let current = |i: &&Instance| self.is_current(i);
        let tasks = self.instances_of(&app.id).filter(current).filter_map(|i| i.task.as_ref());
        tasks.map(|task| self.place_of(task)).collect()
    }
}
