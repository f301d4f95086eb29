//! The end of a volume's life: its data is retained for a while, and then released to its agents.

use crate::model::{AgentId, AppId, InstanceId, LocalVolume, Reservation, State, Time, VolumeId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// How long the data of a removed instance is retained.
pub const DATA_RETENTION_MS: u64 = 7 * 24 * 60 * 60 * 1000;
/// Retained data may use up to an agent's disk size divided by this value. Beyond that, the oldest
/// data is deleted first.
pub const RETAINED_DISK_DIVISOR: u64 = 4;

/// Marks the volume of a removed instance, and holds what is needed to recreate the instance.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeRetention {
    pub instance_id: InstanceId,
    pub app_id: AppId,
    pub container_path: String,
    /// The volume's place in the instance's reservation.
    pub position: u32,
    /// Number of the next task if the instance is reused.
    pub incarnation: u32,
    /// When the data became unused.
    pub since: Time,
}

/// The retained volumes of one removed instance.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetainedData {
    pub app_id: AppId,
    pub reservation: Reservation,
    pub incarnation: u32,
    pub since: Time,
}

impl RetainedData {
    /// Returns when the data expires.
    pub fn expires_at(&self) -> Time {
        self.since.plus_ms(DATA_RETENTION_MS)
    }

    /// Returns the entry for each volume's record.
    pub(crate) fn retentions(&self, instance_id: &InstanceId) -> Vec<(VolumeId, VolumeRetention)> {
        let retention = |(volume, position): (&LocalVolume, u32)| {
            let retention = VolumeRetention {
                instance_id: instance_id.clone(),
                app_id: self.app_id.clone(),
                container_path: volume.container_path.clone(),
                position,
                incarnation: self.incarnation,
                since: self.since,
            };
            (volume.id.clone(), retention)
        };
        self.reservation.volumes.iter().zip(0..).map(retention).collect()
    }
}

impl State {
    /// Returns the retained data of all removed instances.
    pub fn retained_data(&self) -> BTreeMap<InstanceId, RetainedData> {
        self.retained_where(|_, _| true)
    }

    pub fn retained_of(&self, instance_id: &InstanceId) -> Option<RetainedData> {
        self.retained_where(|other, _| other == instance_id).remove(instance_id)
    }

    /// Returns the retained data of the instances that match.
    pub fn retained_where(
        &self,
        matches: impl Fn(&InstanceId, &AppId) -> bool,
    ) -> BTreeMap<InstanceId, RetainedData> {
        let legacy = self.legacy_retained.iter().filter(|(id, data)| matches(id, &data.app_id));
        let mut all: BTreeMap<_, _> = legacy.map(|(id, data)| (id.clone(), data.clone())).collect();
        let marked = self.volumes.managed().filter_map(|(id, volume)| {
            let retention = volume.retention.as_ref()?;
            matches(&retention.instance_id, &retention.app_id).then_some((
                id,
                volume.size_bytes,
                retention,
            ))
        });
        let mut marked: Vec<_> = marked.collect();
        marked.sort_by_key(|(.., retention)| retention.position);
        for (id, size_bytes, retention) in marked {
            let VolumeRetention { instance_id, app_id, container_path, incarnation, since, .. } =
                retention.clone();
            let empty =
                RetainedData { app_id, reservation: Reservation::default(), incarnation, since };
            let volumes = &mut all.entry(instance_id).or_insert(empty).reservation.volumes;
            volumes.push(LocalVolume { id: id.clone(), container_path, size_bytes });
        }
        all
    }

    /// Returns the copies that their agents still have to delete, with their sizes in bytes.
    pub fn released_copies(&self) -> impl Iterator<Item = (&AgentId, &VolumeId, u64)> {
        let legacy = self.legacy_released.iter().flat_map(|(agent_id, sizes)| {
            sizes.iter().map(move |(id, bytes)| (agent_id, id, *bytes))
        });
        legacy.chain(self.released_volumes.iter().flat_map(|(id, volume)| {
            volume.holders().map(move |agent_id| (agent_id, id, volume.reserved_bytes()))
        }))
    }

    pub fn is_released(&self, agent_id: &AgentId, id: &VolumeId) -> bool {
        self.released_volumes.get(id).is_some_and(|volume| volume.replicas.contains_key(agent_id))
            || self.legacy_released.get(agent_id).is_some_and(|sizes| sizes.contains_key(id))
    }
}
