//! Reservations: the volumes that an instance keeps on one agent across its tasks.
//!
//! An instance keeps its volumes until a user explicitly releases them. Nothing else may free them,
//! so scaling and restarts lose no data. The data of a removed instance (its app was removed, or
//! its agent was unreachable for too long) is retained for a while.

use crate::model::{
    Agent, AgentId, App, AppId, BYTES_PER_MIB, Goal, Instance, InstanceId, Resources, State,
    VOLUME_NAME_BYTES_MAX, Volume, VolumeId, VolumeRecord, VolumeSource,
};
use crate::replay;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The persistent volumes of one instance. Their records say where they are: see [`State::node_of`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reservation {
    /// Stored only below [`replay::VOLUME_RECORDS`].
    #[serde(default, rename = "agent_id", skip_serializing_if = "Option::is_none")]
    pub legacy_agent: Option<AgentId>,
    /// The name of `legacy_agent` at the time of the reservation.
    #[serde(default, rename = "host", skip_serializing_if = "Option::is_none")]
    pub legacy_host: Option<String>,
    /// In the order of the definition.
    pub volumes: Vec<LocalVolume>,
}

/// The node that holds an instance's persistent volumes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReservedNode {
    pub agent_id: AgentId,
    pub host: String,
}

/// A persistent volume of one instance.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LocalVolume {
    pub id: VolumeId,
    /// The path from the app definition, relative to the sandbox. For a pod, the volume's name.
    pub container_path: String,
    /// The reserved size; nothing prevents the task from writing more.
    pub size_bytes: u64,
}

impl VolumeId {
    /// Builds a volume id: `<safe app id>#<container path>#<instance UUID>`.
    ///
    /// Instance UUIDs are never reused and an instance's volumes have distinct paths, so the id is
    /// unique forever and a released volume is never needed again.
    pub fn compose(instance: &InstanceId, app: &AppId, container_path: &str) -> Self {
        let prefix = InstanceId::prefix(app);
        let uuid = instance.as_str().strip_prefix(&prefix).unwrap_or(instance.as_str());
        Self::new(format!("{}#{container_path}#{uuid}", app.safe()))
    }

    /// Returns the instance UUID at the end of the id.
    pub fn uuid(&self) -> &str {
        self.as_str().rsplit_once('#').map_or("", |(_, uuid)| uuid)
    }
}

impl Reservation {
    /// The reservation of `instance` on `agent`; `None` for an app without volumes.
    pub fn of(app: &App, instance: &InstanceId, agent: &Agent) -> Option<Self> {
        let volumes: Vec<LocalVolume> = app
            .local_volumes()
            .map(|(path, size_bytes)| LocalVolume {
                id: VolumeId::compose(instance, &app.id, path),
                container_path: path.to_string(),
                size_bytes,
            })
            .collect();
        (!volumes.is_empty()).then(|| Self {
            legacy_agent: Some(agent.id.clone()),
            legacy_host: Some(agent.name.clone()),
            volumes,
        })
    }

    /// Returns the resources that the reservation takes on its agent.
    pub fn resources(&self) -> Resources {
        disk(self.volumes.iter().map(|v| v.size_bytes))
    }

    /// Adds the volumes of `wanted` that the reservation lacks, and grows those that are smaller.
    pub fn extended(mut self, wanted: Reservation) -> Self {
        for volume in wanted.volumes {
            match self
                .volumes
                .iter_mut()
                .find(|existing| existing.container_path == volume.container_path)
            {
                Some(existing) => existing.size_bytes = existing.size_bytes.max(volume.size_bytes),
                None => self.volumes.push(volume),
            }
        }
        self
    }
}

impl App {
    /// Returns the path (for a pod, the name) and size in bytes of each persistent volume, in
    /// definition order.
    pub fn local_volumes(&self) -> impl Iterator<Item = (&str, u64)> {
        let app_volumes = self.container.iter().flat_map(|c| &c.volumes).filter_map(|v| match v {
            Volume::Persistent { container_path, size_mib, .. } => Some((container_path, size_mib)),
            _ => None,
        });
        let pod_volumes =
            self.pod.iter().flat_map(|pod| &pod.volumes).filter_map(|v| match &v.source {
                VolumeSource::Persistent { size_mib, .. } => Some((&v.name, size_mib)),
                _ => None,
            });
        app_volumes
            .chain(pod_volumes)
            .map(|(path, mib)| (path.as_str(), mib.saturating_mul(BYTES_PER_MIB)))
    }

    /// The resources that the volumes of a new instance take.
    pub fn volume_resources(&self) -> Resources {
        disk(self.local_volumes().map(|(_, bytes)| bytes))
    }
}

impl Instance {
    /// Returns whether the instance is parked: stopped and without a task, but still holding its
    /// volumes.
    pub fn is_parked(&self) -> bool {
        self.goal == Goal::Stopped && self.task.is_none()
    }
}

impl State {
    /// Returns the node of a reservation's volumes. If only some have failed over, that is their new node.
    pub fn node_of<'a>(&'a self, reservation: &'a Reservation) -> Option<&'a AgentId> {
        let records = reservation.volume_ids().filter_map(|id| self.volumes.get(id));
        let recorded = || records.max_by_key(|volume| volume.epoch)?.node.as_ref();
        reservation.legacy_agent.as_ref().or_else(recorded)
    }

    pub fn reserved_node(&self, reservation: &Reservation) -> Option<ReservedNode> {
        let agent_id = self.node_of(reservation)?.clone();
        let host = reservation.legacy_host.clone().unwrap_or_else(|| self.agent_name(&agent_id));
        Some(ReservedNode { agent_id, host })
    }

    pub(crate) fn is_in_reach(&self, reservation: &Reservation) -> bool {
        self.node_of(reservation).is_some_and(|node| self.is_reachable(node))
            || self.is_unplaced(reservation)
    }

    /// Whether a recreated app continues with retained data. It does not start empty while a backup has that data.
    pub(crate) fn is_worth_reusing(&self, reservation: &Reservation) -> bool {
        let volumes = reservation.volume_ids().filter_map(|id| self.volumes.get(id));
        let mut records = volumes
            .map(|volume| self.item_record(&crate::model::DataItem::Volume(volume.name.clone())));
        self.is_in_reach(reservation)
            || (self.follows(crate::replay::NODE_LOSS)
                && records.any(|record| record.saved_at().is_some()))
    }

    /// Whether a reservation has lost its node, and waits for a restore onto another.
    pub(crate) fn is_unplaced(&self, reservation: &Reservation) -> bool {
        let mut volumes = reservation.volume_ids().filter_map(|id| self.volumes.get(id));
        volumes.any(|volume| volume.state.awaits_restore() && volume.node.is_none())
    }

    /// Returns whether an instance of an app can use a reservation's data.
    pub fn fits(&self, reservation: &Reservation, app: &App) -> bool {
        let mut reserved =
            reservation.volumes.iter().map(|v| (v.container_path.as_str(), v.size_bytes));
        if self.follows(replay::VOLUMES) {
            reserved.any(|(path, _)| app.local_volumes().any(|(other, _)| other == path))
        } else {
            reserved.eq(app.local_volumes())
        }
    }

    /// Adds a record for each volume of a reservation that has none, and returns their ids.
    pub(crate) fn record_reservation(
        &mut self,
        app_id: &AppId,
        reservation: &Reservation,
        node: &AgentId,
    ) -> Vec<VolumeId> {
        if !self.follows(replay::VOLUMES) {
            return Vec::new();
        }
        let mut added = Vec::new();
        for volume in &reservation.volumes {
            if self.volumes.contains_key(&volume.id) {
                continue;
            }
            let name = generated_name(app_id, volume);
            let record = VolumeRecord {
                instance_of: Some(app_id.clone()),
                node: Some(node.clone()),
                size_bytes: volume.size_bytes,
                ..VolumeRecord::new(name, app_id.to_string(), self.now)
            };
            added.push((volume.id.clone(), record));
        }
        let ids = added.iter().map(|(id, _)| id.clone()).collect();
        added.into_iter().for_each(|(id, volume)| self.volumes.insert(id, volume));
        ids
    }

    /// Returns the reservations that name their own node, including those of removed instances.
    pub(crate) fn legacy_reservations(
        &self,
    ) -> impl Iterator<Item = (&AppId, &Reservation, &AgentId)> {
        let active = self
            .instances
            .values()
            .map(|instance| (&instance.app_id, instance.reservation.as_ref()));
        let retained =
            self.legacy_retained.values().map(|data| (&data.app_id, Some(&data.reservation)));
        active.chain(retained).filter_map(|(app_id, reservation)| {
            Some((app_id, reservation?, reservation?.legacy_agent.as_ref()?))
        })
    }

    /// Returns the reservations on each agent apart from tasks: all copies of volumes, and released
    /// volumes that the agent has not deleted yet.
    pub fn reserved(&self) -> BTreeMap<&AgentId, Resources> {
        let unrecorded = (!self.follows(replay::VOLUMES)).then(|| self.legacy_reservations());
        let unrecorded = unrecorded.into_iter().flatten();
        let copies = self.volumes.values().flat_map(|volume| {
            let resources = disk([volume.reserved_bytes()].into_iter());
            volume.holders().map(move |agent_id| (agent_id, resources))
        });
        let retained = unrecorded.map(|(_, r, agent_id)| (agent_id, r.resources())).chain(copies);
        let released = self
            .released_copies()
            .map(|(agent_id, _, bytes)| (agent_id, disk([bytes].into_iter())));
        let mut reserved: BTreeMap<&AgentId, Resources> = BTreeMap::new();
        for (agent_id, resources) in retained.chain(released) {
            let sum = reserved.entry(agent_id).or_default();
            *sum = sum.plus(&resources);
        }
        reserved
    }
}

/// Returns `<app>_<path>_<start of the instance's UUID>`, shortened to a valid volume name.
fn generated_name(app_id: &AppId, volume: &LocalVolume) -> String {
    const UUID_CHARS: usize = 13;
    let path = volume.container_path.trim_start_matches('/');
    let prefix = format!("{}_{path}", app_id.safe());
    let valid = |c: char| if c.is_ascii_alphanumeric() || matches!(c, '_' | '.') { c } else { '-' };
    let skipped = prefix.chars().count().saturating_sub(VOLUME_NAME_BYTES_MAX - UUID_CHARS - 1);
    let prefix: String = prefix.chars().skip(skipped).map(valid).collect();
    let uuid: String = volume.id.uuid().chars().take(UUID_CHARS).map(valid).collect();
    format!("{}_{uuid}", prefix.trim_start_matches(['_', '.', '-']))
}

fn disk(sizes: impl Iterator<Item = u64>) -> Resources {
    let disk_bytes = sizes.fold(0, u64::saturating_add);
    Resources { disk_bytes, ..Resources::default() }
}
