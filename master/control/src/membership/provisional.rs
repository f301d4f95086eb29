//! A provisional cluster can still be abandoned: no other node has joined, and users have stored
//! nothing in it.
//!
//! A node that bootstraps a cluster from a file cannot know whether another node did the same. It
//! may therefore abandon its cluster while nothing would be lost. A marker file records this. The
//! marker is removed before the first other node is admitted, never after, because an admitted node
//! must be able to find its cluster again.

use crate::membership::bootstrap::{BootstrapError, CA_FILE, TOKEN_FILE, identity_dir};
use crate::store::Store;
use bramble_core::model::State;
use bramble_net::{BootstrapFile, ClusterCa, Identity, JoinToken, NodeKey, TokenError};
use bramble_storage::{DurableError, write_private};
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use thiserror::Error;
use tokio_util::sync::CancellationToken;

/// The marker file, relative to the data directory.
const MARKER_FILE: &str = "master/provisional";
const MARKER_TEXT: &[u8] =
    b"This node bootstrapped a cluster that no other node has joined. If it \
    discovers an existing cluster with the same token, it abandons its own and joins that one.\n";
/// Time after which every node that can reach a new cluster is assumed to have discovered it. From
/// then on, user data makes the cluster permanent.
const DISCOVERY_WINDOW: Duration = Duration::from_secs(10);
/// Delay before the next attempt to remove the marker.
const RETRY_DELAY: Duration = Duration::from_secs(10);
/// Directories that are deleted when the cluster is abandoned.
const ABANDONED_DIRECTORIES: [&str; 2] = ["master/raft", "agent"];

#[derive(Debug, Error)]
pub enum ProvisionalError {
    #[error("failed to mark the cluster as provisional")]
    Mark(#[source] DurableError),
    #[error("failed to save the join token")]
    SaveToken(#[source] DurableError),
    #[error("failed to save the cluster CA")]
    SaveAuthority(#[source] bramble_net::CaError),
    #[error("failed to remove {}", path.display())]
    Remove {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("failed to read {}", path.display())]
    Read {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("invalid join token")]
    Token(#[from] TokenError),
    #[error("failed to read or write the bootstrap keys")]
    Keys(#[source] Box<BootstrapError>),
}

/// Tracks whether this node's cluster is still provisional.
pub struct Provisional {
    data_dir: PathBuf,
    active: AtomicBool,
}

impl Provisional {
    /// Reads the marker in this data directory.
    pub fn of(data_dir: &Path) -> Provisional {
        let active = AtomicBool::new(data_dir.join(MARKER_FILE).exists());
        Provisional { data_dir: data_dir.into(), active }
    }

    /// Returns whether the cluster can still be abandoned.
    pub fn is_active(&self) -> bool {
        self.active.load(Ordering::SeqCst)
    }

    /// Returns the CA of a bootstrap in progress, if there is one.
    ///
    /// # Errors
    /// The CA file is damaged.
    pub fn authority(&self, key: &NodeKey) -> Result<Option<ClusterCa>, ProvisionalError> {
        let path = self.data_dir.join(CA_FILE);
        if !path.exists() {
            return Ok(None);
        }
        let loaded = ClusterCa::load(&path, key);
        loaded.map(Some).map_err(|error| ProvisionalError::Keys(Box::new(error.into())))
    }

    /// Returns the join token of a bootstrap in progress, if there is one.
    ///
    /// # Errors
    /// The token file is damaged.
    pub fn token(&self) -> Result<Option<JoinToken>, ProvisionalError> {
        let path = self.data_dir.join(TOKEN_FILE);
        match fs::read_to_string(&path) {
            Ok(text) => Ok(Some(text.trim().parse()?)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(source) => Err(ProvisionalError::Read { path, source }),
        }
    }

    /// Starts to bootstrap a cluster from a file, writing the marker first and the CA last.
    /// Idempotent. [`crate::membership::bootstrap::Keys::load_or_create`] continues from these
    /// files.
    ///
    /// # Errors
    /// A file cannot be written.
    pub fn begin(&self, file: &BootstrapFile, key: &NodeKey) -> Result<(), ProvisionalError> {
        write_private(&self.data_dir.join(MARKER_FILE), MARKER_TEXT)
            .map_err(ProvisionalError::Mark)?;
        self.active.store(true, Ordering::SeqCst);
        let token = file.token.to_string();
        write_private(&self.data_dir.join(TOKEN_FILE), token.as_bytes())
            .map_err(ProvisionalError::SaveToken)?;
        file.ca.save(&self.data_dir.join(CA_FILE), key).map_err(ProvisionalError::SaveAuthority)
    }

    /// Abandons the provisional cluster and adopts this node's identity in the other cluster. After
    /// a crash midway, the marker and the token remain, and the node uses them to join again.
    ///
    /// # Errors
    /// A file cannot be removed or written.
    pub fn abandon(&self, joined: &Identity) -> Result<(), ProvisionalError> {
        let identity = identity_dir(&self.data_dir);
        for directory in ABANDONED_DIRECTORIES {
            let path = self.data_dir.join(directory);
            ignore_missing(&path, fs::remove_dir_all(&path))?;
        }
        self.remove(crate::consensus::WATERMARK_FILE)?;
        // The CA file and the certificate together identify a bootstrap node; the certificate alone
        // identifies a master that joined.
        self.remove(CA_FILE)?;
        joined.save(&identity).map_err(|error| ProvisionalError::Keys(Box::new(error.into())))?;
        self.remove(TOKEN_FILE)?;
        self.finalize()
    }

    /// Makes the cluster permanent.
    ///
    /// # Errors
    /// The marker cannot be removed.
    pub fn finalize(&self) -> Result<(), ProvisionalError> {
        if self.is_active() {
            self.remove(MARKER_FILE)?;
            self.active.store(false, Ordering::SeqCst);
        }
        Ok(())
    }

    /// Makes the cluster permanent once users have stored data in it.
    pub async fn watch(self: Arc<Self>, store: Arc<Store>, stop: CancellationToken) {
        let mut delay = DISCOVERY_WINDOW;
        while self.is_active() {
            tokio::select! {
                () = stop.cancelled() => return,
                () = tokio::time::sleep(delay) => delay = RETRY_DELAY,
            }
            if !store.read(has_user_data) {
                continue;
            }
            match self.finalize() {
                Ok(()) => tracing::info!("cluster is in use, bootstrap finalized"),
                Err(error) => {
                    let error = &error as &dyn std::error::Error;
                    tracing::warn!(error, "failed to finalize the bootstrap, will retry");
                }
            }
        }
    }

    fn remove(&self, name: &str) -> Result<(), ProvisionalError> {
        let path = self.data_dir.join(name);
        let removed = fs::remove_file(&path);
        let synced = removed.and_then(|()| sync_directory_of(&path));
        ignore_missing(&path, synced)
    }
}

/// Returns whether users have stored anything in the cluster.
fn has_user_data(state: &State) -> bool {
    !(state.apps.is_empty()
        && state.groups.is_empty()
        && state.users.is_empty()
        && state.secrets.keys().all(|name| bramble_protocol::is_cluster_secret(name))
        && state.callbacks.is_empty()
        && state.agent_settings.is_empty())
}

fn ignore_missing(path: &Path, removed: io::Result<()>) -> Result<(), ProvisionalError> {
    match removed {
        Err(source) if source.kind() != io::ErrorKind::NotFound => {
            Err(ProvisionalError::Remove { path: path.into(), source })
        }
        _ => Ok(()),
    }
}

fn sync_directory_of(path: &Path) -> io::Result<()> {
    File::open(path.parent().unwrap_or(Path::new("/")))?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::membership::bootstrap::Keys;
    use bramble_core::model::NodeRole;

    struct Fixture {
        directory: tempfile::TempDir,
        file: BootstrapFile,
        key: NodeKey,
    }

    impl Fixture {
        fn new() -> Fixture {
            let directory = tempfile::tempdir().expect("a directory");
            let path = Identity::key_path(&identity_dir(directory.path()));
            let key = NodeKey::load_or_create(&path).expect("a key");
            Fixture { directory, file: BootstrapFile::generate("home").expect("generates"), key }
        }

        fn provisional(&self) -> Provisional {
            Provisional::of(self.directory.path())
        }

        fn keys(&self) -> Keys {
            Keys::load_or_create(self.directory.path(), NodeRole::Full).expect("keys")
        }

        fn has(&self, name: &str) -> bool {
            self.directory.path().join(name).exists()
        }
    }

    #[test]
    fn bootstrap_from_a_file_uses_its_cluster_id_and_token() {
        let fixture = Fixture::new();
        assert!(!fixture.provisional().is_active());
        fixture.provisional().begin(&fixture.file, &fixture.key).expect("begins");
        // Simulate power loss before the node certificate was written. The files record the
        // bootstrap in progress.
        let reloaded = fixture.provisional();
        assert!(reloaded.is_active());
        let ca = reloaded.authority(&fixture.key).expect("reads").expect("a CA");
        assert_eq!(ca.certificate(), fixture.file.ca.certificate());
        assert!(reloaded.token().expect("reads") == Some(fixture.file.token.clone()));
        reloaded.begin(&fixture.file, &fixture.key).expect("begins again");
        let keys = fixture.keys();
        let bootstrap = keys.bootstrap.expect("a bootstrap node");
        assert_eq!(keys.cluster_id, fixture.file.cluster_id);
        assert!(bootstrap.token == fixture.file.token);
        reloaded.finalize().expect("finalizes");
        assert!(!reloaded.is_active() && !fixture.provisional().is_active());
    }

    #[test]
    fn an_abandoned_bootstrap_leaves_a_joined_master() {
        let fixture = Fixture::new();
        fixture.provisional().begin(&fixture.file, &fixture.key).expect("begins");
        fixture.keys();
        std::fs::create_dir_all(fixture.directory.path().join("master/raft")).expect("a log");
        std::fs::create_dir_all(fixture.directory.path().join("agent")).expect("a ledger");
        let ca = &fixture.file.ca;
        let certificate =
            ca.issue(fixture.key.public_key(), &fixture.key.node_id(), NodeRole::Full);
        let certificate = certificate.expect("issues");
        let joined = Identity::new(fixture.key.clone(), certificate, ca.certificate().to_vec());
        let provisional = fixture.provisional();
        provisional.abandon(&joined.expect("an identity")).expect("abandons");
        for path in ["master/raft", "agent", CA_FILE, TOKEN_FILE, MARKER_FILE] {
            assert!(!fixture.has(path), "{path}");
        }
        assert!(fixture.keys().bootstrap.is_none() && !provisional.is_active());
        assert_eq!(fixture.keys().identity.key.node_id(), fixture.key.node_id());
    }

    #[test]
    fn user_data_makes_the_cluster_permanent() {
        assert!(!has_user_data(&State::default()));
        let state = State { callbacks: ["http://x/".to_string()].into(), ..State::default() };
        assert!(has_user_data(&state));
    }
}
