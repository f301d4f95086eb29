//! Applies the commands of the key-value store. A write is first planned without changing anything,
//! so that a rejected one has no effect.

use super::space::ROOT;
use super::{SPACE_BYTES_MAX, SPACE_KEYS_MAX, SPACES_MAX, STORE_BYTES_MAX, check_key, normalize};
use crate::command::KeyErrorKind as Kind;
use crate::command::{KeyCondition, KeyContent, KeyError, KeyOperation, KeyWrite, KvCommand};
use crate::event::Event;
use crate::fingerprint::fingerprint;
use crate::model::{
    KeyAction, KeyChange, KeyNode, KeyRecord, KeySpace, KvStore, SpaceId, Time, Ttl,
};
use std::sync::Arc;

/// After an outage, a key has at least this long left, so that its client can refresh it.
const REFRESH_MARGIN_MS: u64 = 30_000;
const MIB: u64 = 1024 * 1024;

/// A write that has passed its checks.
struct Plan {
    action: KeyAction,
    key: Arc<str>,
    /// `None` deletes the key.
    record: Option<KeyRecord>,
    /// The directories to create first.
    parents: Vec<Arc<str>>,
    is_refresh: bool,
}

impl Plan {
    fn deletion(action: KeyAction, key: Arc<str>) -> Self {
        Self { action, key, record: None, parents: Vec::new(), is_refresh: false }
    }
}

impl Ttl {
    fn starting(now: Time, seconds: u32) -> Self {
        Self { seconds, deadline: now.plus_ms(u64::from(seconds) * 1000) }
    }
}

pub(crate) fn apply(
    store: &mut KvStore,
    command: &KvCommand,
    now: Time,
) -> Result<Vec<Event>, KeyError> {
    let mut events = Vec::new();
    match command {
        KvCommand::Write { space: id, write } => {
            let current = store.space(id);
            let plan = current.plan(write, now)?;
            check_room(store, id, &current, &plan)?;
            let index = current.index;
            let empty = || Arc::new(KeySpace { index, ..KeySpace::default() });
            let space = store.spaces.entry(id.clone()).or_insert_with(empty);
            let change = Arc::make_mut(space).commit(plan);
            events.push(Event::KeyChanged { space: id.clone(), change });
        }
        KvCommand::Expire { until } | KvCommand::Count { until } => {
            if matches!(command, KvCommand::Count { .. }) && !store.spaces.is_empty() {
                store.counted_until = store.counted_until.max(Some(*until));
            }
            for (id, space) in &mut store.spaces {
                while let Some((_, key)) = space.deadlines.first().filter(|first| first.0 <= *until)
                {
                    let plan = Plan::deletion(KeyAction::Expire, key.clone());
                    let change = Arc::make_mut(space).commit(plan);
                    events.push(Event::KeyChanged { space: id.clone(), change });
                }
            }
        }
        KvCommand::RestartTtls | KvCommand::ResumeTtls => {
            let resumes = *command == KvCommand::ResumeTtls && !store.spaces.is_empty();
            let counted = resumes.then(|| store.counted_until.replace(now)).flatten();
            for space in store.spaces.values_mut().filter(|space| !space.deadlines.is_empty()) {
                Arc::make_mut(space).restart_ttls(now, counted.unwrap_or_default());
            }
        }
        KvCommand::RemoveSpace(id) => {
            let space = store.spaces.remove(id);
            let space = space.ok_or_else(|| Kind::NotFound.because(format!("key space {id}")))?;
            // The removal takes an index, so that watchers notice the gap in the history.
            store.first_index = store.first_index.max(space.index + 1);
            events.push(Event::KeySpaceRemoved { space: id.clone() });
        }
    }
    Ok(events)
}

/// Checks the storage limits. A write that needs no more room always succeeds.
fn check_room(
    store: &KvStore,
    id: &SpaceId,
    space: &KeySpace,
    plan: &Plan,
) -> Result<(), KeyError> {
    let Some(record) = &plan.record else { return Ok(()) };
    let old = space.keys.get(&plan.key);
    let parents: u64 = plan.parents.iter().map(|key| key.len() as u64).sum();
    let freed = old.map_or(0, |old| old.bytes(&plan.key));
    let added = (record.bytes(&plan.key) + parents).saturating_sub(freed);
    let total =
        || store.spaces.values().map(|space| space.bytes + space.history_bytes).sum::<u64>();
    let cause = if added == 0 {
        return Ok(());
    } else if old.is_none() && space.keys.len() + plan.parents.len() >= SPACE_KEYS_MAX {
        format!("key space {id} may hold {SPACE_KEYS_MAX} keys and directories. Delete some")
    } else if space.bytes + added > SPACE_BYTES_MAX {
        format!("key space {id} may hold {} MiB. Delete some keys", SPACE_BYTES_MAX / MIB)
    } else if store.spaces.len() >= SPACES_MAX && !store.spaces.contains_key(id) {
        format!("a cluster may have {SPACES_MAX} key spaces. Remove one with `bramble kv rm --all`")
    } else if total() + added > STORE_BYTES_MAX {
        let limit = STORE_BYTES_MAX / MIB;
        format!("all key spaces may hold {limit} MiB. Remove one with `bramble kv rm --all`")
    } else {
        return Ok(());
    };
    Err(space.error(Kind::Full, &cause))
}

impl KeySpace {
    fn plan(&self, write: &KeyWrite, now: Time) -> Result<Plan, KeyError> {
        write.check_size()?;
        let (key, condition) = (normalize(&write.key), &write.condition);
        let compares = condition.value.is_some() || condition.index.is_some();
        match &write.operation {
            KeyOperation::Append(content) => {
                let key = normalize(&format!("{key}/{:020}", self.index + 1));
                check_key(&key)?;
                self.plan_create(&key, content, now)
            }
            KeyOperation::Delete { .. } if compares => {
                self.compare(&key, condition)?;
                Ok(Plan::deletion(KeyAction::CompareAndDelete, key.into()))
            }
            _ if key == ROOT => Err(self.error(Kind::RootReadOnly, ROOT)),
            KeyOperation::Delete { dir, recursive } => match self.find(&key)?.is_dir() {
                true if !dir && !recursive => Err(self.error(Kind::NotFile, &key)),
                true if !recursive && self.below(&key).next().is_some() => {
                    Err(self.error(Kind::DirectoryNotEmpty, &key))
                }
                _ => Ok(Plan::deletion(KeyAction::Delete, key.into())),
            },
            KeyOperation::Put(content) => match condition.exists {
                Some(false) => self.plan_create(&key, content, now),
                _ if compares => {
                    self.compare(&key, condition)?;
                    self.plan_update(KeyAction::CompareAndSwap, &key, content, now)
                }
                Some(true) => self.plan_update(KeyAction::Update, &key, content, now),
                None => self.plan_set(&key, content, now),
            },
        }
    }

    fn compare(&self, key: &str, condition: &KeyCondition) -> Result<(), KeyError> {
        let record = self.find(key)?;
        let not_file = || self.error(Kind::NotFile, key.trim_end_matches('/'));
        let value = record.value.as_deref().ok_or_else(not_file)?;
        let other_value = condition.value.as_deref().filter(|expected| *expected != value);
        let other_index = condition.index.filter(|expected| *expected != record.modified);
        let mismatches: Vec<String> = (other_value
            .map(|expected| format!("[{expected} != {value}]")))
        .into_iter()
        .chain(other_index.map(|expected| format!("[{expected} != {}]", record.modified)))
        .collect();
        if mismatches.is_empty() {
            Ok(())
        } else {
            Err(self.error(Kind::CompareFailed, &mismatches.join(" ")))
        }
    }

    fn plan_create(&self, key: &str, content: &KeyContent, now: Time) -> Result<Plan, KeyError> {
        if self.keys.contains_key(key) {
            Err(self.error(Kind::Exists, key))
        } else {
            self.plan_record(KeyAction::Create, key, content, now)
        }
    }

    fn plan_set(&self, key: &str, content: &KeyContent, now: Time) -> Result<Plan, KeyError> {
        let old = if content.refresh { Some(self.find(key)?) } else { self.keys.get(key) };
        let value = match old.map(|old| &old.value) {
            Some(None) => return Err(self.error(Kind::NotFile, key)),
            Some(Some(value)) if content.refresh => value.clone(),
            _ => content.value.clone(),
        };
        let plan = self.plan_record(KeyAction::Set, key, &KeyContent { value, ..*content }, now)?;
        Ok(Plan { is_refresh: content.refresh, ..plan })
    }

    fn plan_record(
        &self,
        action: KeyAction,
        key: &str,
        content: &KeyContent,
        now: Time,
    ) -> Result<Plan, KeyError> {
        let parents = self.missing_parents(key)?.into_iter().map(Arc::from).collect();
        let record = KeyRecord {
            value: (!content.dir).then(|| content.value.clone()),
            created: self.index + 1,
            modified: self.index + 1,
            ttl: content.ttl.map(|seconds| Ttl::starting(now, seconds)),
        };
        Ok(Plan { action, key: key.into(), record: Some(record), parents, is_refresh: false })
    }

    fn plan_update(
        &self,
        action: KeyAction,
        key: &str,
        content: &KeyContent,
        now: Time,
    ) -> Result<Plan, KeyError> {
        let mut record = self.find(key)?.clone();
        if record.is_dir() && !content.value.is_empty() {
            return Err(self.error(Kind::NotFile, key));
        }
        // As in etcd, a directory keeps its index when its TTL changes.
        if let Some(value) = &mut record.value {
            record.modified = self.index + 1;
            if !content.refresh {
                value.clone_from(&content.value);
            }
        }
        record.ttl = content.ttl.map(|seconds| Ttl::starting(now, seconds));
        let (record, parents, is_refresh) = (Some(record), Vec::new(), content.refresh);
        Ok(Plan { action, key: key.into(), record, parents, is_refresh })
    }

    fn commit(&mut self, plan: Plan) -> Arc<KeyChange> {
        let Plan { action, key, record, parents, is_refresh } = plan;
        let index = self.index + 1;
        let dir = KeyRecord { value: None, created: index, modified: index, ttl: None };
        let previous = self.keys.get(&key).map(|old| old.node(&key));
        let mut removed = Vec::new();
        let node = match record {
            Some(record) => {
                let node = record.node(&key);
                parents.into_iter().for_each(|parent| self.insert(parent, dir.clone()));
                self.insert(key, record);
                node
            }
            None => {
                removed.extend(self.below(&key).map(|(entry, _)| fingerprint(entry)));
                removed.sort_unstable();
                self.remove_tree(&key);
                let old = previous.clone().unwrap_or_else(|| dir.node(&key));
                KeyNode { value: None, deadline: None, ..old }
            }
        };
        let node = KeyNode { modified: index, ..node };
        self.record(KeyChange { action, node, previous, is_refresh, removed })
    }

    /// Time after `counted` counts as zero.
    fn restart_ttls(&mut self, now: Time, counted: Time) {
        for (_, key) in std::mem::take(&mut self.deadlines) {
            let Some(ttl) = self.keys.get_mut(&key).and_then(|entry| entry.ttl.as_mut()) else {
                continue;
            };
            let left_ms = ttl.deadline.since_ms(counted).max(REFRESH_MARGIN_MS);
            ttl.deadline = now.plus_ms(left_ms).min(Ttl::starting(now, ttl.seconds).deadline);
            self.deadlines.insert((ttl.deadline, key));
        }
    }
}
