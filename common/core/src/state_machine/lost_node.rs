//! Keeps apps from starting without the data of a lost node, and gives that node's place to another.

use super::removal::Member;
use super::{disks, instances, items, volume_owners};
use crate::backup::repin;
use crate::command::{Rejection, Removal, VolumeRejection};
use crate::event::Event;
use crate::model::{
    Agent, AgentId, DataItem, HostDirectory, HostItem, ItemEvent, ItemRecord, ItemState, NodeId,
    OperationKind, RestoreSource, State, VolumeId,
};
use crate::replay;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Which data of a lost node its apps wait for.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Awaited {
    BackedUp,
    /// Also the volumes that a task has used.
    Used,
    /// The user may have a backup that the cluster does not know.
    All,
}

impl Awaited {
    fn includes(self, state: &State, item: &DataItem) -> bool {
        // A path that is tied to a disk waits on every other one anyway.
        let is_tied = state.backup_items.get(item).is_some_and(|it| it.state.is_provisioned());
        if is_tied {
            return self == Self::All;
        }
        let record = state.item_record(item);
        let was_used = || {
            let volume = state.volume_named(&item.to_string());
            self == Self::Used && volume.is_some_and(|(_, volume)| volume.state.is_provisioned())
        };
        let is_known = record.state.awaits_restore() || record.saved_at().is_some() || was_used();
        state.follows(replay::NODE_LOSS) && (self == Self::All || is_known)
    }
}

/// Marks the paths of the node named `node`, which would otherwise be empty on the next node with that name.
pub(super) fn await_paths(state: &mut State, node: &str, awaited: Awaited) {
    for item in state.recorded_items() {
        if item.path().is_some_and(|path| path.node == node) && awaited.includes(state, &item) {
            await_path(state, item, node);
        }
    }
}

/// Returns the paths that wait for a restore, and that are not tied to a disk.
fn untied_awaited_paths(state: &State) -> Vec<HostDirectory> {
    let lost = state.path_records().filter(|(_, record)| record.state == ItemState::Lost);
    lost.map(|(directory, _)| directory.clone()).collect()
}

/// Keeps the apps of a node's untied paths off a new node with the same name. Paths are tied once the level has risen.
pub(super) fn add_namesake(state: &mut State, new: &Agent) {
    let others = state.agents.values().filter(|other| other.name == new.name && other.id != new.id);
    let others: Vec<AgentId> = others.map(|other| other.id.clone()).collect();
    if others.is_empty() {
        return;
    }
    let before = untied_awaited_paths(state);
    await_paths(state, &new.name, Awaited::BackedUp);
    let [holder] = &others[..] else { return };
    for (item, record) in &mut state.backup_items {
        if record.state == ItemState::Lost && item.path().is_some_and(|path| !before.contains(path))
        {
            record.holder = Some(holder.clone());
        }
    }
}

/// Ends the wait for the paths that only a leaving node lacks.
pub(super) fn remove_namesake(state: &mut State, leaving: &AgentId) {
    for path in untied_awaited_paths(state) {
        let is_last = state.agents_awaiting(&path).eq([leaving]);
        let Some(record) = state.backup_items.get_mut(&DataItem::Path(path)) else { continue };
        if is_last && record.holder.is_some() {
            record.apply(ItemEvent::Release);
        } else if record.holder.as_ref() == Some(leaving) {
            record.apply(ItemEvent::Lose);
        }
    }
}

/// Marks the host paths of a lost node that have no record yet.
fn await_host_items(state: &mut State, node: &str, items: &[HostItem]) {
    for HostItem { item, project } in items {
        if !state.backup_items.contains_key(item) {
            let record = ItemRecord { project: project.clone(), ..<_>::default() };
            state.backup_items.insert(item.clone(), record);
            await_path(state, item.clone(), node);
        }
    }
}

fn await_path(state: &mut State, item: DataItem, node: &str) {
    let project = state.recorded_project(&item);
    let record = state.backup_items.entry(item).or_default();
    record.project = project;
    record.apply(ItemEvent::Lose);
    record.record_loss(node);
}

/// Marks the volumes of which only an agent has a copy. Call this before [`volume_owners::leave_node`].
pub(super) fn await_volumes(state: &mut State, agent_id: &AgentId, awaited: Awaited) -> Vec<Event> {
    let is_lost = |id: &&VolumeId| {
        state.volumes.get(id).is_some_and(|volume| {
            volume.node.as_ref() == Some(agent_id)
                && volume.seed.is_none()
                && volume.replicas.values().all(|replica| !replica.state.is_complete())
        })
    };
    let saved = state.volumes.iter().filter(|(id, volume)| {
        is_lost(id) && awaited.includes(state, &DataItem::Volume(volume.name.clone()))
    });
    let mut ids: BTreeSet<VolumeId> = saved.map(|(id, _)| id.clone()).collect();
    // An instance keeps either all of its volumes or none.
    let retained = state.retained_data();
    let in_use = state.instances.values().flat_map(|instance| &instance.reservation);
    for reservation in in_use.chain(retained.values().map(|data| &data.reservation)) {
        if reservation.volume_ids().any(|id| ids.contains(id)) {
            ids.extend(reservation.volume_ids().filter(is_lost).cloned());
        }
    }
    let (node, mut events) = (state.agent_name(agent_id), Vec::new());
    for id in ids {
        events.extend(volume_owners::evict(state, &id, "its node was removed"));
        let Some(volume) = state.volumes.get_mut(&id) else { continue };
        volume.state.apply(ItemEvent::Hold);
        if volume.instance_of.is_some() {
            let retention = volume.retention.take();
            volume.reset();
            volume.retention = retention;
            // The ID stays, so only the epoch keeps the old disk from being adopted.
            volume.epoch += 1;
        }
        state
            .backup_items
            .entry(DataItem::Volume(volume.name.clone()))
            .or_default()
            .record_loss(&node);
    }
    events
}

/// Keeps apps off a volume's outdated data. The restore turns that data into a snapshot.
fn await_newer_data(state: &mut State, id: &VolumeId, lost_node: &str) -> Vec<Event> {
    let Some(volume) = state.volumes.get(id) else { return Vec::new() };
    let item = DataItem::Volume(volume.name.clone());
    state.backup_items.entry(item.clone()).or_default().record_loss(lost_node);
    items::stop_users(state, &item, ItemEvent::Hold)
}

/// The fields of [`crate::command::BackupChange::ReplaceNode`].
pub(super) struct Replacement<'a> {
    pub old: &'a str,
    pub old_id: Option<&'a AgentId>,
    pub new_id: &'a AgentId,
    pub outdated: &'a [VolumeId],
    pub host_items: &'a [HostItem],
    pub removal: Option<&'a Removal>,
    pub restores: bool,
}

impl Replacement<'_> {
    pub fn apply(&self, state: &mut State) -> Result<Vec<Event>, Rejection> {
        let Self { old, old_id, new_id, .. } = *self;
        let new =
            state.agents.get(new_id).ok_or_else(|| Rejection::AgentUnknown(new_id.clone()))?;
        let new = new.name.clone();
        if old_id.is_some_and(|id| state.is_reachable(id)) {
            return Err(VolumeRejection::Outdated.into());
        }
        if let Some(predecessor) = state.predecessor_named(new_id, old).cloned() {
            let events = disks::succeed(state, &predecessor, new_id);
            rename(state, old, &new);
            return Ok(events);
        }
        let (mut events, mut removed) = (Vec::new(), None);
        if let Some((id, removal)) = old_id.zip(self.removal) {
            let member = Member::find(state, &NodeId::new(id.as_str()))?;
            events = member.revoke(state, &removal.join_secret_sha256, Some(&removal.sealed))?;
            removed = Some(member);
        }
        events.extend(self.transfer(state, &new));
        if let Some(member) = removed {
            events.extend(member.remove(state, true));
        }
        if let Some(backups) = &state.backups
            && self.restores
        {
            let source =
                RestoreSource { repository: backups.settings.repository.clone(), copy: None };
            for item in state.items_lost_with(old) {
                items::request_restore(state, item, source.clone());
            }
        }
        Ok(events)
    }

    /// Makes the lost node's items wait on the node named `new`.
    fn transfer(&self, state: &mut State, new: &str) -> Vec<Event> {
        let Self { old, old_id, new_id, .. } = *self;
        let mut events = Vec::new();
        if let Some(old_id) = old_id {
            events.extend(await_volumes(state, old_id, Awaited::All));
            events.extend(volume_owners::leave_node(state, old_id));
            events.extend(self.outdated.iter().flat_map(|id| await_newer_data(state, id, old)));
            if let Some(settings) = state.agent_settings.get(old_id).cloned() {
                state.agent_settings.entry(new_id.clone()).or_insert(settings);
            }
        }
        await_host_items(state, old, self.host_items);
        if old != new {
            await_paths(state, old, Awaited::All);
            rename(state, old, new);
        } else if let Some(old_id) = old_id {
            for item in state.recorded_items() {
                if item.path().is_some_and(|path| state.has_path(old_id, path)) {
                    await_path(state, item, old);
                }
            }
        }
        let paths: Vec<_> =
            state.awaited_paths().filter(|path| path.node == new).cloned().collect();
        for path in paths {
            events.extend(instances::decommission(state, &state.instances_mounting(&path)));
        }
        gather_volumes(state, old, (new_id, new));
        events
    }
}

/// Replaces a node's name wherever it ties something to that node.
fn rename(state: &mut State, old: &str, new: &str) {
    let successor = |name: &str| (name == old).then(|| new.to_string());
    let apps = state
        .apps
        .values_mut()
        .flat_map(|record| record.versions.iter_mut().chain([&mut record.app]));
    let jobs = state.jobs.values_mut().map(|record| &mut Arc::make_mut(record).job.app);
    apps.chain(jobs).for_each(|app| repin(app, successor));
    let specs = state.projects.values_mut().map(|record| &mut Arc::make_mut(record).spec);
    let pins = specs.flat_map(|spec| {
        spec.services.values_mut().flat_map(|service| &mut service.pin).chain(&mut spec.home)
    });
    let repository =
        state.backups.iter_mut().flat_map(|backups| &mut backups.settings.repository.node);
    pins.chain(repository).filter(|name| *name == old).for_each(|name| *name = new.into());
    let moved = |path: &HostDirectory| HostDirectory {
        node: successor(&path.node).unwrap_or(path.node.clone()),
        path: path.path.clone(),
    };
    if let Some(backups) = &mut state.backups {
        let directories = &mut backups.settings.options.host_directories;
        *directories = directories.iter().map(moved).collect();
    }
    let paths: Vec<_> = state
        .backup_items
        .keys()
        .filter_map(DataItem::path)
        .filter(|path| path.node == old)
        .cloned()
        .collect();
    for path in paths {
        let Some(mut record) = state.backup_items.remove(&DataItem::Path(path.clone())) else {
            continue;
        };
        record.record_loss(old);
        state.backup_items.insert(DataItem::Path(moved(&path)), record);
    }
    state.restores.retain(|item, _| item.path().is_none_or(|path| path.node != old));
    if let Some(settings) = state.settings.nodes.remove(old) {
        state.settings.nodes.entry(new.into()).or_insert(settings);
    }
}

/// Gives the new node the lost volumes, and moves those there that have failed over but are needed with them.
fn gather_volumes(state: &mut State, old: &str, (new_id, new): (&AgentId, &str)) {
    let lost = state.volumes.iter().filter(|(_, volume)| {
        let record = state.backup_items.get(&DataItem::Volume(volume.name.clone()));
        volume.state.awaits_restore()
            && volume.node.is_none()
            && record.is_some_and(|record| record.former_node() == Some(old))
    });
    let lost: Vec<VolumeId> = lost.map(|(id, _)| id.clone()).collect();
    let pinned =
        state.volume_users().into_iter().filter(|user| user.app.pinned_node() == Some(new));
    let needed = state.volume_group(pinned.flat_map(|user| user.volumes).chain(&lost)).0;
    let needed: Vec<VolumeId> = needed.into_iter().cloned().collect();
    for id in &lost {
        state.volumes.update(id, |volume| volume.node = Some(new_id.clone()));
    }
    for id in needed {
        // Most are there already. For any other, `why` names the move.
        let _ = volume_owners::begin(state, &id, &OperationKind::Move { to: new_id.clone() });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_trailing_slash_survives_the_text_form_in_snapshots() {
        let item = DataItem::Path(HostDirectory { node: "a".into(), path: "/srv/".into() });
        assert_eq!(DataItem::from(item.to_string()), item);
    }

    #[test]
    fn a_path_keeps_its_backups_through_several_replacements() {
        let on = |node: &str| DataItem::from(format!("{node}:/srv/config"));
        let mut state = State::default();
        state.backup_items.entry(on("a")).or_default();
        for (old, new) in [("a", "b"), ("b", "a"), ("a", "c")] {
            rename(&mut state, old, new);
            assert_eq!(state.item_record(&on(new)).former_node(), Some(old));
        }
        assert_eq!(state.former_items(&on("c")), [on("a"), on("b")]);
    }
}
