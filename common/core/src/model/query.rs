//! Read-only state queries that several modules share.

use super::*;
use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// An app's task counts by state and health (Marathon's `tasksStaged` and related fields).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TaskCounts {
    pub staged: u32,
    pub running: u32,
    /// Tasks without health checks count as neither healthy nor unhealthy.
    pub healthy: u32,
    pub unhealthy: u32,
    /// Instances that have finished their work, and are not restarted.
    pub completed: u32,
}

/// The resources in use on an agent.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    pub resources: Resources,
    pub ports: BTreeSet<u16>,
    pub devices: Vec<HeldDevice>,
}

impl App {
    /// Returns whether a task is running and passes its health and readiness checks, if it has any
    /// (Marathon's contract, sections 5.3 and 8).
    pub fn is_ready(&self, task: &Task) -> bool {
        task.state == TaskState::Running
            && (!(self.has_health_checks() || task.probes.awaits_image_check)
                || task.healthy == Some(true))
            && task.probes.are_ready(self.readiness_checks.len())
    }

    /// Returns whether the app has health or readiness checks.
    pub fn is_checked(&self) -> bool {
        self.has_health_checks() || !self.readiness_checks.is_empty()
    }
}

impl State {
    /// Returns the record of an app that is not a pod.
    pub fn app(&self, id: &AppId) -> Option<&AppRecord> {
        self.apps.get(id).filter(|record| !record.app.is_pod())
    }

    /// The record of a pod.
    pub fn pod(&self, id: &AppId) -> Option<&AppRecord> {
        self.apps.get(id).filter(|record| record.app.is_pod())
    }

    /// Returns all apps that are not pods, in order.
    pub fn only_apps(&self) -> impl Iterator<Item = &AppRecord> {
        self.apps.values().filter(|record| !record.app.is_pod())
    }

    /// All pods, in order.
    pub fn pods(&self) -> impl Iterator<Item = &AppRecord> {
        self.apps.values().filter(|record| record.app.is_pod())
    }

    /// Returns an app's record, even while the app is being removed.
    pub fn record(&self, app_id: &AppId) -> Option<&AppRecord> {
        self.apps.get(app_id).or_else(|| self.terminating.get(app_id))
    }

    /// Returns the definition that an instance runs: its app at the instance's version.
    pub fn app_of<'a>(&'a self, instance: &'a Instance) -> Option<&'a App> {
        if let Some(app) = instance.owner.definition() {
            return Some(app);
        }
        self.record(&instance.app_id)?.at_version(instance.version)
    }

    /// Returns the definition with which to schedule an instance, or `None` if its app was removed.
    pub fn app_to_place<'a>(&'a self, instance: &'a Instance) -> Option<&'a App> {
        match instance.owner.definition() {
            Some(app) => Some(app),
            None => self.apps.get(&instance.app_id)?.at_version(instance.version),
        }
    }

    /// Returns whether a run must wait for another run because its job is not concurrent.
    pub fn waits_for_run(&self, instance: &Instance) -> bool {
        let Some(run) = instance.owner.run() else { return false };
        let concurrent = self.jobs.get(&run.job).is_some_and(|record| record.job.concurrent);
        // A run that is being retried goes first; the others follow in due order.
        let queue_key =
            |queued: &Instance| (queued.incarnation == 1, queued.owner.run().map(|run| run.due));
        let runs_first = |other: &&Instance| {
            other.task.is_some()
                || (queue_key(other), &other.id) < (queue_key(instance), &instance.id)
        };
        let others = self.runs_of(&run.job).into_iter().filter(|other| other.id != instance.id);
        !concurrent && others.into_iter().any(|other| runs_first(&other))
    }

    /// Returns an app's instances in id order, regardless of their goal.
    pub fn instances_of<'a>(&'a self, app_id: &'a AppId) -> impl Iterator<Item = &'a Instance> {
        self.instances_with_app_prefix(app_id).filter(move |i| i.app_id == *app_id)
    }

    /// Returns the instances whose ids have an app's prefix. Ids contain the app path, so a range
    /// scan finds them without a full scan or a secondary index that would have to be kept
    /// consistent.
    fn instances_with_app_prefix(&self, app_id: &AppId) -> impl Iterator<Item = &Instance> {
        let prefix = InstanceId::prefix(app_id);
        let from = InstanceId::new(prefix.clone());
        let range = self
            .instances
            .range(from..)
            .take_while(move |(id, _)| id.as_str().starts_with(&prefix));
        range.map(|(_, instance)| instance)
    }

    /// Returns a unique instance id from the log index and the time. The time is needed because a
    /// cluster restored from a backup reuses indexes.
    pub(crate) fn unused_instance_id(&self, path: &AppId) -> InstanceId {
        let (index, now) = (self.applied_index, self.now.0);
        let ids = (0u32..).map(|n| InstanceId::compose(path, &format!("{index:x}-{n}-{now:x}")));
        let mut unused = ids.filter(|id| !self.instances.contains_key(id));
        unused.next().unwrap_or_else(|| InstanceId::compose(path, "0"))
    }

    /// Returns the task with this id and its instance, if it is the instance's current task.
    pub fn task(&self, task_id: &TaskId) -> Option<(&Instance, &Task)> {
        let instance = self.instances.get(&task_id.instance()?)?;
        let task = instance.task.as_ref().filter(|t| t.id == *task_id)?;
        Some((instance, task))
    }

    /// Whether a master can decrypt the cluster's sealed data; true if there is no data key yet.
    pub fn holds_data_key(&self, node: &NodeId) -> bool {
        self.data_key.as_ref().is_none_or(|key| key.copies.contains_key(node))
    }

    /// Tasks on an agent, in instance order.
    pub fn tasks_on<'a>(
        &'a self,
        agent_id: &'a AgentId,
    ) -> impl Iterator<Item = (&'a Instance, &'a Task)> {
        self.instances.on(agent_id).filter_map(|instance| Some((instance, instance.task.as_ref()?)))
    }

    /// Returns an agent's reported attributes with user overrides applied.
    pub fn attributes_of(&self, agent_id: &AgentId) -> BTreeMap<String, String> {
        let mut attributes =
            self.agents.get(agent_id).map(|agent| agent.attributes.clone()).unwrap_or_default();
        let overrides = self.agent_settings.get(agent_id).map(|settings| &settings.attributes);
        for (name, value) in overrides.into_iter().flatten() {
            match value {
                Some(value) => attributes.insert(name.clone(), value.clone()),
                None => attributes.remove(name),
            };
        }
        attributes
    }

    /// The attributes of an agent that constraints can use.
    pub fn placement_attributes(&self, agent_id: &AgentId) -> BTreeMap<String, String> {
        let mut attributes = self.attributes_of(agent_id);
        let advertised_host = self.agents.get(agent_id).map(|agent| &agent.reach.host);
        if let Some(host) = advertised_host.filter(|host| !host.is_empty()) {
            attributes.insert(ADVERTISED_HOST_ATTRIBUTE.into(), host.clone());
        }
        attributes
    }

    /// Returns the roles to which an agent offers resources; empty = all.
    pub fn roles_of(&self, agent_id: &AgentId) -> BTreeSet<String> {
        self.agent_settings.get(agent_id).map(|s| s.roles.clone()).unwrap_or_default()
    }

    /// Returns a task's placement as constraints see it.
    pub(crate) fn place_of(&self, task: &Task) -> TaskPlacement {
        (task.host.clone(), self.placement_attributes(&task.agent_id))
    }

    /// Returns the total of an agent's task resources and reservations.
    pub fn used_on(&self, agent_id: &AgentId) -> Usage {
        let resources = self.reserved().get(agent_id).copied().unwrap_or_default();
        let mut usage = Usage { resources, ..Usage::default() };
        for (_, task) in self.tasks_on(agent_id) {
            usage.resources = usage.resources.plus(&task.resources);
            usage.ports.extend(task.ports.iter().copied());
            usage.devices.extend(task.devices.iter().cloned());
        }
        usage
    }

    /// Returns the active deployments that affect an app.
    pub fn deployments_touching<'a>(
        &'a self,
        app_id: &'a AppId,
    ) -> impl Iterator<Item = &'a Deployment> {
        self.deployments.values().map(Arc::as_ref).filter(move |d| d.touches(app_id))
    }

    /// Returns an app's rollout, if it has one.
    pub fn rollout(&self, app_id: &AppId) -> Option<&Rollout> {
        self.deployments.values().find_map(|d| d.rollouts.get(app_id))
    }

    /// Returns the version that an app keeps launching although it has a newer one.
    pub fn stable_version(&self, app_id: &AppId) -> Option<StableVersion> {
        let of_rollout = self.staged_rollout(app_id).map(|rollout| StableVersion {
            version: rollout.stable,
            instances: rollout.stable_instances,
            delay: rollout.stable_delay,
        });
        of_rollout.or_else(|| self.deployments.values().find_map(|d| d.awaits_images(app_id)))
    }

    /// Returns the version that an app launches because the images of its current one have never arrived.
    pub fn runs_until_pulled(&self, app_id: &AppId) -> Option<&App> {
        let record = self.apps.get(app_id)?;
        let of_update = self.deployments.values().find_map(|d| d.awaits_images(app_id));
        record.at_version(of_update.or(record.stopped_during_pull)?.version)
    }

    /// Returns the launch delay of an app's [`State::stable_version`].
    pub(crate) fn stable_delay_mut(&mut self, app_id: &AppId) -> Option<&mut LaunchDelay> {
        let has_one = |deployment: &&mut Arc<Deployment>| {
            deployment.rollouts.contains_key(app_id) || deployment.awaits_images(app_id).is_some()
        };
        let deployment = Arc::make_mut(self.deployments.values_mut().find(has_one)?);
        match deployment.image_waits.get_mut(app_id) {
            Some(ImageWait::Pulling(stable)) => Some(&mut stable.delay),
            _ => deployment.rollouts.get_mut(app_id).map(|rollout| &mut rollout.stable_delay),
        }
    }

    /// Returns an app's rollout while the stable version still runs next to the new one.
    pub fn staged_rollout(&self, app_id: &AppId) -> Option<&Rollout> {
        self.rollout(app_id).filter(|rollout| rollout.is_staged())
    }

    /// Returns whether an instance has its app's current configuration.
    pub fn is_current(&self, instance: &Instance) -> bool {
        self.apps.get(&instance.app_id).is_some_and(|r| r.is_current(instance.assigned_version()))
    }

    /// Returns the launch delay that applies to an instance.
    pub fn delay_of(&self, instance: &Instance) -> LaunchDelay {
        if let Some(run) = instance.owner.run() {
            return run.delay;
        }
        let Some(record) = self.apps.get(&instance.app_id) else { return LaunchDelay::default() };
        if record.is_current(instance.version) {
            return record.delay;
        }
        self.stable_version(&instance.app_id).map_or(record.delay, |stable| stable.delay)
    }

    /// Deployments that lock any of these apps, in id order.
    pub fn locked_by<'a>(&self, apps: impl IntoIterator<Item = &'a AppId>) -> Vec<DeploymentId> {
        let ids: BTreeSet<DeploymentId> = apps
            .into_iter()
            .flat_map(|app| self.deployments.values().filter(|d| d.touches(app)))
            .map(|d| d.id.clone())
            .collect();
        ids.into_iter().collect()
    }

    /// Whether an app's restart belongs to a step that its deployment has not reached yet.
    pub fn awaits_restart(&self, app_id: &AppId) -> bool {
        self.deployments.values().filter(|d| d.touches(app_id)).any(|d| {
            d.plan.steps.iter().skip(d.current_step as usize + 1).any(|step| {
                step.actions.iter().any(|a| a.kind == ActionKind::Restart && a.app_id == *app_id)
            })
        })
    }

    /// Counts an app's tasks by state and health.
    pub fn counts(&self, app_id: &AppId) -> TaskCounts {
        let completed = self.instances_of(app_id).map(|i| u32::from(i.completed)).sum();
        let mut counts = TaskCounts { completed, ..TaskCounts::default() };
        let tasks = self.instances_of(app_id).filter_map(|i| i.task.as_ref());
        for task in tasks.filter(|task| !self.is_unreachable(task)) {
            match task.state {
                TaskState::Staging | TaskState::Starting => counts.staged += 1,
                TaskState::Running => counts.running += 1,
                _ => {}
            }
            match task.healthy {
                Some(true) => counts.healthy += 1,
                Some(false) => counts.unhealthy += 1,
                None => {}
            }
        }
        counts
    }

    /// Returns the pending instances that may launch at `now`. Instances pinned to an agent come
    /// first, followed by those that have waited longest.
    pub fn demands(&self, now: Time) -> Vec<Demand<'_>> {
        let mut waiting: Vec<(&Instance, &App)> = self
            .instances
            .unsettled()
            .filter(|i| i.is_waiting())
            .filter_map(|i| {
                let app = self.app_to_place(i)?;
                (self.delay_of(i).until <= now && !self.waits_for_run(i)).then_some((i, app))
            })
            .collect();
        waiting.sort_by_key(|(i, app)| {
            (i.reservation.is_none() && app.named_mounts().next().is_none(), i.since)
        });
        let apps: BTreeSet<&AppId> = waiting.iter().map(|(i, _)| &i.app_id).collect();
        let placements = self.places_of(&apps);
        let across_versions: BTreeMap<&AppId, Vec<TaskPlacement>> = apps
            .iter()
            .filter_map(|id| Some((*id, self.places_across_versions(id, self.instances_of(id))?)))
            .collect();
        let affinities = LazyCell::new(|| self.affinities());
        let ineligible: BTreeMap<&AppId, BTreeMap<AgentId, Ineligibility>> =
            apps.iter().map(|id| (*id, self.ineligible_agents(id))).collect();
        let avoided: BTreeMap<&AppId, BTreeMap<AgentId, u32>> =
            apps.iter().filter_map(|id| Some((*id, self.apps.get(*id)?.avoided(now)))).collect();
        let same_config = |app_id: &AppId, first: Time, other: Time| {
            self.apps.get(app_id).is_some_and(|record| record.same_config(first, other))
        };
        let without_addresses = LazyCell::new(|| self.agents_without_addresses());
        let ineligible_for = |app: &App, reservation: Option<&Reservation>| {
            let mut agents = ineligible.get(&app.id).cloned().unwrap_or_default();
            if !self.attachments_of(app).is_empty() {
                agents.extend(without_addresses.clone());
            }
            agents.extend(affinities.conflicts(app));
            agents.extend(self.volume_conflicts(app, reservation));
            agents
        };
        waiting
            .into_iter()
            .map(|(instance, app)| Demand {
                instance_id: instance.id.clone(),
                app,
                reservation: instance
                    .reservation
                    .as_ref()
                    .and_then(|held| self.reserved_node(held)),
                missing_secrets: self.missing_secrets(app),
                avoided: match avoided.get(&instance.app_id) {
                    Some(agents) if !instance.restarts_with_its_files() => agents.clone(),
                    _ => BTreeMap::new(),
                },
                preferred: affinities
                    .agent_of_followers(&app.id)
                    .or_else(|| instance.retained_layer().map(|layer| layer.agent_id.clone()))
                    .or_else(|| self.home_of(app).cloned())
                    .or_else(|| self.previous_agent(instance, app).cloned()),
                ineligible: ineligible_for(app, instance.reservation.as_ref()),
                placed: placements
                    .get(&instance.app_id)
                    .into_iter()
                    .flatten()
                    .filter(|(version, _)| same_config(&instance.app_id, *version, app.version))
                    .map(|(_, placement)| placement.clone())
                    .collect(),
                placed_across_versions: across_versions.get(&instance.app_id).cloned(),
            })
            .collect()
    }

    /// Returns the version and placement of these apps' tasks in placement order, because `CLUSTER`
    /// without a value follows the first task.
    ///
    /// Callers exclude tasks of other configurations, as Marathon does; otherwise an app that is
    /// `UNIQUE` per host could never be updated on a single-node cluster. Migrating tasks are
    /// excluded for the same reason: their replacements may need their slot in a constraint group.
    /// [`State::places_across_versions`] covers updates that need no extra slot.
    fn places_of<'a>(
        &'a self,
        apps: &BTreeSet<&'a AppId>,
    ) -> BTreeMap<&'a AppId, Vec<(Time, TaskPlacement)>> {
        let mut tasks: Vec<(&Instance, &Task)> = apps
            .iter()
            .flat_map(|app_id| self.instances_of(app_id))
            .filter(|i| !self.is_inactive(&i.id))
            .filter_map(|i| Some((i, i.task.as_ref().filter(|t| t.misplaced.is_none())?)))
            .collect();
        tasks.sort_by_key(|(_, t)| t.staged_at);
        let mut placements: BTreeMap<&AppId, Vec<(Time, TaskPlacement)>> = BTreeMap::new();
        for (instance, task) in tasks {
            let placement = self.place_of(task);
            placements
                .entry(&instance.app_id)
                .or_default()
                .push((instance.assigned_version(), placement));
        }
        placements
    }

    /// Returns the next time after `now` at which the launch delay of a pending instance expires.
    ///
    /// `now` is the caller's clock. [`State::now`] does not advance while nothing is written, and a
    /// time in the past would make the caller spin.
    pub fn next_wake(&self, now: Time) -> Option<Time> {
        self.instances
            .unsettled()
            .filter(|i| i.is_waiting())
            .filter(|i| self.apps.contains_key(&i.app_id) || !i.owner.is_app())
            .map(|i| self.delay_of(i).until)
            .filter(|until| *until > now)
            .min()
    }
}

impl Instance {
    /// Returns whether the task has failed and is not restarted.
    pub fn has_failed(&self) -> bool {
        self.completed && self.exit_code.is_some_and(|code| code != 0)
    }

    pub fn has_succeeded(&self) -> bool {
        self.completed && !self.has_failed()
    }

    /// Returns whether the instance should run but has not been scheduled yet.
    pub fn is_waiting(&self) -> bool {
        self.goal == Goal::Running && self.task.is_none() && !self.completed
    }
}

impl Deployment {
    /// Whether the deployment touches an app.
    pub fn touches(&self, app_id: &AppId) -> bool {
        self.original.apps.contains_key(app_id) || self.target.apps.contains_key(app_id)
    }

    /// Returns the actions of the current step.
    pub fn current_actions(&self) -> &[DeploymentAction] {
        self.plan.steps.get(self.current_step as usize).map_or(&[], |s| &s.actions)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn instances_of_an_app_are_found_without_a_full_scan() {
        let mut state = State::default();
        // The instance ids of the last two apps share a prefix with those of `/a1`.
        let apps = (0..1000).map(|n| format!("/a{n}"));
        for app in apps.chain(["/a1.instance-x".into(), "/a1.instance-y".into()]) {
            let app_id = AppId::new(app);
            let id = InstanceId::compose(&app_id, "1");
            let instance = Instance::waiting(id.clone(), app_id, Time(1), Time(1));
            state.instances.insert(id, instance);
        }
        for (app, scanned) in [("/a0", 1), ("/a1", 3), ("/a999", 1), ("/a1000", 0)] {
            let app_id = AppId::new(app);
            assert_eq!(state.instances_with_app_prefix(&app_id).count(), scanned, "{app}");
            let found = state.instances_of(&app_id).filter(|i| i.app_id == app_id).count();
            assert_eq!(found, scanned.min(1), "{app}");
        }
    }
}
