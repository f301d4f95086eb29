//! Predicts what the loss of one node would cost, with the real deployer, scheduler and volume loop.

mod rehearsal;

use crate::deploy::{Holdings, needed_images};
use crate::model::{
    AgentId, App, AppId, DataItem, Goal, Instance, NodeId, Offer, State, Time, UnreachableStrategy,
    VolumeId, VolumeRecord, VolumeReports,
};
use crate::scheduler::Reason;
use crate::{taskenv, volumes};
use rehearsal::Rehearsal;
use std::collections::{BTreeMap, BTreeSet};

/// The leader's view of the cluster.
pub struct Facts<'a> {
    pub state: &'a State,
    pub offers: &'a [Offer],
    pub reports: &'a VolumeReports,
    pub holdings: &'a Holdings,
    /// Whether each voter responds.
    pub voters: &'a BTreeMap<NodeId, bool>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Loss {
    pub has_quorum: bool,
    /// The apps that lose a task.
    pub apps: BTreeMap<AppId, AppOutcome>,
    /// The data on the node, each with its best copy elsewhere.
    pub data: BTreeMap<DataItem, BestCopy>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AppOutcome {
    /// The tasks that would run in the end.
    pub running: usize,
    /// The agents that get new tasks.
    pub moves_to: BTreeSet<AgentId>,
    /// How long the cluster waits for the silent node.
    pub delay_ms: u64,
    pub risk: Option<Risk>,
}

/// Why tasks are not replaced, or what their replacement depends on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Risk {
    NoQuorum,
    SingleCopy {
        volume: String,
    },
    ManualFailover {
        volume: String,
    },
    FailoverBlocked {
        volume: String,
        obstacle: String,
    },
    Pinned,
    /// The app's `unreachableStrategy` is `disabled`.
    NeverReplaced,
    /// A deployment that cannot finish holds the app.
    Deploying,
    NoNodeFits(Vec<(AgentId, Vec<Reason>)>),
    ImageLost {
        image: String,
    },
    /// The app moves only if its registry has the image.
    NeedsRegistry {
        image: String,
    },
    /// The app moves only if its `fetch` URIs can be downloaded.
    NeedsDownload,
    /// The app moves, but the files of its host volume do not.
    HostPath {
        path: String,
    },
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BestCopy {
    Replica {
        agent_id: AgentId,
        taken_at: Time,
    },
    Backup {
        started_at: Time,
        directory: Option<String>,
    },
    /// Only the repository on the same node has one.
    BackupOnNode {
        started_at: Time,
    },
    None,
}

pub fn loss_of(facts: &Facts<'_>, node: &NodeId) -> Loss {
    let (state, lost) = (facts.state, &node.agent());
    let remaining = facts.voters.iter().filter(|(id, responds)| *id != node && **responds).count();
    let has_quorum = remaining * 2 > facts.voters.len();
    let judge = Judge { facts, lost, has_quorum, after: Rehearsal::of(facts, lost, has_quorum) };
    let hit = state
        .instances
        .values()
        .filter(|instance| instance.owner.is_app() && is_active(instance) && judge.ends(instance));
    let hit: BTreeMap<&AppId, &Instance> =
        hit.map(|instance| (&instance.app_id, instance)).collect();
    let apps = hit.into_iter().filter_map(|(id, instance)| {
        Some((id.clone(), judge.outcome(&state.apps.get(id)?.app, instance)))
    });
    Loss { has_quorum, apps: apps.collect(), data: data_on(state, facts.reports, lost) }
}

fn is_active(instance: &Instance) -> bool {
    instance.goal == Goal::Running && instance.task.is_some()
}

/// Compares the state before and after the loss.
struct Judge<'a> {
    facts: &'a Facts<'a>,
    lost: &'a AgentId,
    has_quorum: bool,
    after: Rehearsal,
}

impl Judge<'_> {
    /// Whether an instance's task ends with the node, or because nobody renews its lease.
    fn ends(&self, instance: &Instance) -> bool {
        let needs_lease = || {
            let assignment = self
                .facts
                .state
                .assigned_app(instance)
                .and_then(|app| taskenv::assignment(app, instance));
            assignment.is_some_and(|assignment| assignment.spec.disconnect.stops_without_lease())
        };
        instance.task.as_ref().is_some_and(|task| task.agent_id == *self.lost)
            || (!self.has_quorum && needs_lease())
    }

    fn outcome(&self, app: &App, instance: &Instance) -> AppOutcome {
        let (before, after) = (self.facts.state, &self.after.state);
        let old_tasks: BTreeSet<_> = before
            .instances_of(&app.id)
            .flat_map(|instance| &instance.task)
            .map(|task| &task.id)
            .collect();
        let survivors = after
            .instances_of(&app.id)
            .filter(|instance| is_active(instance) && !self.ends(instance));
        let tasks = survivors
            .flat_map(|instance| &instance.task)
            .filter(|task| !after.is_unreachable(task));
        let (kept, mut new): (Vec<_>, Vec<_>) =
            tasks.partition(|task| old_tasks.contains(&task.id));
        let desired = after.apps.get(&app.id).map_or(0, |record| record.app.instances as usize);
        let mut risk =
            (kept.len() + new.len() < desired.max(1)).then(|| self.obstacle(app, instance));
        if !new.is_empty() {
            risk = risk.or_else(|| self.dependency(app));
        }
        if matches!(risk, Some(Risk::ImageLost { .. })) {
            new.clear();
        }
        let failover_ms = instance
            .mounted_volumes()
            .filter_map(|id| before.volumes.get(id)?.failover_after_ms())
            .max();
        let toleration_ms = match app.unreachable {
            UnreachableStrategy::After { expunge_ms, .. } if app.is_fenced() => {
                expunge_ms.max(crate::model::FAILOVER_AFTER_MIN_MS)
            }
            UnreachableStrategy::After { inactive_ms, .. } => inactive_ms,
            UnreachableStrategy::Disabled => 0,
        };
        let dropout_ms = before.dropout_tolerance_ms(self.lost, before.now);
        let delay_ms = failover_ms.unwrap_or(dropout_ms.saturating_add(toleration_ms));
        AppOutcome {
            running: kept.len() + new.len(),
            moves_to: new.iter().map(|task| task.agent_id.clone()).collect(),
            delay_ms,
            risk,
        }
    }

    fn obstacle(&self, app: &App, instance: &Instance) -> Risk {
        let Facts { state, reports, voters, .. } = self.facts;
        // Replicating its volumes would not let it move.
        if app.is_confined_to(&state.agent_name(self.lost)) || self.loses_paths(app) {
            return Risk::Pinned;
        }
        let volumes =
            instance.mounted_volumes().filter_map(|id| self.after.state.volumes.get_key_value(id));
        let stuck = volumes.filter(|(_, volume)| volume.node.as_ref() == Some(self.lost));
        if let Some((id, record)) = stuck
            .min_by_key(|(_, volume)| (volume.desired_replicas() > 0, volume.failover_after_ms()))
        {
            let volume = record.name.clone();
            match volumes::failover_blocker(state, id, reports, voters.len()) {
                _ if record.desired_replicas() == 0 => return Risk::SingleCopy { volume },
                _ if !self.has_quorum => {}
                Some(obstacle) => return Risk::FailoverBlocked { volume, obstacle },
                None => return Risk::ManualFailover { volume },
            }
        }
        match self.after.blockers.get(&app.id) {
            _ if !self.has_quorum => Risk::NoQuorum,
            Some(blockers) => Risk::NoNodeFits(blockers.clone()),
            None if app.unreachable == UnreachableStrategy::Disabled => Risk::NeverReplaced,
            None if self.after.state.deployments.is_empty() => Risk::NoNodeFits(Vec::new()),
            None => Risk::Deploying,
        }
    }

    fn loses_paths(&self, app: &App) -> bool {
        let state = self.facts.state;
        state.is_anchored(app)
            && state.paths_of(app).any(|(_, record)| record.holder.as_ref() == Some(self.lost))
    }

    fn dependency(&self, app: &App) -> Option<Risk> {
        let images = needed_images(self.facts.state, app).into_iter();
        let gone = images
            .filter(|image| self.facts.holdings.of(image).agents.iter().all(|id| id == self.lost));
        match gone.max_by_key(|image| image.is_loaded()) {
            Some(image) if image.is_loaded() => Some(Risk::ImageLost { image: image.name() }),
            Some(image) => Some(Risk::NeedsRegistry { image: image.name() }),
            None => app
                .host_paths()
                .find(|path| !crate::model::is_time_zone_path(path))
                .map(|path| Risk::HostPath { path: path.into() })
                .or((!app.fetch.is_empty()).then_some(Risk::NeedsDownload)),
        }
    }
}

/// Whether only the replicas have a volume's current data in a usable form.
fn lacks_owner(
    state: &State,
    reports: &VolumeReports,
    id: &VolumeId,
    volume: &VolumeRecord,
) -> bool {
    volume.silent_owner(state, reports, id).is_some()
        || volume.node.as_ref().is_some_and(|owner| volume.is_unusable_on(reports, id, owner))
}

/// Returns the data of an agent, each with its best copy elsewhere.
pub fn data_on(
    state: &State,
    reports: &VolumeReports,
    agent_id: &AgentId,
) -> BTreeMap<DataItem, BestCopy> {
    let node = state.agent_name(agent_id);
    let copy = |item: DataItem| {
        let replica = match &item {
            DataItem::Path(directory) => state.has_path(agent_id, directory).then_some(None)?,
            DataItem::Volume(name) => {
                let (id, volume) = state.volume_named(name)?;
                let mut copies = volumes::substitutes(reports, id, volume);
                copies.retain(|copy| !copy.is_corrupt);
                let has_copy = copies.iter().any(|copy| copy.agent_id == agent_id);
                let is_owner = volume.node.as_ref() == Some(agent_id);
                if !(is_owner || has_copy && lacks_owner(state, reports, id, volume)) {
                    return None;
                }
                copies.into_iter().filter(|copy| copy.agent_id != agent_id).find_map(|copy| {
                    Some(BestCopy::Replica {
                        agent_id: copy.agent_id.clone(),
                        taken_at: copy.snapshot?.taken_at,
                    })
                })
            }
        };
        let backup = best_backup(state, &item, &node);
        let best = replica.filter(|replica| !supersedes(state, &backup, replica)).unwrap_or(backup);
        Some((item, best))
    };
    state.all_data_items().into_iter().filter_map(copy).collect()
}

/// Each backup is followed by a snapshot, so a replica without a later one may lack what the backup has.
fn supersedes(state: &State, backup: &BestCopy, replica: &BestCopy) -> bool {
    match (backup, replica) {
        (BestCopy::Backup { started_at, directory }, BestCopy::Replica { taken_at, .. }) => {
            started_at > taken_at && (directory.is_some() || !state.is_repository_damaged())
        }
        _ => false,
    }
}

pub fn best_backup(state: &State, item: &DataItem, lost_node: &str) -> BestCopy {
    let record = state.item_record(item);
    let is_lost_too = state.repository_node().is_some_and(|node| node == lost_node);
    let scheduled = record.scheduled.filter(|_| !is_lost_too).map(|at| (at, None));
    match (
        scheduled.max(record.directory.map(|(at, directory)| (at, Some(directory)))),
        record.scheduled,
    ) {
        (Some((started_at, directory)), _) => BestCopy::Backup { started_at, directory },
        (None, Some(started_at)) => BestCopy::BackupOnNode { started_at },
        (None, None) => BestCopy::None,
    }
}
