//! Rotates the keys that a removed master knew: the CA, the data key with everything it encrypts,
//! and the join token. One log entry replaces them all.

use crate::membership::authority::{AUTHORITY, Authority, ClusterKeysError, JOIN_TOKEN};
use bramble_core::command::Command;
use bramble_core::model::{DataKey, NewKeys, NodeRole};
use bramble_net::{ClusterCa, JoinToken};
use bramble_protocol::secret::Secret;

impl Authority {
    /// Rotates the keys. Runs on the leader.
    ///
    /// # Errors
    /// Too few masters responded, this master cannot decrypt the data, or the proposal failed.
    /// Nothing has changed then, and the call can be retried.
    pub(crate) async fn rotate_keys(&self) -> Result<(), ClusterKeysError> {
        let peers = self.peers.as_ref().ok_or(ClusterKeysError::NoPeers)?;
        let new_key = self.vault.generate_key()?;
        let (current_key_id, masters, resealed) = self.store.read(|state| {
            let members = state.nodes.values().filter(|node| node.role != NodeRole::Agent);
            let masters = members.count();
            (
                state.data_key.as_ref().map(|key| key.id.clone()),
                masters,
                self.vault.reseal(state, &new_key),
            )
        });
        let replaces = current_key_id.ok_or(ClusterKeysError::NotYet)?;
        let secrets = resealed?;
        // Give the other masters copies before using the new key, so that they can decrypt the data
        // if the leader is lost.
        let mut copies = peers.collect_copies(&self.store, &new_key.id, &new_key.bytes).await;
        copies.insert(peers.own().clone(), self.vault.copy(&new_key.id, &new_key.bytes)?);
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
            secrets,
            ca_certificate: ca.certificate().to_vec(),
            ca_key: new_key.seal(AUTHORITY, &ca.private_key())?,
            join_secret_sha256: token.secret_sha256(),
            join_token: new_key.seal(JOIN_TOKEN, &text)?,
        };
        self.propose.propose(Command::ReplaceKeys { keys: Box::new(keys) }).await?;
        tracing::warn!("rotated the CA, data key and join token because a master was removed");
        Ok(())
    }
}
