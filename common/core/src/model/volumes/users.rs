//! Finds the apps, jobs and tasks that use a volume, and the volumes that must share a node.

use crate::model::{App, AppId, Instance, InstanceId, Reservation, State, Task, VolumeId};
use std::collections::{BTreeMap, BTreeSet};

impl Reservation {
    pub fn volume_ids(&self) -> impl Iterator<Item = &VolumeId> {
        self.volumes.iter().map(|volume| &volume.id)
    }

    pub fn holds(&self, id: &VolumeId) -> bool {
        self.volume_ids().any(|held| held == id)
    }
}

/// A definition, and the volumes that one of its instances needs on one node.
pub struct VolumeUser<'a> {
    pub app: &'a App,
    pub volumes: BTreeSet<&'a VolumeId>,
}

impl Instance {
    /// Returns the instance's own volumes, and the named ones of its task.
    pub fn mounted_volumes(&self) -> impl Iterator<Item = &VolumeId> {
        let reserved = self.reservation.iter().flat_map(Reservation::volume_ids);
        reserved.chain(self.task.iter().flat_map(|task| task.volumes.values()))
    }
}

impl State {
    /// Returns the named volumes of an app that exist.
    pub fn named_volumes_of(&self, app: &App) -> BTreeSet<&VolumeId> {
        app.named_mounts().filter_map(|mount| Some(self.volume_named(mount.name)?.0)).collect()
    }

    /// Returns the tasks that mount a volume.
    pub fn tasks_mounting<'a>(
        &'a self,
        id: &'a VolumeId,
    ) -> impl Iterator<Item = (&'a Instance, &'a Task)> {
        self.instances.values().filter_map(move |instance| {
            let task = instance.task.as_ref()?;
            let is_reserved =
                instance.reservation.as_ref().is_some_and(|reservation| reservation.holds(id));
            let mounts = is_reserved || task.volumes.values().any(|named| named == id);
            mounts.then_some((instance, task))
        })
    }

    /// Returns every app and job that has named volumes, and every instance that has volumes and is
    /// not parked.
    pub fn volume_users(&self) -> Vec<VolumeUser<'_>> {
        if self.volumes.is_empty() {
            return Vec::new();
        }
        let apps = self.apps.values().map(|record| &*record.app);
        let definitions = apps.chain(self.jobs.values().map(|record| &*record.job.app));
        let active = self.instances.values().filter(|instance| !instance.is_parked());
        let instances = active
            .filter_map(|instance| Some((self.app_of(instance)?, instance.reservation.as_ref())));
        let all = definitions.map(|app| (app, None)).chain(instances);
        let users = all.map(|(app, reservation)| {
            let mut volumes = self.named_volumes_of(app);
            volumes.extend(reservation.into_iter().flat_map(Reservation::volume_ids));
            VolumeUser { app, volumes }
        });
        users.filter(|user| !user.volumes.is_empty()).collect()
    }

    /// Returns the apps and jobs that use each volume.
    pub fn apps_by_volume(&self) -> BTreeMap<&VolumeId, BTreeSet<&AppId>> {
        let mut apps: BTreeMap<&VolumeId, BTreeSet<&AppId>> = BTreeMap::new();
        for user in self.volume_users() {
            for id in user.volumes {
                apps.entry(id).or_default().insert(&user.app.id);
            }
        }
        apps
    }

    /// Returns the volumes of each reservation, including those of parked and removed instances.
    fn reserved_sets(&self) -> Vec<Vec<&VolumeId>> {
        let mut retained: BTreeMap<&InstanceId, Vec<&VolumeId>> = BTreeMap::new();
        for (id, volume) in self.volumes.managed() {
            if let Some(retention) = &volume.retention {
                retained.entry(&retention.instance_id).or_default().push(id);
            }
        }
        let active = self.instances.values().filter_map(|instance| instance.reservation.as_ref());
        let stored = active.chain(self.legacy_retained.values().map(|data| &data.reservation));
        stored
            .map(|reservation| reservation.volume_ids().collect())
            .chain(retained.into_values())
            .collect()
    }

    /// Returns `start` and all volumes that are mounted together with them, directly or through
    /// other volumes, and the users of those volumes.
    pub fn volume_group<'a>(
        &'a self,
        start: impl IntoIterator<Item = &'a VolumeId>,
    ) -> (BTreeSet<&'a VolumeId>, Vec<VolumeUser<'a>>) {
        let mut group: BTreeSet<&VolumeId> = start.into_iter().collect();
        let (mut others, mut users) = (self.volume_users(), Vec::new());
        let reserved = self.reserved_sets();
        loop {
            let size = group.len();
            for ids in &reserved {
                if ids.iter().any(|id| group.contains(id)) {
                    group.extend(ids);
                }
            }
            let (joined, rest): (Vec<_>, Vec<_>) =
                others.into_iter().partition(|user| !user.volumes.is_disjoint(&group));
            group.extend(joined.iter().flat_map(|user| &user.volumes));
            users.extend(joined);
            others = rest;
            if group.len() == size {
                return (group, users);
            }
        }
    }

    /// Returns the volumes that move or fail over with a volume: the members of its group that are
    /// on the same node, including itself.
    pub fn moves_with<'a>(&'a self, id: &'a VolumeId) -> BTreeSet<&'a VolumeId> {
        let node_of = |id: &VolumeId| self.volumes.get(id).map(|volume| &volume.node);
        let mut group = self.volume_group([id]).0;
        group.retain(|other| node_of(other) == node_of(id));
        group
    }
}
