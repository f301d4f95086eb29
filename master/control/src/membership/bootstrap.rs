//! The bootstrap node's keys: the cluster CA, the join token and the node's own identity.
//!
//! They are created once, on the first start without a token. Every step is idempotent, so a crash
//! is harmless: existing files are reused, and the node certificate, which marks completion, is
//! written last.

use bramble_core::model::{Cluster, Node, NodeRole, Time};
use bramble_net::{
    CaError, CertificateError, ClusterCa, Identity, IdentityError, JoinToken, NodeKey, TokenError,
    cluster_id_of, peer_of,
};
use bramble_storage::{DurableError, write_private};
use std::io;
use std::path::{Path, PathBuf};
use thiserror::Error;
use uuid::Uuid;

/// Paths relative to the data directory.
const IDENTITY_DIR: &str = "identity";
pub const CA_FILE: &str = "master/ca.key";
pub const TOKEN_FILE: &str = "master/join-token";

#[derive(Debug, Error)]
pub enum BootstrapError {
    #[error("failed to create {}", path.display())]
    Directory {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("failed to load or create the node identity")]
    Identity(#[from] IdentityError),
    #[error("failed to load or create the cluster CA")]
    Authority(#[from] CaError),
    #[error("invalid node certificate")]
    Certificate(#[from] CertificateError),
    #[error("failed to parse or create the join token")]
    Token(#[from] TokenError),
    #[error("failed to read {}", path.display())]
    ReadToken {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("failed to save the join token")]
    SaveToken(#[source] DurableError),
    #[error("{} belongs to an agent that joined a cluster. Start it with `bramble agent`, or \
         use another --data-dir", path.display())]
    AgentOnly { path: PathBuf },
}

/// The keys that a master stores outside the Raft log.
pub struct Keys {
    pub identity: Identity,
    /// Set only if this node bootstrapped the cluster. Every master has these keys in the
    /// replicated state.
    pub bootstrap: Option<BootstrapKeys>,
    /// UUID of the cluster, which is also in the CA certificate.
    pub cluster_id: String,
}

/// The keys that only the bootstrap node has on its disk.
#[derive(Clone)]
pub struct BootstrapKeys {
    pub ca: ClusterCa,
    pub token: JoinToken,
}

/// Returns the directory that holds a node's identity.
pub fn identity_dir(data_dir: &Path) -> PathBuf {
    data_dir.join(IDENTITY_DIR)
}

impl Keys {
    /// Returns the keys of a master that joined with this identity.
    ///
    /// # Errors
    /// The CA certificate contains no cluster id.
    pub fn joined(identity: Identity) -> Result<Keys, BootstrapError> {
        let cluster_id = cluster_id_of(&identity.ca)?;
        Ok(Keys { identity, bootstrap: None, cluster_id })
    }

    /// Loads this node's keys, or creates them to bootstrap a cluster in `role`.
    ///
    /// # Errors
    /// A file is damaged or cannot be written, or the directory belongs to an agent.
    pub fn load_or_create(data_dir: &Path, role: NodeRole) -> Result<Keys, BootstrapError> {
        let identity_dir = identity_dir(data_dir);
        let ca_path = data_dir.join(CA_FILE);
        let existing = Identity::load(&identity_dir)?;
        if let Some(identity) = &existing
            && !ca_path.exists()
        {
            return if peer_of(&identity.certificate)?.is_master() {
                Keys::joined(identity.clone())
            } else {
                Err(BootstrapError::AgentOnly { path: data_dir.into() })
            };
        }
        for path in [&identity_dir, &data_dir.join("master")] {
            std::fs::create_dir_all(path)
                .map_err(|source| BootstrapError::Directory { path: path.clone(), source })?;
        }
        // The node key comes first, because the CA key is encrypted with a key derived from it.
        let key = match &existing {
            Some(identity) => identity.key.clone(),
            None => NodeKey::load_or_create(&Identity::key_path(&identity_dir))?,
        };
        let ca = if ca_path.exists() {
            ClusterCa::load(&ca_path, &key)?
        } else {
            let ca = ClusterCa::generate(&Uuid::new_v4().to_string())?;
            ca.save(&ca_path, &key)?;
            ca
        };
        let token = load_or_generate_token(&data_dir.join(TOKEN_FILE), &ca)?;
        let identity = match existing {
            Some(identity) => identity,
            None => issue_identity(&identity_dir, key, &ca, role)?,
        };
        let cluster_id = ca.cluster_id()?;
        Ok(Keys { identity, bootstrap: Some(BootstrapKeys { ca, token }), cluster_id })
    }

    /// Writes all keys of a node, with the CA and the join token from a backup. The node
    /// certificate is written last, as always.
    ///
    /// # Errors
    /// A file cannot be written.
    pub fn restore(
        data_dir: &Path,
        key: NodeKey,
        ca: ClusterCa,
        token: JoinToken,
        role: NodeRole,
    ) -> Result<Keys, BootstrapError> {
        ca.save(&data_dir.join(CA_FILE), &key)?;
        write_private(&data_dir.join(TOKEN_FILE), token.to_string().as_bytes())
            .map_err(BootstrapError::SaveToken)?;
        let identity = issue_identity(&identity_dir(data_dir), key, &ca, role)?;
        let cluster_id = ca.cluster_id()?;
        Ok(Keys { identity, bootstrap: Some(BootstrapKeys { ca, token }), cluster_id })
    }

    /// Returns this node's role from its certificate.
    ///
    /// # Errors
    /// The certificate is invalid.
    pub fn role(&self) -> Result<NodeRole, BootstrapError> {
        Ok(peer_of(&self.identity.certificate)?.role)
    }
}

impl BootstrapKeys {
    /// Returns the cluster record that the bootstrap node writes to the log first.
    pub fn cluster(&self, id: &str) -> Cluster {
        Cluster {
            id: id.to_string(),
            ca_certificate: self.ca.certificate().to_vec(),
            join_secret_sha256: self.token.secret_sha256(),
            created_at: Time(0),
            ca_key: None,
            join_token: None,
            previous: Vec::new(),
            rotation_due: false,
        }
    }

    /// Returns the bootstrap node's own membership entry.
    pub fn bootstrap_node(&self, identity: &Identity, name: &str, role: NodeRole) -> Node {
        Node {
            id: identity.key.node_id(),
            name: name.into(),
            role,
            public_key: identity.key.public_key().to_vec(),
            admitted_at: Time(0),
        }
    }
}

fn issue_identity(
    directory: &Path,
    key: NodeKey,
    ca: &ClusterCa,
    role: NodeRole,
) -> Result<Identity, BootstrapError> {
    let certificate = ca.issue(key.public_key(), &key.node_id(), role)?;
    let identity = Identity::new(key, certificate, ca.certificate().to_vec())?;
    identity.save(directory)?;
    Ok(identity)
}

fn load_or_generate_token(path: &Path, ca: &ClusterCa) -> Result<JoinToken, BootstrapError> {
    match std::fs::read_to_string(path) {
        Ok(text) => Ok(text.trim().parse()?),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            let token = JoinToken::generate(ca.certificate())?;
            write_private(path, token.to_string().as_bytes()).map_err(BootstrapError::SaveToken)?;
            Ok(token)
        }
        Err(source) => Err(BootstrapError::ReadToken { path: path.into(), source }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn token(keys: &Keys) -> String {
        keys.bootstrap.as_ref().expect("a bootstrap node").token.to_string()
    }

    #[test]
    fn keys_are_created_once_and_reloaded() {
        let dir = tempfile::tempdir().expect("temporary directory");
        let first = Keys::load_or_create(dir.path(), NodeRole::Full).expect("creates keys");
        let reloaded = Keys::load_or_create(dir.path(), NodeRole::Full).expect("loads keys");
        assert_eq!(first.identity.key.node_id(), reloaded.identity.key.node_id());
        assert_eq!(token(&first), token(&reloaded));
        assert_eq!(first.cluster_id, reloaded.cluster_id);
    }

    #[test]
    fn recovers_from_a_crash_before_the_certificate() {
        let dir = tempfile::tempdir().expect("temporary directory");
        let first = Keys::load_or_create(dir.path(), NodeRole::Full).expect("creates keys");
        let certificate = identity_dir(dir.path()).join("node.crt");
        std::fs::remove_file(certificate).expect("removes the certificate");
        let reloaded = Keys::load_or_create(dir.path(), NodeRole::Full).expect("loads");
        assert_eq!(first.identity.key.node_id(), reloaded.identity.key.node_id());
        assert_eq!(first.cluster_id, reloaded.cluster_id);
    }

    #[test]
    fn the_ca_is_unusable_without_the_node_key() {
        let dir = tempfile::tempdir().expect("temporary directory");
        Keys::load_or_create(dir.path(), NodeRole::Full).expect("creates keys");
        std::fs::remove_dir_all(identity_dir(dir.path())).expect("removes the identity");
        let result = Keys::load_or_create(dir.path(), NodeRole::Full);
        assert!(matches!(result, Err(BootstrapError::Authority(CaError::Open { .. }))));
    }

    #[test]
    fn an_agent_directory_cannot_bootstrap() {
        let dir = tempfile::tempdir().expect("temporary directory");
        Keys::load_or_create(dir.path(), NodeRole::Full).expect("creates keys");
        std::fs::remove_file(dir.path().join(CA_FILE)).expect("removes the CA file");
        let joined =
            Keys::load_or_create(dir.path(), NodeRole::Full).expect("a master that joined");
        assert!(joined.bootstrap.is_none());
        std::fs::remove_dir_all(identity_dir(dir.path())).expect("removes the identity");
        let agent = Keys::load_or_create(dir.path(), NodeRole::Agent).expect("an agent");
        assert_eq!(agent.role().expect("read"), NodeRole::Agent);
        std::fs::remove_file(dir.path().join(CA_FILE)).expect("removes the CA file");
        let result = Keys::load_or_create(dir.path(), NodeRole::Full);
        assert!(matches!(result, Err(BootstrapError::AgentOnly { .. })));
    }
}
