//! Turns the state in a full backup into records for a new cluster, which keeps its own nodes and keys.

use super::RestorePlanError;
use super::placement::{self, RestoreRequest, Successors};
use crate::command::{Rejection, RestoredRecord};
use crate::level::Gate;
use crate::model::{
    Agent, AgentId, AppRecord, Goal, Instance, Reservation, RetainedData, State, Time,
    VolumeFormat, VolumeId, VolumeRecord, VolumeRetention,
};
use crate::model::{ClusterSettings, DataItem, HostDirectory, ItemRecord, ItemState, NodeSettings};
use crate::remedy::Operation;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Restored volumes skip this many epochs. A disk of the old cluster that turns up later may be from
/// a later epoch than the backup, and must not replace the restored data.
const EPOCH_JUMP: u64 = 1000;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RestorePlan {
    /// See [`crate::model::RestoreRecord::nodes`].
    pub nodes: BTreeMap<String, AgentId>,
    /// Each record follows those on which it depends.
    pub records: Vec<RestoredRecord>,
    /// The names of the volumes that need their data.
    pub pending_volumes: Vec<String>,
    pub warnings: Vec<String>,
}

impl State {
    fn awaits_any_restore(&self) -> bool {
        self.volumes.values().any(|volume| volume.state.awaits_restore())
            || self.awaited_paths().next().is_some()
    }

    /// Checks that the cluster is empty, or that it is being restored from the same backup.
    pub(crate) fn check_restorable(&self, backup: &str) -> Result<(), Rejection> {
        match &self.restore {
            Some(restore) if restore.backup == backup => return Ok(()),
            // Another backup of the same cluster can supply the data that is still missing.
            Some(restore)
                if self.follows(crate::replay::NODE_LOSS)
                    && restore.backup.split(' ').next() == backup.split(' ').next()
                    && (!restore.has_all_records || self.awaits_any_restore()) =>
            {
                return Ok(());
            }
            // Its agents may still be deleting volumes with the same IDs.
            Some(_) => return Err(Rejection::RestoredBefore),
            None => {}
        }
        let apps = self.apps.keys().map(|id| format!("the app {id}"));
        let jobs = self.lasting_jobs().map(|name| format!("the job {}", name.as_str()));
        let volumes = self.volumes.values().map(|volume| format!("the volume {}", volume.name));
        let spaces = self.kv.spaces.keys().map(|id| format!("the key space {id}"));
        // The contents of its revisions would take the place of the saved ones.
        let projects = self.projects.values().map(|record| {
            format!(
                "the record of a project (`{}`)",
                Operation::ForgetProject { project: record.spec.name.clone() }
            )
        });
        apps.chain(jobs)
            .chain(volumes)
            .chain(spaces)
            .chain(projects)
            .next()
            .map_or(Ok(()), |what| Err(Rejection::NotEmpty(what)))
    }
}

/// # Errors
/// The cluster is not empty, or its nodes cannot hold the volumes.
pub fn plan_restore(
    state: &State,
    mut saved: State,
    request: &RestoreRequest,
) -> Result<RestorePlan, RestorePlanError> {
    state.check_restorable(&request.backup)?;
    let mut target = state.clone();
    // The volumes that were stored next to a local repository must be next to it again.
    let mut requested =
        BTreeMap::from_iter(saved.repository_node().cloned().zip(state.repository_node().cloned()));
    requested.retain(|old, _| saved.agents.values().any(|agent| agent.name == *old));
    requested.extend(request.nodes.clone());
    let successors = placement::successors(state, &saved, &requested)?;
    let saved_proxies = saved.settings.trusted_proxies.clone();
    saved.settings = restored_settings(&state.settings, &saved.settings, &successors);
    let mut records = cluster_records(&saved, &successors);
    records.extend(user_records(state, &saved));
    if state.supports(Gate::KnownData) {
        records.extend(path_records(&saved, &successors));
    }
    for record in &records {
        if let RestoredRecord::Agent(id, settings) = record {
            target.agent_settings.entry(id.clone()).or_insert_with(|| settings.clone());
        }
    }
    let mut warnings = adapt_definitions(&mut saved, &successors);
    if saved_proxies.iter().any(|proxy| !saved.settings.trusted_proxies.contains(proxy)) {
        warnings.push(format!(
            "this cluster keeps its own trusted-proxies; the backup has {}",
            saved_proxies.join(",")
        ));
    }
    let owners = placement::owners(&target, &saved, &successors, request)?;
    let workloads = Workloads { saved: &saved, owners, now: state.now.max(saved.now) };
    let first_workload = records.len();
    records.extend(workloads.records());
    let is_finished = state.restore.as_ref().is_some_and(|restore| restore.has_all_records);
    let planned = records[first_workload..].iter().filter_map(|record| match record {
        RestoredRecord::Volume(_, volume) => state
            .volume_named(&volume.name)
            .map(|(_, current)| current)
            .or((!is_finished).then_some(&**volume)),
        _ => None,
    });
    let only_here =
        state.volumes.values().filter(|volume| saved.volume_named(&volume.name).is_none());
    let pending_volumes = planned
        .chain(only_here)
        .filter(|volume| volume.state.awaits_restore())
        .map(|volume| volume.name.clone())
        .collect();
    if state.restore.as_ref().is_some_and(|restore| restore.backup != request.backup) {
        warnings.push("what was restored from another backup stays as it is. `bramble restore --project` replaces a project's data".into());
    }
    for app in saved.apps.values().map(|record| &record.app).filter(|app| app.instances > 0) {
        if !target.agents.values().any(|agent| placement::meets_constraints(&target, agent, app)) {
            warnings.push(format!(
                "no node meets the constraints of {}, so it will stay pending",
                app.id
            ));
        }
    }
    let nodes = successors.into_iter().map(|(old, new)| (old, new.id.clone())).collect();
    Ok(RestorePlan { nodes, records, pending_volumes, warnings })
}

/// The new cluster's own settings stay, and the API keeps the port at which the client reaches it.
fn restored_settings(
    current: &ClusterSettings,
    saved: &ClusterSettings,
    successors: &Successors<'_>,
) -> ClusterSettings {
    let merge = |current: NodeSettings, saved: NodeSettings| {
        current.or(NodeSettings { api_port: None, ..saved })
    };
    let mut nodes = current.nodes.clone();
    for (old, settings) in &saved.nodes {
        let Some(new) = successors.get(old) else { continue };
        let own = nodes.entry(new.name.clone()).or_default();
        *own = merge(*own, *settings);
    }
    nodes.retain(|_, own| !own.is_empty());
    let with_proxies = if current.trusted_proxies.is_empty() { saved } else { current };
    ClusterSettings {
        dropout_tolerance_ms: current.dropout_tolerance_ms.or(saved.dropout_tolerance_ms),
        network_range: current.network_range.or(saved.network_range),
        network_transport: current.network_transport.or(saved.network_transport),
        cluster_address: current.cluster_address.or(saved.cluster_address),
        trusted_proxies: with_proxies.trusted_proxies.clone(),
        all_nodes: merge(current.all_nodes, saved.all_nodes),
        masters: saved.masters.clone().into_iter().chain(current.masters.clone()).collect(),
        nodes,
    }
}

fn user_records(state: &State, saved: &State) -> Vec<RestoredRecord> {
    let users = saved.users.clone().into_iter().map(|(name, mut user)| {
        if !state.supports(Gate::KnownData) {
            return RestoredRecord::User(name, user);
        }
        // The backup may be of a cluster that had not confirmed its own restore.
        if let Some(held) = saved.unconfirmed.credentials.get(&name).cloned() {
            user.password = user.password.or(held.password);
            user.tokens.extend(held.tokens);
        }
        RestoredRecord::UnconfirmedUser(name, user)
    });
    users.collect()
}

/// Expects each path that has held data on the successor of its node, where apps wait if it is missing. An earlier
/// record takes the place of this one for a path that the backup has.
fn path_records(saved: &State, successors: &Successors<'_>) -> Vec<RestoredRecord> {
    let used = saved.path_records().filter(|(_, record)| !record.apps.is_empty());
    let records = used.filter_map(|(old, record)| {
        let new = successors.get(&old.node)?;
        let item = DataItem::Path(HostDirectory { node: new.name.clone(), ..old.clone() });
        let record = ItemRecord {
            state: ItemState::Present,
            holder: Some(new.id.clone()),
            apps: record.apps.clone(),
            project: record.project.clone(),
            former_nodes: vec![old.node.clone()],
            ..ItemRecord::default()
        };
        Some(RestoredRecord::Item(item, record))
    });
    records.collect()
}

/// Returns the records that do not depend on the placement of volumes.
fn cluster_records(saved: &State, successors: &Successors<'_>) -> Vec<RestoredRecord> {
    use RestoredRecord as Record;
    let clock = Record::Clock { now: saved.now, networks_since: saved.overlay.since };
    let mut records = vec![clock, Record::Settings(saved.settings.clone())];
    records.extend(saved.agent_settings.iter().filter_map(|(id, settings)| {
        Some(Record::Agent(successors.get(&saved.agent_name(id))?.id.clone(), settings.clone()))
    }));

    records.extend(saved.roles.clone().into_iter().map(|(name, role)| Record::Role(name, role)));
    let middlewares = saved.middlewares.clone().into_iter();
    records.extend(middlewares.map(|(name, middleware)| Record::Middleware(name, middleware)));
    records.extend(saved.callbacks.iter().cloned().map(Record::Callback));
    let networks = saved.overlay.networks.clone();
    records.extend(networks.into_iter().map(|(name, network)| Record::Network(name, network)));
    records.extend(
        saved.image_names.clone().into_iter().map(|(name, image)| Record::Image(name, image)),
    );
    for (id, space) in &saved.kv.spaces {
        records.extend(
            space
                .keys
                .iter()
                .map(|(key, record)| Record::Key(id.clone(), key.clone(), record.clone())),
        );
    }
    records.extend((!saved.kv.is_unused()).then(|| Record::KeyIndex(saved.kv.next_index())));
    records.extend(saved.groups.clone().into_iter().map(|(id, group)| Record::Group(id, group)));
    for (id, mut project) in saved.projects.clone() {
        let spec = &mut Arc::make_mut(&mut project).spec;
        let pins = spec.services.values_mut().flat_map(|service| &mut service.pin);
        for node in pins.chain(&mut spec.home) {
            if let Some(new) = successors.get(node.as_str()) {
                node.clone_from(&new.name);
            }
        }
        records.push(Record::Project(id, project));
    }
    records.extend(saved.backups.clone().map(|backups| {
        let mut settings = Box::new(backups.settings);
        let rename = |node: String| successors.get(&node).map_or(node, |new| new.name.clone());
        settings.repository.node = settings.repository.node.take().map(rename);
        let directories = std::mem::take(&mut settings.options.host_directories).into_iter();
        settings.options.host_directories = directories
            .map(|directory| crate::model::HostDirectory {
                node: rename(directory.node),
                ..directory
            })
            .collect();
        Record::Schedule(settings)
    }));
    records
}

/// Pins apps and jobs to the new nodes, and drops versions that were never promoted. Returns warnings.
fn adapt_definitions(saved: &mut State, successors: &Successors<'_>) -> Vec<String> {
    let stable =
        saved.apps.keys().filter_map(|id| Some((id.clone(), saved.staged_rollout(id)?.stable)));
    let stable: BTreeMap<_, _> = stable.collect();
    let mut warnings = Vec::new();
    let successor = |old: &str| Some(successors.get(old)?.name.clone());
    for (id, record) in &mut saved.apps {
        if let Some(at) =
            record.versions.iter().position(|app| Some(&app.version) == stable.get(id))
        {
            record.app = record.versions.remove(at);
            record.versions.truncate(at);
            warnings.push(format!(
                "{id} returns to its stable version, because its update was not promoted"
            ));
        }
        for app in record.versions.iter_mut().chain([&mut record.app]) {
            placement::repin(app, successor);
        }
    }
    for record in saved.jobs.values_mut() {
        placement::repin(&mut Arc::make_mut(record).job.app, successor);
    }
    warnings
}

/// The saved volumes, apps and jobs, with the new owners of the volumes.
struct Workloads<'a> {
    saved: &'a State,
    owners: BTreeMap<VolumeId, &'a Agent>,
    now: Time,
}

impl Workloads<'_> {
    fn records(&self) -> Vec<RestoredRecord> {
        let saved = self.saved;
        let instances = || saved.instances.values().filter(|instance| !instance.wiped);
        let mut retained = saved.retained_data();
        for instance in instances().filter(|instance| !saved.apps.contains_key(&instance.app_id)) {
            let Some(reservation) = instance.reservation.clone() else { continue };
            let (app_id, incarnation) =
                (instance.app_id.clone(), instance.incarnation.saturating_add(1));
            retained.insert(
                instance.id.clone(),
                RetainedData { app_id, reservation, incarnation, since: self.now },
            );
        }
        let reservations = instances().flat_map(|instance| &instance.reservation);
        let reservations = reservations.chain(retained.values().map(|data| &data.reservation));
        let reserved: BTreeSet<&VolumeId> =
            reservations.flat_map(Reservation::volume_ids).collect();
        let volumes = saved
            .volumes
            .iter()
            .filter(|(id, volume)| volume.instance_of.is_none() || reserved.contains(id));
        let retentions: BTreeMap<_, _> =
            retained.iter().flat_map(|(id, data)| data.retentions(id)).collect();
        let mut records: Vec<_> = volumes
            .map(|(id, volume)| {
                let retention = retentions
                    .get(id)
                    .map(|saved| VolumeRetention { since: self.now, ..saved.clone() });
                RestoredRecord::Volume(
                    id.clone(),
                    Box::new(VolumeRecord { retention, ..self.volume(id, volume) }),
                )
            })
            .collect();
        for (id, record) in &saved.apps {
            let instances = saved.instances_of(id).filter_map(|instance| self.instance(instance));
            let record =
                AppRecord { delay: <_>::default(), failures: BTreeMap::new(), ..record.clone() };
            records.push(RestoredRecord::App(Box::new(record), instances.collect()));
        }
        records.extend(
            saved
                .lasting_jobs()
                .filter_map(|name| saved.jobs.get(name))
                .cloned()
                .map(RestoredRecord::Job),
        );
        records
    }

    fn volume(&self, id: &VolumeId, saved: &VolumeRecord) -> VolumeRecord {
        let mut volume = saved.clone();
        volume.reset();
        VolumeRecord {
            node: self.owners.get(id).map(|owner| owner.id.clone()),
            format: if saved.needs_btrfs() { VolumeFormat::Btrfs } else { VolumeFormat::Directory },
            epoch: saved.epoch.saturating_add(EPOCH_JUMP),
            state: if saved.has_data() { ItemState::Lost } else { volume.state },
            last_move: None,
            backed_up_at: None,
            ..volume
        }
    }

    fn reservation(&self, saved: &Reservation) -> Option<Reservation> {
        let has_owner = saved.volume_ids().any(|id| self.owners.contains_key(id))
            || self.saved.is_unplaced(saved);
        has_owner.then(|| Reservation { volumes: saved.volumes.clone(), ..Reservation::default() })
    }

    /// Returns an instance that outlasts its task. One with volumes is parked, and the app starts
    /// again with those that were parked last.
    fn instance(&self, saved: &Instance) -> Option<Instance> {
        let reservation =
            saved.reservation.as_ref().and_then(|reservation| self.reservation(reservation));
        (!saved.wiped && (saved.completed || reservation.is_some())).then(|| Instance {
            goal: if saved.completed { saved.goal } else { Goal::Stopped },
            since: if saved.goal == Goal::Running { self.now } else { saved.since },
            incarnation: saved.incarnation.saturating_add(1),
            task: None,
            address: None,
            layer: None,
            reservation,
            ..saved.clone()
        })
    }
}
