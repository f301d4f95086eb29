//! Key rotation, and which members have followed it.

use crate::command::Rejection;
use crate::event::Event;
use crate::model::{NewKeys, NodeId, NodeRole, PREVIOUS_CAS_MAX, State};
use crate::replay;

pub(super) fn request(state: &mut State) -> Vec<Event> {
    state.rotations.requests += u64::from(state.follows(replay::KEY_ROTATION));
    if let Some(cluster) = &mut state.cluster {
        cluster.rotation_due = true;
    }
    Vec::new()
}

pub(super) fn confirm_ca(state: &mut State, node_id: &NodeId, ca: &[u8]) -> Vec<Event> {
    if state.cluster.as_ref().is_some_and(|cluster| cluster.ca_certificate == ca) {
        state.rotations.outdated.remove(node_id);
    }
    Vec::new()
}

pub(super) fn expose(state: &mut State, secrets: &[String]) -> Vec<Event> {
    let existing = secrets.iter().filter(|name| state.secrets.contains_key(*name));
    state.rotations.exposed.extend(existing.cloned());
    Vec::new()
}

/// Replaces the CA, the data key and the join secret.
pub(super) fn replace_keys(state: &mut State, keys: &NewKeys) -> Result<Vec<Event>, Rejection> {
    if state.data_key.as_ref().is_none_or(|current_key| current_key.id != keys.replaces) {
        return Err(Rejection::OtherDataKey);
    }
    let same_secrets = state.secrets.len() == keys.secrets.len()
        && state.secrets.iter().all(|(name, record)| {
            keys.secrets.get(name).is_some_and(|(version, _)| *version == record.version)
        });
    if !same_secrets {
        return Err(Rejection::SecretsChanged);
    }
    let cluster = state.cluster.as_mut().ok_or(Rejection::NotBootstrapped)?;
    let previous_ca = std::mem::replace(&mut cluster.ca_certificate, keys.ca_certificate.clone());
    cluster.previous.push(previous_ca);
    if cluster.previous.len() > PREVIOUS_CAS_MAX as usize {
        cluster.previous.remove(0);
    }
    cluster.ca_key = Some(keys.ca_key.clone());
    cluster.join_token = Some(keys.join_token.clone());
    cluster.join_secret_sha256 = keys.join_secret_sha256.clone();
    cluster.rotation_due = keys.requests < state.rotations.requests;
    for (name, (_, value)) in &keys.secrets {
        if let Some(record) = state.secrets.get_mut(name) {
            // The value is the same, so neither its version nor its times change.
            record.value = value.clone();
        }
    }
    let mut data_key = keys.data_key.clone();
    data_key.copies.retain(|id, _| state.nodes.contains_key(id));
    if state.follows(replay::KEY_ROTATION) {
        // A master without an agent has no session, and learns of the CA from the log.
        let members = state.nodes.values().filter(|node| {
            node.role != NodeRole::Master || !data_key.copies.contains_key(&node.id)
        });
        state.rotations.outdated = members.map(|node| node.id.clone()).collect();
        state.rotations.retired_cas.clone_from(&keys.retired_cas);
    }
    state.join_tokens.clear();
    state.data_key = Some(data_key);
    Ok(vec![Event::KeysReplaced, Event::TokenRotated])
}
