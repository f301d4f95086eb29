//! An endpoint's identity and its trust store: CAs and pinned master keys.

use super::{Alpn, ClientConfigs, Endpoint, EndpointError};
use crate::pki::identity::Identity;
use crate::tls::{self, NodeTrustStore, RetiredCertificates, Trust};
use crate::transport;
use bramble_core::model::NodeId;
use bramble_storage::write_private;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

/// File next to the identity that lists the IDs of the pinned masters.
const PINNED_FILE: &str = "masters";

/// The trust configuration that a master derives from the cluster's state. Certificates are in DER.
#[derive(Default)]
pub struct MasterTrust {
    pub ca: Vec<u8>,
    /// Whether each is restricted.
    pub agents: BTreeMap<NodeId, bool>,
    pub removed: BTreeSet<NodeId>,
    /// This master's certificates from earlier CAs, each with its CA.
    pub retired_chains: Vec<[Vec<u8>; 2]>,
    /// Whether a member has missed a rotation.
    pub has_outdated_members: bool,
}

impl Endpoint {
    /// Sets the identity. New links present its certificate and trust its CA.
    ///
    /// # Errors
    /// When the identity is invalid.
    pub fn set_identity(&self, identity: Identity) -> Result<(), EndpointError> {
        let mut trust_store = self.trust_store.read().clone();
        if !trust_store.cas.contains(&identity.ca) {
            trust_store.cas.insert(0, identity.ca.clone());
        }
        let trust_store = Arc::new(trust_store);
        let names = Alpn::ALL.map(|alpn| alpn.as_str().as_bytes());
        let crypto = tls::server_config(&identity, trust_store.clone(), &names);
        let server = transport::server_config(crypto.map_err(EndpointError::Tls)?, self.options);
        let of_members =
            Arc::new(NodeTrustStore { removed: BTreeSet::new(), ..(*trust_store).clone() });
        let client = |alpn| {
            let servers = if alpn == Alpn::Raft { &trust_store } else { &of_members };
            self.client_config(Some(&identity), alpn, Trust::Nodes(servers.clone()))
        };
        let (agent, raft) = (client(Alpn::Agent)?, client(Alpn::Raft)?);
        let (api, peer, kv) = (client(Alpn::Api)?, client(Alpn::Peer)?, client(Alpn::Kv)?);
        let configs = Arc::new(ClientConfigs { identity, agent, raft, api, peer, kv });
        *self.identity.write() = Some(configs);
        self.server_configs.send_replace(Some(transport::ServerConfigs::new(
            &server,
            self.options,
            self.long_links.clone(),
        )));
        self.quic.set_server_config(Some(server));
        Ok(())
    }

    /// Sets the directory that stores renewed identities and pinned masters, and loads the pinned
    /// masters from it.
    ///
    /// # Errors
    /// When the identity is invalid.
    pub fn persist_in(&self, directory: &Path) -> Result<(), EndpointError> {
        // The directory never changes: a node has one identity.
        let _ = self.directory.set(directory.to_path_buf());
        let pinned = std::fs::read_to_string(directory.join(PINNED_FILE)).unwrap_or_default();
        self.pin(pinned.lines().map(NodeId::new).collect())
    }

    /// Runs a change that writes to the disk, such as [`Endpoint::pin`], on a blocking thread.
    ///
    /// # Errors
    /// The change fails.
    pub async fn update(
        self: &std::sync::Arc<Self>,
        change: impl FnOnce(&Self) -> Result<(), EndpointError> + Send + 'static,
    ) -> Result<(), EndpointError> {
        let endpoint = self.clone();
        match tokio::task::spawn_blocking(move || change(&endpoint)).await {
            Ok(result) => result,
            Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
            // The runtime is shutting down.
            Err(_) => std::future::pending().await,
        }
    }

    /// Trusts these masters by their keys, regardless of which CA certified them.
    ///
    /// # Errors
    /// When the identity is invalid.
    pub fn pin(&self, masters: BTreeSet<NodeId>) -> Result<(), EndpointError> {
        let _one_at_a_time = self.trust_update.lock();
        let text: String = masters.iter().map(|id| format!("{id}\n")).collect();
        let current = self.trust_store.read().clone();
        if self.set_trust_store(NodeTrustStore { pinned: masters, ..current })?
            && let Some(directory) = self.directory.get()
            && let Err(error) = write_private(&directory.join(PINNED_FILE), text.as_bytes())
        {
            tracing::warn!(%error, "failed to save the pinned master keys");
        }
        Ok(())
    }

    /// Trusts the current CA and the keys of members. No earlier CA is trusted, because a removed master
    /// may have its key.
    ///
    /// # Errors
    /// When a certificate is invalid.
    pub fn set_master_trust(&self, trust: MasterTrust) -> Result<(), EndpointError> {
        let _one_at_a_time = self.trust_update.lock();
        let pinned = self.trust_store.read().pinned.clone();
        let MasterTrust { ca, agents, removed, retired_chains, has_outdated_members } = trust;
        let retired = RetiredCertificates {
            chains: retired_chains,
            guess_for: has_outdated_members.then_some(Alpn::Agent.as_str()),
        };
        self.set_trust_store(NodeTrustStore { cas: vec![ca], pinned, agents, removed, retired })
            .map(drop)
    }

    /// Runs until an incoming link is closed, and closes it if it relies on a CA that has been replaced.
    pub async fn close_when_untrusted(self: Arc<Self>, connection: quinn::Connection) {
        let mut renewed = self.renewed.subscribe();
        loop {
            tokio::select! {
                _ = connection.closed() => return,
                _ = renewed.changed() => {}
            }
            let chain = super::peer_certificates(&connection);
            let is_known =
                chain.first().is_none_or(|leaf| self.trust_store.read().verify(leaf).is_ok());
            if !is_known
                && !self.identity().is_some_and(|own| super::issued_by(&connection, &own.ca))
            {
                connection.close(super::CLOSE_NO_CERTIFICATE.into(), b"the CA was replaced");
            }
        }
    }

    /// Replaces the trust store and returns whether it changed.
    fn set_trust_store(&self, trust_store: NodeTrustStore) -> Result<bool, EndpointError> {
        {
            let mut current = self.trust_store.write();
            if *current == trust_store {
                return Ok(false);
            }
            *current = trust_store;
        }
        match self.identity() {
            Some(identity) => self.set_identity(identity).map(|()| true),
            None => Ok(true),
        }
    }

    /// Switches to a new certificate for this node's key and saves it.
    ///
    /// # Errors
    /// When the certificate is for another key, was not issued by that CA, or cannot be written.
    pub fn renew(&self, certificate: Vec<u8>, ca: Vec<u8>) -> Result<(), EndpointError> {
        let _one_at_a_time = self.trust_update.lock();
        let current = self.identity().ok_or(EndpointError::NoIdentity)?;
        if current.certificate == certificate && current.ca == ca {
            return Ok(());
        }
        let renewed =
            Identity::new(current.key, certificate, ca).map_err(EndpointError::Renewal)?;
        if let Some(directory) = self.directory.get() {
            renewed.replace(directory).map_err(EndpointError::Renewal)?;
        }
        self.set_identity(renewed)?;
        self.renewed.send_replace(());
        tracing::warn!("renewed this node's certificate because the cluster CA was replaced");
        Ok(())
    }

    /// Returns the identity that this node presents.
    pub fn identity(&self) -> Option<Identity> {
        let configs = self.identity.read();
        configs.as_ref().map(|configs| configs.identity.clone())
    }
}
