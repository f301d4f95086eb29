//! The vault: encrypts secrets before they are proposed, and decrypts them for the agents that need
//! them.
//!
//! This module holds the cluster's data key in memory. The leader creates the key on first use. The
//! replicated state stores one copy per master, encrypted with a key derived from that master's
//! node key, so a disk is unreadable without the node key file. No plaintext value or key may ever
//! appear in a command, a log line or a response.

use crate::propose::{Propose, ProposeError};
use crate::store::Store;
use bramble_core::command::{Command, Rejection};
use bramble_core::level::Gate;
use bramble_core::model::{DataKey, NodeId, Sealed, SecretRecord, State};
use bramble_io::{SealError, SealingKey};
use bramble_net::NodeKey;
use bramble_protocol::secret::Secret;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use thiserror::Error;
use uuid::Uuid;

/// Purpose of the key that decrypts a master's copy of the data key.
const COPY_PURPOSE: &str = "data key of the cluster";

#[derive(Debug, Error)]
pub enum VaultError {
    #[error(
        "cannot read secrets: this master has no copy of the cluster's data key. Restore \
         the identity directory that belongs to this data directory"
    )]
    NoCopy,
    #[error(
        "failed to decrypt this master's copy of the cluster's data key. Restore the \
         identity directory that belongs to this data directory"
    )]
    Copy(#[source] SealError),
    #[error("failed to decrypt a cluster secret")]
    Secret(#[source] SealError),
    #[error("failed to create a data key")]
    CreateKey(#[source] SealError),
    #[error("failed to encrypt a secret")]
    Seal(#[source] SealError),
    #[error(transparent)]
    Propose(#[from] ProposeError),
}

/// Encrypts and decrypts secrets with the cluster's data key.
pub struct Vault {
    node_id: NodeId,
    copies: SealingKey,
    store: Arc<Store>,
    propose: Arc<dyn Propose>,
    cached: Mutex<Option<DecryptedKey>>,
    /// Held while the data key is created, so that concurrent requests do not create two keys.
    key_creation: tokio::sync::Mutex<()>,
    /// The same for the HTTPS CA, which the first user's request and the first certificates need at once.
    pub(crate) https_ca_creation: tokio::sync::Mutex<()>,
}

/// The decrypted data key.
#[derive(Clone)]
struct DecryptedKey {
    id: String,
    bytes: Secret,
    key: Arc<SealingKey>,
}

/// A new data key that the cluster does not use yet.
pub struct NewDataKey {
    pub id: String,
    pub bytes: Secret,
    key: SealingKey,
}

impl NewDataKey {
    /// Encrypts one of the cluster's internal secrets with this key.
    ///
    /// # Errors
    /// The system's random number generator failed.
    pub fn seal(&self, purpose: &str, value: &Secret) -> Result<Sealed, VaultError> {
        let context = internal_context(&self.id, purpose);
        self.key.seal(&context, value.expose()).map_err(VaultError::Seal)
    }
}

impl Vault {
    pub fn new(key: &NodeKey, store: Arc<Store>, propose: Arc<dyn Propose>) -> Self {
        Self {
            node_id: key.node_id(),
            copies: key.sealing_key(COPY_PURPOSE),
            store,
            propose,
            cached: Mutex::default(),
            key_creation: tokio::sync::Mutex::default(),
            https_ca_creation: tokio::sync::Mutex::default(),
        }
    }

    /// Simulated nodes have IDs that do not follow from their keys.
    #[cfg(feature = "simulation")]
    pub fn with_node_id(self, node_id: NodeId) -> Self {
        Self { node_id, ..self }
    }

    pub fn node_id(&self) -> &NodeId {
        &self.node_id
    }

    /// Encrypts a value, bound to its name, and commits it.
    ///
    /// # Errors
    /// This master has no copy of the data key, or the proposal fails.
    pub async fn put(&self, name: &str, value: &Secret) -> Result<(), VaultError> {
        match self.put_once(name, value).await {
            // The data key was rotated concurrently, so retry with the new key.
            Err(VaultError::Propose(ProposeError::Rejected(Rejection::OtherDataKey))) => {
                self.put_once(name, value).await
            }
            result => result,
        }
    }

    /// Encrypts a value, bound to its name. Returns the id of the data key and the ciphertext.
    ///
    /// # Errors
    /// Same as [`Vault::put`].
    pub async fn seal_secret(
        &self,
        name: &str,
        value: &Secret,
    ) -> Result<(String, Sealed), VaultError> {
        let data_key = self.data_key().await?;
        let sealed = data_key
            .key
            .seal(&secret_context(&data_key.id, name), value.expose())
            .map_err(VaultError::Seal)?;
        Ok((data_key.id, sealed))
    }

    async fn put_once(&self, name: &str, value: &Secret) -> Result<(), VaultError> {
        let (key_id, value) = self.seal_secret(name, value).await?;
        let is_internal = bramble_protocol::is_admin_secret(name)
            && self.store.read(|state| state.supports(Gate::InternalSecrets));
        let command = Command::PutSecret { name: name.into(), key_id, value, is_internal };
        self.propose.propose(command).await?;
        Ok(())
    }

    /// Encrypts one of the cluster's internal secrets. Returns the id of the data key and the
    /// ciphertext.
    ///
    /// # Errors
    /// Same as [`Vault::put`].
    pub async fn seal(
        &self,
        purpose: &str,
        value: &Secret,
    ) -> Result<(String, Sealed), VaultError> {
        let data_key = self.data_key().await?;
        let context = internal_context(&data_key.id, purpose);
        let sealed = data_key.key.seal(&context, value.expose()).map_err(VaultError::Seal)?;
        Ok((data_key.id, sealed))
    }

    /// Decrypts the output of [`Vault::seal`] for the same `purpose`.
    ///
    /// # Errors
    /// Same as [`Vault::open`].
    pub fn unseal(&self, purpose: &str, sealed: &Sealed) -> Result<Secret, VaultError> {
        let data_key = self.current()?.ok_or(VaultError::NoCopy)?;
        let context = internal_context(&data_key.id, purpose);
        data_key.key.open(&context, sealed).map_err(VaultError::Secret)
    }

    /// Returns the plaintext data key with its id, for another master or a backup. Returns `None`
    /// if there is no data key yet.
    ///
    /// # Errors
    /// This master has no copy of the key.
    pub fn share(&self) -> Result<Option<(String, Secret)>, VaultError> {
        Ok(self.current()?.map(|key| (key.id, key.bytes)))
    }

    /// Encrypts a data key received from another master to create this master's own copy.
    ///
    /// # Errors
    /// The system's random number generator failed.
    pub fn copy(&self, id: &str, bytes: &Secret) -> Result<Sealed, VaultError> {
        let context = copy_context(id, &self.node_id);
        self.copies.seal(&context, bytes.expose()).map_err(VaultError::CreateKey)
    }

    /// Generates a data key to replace the current key.
    ///
    /// # Errors
    /// The system's random number generator failed.
    pub fn generate_key(&self) -> Result<NewDataKey, VaultError> {
        let bytes = SealingKey::generate().map_err(VaultError::CreateKey)?;
        let key = SealingKey::new(&bytes).map_err(VaultError::CreateKey)?;
        Ok(NewDataKey { id: Uuid::new_v4().to_string(), bytes, key })
    }

    /// Re-encrypts every secret with a new data key. Each result includes the version of the secret
    /// that was read.
    ///
    /// # Errors
    /// A secret cannot be decrypted.
    pub fn reseal(
        &self,
        state: &State,
        new_key: &NewDataKey,
    ) -> Result<BTreeMap<String, (u64, Sealed)>, VaultError> {
        let mut resealed = BTreeMap::new();
        for (name, record) in &state.secrets {
            let Some(value) = self.open(state, name)? else { continue };
            let context = secret_context(&new_key.id, name);
            let sealed = new_key.key.seal(&context, value.expose()).map_err(VaultError::Seal)?;
            resealed.insert(name.clone(), (record.version, sealed));
        }
        Ok(resealed)
    }

    /// Returns whether the cluster has a data key that this master has no copy of.
    pub fn lacks_copy(&self) -> bool {
        self.store.read(|state| !state.holds_data_key(&self.node_id))
    }

    /// Decrypts a secret. Returns `None` if no secret has this name.
    ///
    /// # Errors
    /// This master cannot decrypt the data key, or the stored value is damaged.
    pub fn open(&self, state: &State, name: &str) -> Result<Option<Secret>, VaultError> {
        let Some(record) = state.secrets.get(name) else { return Ok(None) };
        let data_key = state.data_key.as_ref().ok_or(VaultError::NoCopy)?;
        let opened = self.decrypt_data_key(data_key)?;
        let context = secret_context(&opened.id, name);
        opened.key.open(&context, &record.value).map(Some).map_err(VaultError::Secret)
    }

    /// Returns the name and value of the secret with a registry's credentials, if it can be read.
    pub fn registry_login(&self, state: &State, name: Option<String>) -> Option<(String, Secret)> {
        let value = self.open(state, name.as_ref()?).ok()??;
        Some((name?, value))
    }

    /// Returns the cluster's data key, creating it if necessary.
    async fn data_key(&self) -> Result<DecryptedKey, VaultError> {
        let _one_at_a_time = self.key_creation.lock().await;
        if let Some(key) = self.current()? {
            return Ok(key);
        }
        let (id, bytes) =
            (Uuid::new_v4().to_string(), SealingKey::generate().map_err(VaultError::CreateKey)?);
        let copy = self.copy(&id, &bytes)?;
        let command = Command::StoreDataKey { id, node_id: self.node_id.clone(), copy };
        match self.propose.propose(command).await {
            // If a previous leader committed a key first, the cluster uses that key.
            Ok(_) | Err(ProposeError::Rejected(Rejection::OtherDataKey)) => {}
            Err(error) => return Err(error.into()),
        }
        self.current()?.ok_or(VaultError::NoCopy)
    }

    fn current(&self) -> Result<Option<DecryptedKey>, VaultError> {
        let stored = self.store.read(|state| state.data_key.clone());
        stored.as_ref().map(|stored| self.decrypt_data_key(stored)).transpose()
    }

    fn decrypt_data_key(&self, stored: &DataKey) -> Result<DecryptedKey, VaultError> {
        if let Some(cached) = self.cached.lock().as_ref().filter(|cached| cached.id == stored.id) {
            return Ok(cached.clone());
        }
        let copy: &Sealed = stored.copies.get(&self.node_id).ok_or(VaultError::NoCopy)?;
        let bytes = self.copies.open(&copy_context(&stored.id, &self.node_id), copy);
        let bytes = bytes.map_err(VaultError::Copy)?;
        let key = SealingKey::new(&bytes).map_err(VaultError::Copy)?;
        let cached = DecryptedKey { id: stored.id.clone(), bytes, key: Arc::new(key) };
        *self.cached.lock() = Some(cached.clone());
        Ok(cached)
    }
}

/// Decrypts all secrets in the state of a backup with the backup's data key.
///
/// # Errors
/// The key is missing, or is not the one that encrypted the secrets.
pub fn open_secrets(
    state: &State,
    data_key: Option<&Secret>,
) -> Result<BTreeMap<String, Secret>, VaultError> {
    let open = |(name, record): (&String, &SecretRecord)| {
        let (stored, bytes) = state.data_key.as_ref().zip(data_key).ok_or(VaultError::NoCopy)?;
        let opened = SealingKey::new(bytes)
            .and_then(|key| key.open(&secret_context(&stored.id, name), &record.value));
        Ok((name.clone(), opened.map_err(VaultError::Secret)?))
    };
    state.secrets.iter().map(open).collect()
}

/// Encrypts the data key `id` for the master with this node key.
///
/// # Errors
/// The system's random number generator failed.
pub fn copy_for(key: &NodeKey, id: &str, data_key: &Secret) -> Result<Sealed, SealError> {
    key.sealing_key(COPY_PURPOSE).seal(&copy_context(id, &key.node_id()), data_key.expose())
}

fn copy_context<'a>(id: &'a str, node_id: &'a NodeId) -> [&'a str; 3] {
    ["data key", id, node_id.as_str()]
}

fn internal_context<'a>(key_id: &'a str, purpose: &'a str) -> [&'a str; 3] {
    ["of the cluster", key_id, purpose]
}

fn secret_context<'a>(key_id: &'a str, name: &'a str) -> [&'a str; 3] {
    ["secret", key_id, name]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::MemoryLog;

    #[tokio::test]
    async fn only_the_same_node_decrypts_after_a_restart() {
        let store = Arc::new(Store::new(State::default()));
        let log = Arc::new(MemoryLog::new(store.clone()));
        let key = NodeKey::generate().expect("a key");
        let vault = || Vault::new(&key, store.clone(), log.clone());
        vault().put("a", &Secret::new(b"x".to_vec())).await.expect("puts");
        let open = |vault: &Vault, name: &str| store.read(|state| vault.open(state, name));
        let opened = open(&vault(), "a").expect("opens").expect("exists");
        assert_eq!(opened.expose(), b"x");
        assert!(open(&vault(), "b").expect("opens").is_none());
        let other_node = NodeKey::generate().expect("a key");
        let other_node = Vault::new(&other_node, store.clone(), log.clone());
        assert!(matches!(open(&other_node, "a"), Err(VaultError::NoCopy)));
        let result = other_node.put("b", &Secret::new(b"y".to_vec())).await;
        assert!(matches!(result, Err(VaultError::NoCopy)));
    }

    #[tokio::test]
    async fn a_sealed_value_opens_under_its_own_name_only() {
        let store = Arc::new(Store::new(State::default()));
        let log = Arc::new(MemoryLog::new(store.clone()));
        let key = NodeKey::generate().expect("a key");
        let vault = Vault::new(&key, store.clone(), log.clone());
        vault.put("a", &Secret::new(b"x".to_vec())).await.expect("puts");
        store.write(|state| {
            let record = state.secrets["a"].clone();
            state.secrets.insert("b".into(), record);
            ((), Vec::new())
        });
        let opened = store.read(|state| vault.open(state, "b"));
        assert!(matches!(opened, Err(VaultError::Secret(_))));
    }
}
