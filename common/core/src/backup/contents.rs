//! Lists what a full backup copies, how it does so, and what it leaves out.

use super::{ItemError, UndecidedCopies};
use crate::level::Gate;
use crate::model::{
    AgentId, App, AppId, BackupOptions, DataItem, ExternalSource, GroupId, HostDirectory,
    LocalPaths, PAUSE_LIMIT_DEFAULT_MS, PlainVolumeCopy, SkippedPath, State, TaskId, TaskState,
    VolumeFormat, VolumeId, VolumeRecord,
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::path::Path;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BackupPlan {
    pub hooks: Vec<Hook>,
    pub sets: Vec<CopySet>,
    /// The items that make the backup partial.
    pub unavailable: Vec<(PlannedItem, ItemError)>,
    /// Describes the data of apps that the backup does not contain.
    pub omitted: Vec<String>,
}

/// A command that runs in a task before any data is copied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hook {
    pub app: AppId,
    pub agent_id: AgentId,
    pub task_id: TaskId,
    pub command: String,
}

/// Items of one node that are used together, and that are therefore copied during the same pause.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CopySet {
    pub agent_id: AgentId,
    pub items: Vec<PlannedItem>,
    /// The apps and jobs that write to the items.
    pub apps: BTreeSet<AppId>,
    pub pause: Option<PauseTarget>,
    pub pause_limit_ms: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PauseTarget {
    /// The users of this volume and of those mounted with it.
    Volume(VolumeId),
    Apps(BTreeSet<AppId>),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlannedItem {
    pub item: DataItem,
    pub node: String,
    pub project: Option<GroupId>,
    pub method: CopyMethod,
}

impl PlannedItem {
    fn new(state: &State, item: DataItem, node: String, method: CopyMethod) -> Self {
        Self { project: state.project_of_item(&item), item, node, method }
    }
}

/// The consistency of a copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum CopyMethod {
    /// From a snapshot, which is like the data after a power cut.
    Snapshot,
    /// While its apps were stopped.
    Paused,
    /// While its apps could write.
    Live,
    /// No app or job uses the volume.
    Unused,
}

impl CopyMethod {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Snapshot => "snapshot",
            Self::Paused => "paused",
            Self::Live => "live",
            Self::Unused => "unused",
        }
    }
}

impl VolumeRecord {
    /// Whether a node holds data that a backup must contain. A seed is saved as an image.
    pub(super) fn has_data(&self) -> bool {
        self.node.is_some() && self.seed.is_none()
    }
}

/// # Errors
/// Neither the options nor the labels say how to copy some data.
pub fn plan_backup(state: &State, options: &BackupOptions) -> Result<BackupPlan, UndecidedCopies> {
    let mut planner =
        Planner { state, options, plan: BackupPlan::default(), undecided: Vec::new() };
    planner.add_volumes();
    for directory in host_directories(state, options, &mut planner.plan.omitted) {
        planner.add_path(&directory);
    }
    let Planner { mut plan, undecided, .. } = planner;
    if !undecided.is_empty() {
        return Err(UndecidedCopies(undecided));
    }
    let excluded = options.exclude.iter().filter(|name| state.volume_named(name).is_some());
    plan.omitted.extend(excluded.map(|name| format!("the volume {name}, which was excluded")));
    for app in state.apps.values().map(|record| &*record.app) {
        add_hooks(state, app, &mut plan);
    }
    let jobs = state.lasting_jobs().filter_map(|name| Some(&*state.jobs.get(name)?.job.app));
    for app in state.apps.values().map(|record| &*record.app).chain(jobs) {
        plan.omitted.extend(outside_data(state, app, options));
    }
    plan.omitted.extend(unmounted_paths(state));
    Ok(plan)
}

/// Describes the bound paths of projects that went down before the cluster recorded their paths.
fn unmounted_paths(state: &State) -> BTreeSet<String> {
    let mut omitted = BTreeSet::new();
    for (id, project) in &state.projects {
        let spec = &project.spec;
        let mut records = state.path_records().map(|(_, record)| record);
        let is_recorded = records.any(|it| it.project.as_ref() == Some(id) && !it.apps.is_empty());
        if spec.local_paths != LocalPaths::Bind || is_recorded {
            continue;
        }
        let removed = spec.services.iter().filter(|(id, _)| !state.apps.contains_key(*id));
        omitted.extend(removed.flat_map(|(_, service)| &service.pin).map(|node| {
            format!("any bound paths on {node} of the services of {} that are down", spec.name)
        }));
    }
    omitted
}

/// Returns the host paths that their nodes examine before a backup: those without a copy, and those of projects that
/// are down, whose directories may have been deleted.
pub fn paths_to_survey(state: &State, options: &BackupOptions) -> Vec<(AgentId, HostDirectory)> {
    let directories = state.used_host_directories().into_iter().filter(|directory| {
        let record = state.item_record(&DataItem::Path(directory.clone()));
        (record.saved_at().is_none() || !is_used(state, directory))
            && !record.state.awaits_restore()
            && !options.excludes(directory)
    });
    directories
        .filter_map(|directory| Some((state.agent_with(&directory)?.id.clone(), directory)))
        .filter(|(agent_id, _)| state.agent_supports(agent_id, Gate::KnownData))
        .collect()
}

/// Whether an app that exists has kept data in a path.
fn is_used(state: &State, directory: &HostDirectory) -> bool {
    let record = state.backup_items.get(&DataItem::Path(directory.clone()));
    record.is_some_and(|record| record.apps.iter().any(|app| state.apps.contains_key(app)))
}

/// Explains why a backup leaves out a host path that holds data.
fn omission(
    state: &State,
    options: &BackupOptions,
    directory: &HostDirectory,
) -> Option<&'static str> {
    let repository = state.backups.as_ref().map(|backups| &backups.settings.repository);
    let agent = state.agent_with(directory);
    if options.host_directories.contains(directory) {
        None
    } else if options.excludes(directory) {
        Some("which was excluded")
    } else if repository.is_some_and(|repository| {
        repository.node.as_ref() == Some(&directory.node)
            && directory.contains(&repository.location)
    }) {
        Some("which contains the backup repository")
    } else if agent.is_some_and(|agent| !state.agent_supports(&agent.id, Gate::KnownData)) {
        Some("whose node has not been upgraded")
    } else {
        match state.skipped_path(directory)? {
            // The copy fails, so that the backup does not count as complete.
            SkippedPath::Missing if is_used(state, directory) => None,
            SkippedPath::Missing => Some("which does not exist"),
            SkippedPath::Large if !options.includes(directory) => {
                Some("which has more than 10 GB. Name it with --host-dir, or with --exclude")
            }
            SkippedPath::Large | SkippedPath::NotData => None,
        }
    }
}

/// Returns the directories that the options name, and the bound paths and host paths that are not left out.
fn host_directories(
    state: &State,
    options: &BackupOptions,
    omitted: &mut Vec<String>,
) -> BTreeSet<HostDirectory> {
    let mut all = options.host_directories.clone();
    for directory in state.bound_directories().into_keys() {
        let HostDirectory { node, path } = &directory;
        if all.iter().any(|parent| parent.node == *node && parent.contains(path)) {
            continue;
        }
        if options.excludes(&directory) {
            omitted.push(format!("the bound path {node}:{path}, which was excluded"));
        } else {
            all.insert(directory.clone());
        }
    }
    for directory in state.host_data_directories() {
        match omission(state, options, &directory) {
            Some(reason) => {
                omitted.push(format!("the host path {}, {reason}", DataItem::Path(directory)))
            }
            None => drop(all.insert(directory)),
        }
    }
    all
}

/// Returns the apps that can write in a directory through their bound paths or host paths.
fn writers(state: &State, HostDirectory { node, path }: &HostDirectory) -> BTreeSet<AppId> {
    let overlaps =
        |bound: &str| Path::new(bound).starts_with(path) || Path::new(path).starts_with(bound);
    let apps = state.apps.values().map(|record| &record.app);
    let writes = |app: &App| {
        if state.supports(Gate::KnownData) {
            let has_run_here = || state.paths_of(app).any(|(directory, _)| directory.node == *node);
            app.written_paths().any(overlaps) && (app.is_confined_to(node) || has_run_here())
        } else {
            app.pinned_node() == Some(node) && app.written_bound_paths().any(overlaps)
        }
    };
    apps.filter(|app| writes(app)).map(|app| app.id.clone()).collect()
}

struct Planner<'a> {
    state: &'a State,
    options: &'a BackupOptions,
    plan: BackupPlan,
    /// The items that need a choice between `--pause` and `--live`.
    undecided: Vec<String>,
}

impl Planner<'_> {
    /// Returns how the data of some apps is copied. It is paused if any of them needs that.
    fn choice(&self, apps: &BTreeSet<AppId>) -> Option<PlainVolumeCopy> {
        let label = |id| self.state.apps.get(id)?.app.policy().backup_copy();
        let choices = apps.iter().map(|id| label(id).or(self.options.plain_volumes));
        let strictest = choices
            .max_by_key(|choice| (*choice == Some(PlainVolumeCopy::Pause), choice.is_none()));
        strictest.unwrap_or(self.options.plain_volumes)
    }

    fn add_set(
        &mut self,
        agent_id: &AgentId,
        items: Vec<PlannedItem>,
        apps: BTreeSet<AppId>,
        pause: Option<PauseTarget>,
    ) {
        let limits = apps
            .iter()
            .filter_map(|id| self.state.apps.get(id)?.app.policy().backup_pause_limit_ms());
        let pause_limit_ms = limits.min().unwrap_or(PAUSE_LIMIT_DEFAULT_MS);
        self.plan.sets.push(CopySet {
            agent_id: agent_id.clone(),
            items,
            apps,
            pause,
            pause_limit_ms,
        });
    }

    fn check_node(&self, agent_id: &AgentId, stops_tasks: bool) -> Result<(), ItemError> {
        let name = self.state.agent_name(agent_id);
        if !self.state.is_reachable(agent_id) {
            return Err(ItemError::Unreachable(name));
        }
        if stops_tasks && self.state.is_draining(agent_id) {
            return Err(ItemError::Drained(name));
        }
        Ok(())
    }

    fn add_path(&mut self, directory: &HostDirectory) {
        let (state, item) = (self.state, DataItem::Path(directory.clone()));
        let mut apps = writers(state, directory);
        let choice = if apps.is_empty() { Some(PlainVolumeCopy::Live) } else { self.choice(&apps) };
        self.undecided.extend(choice.is_none().then(|| item.to_string()));
        let pauses = choice == Some(PlainVolumeCopy::Pause);
        let method = if pauses { CopyMethod::Paused } else { CopyMethod::Live };
        let planned = PlannedItem::new(state, item, directory.node.clone(), method);
        let Some(agent) = state.agent_with(directory) else {
            return self
                .plan
                .unavailable
                .push((planned, ItemError::UnknownNode(directory.node.clone())));
        };
        let overlaps = |other: &HostDirectory| {
            other.node == directory.node
                && (other.contains(&directory.path) || directory.contains(&other.path))
        };
        if state.awaited_paths().any(overlaps) {
            return self.plan.unavailable.push((planned, ItemError::AwaitsRestore));
        }
        let is_running =
            state.tasks_on(&agent.id).any(|(instance, _)| apps.contains(&instance.app_id));
        if let Err(error) = self.check_node(&agent.id, pauses && is_running) {
            return self.plan.unavailable.push((planned, error));
        }
        // An app stops only once, so that its paths are saved as of the same moment.
        let (own, mut items) = (apps.clone(), Vec::new());
        let shares_pause = |set: &mut CopySet| {
            pauses && matches!(&set.pause, Some(PauseTarget::Apps(apps)) if !apps.is_disjoint(&own))
        };
        for other in self.plan.sets.extract_if(.., shares_pause) {
            items.extend(other.items);
            apps.extend(other.apps);
        }
        items.push(planned);
        self.add_set(&agent.id, items, apps.clone(), pauses.then_some(PauseTarget::Apps(apps)));
    }

    fn add_volumes(&mut self) {
        let (state, options) = (self.state, self.options);
        let is_included = |volume: &VolumeRecord| {
            (volume.has_data() || volume.state.awaits_restore())
                && !options.exclude.contains(&volume.name)
        };
        let (users, mut visited) = (state.apps_by_volume(), BTreeSet::new());
        for (first, volume) in state.volumes.iter().filter(|(_, volume)| is_included(volume)) {
            if visited.contains(first) {
                continue;
            }
            let members = state
                .moves_with(first)
                .into_iter()
                .filter_map(|id| state.volumes.get_key_value(id));
            let members: Vec<_> = members.filter(|(_, volume)| is_included(volume)).collect();
            visited.extend(members.iter().map(|(id, _)| *id));
            // An app that is scaled to zero can start during the copy.
            let parked = members
                .iter()
                .filter_map(|(_, volume)| volume.instance_of.as_ref())
                .filter(|app| state.apps.contains_key(*app));
            let active = members.iter().filter_map(|(id, _)| users.get(id)).flatten().copied();
            self.add_volume_set(
                volume.node.as_ref(),
                &members,
                active.chain(parked).cloned().collect(),
            );
        }
    }

    fn add_volume_set(
        &mut self,
        owner: Option<&AgentId>,
        members: &[(&VolumeId, &VolumeRecord)],
        apps: BTreeSet<AppId>,
    ) {
        let (state, choice) = (self.state, self.choice(&apps));
        // Two snapshots are not taken at the same instant.
        let is_one_snapshot =
            matches!(members, [(_, volume)] if volume.format == VolumeFormat::Btrfs);
        let pauses = choice == Some(PlainVolumeCopy::Pause) && !is_one_snapshot;
        let is_running = members.iter().any(|(id, _)| state.tasks_mounting(id).next().is_some());
        let (node, mut items) =
            (owner.map(|id| state.agent_name(id)).unwrap_or_default(), Vec::new());
        for (_, volume) in members {
            let method = match volume.format {
                _ if pauses => CopyMethod::Paused,
                VolumeFormat::Btrfs => CopyMethod::Snapshot,
                VolumeFormat::Directory if apps.is_empty() => CopyMethod::Unused,
                VolumeFormat::Directory => CopyMethod::Live,
            };
            self.undecided.extend(
                (method == CopyMethod::Live && choice.is_none()).then(|| volume.name.clone()),
            );
            let planned = PlannedItem::new(
                state,
                DataItem::Volume(volume.name.clone()),
                node.clone(),
                method,
            );
            let checked = match owner.filter(|_| !volume.state.awaits_restore()) {
                None => Err(ItemError::AwaitsRestore),
                Some(_) if volume.state.is_reverted() => Err(ItemError::Reverted),
                Some(owner) => self.check_node(owner, pauses && is_running),
            };
            match checked {
                Ok(()) => items.push(planned),
                Err(error) => self.plan.unavailable.push((planned, error)),
            }
        }
        if let Some((owner, (id, _))) = owner.zip(members.first()).filter(|_| !items.is_empty()) {
            self.add_set(owner, items, apps, pauses.then(|| PauseTarget::Volume((*id).clone())));
        }
    }
}

fn add_hooks(state: &State, app: &App, plan: &mut BackupPlan) {
    let Some(command) = app.policy().backup_command() else { return };
    let tasks = state.instances_of(&app.id).filter_map(|instance| instance.task.as_ref());
    let running = tasks.filter(|task| task.state == TaskState::Running && app.pod.is_none());
    let count = plan.hooks.len();
    plan.hooks.extend(running.map(|task| Hook {
        app: app.id.clone(),
        agent_id: task.agent_id.clone(),
        task_id: task.id.clone(),
        command: command.into(),
    }));
    if plan.hooks.len() == count {
        let reason = if app.pod.is_some() { "is a pod" } else { "is not running" };
        plan.omitted
            .push(format!("new output of the backup command of {}, which {reason}", app.id));
    }
}

/// Describes the shares that an app mounts, and its host paths that are neither items nor in the backup.
fn outside_data(state: &State, app: &App, options: &BackupOptions) -> Vec<String> {
    let volumes = || app.container.iter().flat_map(|container| &container.volumes);
    let mut data: Vec<String> = volumes()
        .filter_map(|volume| match volume.external_source()? {
            Ok(ExternalSource::Share(share)) => Some(format!("the share {}", share.device())),
            _ => None,
        })
        .collect();
    let tasks = state.instances_of(&app.id).filter_map(|instance| instance.task.as_ref());
    let nodes: BTreeSet<String> = tasks.map(|task| state.agent_name(&task.agent_id)).collect();
    let paths = if app.is_pod() {
        Vec::from_iter(app.host_paths())
    } else if state.supports(Gate::KnownData) && state.apps.contains_key(&app.id) {
        Vec::new()
    } else {
        Vec::from_iter(app.host_data_paths())
    };
    for path in paths {
        let saved = options
            .host_directories
            .iter()
            .filter(|saved| Path::new(path).starts_with(&saved.path));
        let saved_on: BTreeSet<String> = saved.map(|saved| saved.node.clone()).collect();
        data.extend(nodes.difference(&saved_on).map(|node| format!("the host path {node}:{path}")));
        if nodes.is_empty() && saved_on.is_empty() {
            data.push(format!("the host path {path}"));
        }
    }
    data.into_iter().map(|what| format!("{what}, which {} mounts", app.id.owner())).collect()
}
