//! The volume records of a cluster, with indexes and a journal of which of them have changed.

use crate::model::{Scope, VolumeId, VolumeRecord};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::ops::Deref;
use std::sync::{Arc, OnceLock};

/// The number of changes that the journal holds. A reader that is further behind examines all
/// volumes.
const JOURNAL_LENGTH_MAX: usize = 256;

/// A map of volume records. Only the map itself is stored, compared and cloned.
#[derive(Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct VolumeTable {
    by_id: BTreeMap<VolumeId, VolumeRecord>,
    /// Built by the first query.
    #[serde(skip)]
    index: OnceLock<Index>,
    #[serde(skip)]
    revision: VolumeRevision,
    /// The volumes of the latest changes, oldest first.
    #[serde(skip)]
    journal: VecDeque<VolumeId>,
}

/// A position in a table's journal. The default precedes all changes of every table.
#[derive(Clone, Debug, Default)]
pub struct VolumeRevision {
    /// Identifies the journal by its address, because a snapshot or a restore replaces the table.
    journal: Arc<()>,
    changes: u64,
}

#[derive(Default)]
struct Index {
    by_name: BTreeMap<String, BTreeSet<VolumeId>>,
    managed: BTreeSet<VolumeId>,
    /// The last record that was borrowed mutably. It is in neither of the indexes.
    borrowed: Option<VolumeId>,
}

fn is_managed(volume: &VolumeRecord) -> bool {
    volume.needs_btrfs()
        || !volume.replicas.is_empty()
        || volume.operation.is_some()
        || volume.retention.is_some()
}

impl Index {
    fn add(&mut self, id: &VolumeId, volume: &VolumeRecord) {
        self.by_name.entry(volume.name.clone()).or_default().insert(id.clone());
        if is_managed(volume) {
            self.managed.insert(id.clone());
        }
    }

    fn remove(&mut self, id: &VolumeId, volume: &VolumeRecord) {
        if let Some(ids) = self.by_name.get_mut(&volume.name)
            && ids.remove(id)
            && ids.is_empty()
        {
            self.by_name.remove(&volume.name);
        }
        self.managed.remove(id);
    }
}

impl VolumeTable {
    pub fn get_mut(&mut self, id: &VolumeId) -> Option<&mut VolumeRecord> {
        self.begin_change(id);
        self.by_id.get_mut(id)
    }

    /// Changes a record, if it exists.
    pub fn update(&mut self, id: &VolumeId, change: impl FnOnce(&mut VolumeRecord)) {
        if let Some(volume) = self.get_mut(id) {
            change(volume);
        }
    }

    pub fn insert(&mut self, id: VolumeId, volume: VolumeRecord) {
        self.begin_change(&id);
        self.by_id.insert(id, volume);
    }

    pub fn remove(&mut self, id: &VolumeId) -> Option<VolumeRecord> {
        self.begin_change(id);
        self.by_id.remove(id)
    }

    /// Counts as a change to all volumes.
    pub fn values_mut(&mut self) -> impl Iterator<Item = &mut VolumeRecord> {
        self.change_all().values_mut()
    }

    /// Counts as a change to all volumes.
    pub fn retain(&mut self, keep: impl FnMut(&VolumeId, &mut VolumeRecord) -> bool) {
        self.change_all().retain(keep);
    }

    fn begin_change(&mut self, id: &VolumeId) {
        if let Some(index) = self.index.get_mut() {
            let returned = index.borrowed.replace(id.clone());
            if let Some((id, volume)) = returned.and_then(|id| self.by_id.get_key_value(&id)) {
                index.add(id, volume);
            }
            if let Some(volume) = self.by_id.get(id) {
                index.remove(id, volume);
            }
        }
        if self.journal.len() == JOURNAL_LENGTH_MAX {
            self.journal.pop_front();
        }
        self.journal.push_back(id.clone());
        self.revision.changes += 1;
    }

    fn change_all(&mut self) -> &mut BTreeMap<VolumeId, VolumeRecord> {
        *self = Self::from(std::mem::take(&mut self.by_id));
        &mut self.by_id
    }

    fn index(&self) -> &Index {
        self.index.get_or_init(|| {
            let mut index = Index::default();
            self.by_id.iter().for_each(|(id, volume)| index.add(id, volume));
            index
        })
    }

    /// Returns the volumes that may have been added, changed or removed after `revision`, and
    /// advances it.
    pub fn take_changes(&self, revision: &mut VolumeRevision) -> Scope<VolumeId> {
        let earlier = std::mem::replace(revision, self.revision.clone());
        let is_same_journal = Arc::ptr_eq(&earlier.journal, &revision.journal);
        let count = is_same_journal.then(|| revision.changes - earlier.changes);
        let start = count.and_then(|count| self.journal.len().checked_sub(count.try_into().ok()?));
        start
            .map_or(Scope::All, |start| Scope::Only(self.journal.range(start..).cloned().collect()))
    }

    /// Returns the first volume with a name, in id order.
    pub fn named(&self, name: &str) -> Option<(&VolumeId, &VolumeRecord)> {
        let index = self.index();
        let ids = index.by_name.get(name).into_iter().flatten().chain(&index.borrowed);
        let volumes = ids.filter_map(|id| self.by_id.get_key_value(id));
        volumes.filter(|(_, volume)| volume.name == name).min_by_key(|(id, _)| *id)
    }

    /// Returns the volumes that use btrfs, have replicas, are in an operation or are retained, in id
    /// order. Any other volume is a directory on one node, whose assignment depends only on its record.
    pub fn managed(&self) -> impl Iterator<Item = (&VolumeId, &VolumeRecord)> {
        let index = self.index();
        let mut ids = Vec::from_iter(&index.managed);
        if let Some(borrowed) = &index.borrowed {
            ids.insert(ids.partition_point(|id| *id < borrowed), borrowed);
        }
        let volumes = ids.into_iter().filter_map(|id| self.by_id.get_key_value(id));
        volumes.filter(|(_, volume)| is_managed(volume))
    }

    /// Returns the [managed](Self::managed) volumes and those in `scope`, in id order.
    pub fn managed_and(&self, scope: &Scope<VolumeId>) -> Vec<(&VolumeId, &VolumeRecord)> {
        let Scope::Only(ids) = scope else { return self.by_id.iter().collect() };
        let others = ids.iter().filter_map(|id| self.by_id.get_key_value(id));
        let mut all: Vec<_> =
            self.managed().chain(others.filter(|(_, volume)| !is_managed(volume))).collect();
        all.sort_by_key(|(id, _)| *id);
        all
    }
}

impl From<BTreeMap<VolumeId, VolumeRecord>> for VolumeTable {
    fn from(by_id: BTreeMap<VolumeId, VolumeRecord>) -> Self {
        Self { by_id, ..Self::default() }
    }
}

impl Deref for VolumeTable {
    type Target = BTreeMap<VolumeId, VolumeRecord>;

    fn deref(&self) -> &Self::Target {
        &self.by_id
    }
}

impl Clone for VolumeTable {
    fn clone(&self) -> Self {
        Self::from(self.by_id.clone())
    }
}

impl PartialEq for VolumeTable {
    fn eq(&self, other: &Self) -> bool {
        self.by_id == other.by_id
    }
}

impl Eq for VolumeTable {}

impl fmt::Debug for VolumeTable {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.by_id.fmt(formatter)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{Time, VolumeFormat};
    use proptest::prelude::*;

    fn record(name: u8, is_btrfs: bool) -> VolumeRecord {
        let format = if is_btrfs { VolumeFormat::Btrfs } else { VolumeFormat::Directory };
        VolumeRecord { format, ..VolumeRecord::new(name.to_string(), "/".into(), Time(0)) }
    }

    proptest! {
        #[test]
        fn indexes_agree_with_a_scan_and_every_change_is_recorded(
            steps in prop::collection::vec((0..9u8, 0..6u8, 0..3u8, any::<bool>()), 0..60),
        ) {
            let (mut table, mut before) = (VolumeTable::default(), VolumeTable::default());
            let mut revision = VolumeRevision::default();
            for (operation, number, name, is_btrfs) in steps {
                let (id, new) = (VolumeId::new(number.to_string()), record(name, is_btrfs));
                match operation {
                    0 | 1 => table.insert(id, new),
                    2 => drop(table.remove(&id)),
                    3 | 4 => table.update(&id, |volume| *volume = new),
                    5 => table.values_mut().take(1).for_each(|volume| *volume = new.clone()),
                    6 => table = before.clone(),
                    _ => {
                        if let Scope::Only(changed) = table.take_changes(&mut revision) {
                            for id in table.keys().chain(before.keys()) {
                                prop_assert!(changed.contains(id) || table.get(id) == before.get(id));
                            }
                        }
                        before = table.clone();
                    }
                }
                prop_assert!(table.managed().eq(table.iter().filter(|(_, volume)| is_managed(volume))));
                for name in ["0", "1", "2"] {
                    prop_assert_eq!(table.named(name), table.iter().find(|(_, volume)| volume.name == name));
                }
            }
        }
    }

    #[test]
    fn a_reader_gets_only_the_changed_volumes_until_it_falls_behind_the_journal() {
        let (mut table, mut revision) = (VolumeTable::default(), VolumeRevision::default());
        assert_eq!(table.take_changes(&mut revision), Scope::All);
        for count in [1, 0, JOURNAL_LENGTH_MAX, JOURNAL_LENGTH_MAX + 1, 2] {
            let ids: BTreeSet<_> =
                (0..count).map(|n| VolumeId::new(format!("{count}-{n}"))).collect();
            ids.iter().for_each(|id| table.insert(id.clone(), record(0, false)));
            let expected = if count > JOURNAL_LENGTH_MAX { Scope::All } else { Scope::Only(ids) };
            assert_eq!(table.take_changes(&mut revision), expected);
        }
    }
}
