//! The directory tree of a key space, stored as a sorted map of paths.

use super::parents;
use crate::command::{KeyError, KeyErrorKind};
use crate::model::{KeyNode, KeyRecord, KeySpace};
use std::ops::Bound;
use std::sync::Arc;

pub(super) const ROOT: &str = "/";
const ROOT_RECORD: KeyRecord = KeyRecord { value: None, created: 0, modified: 0, ttl: None };

impl KeyRecord {
    pub(super) fn is_dir(&self) -> bool {
        self.value.is_none()
    }

    pub(super) fn node(&self, key: &Arc<str>) -> KeyNode {
        KeyNode {
            key: key.clone(),
            value: self.value.clone(),
            is_dir: self.is_dir(),
            created: self.created,
            modified: self.modified,
            deadline: self.ttl.map(|ttl| ttl.deadline),
            children: Vec::new(),
        }
    }

    pub(super) fn bytes(&self, key: &str) -> u64 {
        (key.len() + self.value.as_deref().map_or(0, str::len)) as u64
    }
}

impl KeySpace {
    /// Returns a key, or a directory with its entries in order. Entries whose name starts with `_`
    /// are hidden.
    ///
    /// # Errors
    /// The key does not exist.
    pub fn get(&self, key: &str, recursive: bool) -> Result<KeyNode, KeyError> {
        let mut node = self.find(key)?.node(&key.into());
        self.list(&mut node, recursive);
        Ok(node)
    }

    fn list(&self, dir: &mut KeyNode, recursive: bool) {
        if !dir.is_dir {
            return;
        }
        let prefix = format!("{}/", dir.key.trim_end_matches('/'));
        let mut from = Bound::Excluded(prefix.clone());
        while let Some((key, record)) =
            self.keys.range::<str, _>((from.as_ref().map(String::as_str), Bound::Unbounded)).next()
        {
            let Some(name) = key.strip_prefix(&prefix) else { break };
            // Skip what is not listed in one step: '`' follows '_', and '0' follows '/'.
            from = if name.starts_with('_') {
                Bound::Included(format!("{prefix}`"))
            } else if let Some((child, _)) = name.split_once('/') {
                Bound::Included(format!("{prefix}{child}0"))
            } else {
                let mut child = record.node(key);
                if recursive {
                    self.list(&mut child, true);
                }
                dir.children.push(child);
                Bound::Excluded(key.to_string())
            };
        }
    }

    /// Returns everything in a directory, at any depth.
    pub(super) fn below(
        &self,
        dir: &str,
    ) -> impl Iterator<Item = (&Arc<str>, &KeyRecord)> + use<'_> {
        let prefix = format!("{}/", dir.trim_end_matches('/'));
        let from = self.keys.range::<str, _>((Bound::Excluded(&*prefix), Bound::Unbounded));
        from.take_while(move |(key, _)| key.starts_with(&prefix))
    }

    /// Looks up a key. The error names the first part of the path that is missing or no directory.
    pub(super) fn find(&self, key: &str) -> Result<&KeyRecord, KeyError> {
        if key == ROOT {
            return Ok(&ROOT_RECORD);
        }
        self.keys.get(key).ok_or_else(|| match self.missing_parents(key) {
            Ok(missing) => self.error(KeyErrorKind::NotFound, missing.first().unwrap_or(&key)),
            Err(error) => error,
        })
    }

    pub(super) fn missing_parents<'a>(&self, key: &'a str) -> Result<Vec<&'a str>, KeyError> {
        let mut missing = Vec::new();
        for parent in parents(key) {
            match self.keys.get(parent) {
                Some(record) if record.is_dir() => {}
                Some(_) => return Err(self.error(KeyErrorKind::NotDirectory, parent)),
                None => missing.push(parent),
            }
        }
        Ok(missing)
    }

    pub(super) fn error(&self, kind: KeyErrorKind, cause: &str) -> KeyError {
        KeyError { kind, cause: cause.into(), index: self.index }
    }

    /// Adds or replaces one record. A directory keeps its entries.
    pub(crate) fn insert(&mut self, key: Arc<str>, record: KeyRecord) {
        self.remove(&key);
        self.bytes += record.bytes(&key);
        self.deadlines.extend(record.ttl.map(|ttl| (ttl.deadline, key.clone())));
        self.keys.insert(key, record);
    }

    pub(super) fn remove_tree(&mut self, key: &str) {
        let entries: Vec<Arc<str>> = self.below(key).map(|(key, _)| key.clone()).collect();
        entries.iter().for_each(|entry| self.remove(entry));
        self.remove(key);
    }

    fn remove(&mut self, key: &str) {
        let Some((key, record)) = self.keys.remove_entry(key) else { return };
        self.bytes -= record.bytes(&key);
        if let Some(ttl) = record.ttl {
            self.deadlines.remove(&(ttl.deadline, key));
        }
    }
}
