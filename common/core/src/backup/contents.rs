//! Lists what a full backup copies, how it does so, and what it leaves out.

use super::BackupPlanError;
use crate::model::{
    AgentId, App, AppId, BackupOptions, ExternalSource, HostDirectory, LocalPaths, PlainVolumeCopy,
    State, TaskId, TaskState, Volume, VolumeFormat, VolumeId, VolumeRecord, VolumeSource,
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::path::Path;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BackupPlan {
    pub hooks: Vec<Hook>,
    pub volumes: Vec<VolumeSet>,
    pub host_directories: Vec<DirectorySet>,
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

/// Volumes that are mounted together, and that are therefore copied during the same pause.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VolumeSet {
    pub agent_id: AgentId,
    pub volumes: Vec<PlannedVolume>,
}

/// Host directories that are copied during the same pause, or one that is copied live.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DirectorySet {
    pub agent_id: AgentId,
    pub directories: BTreeSet<HostDirectory>,
    /// The apps that stop for the copy.
    pub paused: BTreeSet<AppId>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlannedVolume {
    pub id: VolumeId,
    pub name: String,
    pub method: CopyMethod,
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
/// The options name something that does not exist, a choice is missing, or data is out of reach.
pub fn plan_backup(state: &State, options: &BackupOptions) -> Result<BackupPlan, BackupPlanError> {
    let mut undecided = Vec::new();
    let volumes = volume_sets(state, options, &mut undecided)?;
    let mut plan = BackupPlan { volumes, ..BackupPlan::default() };
    for directory in host_directories(state, options, &mut plan.omitted) {
        let HostDirectory { node, path } = &directory;
        let agent = state.agents.values().find(|agent| agent.name == *node);
        let agent = agent.ok_or_else(|| BackupPlanError::UnknownNode {
            node: node.clone(),
            path: path.clone(),
        })?;
        if !agent.reachable {
            return Err(BackupPlanError::PathUnreachable {
                node: node.clone(),
                path: path.clone(),
            });
        }
        let mut paused = writers(state, &directory);
        if !paused.is_empty() && options.plain_volumes.is_none() {
            undecided.push(format!("{node}:{path}"));
        }
        paused.retain(|_| options.plain_volumes == Some(PlainVolumeCopy::Pause));
        if state.tasks_on(&agent.id).any(|(instance, _)| paused.contains(&instance.app_id)) {
            check_resumable(state, &agent.id, path)?;
        }
        let mut set =
            DirectorySet { agent_id: agent.id.clone(), directories: [directory].into(), paused };
        // An app stops only once, so that its paths are saved as of the same moment.
        let own = set.paused.clone();
        for other in plan.host_directories.extract_if(.., |other| !other.paused.is_disjoint(&own)) {
            set.directories.extend(other.directories);
            set.paused.extend(other.paused);
        }
        plan.host_directories.push(set);
    }
    if !undecided.is_empty() {
        return Err(BackupPlanError::Undecided(undecided));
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

/// Describes the bound paths of services that `down` has removed. Their nodes may no longer permit them.
fn unmounted_paths(state: &State) -> BTreeSet<String> {
    let specs = state.projects.values().map(|record| &record.spec);
    let mut omitted = BTreeSet::new();
    for spec in specs.filter(|spec| spec.local_paths == LocalPaths::Bind) {
        let removed = spec.services.iter().filter(|(id, _)| !state.apps.contains_key(*id));
        omitted.extend(removed.flat_map(|(_, service)| &service.pin).map(|node| {
            format!(
                "any bound paths on {node} of the services of {} that are down. To include them, use `stop` \
                 instead of `down`",
                spec.name
            )
        }));
    }
    omitted
}

/// Returns the directories that the options name, and the bound paths of projects that are not excluded.
fn host_directories(
    state: &State,
    options: &BackupOptions,
    omitted: &mut Vec<String>,
) -> BTreeSet<HostDirectory> {
    let bound = state.apps.values().flat_map(|record| {
        let node = record.app.pinned_node();
        record
            .app
            .bound_paths()
            .filter_map(move |path| Some(HostDirectory { node: node?.into(), path: path.into() }))
    });
    let mut all = options.host_directories.clone();
    // A parent sorts before its children.
    for directory in bound.collect::<BTreeSet<_>>() {
        let (HostDirectory { node, path }, is_below) =
            (&directory, |parent: &String| Path::new(&directory.path).starts_with(parent));
        if all.iter().any(|parent| parent.node == *node && is_below(&parent.path)) {
            continue;
        }
        if options.exclude.iter().any(is_below) {
            omitted.push(format!("the bound path {node}:{path}, which was excluded"));
        } else {
            all.insert(directory.clone());
        }
    }
    all
}

/// Returns the apps that can write in a directory through their bound paths.
fn writers(state: &State, HostDirectory { node, path }: &HostDirectory) -> BTreeSet<AppId> {
    let overlaps =
        |bound: &str| Path::new(bound).starts_with(path) || Path::new(path).starts_with(bound);
    let apps = state.apps.values().map(|record| &record.app);
    apps.filter(|app| app.pinned_node() == Some(node) && app.written_bound_paths().any(overlaps))
        .map(|app| app.id.clone())
        .collect()
}

/// Adds the volumes to `undecided` that need a choice between `--pause` and `--live`.
fn volume_sets(
    state: &State,
    options: &BackupOptions,
    undecided: &mut Vec<String>,
) -> Result<Vec<VolumeSet>, BackupPlanError> {
    let is_included =
        |volume: &VolumeRecord| volume.has_data() && !options.exclude.contains(&volume.name);
    let (users, mut planned) = (state.apps_by_volume(), BTreeSet::new());
    let has_app = |volume: &VolumeRecord| {
        volume.instance_of.as_ref().is_some_and(|app| state.apps.contains_key(app))
    };
    let mut sets = Vec::new();
    for (id, volume) in state.volumes.iter() {
        let Some(owner) =
            volume.node.as_ref().filter(|_| is_included(volume) && !planned.contains(id))
        else {
            continue;
        };
        let members =
            state.moves_with(id).into_iter().filter_map(|id| state.volumes.get_key_value(id));
        let members: Vec<_> = members.filter(|(_, volume)| is_included(volume)).collect();
        // Two snapshots are not taken at the same instant.
        let pauses = options.plain_volumes == Some(PlainVolumeCopy::Pause)
            && (members.len() > 1 || volume.format != VolumeFormat::Btrfs);
        let mut set = VolumeSet { agent_id: owner.clone(), volumes: Vec::new() };
        for (id, volume) in members {
            check_available(state, volume, owner)?;
            if pauses && state.tasks_mounting(id).next().is_some() {
                check_resumable(state, owner, &volume.name)?;
            }
            let method = match volume.format {
                _ if pauses => CopyMethod::Paused,
                VolumeFormat::Btrfs => CopyMethod::Snapshot,
                // An app that is scaled to zero can start during the copy.
                VolumeFormat::Directory if users.contains_key(id) || has_app(volume) => {
                    CopyMethod::Live
                }
                VolumeFormat::Directory => CopyMethod::Unused,
            };
            if method == CopyMethod::Live && options.plain_volumes.is_none() {
                undecided.push(volume.name.clone());
            }
            planned.insert(id);
            set.volumes.push(PlannedVolume { id: id.clone(), name: volume.name.clone(), method });
        }
        sets.push(set);
    }
    Ok(sets)
}

fn check_available(
    state: &State,
    volume: &VolumeRecord,
    owner: &AgentId,
) -> Result<(), BackupPlanError> {
    if volume.awaits_restore {
        return Err(BackupPlanError::AwaitsRestore(volume.name.clone()));
    }
    if state.is_reachable(owner) {
        return Ok(());
    }
    Err(BackupPlanError::VolumeUnreachable {
        volume: volume.name.clone(),
        node: state.agent_name(owner),
    })
}

/// Fails if the tasks that stop for the copy of `item` could not start again.
fn check_resumable(state: &State, node: &AgentId, item: &str) -> Result<(), BackupPlanError> {
    if !state.is_draining(node) {
        return Ok(());
    }
    Err(BackupPlanError::Drained { item: item.into(), node: state.agent_name(node) })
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

/// Describes the shares and host paths that an app mounts, except for those in the backup.
fn outside_data(state: &State, app: &App, options: &BackupOptions) -> Vec<String> {
    let volumes = || app.container.iter().flat_map(|container| &container.volumes);
    let mut data: Vec<String> = volumes()
        .filter_map(|volume| match volume.external_source()? {
            Ok(ExternalSource::Share(share)) => Some(format!("the share {}", share.device())),
            _ => None,
        })
        .collect();
    let of_app = volumes().filter_map(|volume| match volume {
        Volume::Host { host_path, .. } => Some(host_path),
        _ => None,
    });
    let of_pod =
        app.pod.iter().flat_map(|pod| &pod.volumes).filter_map(|volume| match &volume.source {
            VolumeSource::Host(path) => Some(path),
            _ => None,
        });
    let tasks = state.instances_of(&app.id).filter_map(|instance| instance.task.as_ref());
    let nodes: BTreeSet<String> = tasks.map(|task| state.agent_name(&task.agent_id)).collect();
    // A relative path is in the task's sandbox.
    for path in of_app.chain(of_pod).filter(|path| path.starts_with('/')) {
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
