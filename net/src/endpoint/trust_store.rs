//! An endpoint's identity and its trust store: CAs and pinned master keys.

use super::{Alpn, ClientConfigs, Endpoint, EndpointError};
use crate::pki::identity::Identity;
use crate::tls::{self, NodeTrustStore, Trust};
use crate::transport;
use bramble_core::model::NodeId;
use bramble_host::write_private;
use std::collections::BTreeSet;
use std::path::Path;
use std::sync::{Arc, PoisonError};

/// File next to the identity that lists the IDs of the pinned masters.
const PINNED_FILE: &str = "masters";

impl Endpoint {
    /// Sets the identity. New links present its certificate and trust its CA.
    ///
    /// # Errors
    /// When the identity is invalid.
    pub fn set_identity(&self, identity: Identity) -> Result<(), EndpointError> {
        let mut believed = self.trust_store.read().expect("no holder of this lock panics").clone();
        if !believed.cas.contains(&identity.ca) {
            believed.cas.insert(0, identity.ca.clone());
        }
        let believed = Arc::new(believed);
        let names = Alpn::ALL.map(|alpn| alpn.as_str().as_bytes());
        let crypto = tls::server_config(&identity, believed.clone(), &names);
        let server = transport::server_config(crypto.map_err(EndpointError::Tls)?, self.options);
        let client =
            |alpn| self.client_config(Some(&identity), alpn, Trust::Nodes(believed.clone()));
        let (agent, raft) = (client(Alpn::Agent)?, client(Alpn::Raft)?);
        let (api, peer) = (client(Alpn::Api)?, client(Alpn::Peer)?);
        let dialler = Arc::new(ClientConfigs { identity, agent, raft, api, peer });
        *self.identity.write().expect("no holder of this lock panics") = Some(dialler);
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

    /// Trusts these masters by their keys, regardless of which CA certified them.
    ///
    /// # Errors
    /// When the identity is invalid.
    pub fn pin(&self, masters: BTreeSet<NodeId>) -> Result<(), EndpointError> {
        let _one_at_a_time = self.trust_update.lock().unwrap_or_else(PoisonError::into_inner);
        let text: String = masters.iter().map(|id| format!("{id}\n")).collect();
        let cas = self.trust_store.read().expect("no holder of this lock panics").cas.clone();
        if self.set_trust_store(NodeTrustStore { cas, pinned: masters })?
            && let Some(directory) = self.directory.get()
            && let Err(error) = write_private(&directory.join(PINNED_FILE), text.as_bytes())
        {
            tracing::warn!(%error, "failed to save the pinned master keys");
        }
        Ok(())
    }

    /// Trusts these CAs (DER) in addition to the node's own CA.
    ///
    /// # Errors
    /// When a certificate is invalid.
    pub fn set_extra_cas(&self, cas: Vec<Vec<u8>>) -> Result<(), EndpointError> {
        let _one_at_a_time = self.trust_update.lock().unwrap_or_else(PoisonError::into_inner);
        let pinned = self.trust_store.read().expect("no holder of this lock panics").pinned.clone();
        self.set_trust_store(NodeTrustStore { cas, pinned }).map(drop)
    }

    /// Replaces the trust store and returns whether it changed.
    fn set_trust_store(&self, believed: NodeTrustStore) -> Result<bool, EndpointError> {
        {
            let mut current = self.trust_store.write().expect("no holder of this lock panics");
            if *current == believed {
                return Ok(false);
            }
            *current = believed;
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
        let _one_at_a_time = self.trust_update.lock().unwrap_or_else(PoisonError::into_inner);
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
        tracing::warn!("renewed this node's certificate because the cluster CA was replaced");
        Ok(())
    }

    /// Returns the identity that this node presents.
    pub fn identity(&self) -> Option<Identity> {
        let dialler = self.identity.read().expect("no holder of this lock panics");
        dialler.as_ref().map(|dialler| dialler.identity.clone())
    }
}
