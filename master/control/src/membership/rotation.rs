//! Rotates the cluster's keys: the CA, the data key with everything it encrypts,
//! and the join token. One log entry replaces them all.

use crate::membership::authority::{AUTHORITY, Authority, ClusterKeysError, JOIN_TOKEN};
use bramble_core::command::Command;
use bramble_core::model::{DataKey, NewKeys, NodeId, NodeRole, PREVIOUS_CAS_MAX, RetiredCa, State};
use bramble_net::{ClusterCa, JoinToken};
use bramble_protocol::secret::Secret;

fn count_masters(state: &State) -> usize {
    state.nodes.values().filter(|node| node.role != NodeRole::Agent).count()
}

impl Authority {
    /// Returns the CAs that have been replaced, oldest first.
    pub fn retired_cas(&self) -> Result<Vec<ClusterCa>, ClusterKeysError> {
        let open = |RetiredCa { certificate, key }| {
            Ok(ClusterCa::from_parts(&self.vault.unseal(AUTHORITY, &key)?, certificate)?)
        };
        self.store.read(|state| state.rotations.retired_cas.clone()).into_iter().map(open).collect()
    }

    /// Issues a member's certificate from each retired CA, and returns it with that CA.
    pub(super) fn retired_chains(
        &self,
        id: &NodeId,
    ) -> Result<Vec<[Vec<u8>; 2]>, ClusterKeysError> {
        let Some(node) = self.store.read(|state| state.nodes.get(id).cloned()) else {
            return Ok(Vec::new());
        };
        let issue = |ca: &ClusterCa| {
            Ok([ca.issue(&node.public_key, id, node.role)?, ca.certificate().to_vec()])
        };
        self.retired_cas()?.iter().map(issue).collect()
    }

    /// Rotates the keys. Runs on the leader.
    ///
    /// # Errors
    /// Too few masters responded, this master cannot decrypt the data, or the proposal failed.
    /// Nothing has changed then, and the call can be retried.
    pub(crate) async fn rotate_keys(&self) -> Result<(), ClusterKeysError> {
        let peers = self.peers.as_ref().ok_or(ClusterKeysError::NoPeers)?;
        let new_key = self.vault.generate_key()?;
        let (current_key_id, masters, requests) = self.store.read(|state| {
            (
                state.data_key.as_ref().map(|key| key.id.clone()),
                count_masters(state),
                state.rotations.requests,
            )
        });
        let replaces = current_key_id.ok_or(ClusterKeysError::NotYet)?;
        let mut retired = self.retired_cas()?;
        retired.push(self.ca()?);
        let retained = &retired[retired.len().saturating_sub(PREVIOUS_CAS_MAX as usize)..];
        let retire = |ca: &ClusterCa| {
            new_key
                .seal(AUTHORITY, &ca.private_key())
                .map(|key| RetiredCa { certificate: ca.certificate().to_vec(), key })
        };
        let retired_cas = retained.iter().map(retire).collect::<Result<_, _>>()?;
        // Give the other masters copies before using the new key, so that they can decrypt the data
        // if the leader is lost.
        let mut copies = peers.collect_copies(&self.store, &new_key.id, &new_key.bytes).await;
        copies.insert(self.vault.node_id().clone(), self.vault.copy(&new_key.id, &new_key.bytes)?);
        if copies.len() * 2 <= masters {
            return Err(ClusterKeysError::TooFewCopies { copies: copies.len(), masters });
        }
        let cluster = self.store.read(|state| state.cluster.as_ref().map(|c| c.id.clone()));
        let ca = ClusterCa::generate(&cluster.ok_or(ClusterKeysError::NotBootstrapped)?)?;
        let token = JoinToken::generate(ca.certificate())?;
        let text = Secret::new(token.to_string().into_bytes());
        let keys = NewKeys {
            replaces,
            data_key: DataKey { id: new_key.id.clone(), copies },
            secrets: self.store.read(|state| self.vault.reseal(state, &new_key))?,
            requests,
            retired_cas,
            ca_certificate: ca.certificate().to_vec(),
            ca_key: new_key.seal(AUTHORITY, &ca.private_key())?,
            join_secret_sha256: self.admitting_digest(&token),
            join_token: new_key.seal(JOIN_TOKEN, &text)?,
        };
        self.propose.propose(Command::ReplaceKeys { keys: Box::new(keys) }).await?;
        tracing::warn!("rotated the CA, data key and join token");
        Ok(())
    }
}
