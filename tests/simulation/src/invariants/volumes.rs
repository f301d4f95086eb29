//! The invariants of docs/internals/volumes.md, and those of jobs and keys. They compare the disks with
//! the state, the agents' reports and the alerts.

use super::{Invariant, WorldView};
use crate::planted;
use crate::volumes::{DiskFault, JOB, Promise, Storage, counter};
use crate::world::{MASTERS, World};
use bramble_core::alerts::{AlertKind, VolumeFacts, degradation};
use bramble_core::model::*;
use bramble_core::volumes::fault_of;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// How often the disks are compared with the leader's view.
const COMPARISON_INTERVAL: Duration = Duration::from_millis(500);
/// For how long they may disagree in an undisturbed cluster.
const GRACE: Duration = Duration::from_secs(7);
/// The same for a replica's state. It is stale after 15 seconds if its round hangs.
const IN_SYNC_GRACE: Duration = Duration::from_secs(17);

type Check = fn(&World, &Storage) -> Option<String>;

pub fn all() -> Vec<Box<dyn Invariant>> {
    vec![
        Box::new(Kept("one writer of a volume", Promise::OneWriter)),
        Box::new(Kept("no write is lost silently", Promise::NoSilentLoss)),
        Box::new(Kept("unreplicated writes are kept", Promise::WritesAreKept)),
        Box::new(Kept("keys are linearizable and never expire early", Promise::Keys)),
        Box::new(InputIsKept::default()),
        Box::new(Epochs::default()),
        Box::new(Always("runs of a job do not overlap", overlapping_runs)),
        Box::new(Agreement {
            grace: IN_SYNC_GRACE,
            ..Agreement::new("in-sync is backed by evidence", unfounded_in_sync)
        }),
        Box::new(Agreement::new("a complete copy can be used", unusable_copies)),
        Box::new(Agreement::new("lost writes and copies are reported", unreported_losses)),
    ]
}

/// An invariant that the ledger checks.
struct Kept(&'static str, Promise);

fn violation(view: &WorldView, promise: Promise) -> Result<(), String> {
    let why = view
        .world
        .storage
        .as_ref()
        .and_then(|storage| storage.ledger().violations.get(&promise).cloned());
    why.map_or(Ok(()), Err)
}

impl Invariant for Kept {
    fn name(&self) -> &'static str {
        self.0
    }

    fn check(&mut self, view: &WorldView) -> Result<(), String> {
        violation(view, self.1)
    }

    fn check_final(&mut self, view: &WorldView) -> Result<(), String> {
        if let Some(storage) = view.world.storage.as_ref().filter(|_| self.1 == Promise::Keys) {
            let (acknowledged, leader) =
                (storage.ledger().counted.last().copied(), view.world.leader());
            let stored = leader.and_then(|leader| leader.store.read(counter));
            if stored < acknowledged {
                return Err(format!(
                    "the counter is {stored:?}, but {acknowledged:?} was acknowledged"
                ));
            }
        }
        self.check(view)
    }
}

struct Always(&'static str, Check);

impl Invariant for Always {
    fn name(&self) -> &'static str {
        self.0
    }

    fn check(&mut self, view: &WorldView) -> Result<(), String> {
        view.world
            .storage
            .as_ref()
            .and_then(|storage| self.1(view.world, storage))
            .map_or(Ok(()), Err)
    }
}

fn overlapping_runs(world: &World, storage: &Storage) -> Option<String> {
    let (job, ledger) = (JobName::new(JOB).path(), storage.ledger());
    let fenced = world.agents.iter().filter(|agent| !ledger.is_unfenced(&agent.record.id));
    let tasks = fenced.flat_map(|agent| agent.host.running_containers());
    let runs: Vec<TaskId> =
        tasks.filter(|(_, process)| process.app_id == job.as_str()).map(|(id, _)| id).collect();
    (runs.len() > 1).then(|| format!("{runs:?} run at once"))
}

/// Calls `check` with each running agent's own reports.
fn each_report(
    world: &World,
    mut check: impl FnMut(&AgentId, &VolumeId, &VolumeReport) -> Result<(), String>,
) -> Result<(), String> {
    for agent in &world.agents {
        let Some(reports) = agent.host.volumes().map(|volumes| volumes.reports()) else { continue };
        reports.borrow().iter().try_for_each(|(id, report)| check(&agent.record.id, id, report))?;
    }
    Ok(())
}

/// The target of a rollback stays until the rollback ends, and so does a snapshot that is being exported.
#[derive(Default)]
struct InputIsKept {
    prepared: BTreeSet<u64>,
}

impl Invariant for InputIsKept {
    fn name(&self) -> &'static str {
        "an operation keeps its input"
    }

    fn check(&mut self, view: &WorldView) -> Result<(), String> {
        violation(view, Promise::InputIsKept)?;
        each_report(view.world, |_, id, report| {
            let Some(OperationReport { id: operation, stage, .. }) = &report.operation else {
                return Ok(());
            };
            match stage {
                OperationStage::Prepared => drop(self.prepared.insert(*operation)),
                OperationStage::Failed(error)
                    if self.prepared.contains(operation)
                        && error.contains("does not exist on this node") =>
                {
                    return Err(format!(
                        "operation {operation} of {id} was prepared, but then: {error}"
                    ));
                }
                _ => {}
            }
            Ok(())
        })
    }
}

/// A volume has one owner per epoch, and the epoch of a node's data never goes back.
#[derive(Default)]
struct Epochs {
    owners: BTreeMap<(VolumeId, u64), AgentId>,
    latest: BTreeMap<(VolumeId, AgentId), u64>,
}

impl Invariant for Epochs {
    fn name(&self) -> &'static str {
        "one owner per epoch"
    }

    fn check(&mut self, view: &WorldView) -> Result<(), String> {
        // A disk that is cloned, reverted or given a new identity brings its epochs along.
        if view.world.agents.iter().any(|agent| agent.host.data_disk().is_some()) {
            return Ok(());
        }
        each_report(view.world, |node, id, report| {
            let key = (id.clone(), node.clone());
            let Some(StoredVolume { epoch, primary, .. }) = report.data else {
                self.latest.remove(&key);
                return Ok(());
            };
            if let Some(before) = self.latest.insert(key, epoch).filter(|before| *before > epoch) {
                return Err(format!("{id} on {node} went from epoch {before} back to {epoch}"));
            }
            let previous =
                primary.then(|| self.owners.insert((id.clone(), epoch), node.clone())).flatten();
            match previous.filter(|other| other != node) {
                Some(other) => {
                    Err(format!("{id} is owned by {other} and by {node} in epoch {epoch}"))
                }
                None => Ok(()),
            }
        })
    }
}

/// What the leader knows about one volume.
struct Known<'a> {
    world: &'a World,
    storage: &'a Storage,
    facts: VolumeFacts<'a>,
    id: &'a VolumeId,
    volume: &'a VolumeRecord,
}

/// The leader's view may disagree with the disks only briefly, unless the cluster is disturbed.
struct Agreement {
    name: &'static str,
    disagreements: fn(&Known) -> Vec<String>,
    grace: Duration,
    since: BTreeMap<String, Duration>,
    next_at: Duration,
}

impl Agreement {
    fn new(name: &'static str, disagreements: fn(&Known) -> Vec<String>) -> Self {
        Self { name, disagreements, grace: GRACE, since: BTreeMap::new(), next_at: Duration::ZERO }
    }
}

impl Invariant for Agreement {
    fn name(&self) -> &'static str {
        self.name
    }

    fn check(&mut self, &WorldView { world }: &WorldView) -> Result<(), String> {
        let Some(storage) = world.storage.as_ref().filter(|_| world.now >= self.next_at) else {
            return Ok(());
        };
        self.next_at = world.now + COMPARISON_INTERVAL;
        let before = std::mem::take(&mut self.since);
        let is_undisturbed = storage.ledger().disturbed_until <= world.now;
        let Some(leader) = world.leader().filter(|_| is_undisturbed) else { return Ok(()) };
        let current: Vec<String> = leader.store.read(|state| {
            leader.leader_state().volumes.read(|reports| {
                let facts = VolumeFacts { state, reports, voters: MASTERS, now: state.now };
                let known = state.volumes.iter().map(|(id, volume)| Known {
                    world,
                    storage,
                    facts,
                    id,
                    volume,
                });
                known.flat_map(|known| (self.disagreements)(&known)).collect()
            })
        });
        for why in current {
            let since = before.get(&why).copied().unwrap_or(world.now);
            if world.now - since >= self.grace {
                return Err(why);
            }
            self.since.insert(why, since);
        }
        Ok(())
    }
}

fn unfounded_in_sync(&Known { storage, facts, id, volume, .. }: &Known) -> Vec<String> {
    // A replica does not fall behind an owner that cannot write.
    let owner = volume
        .node
        .as_ref()
        .filter(|owner| fault_of(facts.reports, owner, id) != Some(VolumeFault::Unusable));
    let Some(live) = owner.and_then(|owner| storage.disk(owner).live(id)) else {
        return Vec::new();
    };
    let in_sync =
        volume.replicas.iter().filter(|(_, replica)| replica.state == ReplicaState::InSync);
    let copies = in_sync
        .map(|(node, _)| (node, storage.disk(node).newest_copy(id).map(|copy| copy.version)));
    let behind = copies.filter(|(_, version)| *version != Some(live.version));
    let epoch = volume.epoch;
    behind
        .map(|(node, version)| {
            format!("{id} is in sync on {node} in epoch {epoch}, but stays at write {version:?}")
        })
        .collect()
}

fn unusable_copies(&Known { world, storage, facts, id, volume }: &Known) -> Vec<String> {
    let has_copy = storage.disks.iter().filter(|(node, disk)| {
        let is_healthy = disk.fault_end(DiskFault::Fail) < world.now && !disk.has_read_only_mount();
        volume.node.as_ref() != Some(node) && is_healthy && disk.newest_copy(id).is_some()
    });
    let errors = has_copy.filter_map(|(node, _)| {
        planted::manual_failover(
            world.planted,
            facts.state,
            facts.reports,
            (id, volume),
            Some(node),
            true,
        )
        .err()
    });
    errors.collect()
}

fn unreported_losses(&Known { storage, facts, id, volume, .. }: &Known) -> Vec<String> {
    let alerts = facts.alerts_of(id, volume);
    let is_diverged = |alert: &bramble_core::alerts::Alert| alert.kind == AlertKind::VolumeDiverged;
    // A node cannot list the snapshots of a copy that it cannot mount.
    let readable = volume
        .holders()
        .filter(|node| fault_of(facts.reports, node, id) != Some(VolumeFault::Unusable));
    let mut snapshots = readable.flat_map(|node| storage.disk(node).snapshots(id));
    let has_diverged = snapshots.any(|(snapshot, _)| snapshot.kind == SnapshotKind::Diverged);
    let mut others = storage.disks.iter().filter(|(node, _)| volume.node.as_ref() != Some(node));
    let lacks_copy = volume.state.is_provisioned()
        && volume.desired_replicas() > 0
        && volume.operation.is_none()
        && others.all(|(_, disk)| disk.newest_copy(id).is_none());
    let is_degraded = degradation(facts.state, volume).is_some() || !alerts.iter().all(is_diverged);
    let problems = [
        (has_diverged && !alerts.iter().any(is_diverged), "has writes that were not replicated"),
        (lacks_copy && !is_degraded, "has no copy"),
    ];
    problems
        .iter()
        .filter(|problem| problem.0)
        .map(|(_, what)| format!("{id} {what}, but no alert"))
        .collect()
}
