//! The semantics of the key-value store: reads, writes and watches as in etcd v2, and the limits.

mod space;
mod watch;
mod write;

pub use watch::{HISTORY_BYTES_MAX, HISTORY_CHANGES_MAX, KeyFilter};
pub(crate) use write::apply;

use crate::command::{KeyContent, KeyError, KeyErrorKind, KeyOperation, KeyWrite};
use crate::model::{App, GroupId, KeySpace, KvStore, NETWORK_LABEL_KEYS, Network, SpaceId, Time};
use std::borrow::Cow;
use std::sync::Arc;

/// The loopback ports of the endpoint: etcd's original port, and its registered one.
pub const PORTS: [u16; 2] = [4001, 2379];

/// The shortest time between two records of the keys' remaining TTLs.
pub const COUNT_INTERVAL_MS: u64 = 60_000;
pub const KEY_BYTES_MAX: usize = 1024;
/// Responses nest one level per directory, and JSON parsers limit the depth.
pub const KEY_DEPTH_MAX: usize = 32;
pub const VALUE_BYTES_MAX: usize = 256 * 1024;
/// With [`SPACE_BYTES_MAX`], this keeps a listing of a whole space within one frame.
pub const SPACE_KEYS_MAX: usize = 20_000;
pub const SPACE_BYTES_MAX: u64 = 4 * 1024 * 1024;
pub const SPACES_MAX: usize = 256;
/// Every master holds all spaces and their history in memory.
pub const STORE_BYTES_MAX: u64 = 64 * 1024 * 1024;

/// Returns the key space that is served in the network namespace of an app's task.
pub fn task_space(app: &App, is_on_networks: bool) -> Option<SpaceId> {
    if !app.policy().has_kv_endpoint() || app.is_host_network() {
        return None;
    }
    let keeps_group_space = matches!(
        app.networks.first(),
        Some(Network::Container { labels, .. })
            if labels.get(NETWORK_LABEL_KEYS).is_some_and(|value| value == "group")
    );
    if is_on_networks
        && !keeps_group_space
        && let Some(first) = app.attachments().into_iter().next()
    {
        return Some(SpaceId::Network(first.network));
    }
    let of_project = crate::model::job_scope(app.id.as_str());
    let path = of_project.as_deref().or((!app.id.owner().is_job()).then_some(app.id.as_str()));
    let top = path.and_then(|path| GroupId::ancestors(path).nth(1));
    Some(SpaceId::Group(top.map_or_else(GroupId::root, GroupId::new)))
}

/// Returns the absolute path of a key, without empty, `.` and `..` segments.
pub fn normalize(key: &str) -> String {
    let mut segments = Vec::new();
    for segment in key.split('/') {
        match segment {
            "" | "." => {}
            ".." => drop(segments.pop()),
            _ => segments.push(segment),
        }
    }
    format!("/{}", segments.join("/"))
}

/// Returns the paths of the directories that contain a key, from the top and without the root.
pub fn parents(key: &str) -> impl Iterator<Item = &str> {
    key.match_indices('/').skip(1).map(|(at, _)| &key[..at])
}

/// # Errors
/// The key is too long or too deep.
pub fn check_key(key: &str) -> Result<(), KeyError> {
    let depth = key.matches('/').count();
    let cause = if key.len() > KEY_BYTES_MAX {
        format!("the key has {} bytes, and the limit is {KEY_BYTES_MAX}", key.len())
    } else if depth > KEY_DEPTH_MAX {
        format!("the key has {depth} levels, and the limit is {KEY_DEPTH_MAX}")
    } else {
        return Ok(());
    };
    Err(KeyErrorKind::TooLarge.because(cause))
}

impl KeyWrite {
    pub fn content(&self) -> Option<&KeyContent> {
        match &self.operation {
            KeyOperation::Put(content) | KeyOperation::Append(content) => Some(content),
            KeyOperation::Delete { .. } => None,
        }
    }

    /// Returns the lengths of the new and the expected value.
    pub fn value_bytes(&self) -> [usize; 2] {
        let expected = self.condition.value.as_ref();
        [self.content().map_or(0, |content| content.value.len()), expected.map_or(0, String::len)]
    }

    /// # Errors
    /// The key or a value is too large.
    pub fn check_size(&self) -> Result<(), KeyError> {
        check_key(&self.key)?;
        let mut fields = ["value", "prevValue"].into_iter().zip(self.value_bytes());
        let Some((field, bytes)) = fields.find(|field| field.1 > VALUE_BYTES_MAX) else {
            return Ok(());
        };
        let cause = format!("{field} has {bytes} bytes, and the limit is {VALUE_BYTES_MAX}");
        Err(KeyErrorKind::TooLarge.because(cause))
    }
}

impl KvStore {
    /// Returns a key space, which is empty until its first write.
    pub fn space(&self, id: &SpaceId) -> Cow<'_, KeySpace> {
        match self.spaces.get(id) {
            Some(space) => Cow::Borrowed(space),
            None => Cow::Owned(KeySpace { index: self.first_index, ..KeySpace::default() }),
        }
    }

    /// Advances all spaces to `index` and clears their history, so that a restore never reuses the
    /// indexes of lost changes. Watchers get an error that makes them read the keys again.
    pub fn skip_to(&mut self, index: u64) {
        self.first_index = index;
        for space in self.spaces.values_mut().map(Arc::make_mut) {
            (space.index, space.history_bytes) = (index, 0);
            space.history.clear();
        }
    }

    /// Returns an index beyond that of any change so far.
    pub(crate) fn next_index(&self) -> u64 {
        self.spaces
            .values()
            .map(|space| space.index)
            .fold(self.first_index, u64::max)
            .saturating_add(1)
    }

    /// Returns whether a leader change would extend some key by more than a minute and 1/60 of its TTL. A key
    /// that is refreshed more often never causes a write.
    pub fn needs_count(&self, now: Time) -> bool {
        let mut ttls = self.spaces.values().flat_map(|space| {
            space.deadlines.iter().filter_map(|entry| space.keys.get(&entry.1)?.ttl)
        });
        ttls.any(|ttl| {
            let ttl_ms = u64::from(ttl.seconds) * 1000;
            let since_write_ms = now.plus_ms(ttl_ms).since_ms(ttl.deadline);
            since_write_ms.min(now.since_ms(self.counted_until.unwrap_or_default()))
                >= COUNT_INTERVAL_MS.max(ttl_ms / 60)
        })
    }

    /// Returns when the next key expires.
    pub fn next_deadline(&self) -> Option<Time> {
        self.spaces.values().filter_map(|space| Some(space.deadlines.first()?.0)).min()
    }
}

#[cfg(test)]
mod tests;
