//! Secrets and the data key. The leader encrypts each value before proposing it, so neither the log
//! nor a snapshot ever contains plaintext.

use crate::command::Rejection;
use crate::event::Event;
use crate::model::{DataKey, NodeId, NodeRole, Sealed, SecretRecord, State, is_contents_secret};
use std::collections::BTreeMap;

/// Maximum number of secrets. The cluster's own secrets have the same limits, but are counted separately.
pub const SECRETS_MAX: u32 = 1000;
/// Maximum total size of all encrypted values. Every master holds them in memory, and the secrets
/// for an agent's tasks must fit into one frame.
pub const SECRETS_BYTES_MAX: u64 = 4 * 1024 * 1024;

pub(super) fn store_data_key(
    state: &mut State,
    id: &str,
    node_id: &NodeId,
    copy: &Sealed,
) -> Result<Vec<Event>, Rejection> {
    let empty_key = || DataKey { id: id.to_string(), copies: Default::default() };
    // Two leaders may each have generated a data key, but everything must be encrypted with the
    // same one.
    if state.data_key.as_ref().is_some_and(|current_key| current_key.id != id) {
        return Err(Rejection::OtherDataKey);
    }
    let key = state.data_key.get_or_insert_with(empty_key);
    key.copies.insert(node_id.clone(), copy.clone());
    if state.nodes.get(node_id).is_some_and(|node| node.role == NodeRole::Master) {
        state.rotations.outdated.remove(node_id);
    }
    Ok(Vec::new())
}

pub(super) fn put(
    state: &mut State,
    name: &str,
    key_id: &str,
    value: &Sealed,
    is_internal: bool,
) -> Result<Vec<Event>, Rejection> {
    check_kind(state, key_id, &[(name, value)].into(), is_internal)?;
    insert(state, name, value);
    if let Some(record) = state.secrets.get_mut(name) {
        record.is_internal = is_internal;
    }
    Ok(Vec::new())
}

pub(super) fn contents_bytes(state: &State) -> usize {
    let contents = state.secrets.iter().filter(|(name, _)| is_contents_secret(name));
    contents.map(|(_, record)| record.value.0.len()).sum()
}

/// Checks that these secrets can be stored together. The contents of revisions have a limit of their own.
pub(super) fn check(
    state: &State,
    key_id: &str,
    new: &BTreeMap<&str, &Sealed>,
) -> Result<(), Rejection> {
    check_kind(state, key_id, new, false)
}

fn check_kind(
    state: &State,
    key_id: &str,
    new: &BTreeMap<&str, &Sealed>,
    is_internal: bool,
) -> Result<(), Rejection> {
    if !new.is_empty() && state.data_key.as_ref().is_none_or(|existing| existing.id != key_id) {
        return Err(Rejection::OtherDataKey);
    }
    let of_kind = state.secrets.iter().filter(|(_, record)| record.is_internal == is_internal);
    let mut all = BTreeMap::from_iter(of_kind.map(|(name, record)| (name.as_str(), &record.value)));
    all.extend(new);
    all.retain(|name, _| !is_contents_secret(name));
    let count = u32::try_from(all.len()).unwrap_or(u32::MAX);
    let bytes: u64 = all.values().map(|value| value.0.len() as u64).sum();
    if count > SECRETS_MAX {
        return Err(Rejection::SecretsFull { max: SECRETS_MAX });
    }
    if bytes > SECRETS_BYTES_MAX {
        return Err(Rejection::SecretsTooLarge { max_bytes: SECRETS_BYTES_MAX });
    }
    Ok(())
}

pub(super) fn insert(state: &mut State, name: &str, value: &Sealed) {
    state.rotations.exposed.remove(name);
    let now = state.now;
    let record = state.secrets.entry(name.to_string()).or_insert_with(|| SecretRecord {
        value: value.clone(),
        version: 0,
        created_at: now,
        changed_at: now,
        is_internal: false,
    });
    record.value = value.clone();
    record.version += 1;
    record.changed_at = now;
}

pub(super) fn remove(state: &mut State, name: &str) -> Result<Vec<Event>, Rejection> {
    state.rotations.exposed.remove(name);
    match state.secrets.remove(name) {
        Some(_) => Ok(Vec::new()),
        None => Err(Rejection::SecretUnknown(name.to_string())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::Time;

    fn put(
        state: &mut State,
        name: &str,
        key: &str,
        value: &Sealed,
    ) -> Result<Vec<Event>, Rejection> {
        super::put(state, name, key, value, false)
    }

    #[test]
    fn the_clusters_secrets_and_those_of_users_do_not_displace_each_other() {
        let (mut state, all) = (state_with_data_key(), sealed(SECRETS_BYTES_MAX as usize));
        put(&mut state, "large", "k", &all).expect("within the limit");
        super::put(&mut state, "ca", "k", &sealed(1), true).expect("counted separately");
        put(&mut state, "large", "k", &all).expect("still within the limit");
        assert!(super::put(&mut state, "orders", "k", &all, true).is_err());
    }

    fn sealed(bytes: usize) -> Sealed {
        Sealed(vec![1; bytes])
    }

    fn state_with_data_key() -> State {
        let mut state = State { now: Time(5), ..State::default() };
        store_data_key(&mut state, "k", &NodeId::new("n"), &sealed(3)).expect("the first key");
        state
    }

    #[test]
    fn there_is_one_data_key_with_a_copy_per_master() {
        let mut state = state_with_data_key();
        let other = store_data_key(&mut state, "l", &NodeId::new("m"), &sealed(3));
        assert_eq!(other, Err(Rejection::OtherDataKey));
        store_data_key(&mut state, "k", &NodeId::new("m"), &sealed(4)).expect("another copy");
        let key = state.data_key.as_ref().expect("a key");
        assert_eq!((key.id.as_str(), key.copies.len()), ("k", 2));
        assert_eq!(put(&mut state, "a", "l", &sealed(1)), Err(Rejection::OtherDataKey));
        let early = put(&mut State::default(), "a", "k", &sealed(1));
        assert_eq!(early, Err(Rejection::OtherDataKey));
    }

    #[test]
    fn replacing_a_value_increments_its_version() {
        let mut state = state_with_data_key();
        put(&mut state, "a", "k", &sealed(1)).expect("new");
        state.now = Time(9);
        put(&mut state, "a", "k", &sealed(2)).expect("changed");
        let record = SecretRecord {
            value: sealed(2),
            version: 2,
            created_at: Time(5),
            changed_at: Time(9),
            is_internal: false,
        };
        assert_eq!(state.secrets.get("a"), Some(&record));
        assert_eq!(remove(&mut state, "a"), Ok(vec![]));
        assert_eq!(remove(&mut state, "a"), Err(Rejection::SecretUnknown("a".into())));
    }

    #[test]
    fn number_and_size_are_bounded() {
        let mut state = state_with_data_key();
        for number in 0..SECRETS_MAX {
            put(&mut state, &number.to_string(), "k", &sealed(1)).expect("below the limit");
        }
        let full = Rejection::SecretsFull { max: SECRETS_MAX };
        assert_eq!(put(&mut state, "more", "k", &sealed(1)), Err(full));
        put(&mut state, "0", "k", &sealed(2)).expect("replacing a secret needs no new slot");
        let large = SECRETS_BYTES_MAX as usize;
        let too_large = Rejection::SecretsTooLarge { max_bytes: SECRETS_BYTES_MAX };
        assert_eq!(put(&mut state, "1", "k", &sealed(large)), Err(too_large));
        assert_eq!(state.secrets["1"].value, sealed(1), "the value is unchanged");
    }
}
