//! Gives the leader access to the cluster CA and the join token.
//!
//! Both are in the replicated state, encrypted with the data key. The bootstrap node copies them
//! there from its disk when it first becomes the leader; after that, its files are only a copy.

use crate::backoff::Backoff;
use crate::membership::bootstrap::BootstrapKeys;
use crate::node_tls::{HttpsError, https_ca};
use crate::peers::KeyHolders;
use crate::propose::{Propose, ProposeError};
use crate::store::Store;
use crate::vault::{Vault, VaultError};
use bramble_core::command::Command;
use bramble_core::level::Gate;
use bramble_core::model::{NodeId, SealedToken};
use bramble_net::{CaError, ClusterCa, JoinToken, TokenError};
use bramble_protocol::HTTPS_CA_SECRET;
use bramble_protocol::secret::Secret;
use std::sync::Arc;
use std::time::Duration;
use thiserror::Error;
use tokio_util::sync::CancellationToken;

/// The labels under which the CA key and the join token are encrypted.
pub(crate) const AUTHORITY: &str = "authority";
pub const JOIN_TOKEN: &str = "join token";
/// Delay before retrying to store or rotate the keys.
const RETRY_DELAY: Duration = Duration::from_secs(1);

#[derive(Debug, Error)]
pub enum ClusterKeysError {
    #[error("the cluster is not bootstrapped yet")]
    NotBootstrapped,
    #[error("this master does not have the cluster CA yet. Try again in a moment")]
    NotYet,
    #[error("failed to access the cluster's encrypted keys")]
    Vault(#[from] VaultError),
    #[error("invalid cluster CA")]
    Authority(#[from] CaError),
    #[error("failed to create the HTTPS CA")]
    Https(#[from] HttpsError),
    #[error("invalid join token in the cluster state")]
    Token(#[from] TokenError),
    #[error("the stored join token is not valid UTF-8")]
    TokenForm,
    #[error("node {0} is not a member of the cluster")]
    NoMember(NodeId),
    #[error("no other master is available to store a copy of the new data key")]
    NoPeers,
    #[error(
        "only {copies} of {masters} masters have a copy of the new data key; a majority is \
         required"
    )]
    TooFewCopies { copies: usize, masters: usize },
    #[error("failed to commit the cluster's keys")]
    Propose(#[from] ProposeError),
}

/// Provides the cluster CA and the join token.
pub struct Authority {
    pub store: Arc<Store>,
    pub propose: Arc<dyn Propose>,
    pub vault: Arc<Vault>,
    /// The keys on this node's disk, if it bootstrapped the cluster.
    pub bootstrap_keys: Option<BootstrapKeys>,
    /// Client for collecting copies of a new data key from the other masters. `None` if the keys
    /// are never rotated.
    pub peers: Option<Arc<dyn KeyHolders>>,
}

impl Authority {
    /// Returns the CA with its signing key.
    ///
    /// # Errors
    /// This master cannot decrypt the key.
    pub fn ca(&self) -> Result<ClusterCa, ClusterKeysError> {
        let cluster = self.store.read(|state| state.cluster.clone());
        let cluster = cluster.ok_or(ClusterKeysError::NotBootstrapped)?;
        let private_key = match (&cluster.ca_key, &self.bootstrap_keys) {
            (Some(sealed), _) => self.vault.unseal(AUTHORITY, sealed)?,
            (None, Some(bootstrap)) => bootstrap.ca.private_key(),
            (None, None) => return Err(ClusterKeysError::NotYet),
        };
        Ok(ClusterCa::from_parts(&private_key, cluster.ca_certificate)?)
    }

    /// Returns the join token.
    ///
    /// # Errors
    /// Same as [`Authority::ca`].
    pub fn token(&self) -> Result<JoinToken, ClusterKeysError> {
        let sealed = self.store.read(|state| {
            let cluster = state.cluster.as_ref().ok_or(ClusterKeysError::NotBootstrapped)?;
            Ok::<_, ClusterKeysError>(cluster.join_token.clone())
        })?;
        let Some(sealed) = sealed else {
            let bootstrap = self.bootstrap_keys.as_ref().ok_or(ClusterKeysError::NotYet)?;
            return Ok(bootstrap.token.clone());
        };
        let text = self.vault.unseal(JOIN_TOKEN, &sealed)?;
        let text = std::str::from_utf8(text.expose()).map_err(|_| ClusterKeysError::TokenForm)?;
        Ok(text.parse()?)
    }

    /// Runs on the leader. Stores the CA key and the join token in the state, rotates them when that is
    /// due, and creates the HTTPS CA.
    pub async fn maintain_keys(&self, stop: CancellationToken) {
        let mut changes = self.store.watch();
        let mut backoff = Backoff::default();
        loop {
            changes.mark_unchanged();
            let succeeded = tokio::select! {
                () = stop.cancelled() => return,
                succeeded = self.reconcile() => succeeded,
            };
            let retry = async {
                if succeeded {
                    backoff.reset();
                    std::future::pending().await
                } else {
                    tokio::time::sleep(backoff.next(RETRY_DELAY)).await
                }
            };
            tokio::select! {
                () = stop.cancelled() => return,
                changed = changes.changed() => if changed.is_err() { return },
                () = retry => {}
            }
        }
    }

    /// Stores or rotates the keys if needed, and returns whether that succeeded.
    async fn reconcile(&self) -> bool {
        let (is_stored, rotation_due) = self.store.read(|state| {
            let cluster = state.cluster.as_ref();
            let rotation_due = cluster.is_some_and(|cluster| cluster.rotation_due);
            (cluster.is_some_and(|cluster| cluster.ca_key.is_some()), rotation_due)
        });
        let result = match &self.bootstrap_keys {
            Some(bootstrap) if !is_stored => self.store_bootstrap_keys(bootstrap).await,
            _ if rotation_due => self.rotate_keys().await,
            _ if is_stored
                && !self.store.read(|state| state.secrets.contains_key(HTTPS_CA_SECRET)) =>
            {
                https_ca(&self.store, &self.vault).await.map(drop).map_err(Into::into)
            }
            _ => return true,
        };
        if let Err(error) = &result {
            let error = error as &dyn std::error::Error;
            tracing::warn!(error, "failed to store or rotate the cluster CA, will retry");
        }
        result.is_ok()
    }

    /// Returns the digest to store for a new secret of the cluster. It is empty, so that only issued tokens admit
    /// nodes, unless a master of the previous release may still hand out the secret.
    pub(super) fn admitting_digest(&self, token: &JoinToken) -> String {
        let issues_tokens = self.store.read(|state| state.supports(Gate::ClosedByDefault));
        if issues_tokens { String::new() } else { token.secret_sha256() }
    }

    /// Creates a join token with a new secret, and an encrypted copy for the state.
    ///
    /// # Errors
    /// This master has no data key.
    pub async fn new_token(&self) -> Result<(JoinToken, SealedToken), ClusterKeysError> {
        let ca = self.store.read(|s| s.cluster.as_ref().map(|c| c.ca_certificate.clone()));
        let token = JoinToken::generate(&ca.ok_or(ClusterKeysError::NotBootstrapped)?)?;
        let text = Secret::new(token.to_string().into_bytes());
        let (key_id, sealed) = self.vault.seal(JOIN_TOKEN, &text).await?;
        Ok((token, SealedToken { key_id, token: sealed }))
    }

    /// Rotates the cluster's join token. Runs on the leader.
    ///
    /// # Errors
    /// Same as [`Authority::new_token`], or the proposal fails.
    pub async fn rotate_token(&self) -> Result<JoinToken, ClusterKeysError> {
        let (token, sealed) = self.new_token().await?;
        let join_secret_sha256 = self.admitting_digest(&token);
        let command = Command::RotateToken { join_secret_sha256, sealed: Some(sealed) };
        self.propose.propose(command).await?;
        tracing::info!("join token rotated");
        Ok(token)
    }

    /// Issues a certificate from the current CA to a member. Returns it with the CA certificate,
    /// both in DER.
    ///
    /// # Errors
    /// The node is not a member, or this master cannot sign.
    pub fn certify(&self, node_id: &NodeId) -> Result<(Vec<u8>, Vec<u8>), ClusterKeysError> {
        let (node, is_restricted) = self.store.read(|state| {
            (state.nodes.get(node_id).cloned(), state.is_restricted(&node_id.agent()))
        });
        let node = node.ok_or_else(|| ClusterKeysError::NoMember(node_id.clone()))?;
        let ca = self.ca()?;
        let certificate = ca.issue_to(&node, is_restricted)?;
        Ok((certificate, ca.certificate().to_vec()))
    }

    async fn store_bootstrap_keys(
        &self,
        bootstrap: &BootstrapKeys,
    ) -> Result<(), ClusterKeysError> {
        let (key_id, sealed_ca) = self.vault.seal(AUTHORITY, &bootstrap.ca.private_key()).await?;
        let token = Secret::new(bootstrap.token.to_string().into_bytes());
        let (_, join_token) = self.vault.seal(JOIN_TOKEN, &token).await?;
        self.propose.propose(Command::StoreCaKey { key_id, ca_key: sealed_ca, join_token }).await?;
        Ok(())
    }
}
