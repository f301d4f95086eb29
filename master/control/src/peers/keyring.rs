//! Obtains this master's copy of the data key: another master sends the key, this master encrypts
//! it, and the leader stores the copy.

use super::message::{PeerReply, PeerRequest};
use super::{Peers, others};
use crate::propose::Propose;
use crate::store::Store;
use crate::vault::Vault;
use bramble_core::command::Command;
use bramble_core::model::{NodeId, Sealed};
use bramble_protocol::secret::Secret;
use futures_util::future::BoxFuture;
use futures_util::future::join_all;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// Delay before retrying a failed request for the key.
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// Retry delay after the leader has stored the copy. This master sees the copy only once its log
/// has caught up.
const STORED_RETRY_DELAY: Duration = Duration::from_secs(30);
/// Timeout for one master's response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// The other masters, which need a new data key before it is used.
pub trait KeyHolders: Send + Sync {
    /// Asks the other masters to encrypt a new data key for themselves, and returns the copies from
    /// those that respond.
    fn collect_copies<'a>(
        &'a self,
        store: &'a Store,
        id: &'a str,
        bytes: &'a Secret,
    ) -> BoxFuture<'a, BTreeMap<NodeId, Sealed>>;
}

impl KeyHolders for Peers {
    fn collect_copies<'a>(
        &'a self,
        store: &'a Store,
        id: &'a str,
        bytes: &'a Secret,
    ) -> BoxFuture<'a, BTreeMap<NodeId, Sealed>> {
        let masters = others(store, &self.node_id);
        let requests = masters.into_iter().map(move |node| async move {
            let request = PeerRequest::SealKey { id: id.to_string(), key: bytes.clone() };
            match tokio::time::timeout(RESPONSE_TIMEOUT, self.request(&node, &request)).await {
                Ok(Ok(PeerReply::Copy(copy))) => Some((node, copy)),
                _ => {
                    tracing::info!(node_id = %node, "master did not return a copy of the new data key");
                    None
                }
            }
        });
        let responses = join_all(requests);
        Box::pin(async { responses.await.into_iter().flatten().collect() })
    }
}

impl Peers {
    /// Obtains this master's copy whenever the data key changes.
    pub async fn sync_data_key(
        &self,
        store: &Store,
        vault: &Vault,
        propose: &dyn Propose,
        leadership: watch::Receiver<crate::consensus::Leadership>,
        stop: CancellationToken,
    ) {
        let mut changes = store.watch();
        loop {
            changes.mark_unchanged();
            if !vault.lacks_copy() {
                tokio::select! {
                    () = stop.cancelled() => return,
                    changed = changes.changed() => if changed.is_err() { return },
                }
                continue;
            }
            let leader = leadership.borrow().leader.clone();
            let stored = tokio::select! {
                () = stop.cancelled() => return,
                stored = self.fetch_copy(store, vault, propose, leader) => stored,
            };
            // Do not retry on every state change, because a master that is catching up sees
            // thousands.
            tokio::select! {
                () = stop.cancelled() => return,
                store_open = wait_for_copy(store, vault, &mut changes) => if !store_open { return },
                () = tokio::time::sleep(if stored { STORED_RETRY_DELAY } else { RETRY_DELAY }) => {}
            }
        }
    }

    /// Fetches the key and submits an encrypted copy. Returns whether the leader has stored it.
    async fn fetch_copy(
        &self,
        store: &Store,
        vault: &Vault,
        propose: &dyn Propose,
        leader: Option<NodeId>,
    ) -> bool {
        let Some((id, bytes)) = self.request_data_key(store, leader.as_ref()).await else {
            return false;
        };
        let copy = match vault.copy(&id, &bytes) {
            Ok(copy) => copy,
            Err(error) => {
                tracing::error!(%error, "failed to encrypt the data key for this master");
                return false;
            }
        };
        let submitted = self.submit_copy(propose, leader, id, copy).await;
        match &submitted {
            Ok(()) => tracing::info!("stored this master's copy of the data key"),
            Err(reason) => tracing::info!(
                reason,
                "failed to store this master's copy of the data key, will retry"
            ),
        }
        submitted.is_ok()
    }

    /// Requests the data key from the leader, and falls back to the other masters.
    async fn request_data_key(
        &self,
        store: &Store,
        leader: Option<&NodeId>,
    ) -> Option<(String, Secret)> {
        let masters = others(store, &self.node_id);
        let first = leader.filter(|id| **id != self.node_id).into_iter();
        for node in first.chain(masters.iter().filter(|id| Some(*id) != leader)) {
            let request = self.request(node, &PeerRequest::DataKey);
            match tokio::time::timeout(RESPONSE_TIMEOUT, request).await {
                Ok(Ok(PeerReply::DataKey(Some(key)))) => return Some(key),
                Ok(Ok(other)) => {
                    tracing::debug!(node_id = %node, ?other, "master did not provide the data key")
                }
                Ok(Err(error)) => {
                    tracing::debug!(node_id = %node, %error, "failed to request the data key")
                }
                Err(_) => tracing::debug!(node_id = %node, "data key request timed out"),
            }
        }
        None
    }

    async fn submit_copy(
        &self,
        propose: &dyn Propose,
        leader: Option<NodeId>,
        id: String,
        copy: Sealed,
    ) -> Result<(), String> {
        let leader = leader.ok_or("there is no leader")?;
        if leader == self.node_id {
            let node_id = self.node_id.clone();
            let command = Command::StoreDataKey { id, node_id, copy };
            return propose.propose(command).await.map(drop).map_err(|error| error.to_string());
        }
        let request = PeerRequest::KeepCopy { id, copy };
        match self.request(&leader, &request).await.map_err(|error| error.to_string())? {
            PeerReply::Done => Ok(()),
            PeerReply::Refused(reason) => Err(reason),
            _ => Err("unexpected response from the leader".into()),
        }
    }
}

/// Waits until this master's state contains its copy or a different data key. Returns `false` if
/// the store has closed.
async fn wait_for_copy(store: &Store, vault: &Vault, changes: &mut watch::Receiver<u64>) -> bool {
    let key = || store.read(|state| state.data_key.as_ref().map(|key| key.id.clone()));
    let missing_key_id = key();
    while vault.lacks_copy() && key() == missing_key_id {
        if changes.changed().await.is_err() {
            return false;
        }
    }
    true
}
