//! Restores a cluster from a backup, with this node as its only master. An empty data directory
//! gets a new identity. A master that has lost its log keeps its identity, and therefore its tasks
//! and volumes.

use super::BackupError;
use crate::consensus::{ConsensusConfig, StateSnapshot, restore_snapshot};
use crate::membership::bootstrap::{Keys, identity_dir};
use crate::vault::copy_for;
use bramble_core::model::{Node, NodeId, NodeRole, Sealed, State, Time};
use bramble_io::backup::Backup;
use bramble_net::{ClusterCa, Identity, JoinToken, NodeKey};
use bramble_protocol::native::RestoredAccess;
use std::collections::BTreeMap;
use std::path::Path;

/// The result of a restore.
#[derive(Clone, Debug)]
pub struct Restored {
    pub cluster_id: String,
    /// This node, the only master.
    pub node: NodeId,
    pub name: String,
    /// Ids and names of the old cluster's other masters. They must never run again with their old
    /// data.
    pub removed: Vec<(NodeId, String)>,
    /// Names of the agents that can rejoin with their existing data.
    pub agents: Vec<String>,
    pub apps: usize,
    pub secrets: usize,
    /// The nodes and credentials of the backup.
    pub access: RestoredAccess,
}

/// Initializes `data_dir` as a node called `name` that is the only master of the cluster in
/// `backup`. `clock` is this host's time. Unless the restore `is_confirmed`, the backup's agents and credentials wait.
/// The node's certificate is written last, because the node cannot start without it.
///
/// # Errors
/// The backup is incomplete or inconsistent, or the directory already contains a log or cannot be
/// written.
pub async fn restore(
    data_dir: &Path,
    name: &str,
    backup: Backup,
    clock: Time,
    is_confirmed: bool,
) -> Result<Restored, BackupError> {
    let ca_key = backup.ca_key.ok_or(BackupError::Missing("CA key"))?;
    let ca = ClusterCa::from_parts(&ca_key, backup.ca_certificate)?;
    let token = backup.join_token.ok_or(BackupError::Missing("join token"))?;
    let token: JoinToken = String::from_utf8_lossy(token.expose()).parse()?;
    let snapshot = StateSnapshot::decode(&backup.snapshot)?;
    let state = snapshot.state();
    if state.cluster.is_none() {
        return Err(BackupError::Missing("cluster state"));
    }
    if state.data_key.is_some() && backup.data_key.is_none() {
        return Err(BackupError::Missing("data key"));
    }
    let (apps, secrets) = (state.apps.len(), state.listed_secrets().count());
    let agents = state.nodes.values().filter(|node| node.role == NodeRole::Agent);
    let agents = agents.map(|node| node.name.clone()).collect();

    let key = NodeKey::load_or_create(&Identity::key_path(&identity_dir(data_dir)))?;
    let node_id = key.node_id();
    let copy = match (&state.data_key, &backup.data_key) {
        (Some(stored), Some(bytes)) => {
            Some(copy_for(&key, &stored.id, bytes).map_err(BackupError::Copy)?)
        }
        _ => None,
    };
    let existing = state.nodes.get(&node_id);
    let node = Node {
        id: node_id.clone(),
        name: existing.map_or(name, |existing| &existing.name).into(),
        role: existing.map_or(NodeRole::Full, |existing| existing.role),
        public_key: key.public_key().to_vec(),
        admitted_at: existing.map_or(state.now, |existing| existing.admitted_at),
    };
    let log = ConsensusConfig::of_node(data_dir, node_id.clone());
    let (name, role) = (node.name.clone(), node.role);
    let own_identity = Identity::load(&identity_dir(data_dir)).ok().flatten();
    let has_retired_keys = own_identity.is_some_and(|identity| identity.ca != ca.certificate());
    let mut held = state.clone();
    held.hold_access();
    let access = RestoredAccess::waiting_in(&held);
    let add_node = |state: &mut State| {
        if !is_confirmed {
            *state = held;
        }
        add_node(state, node, copy);
        if has_retired_keys {
            state.distrust_keys();
        }
    };
    let removed = restore_snapshot(&log, snapshot, clock, add_node).await?;
    let keys = Keys::restore(data_dir, key, ca, token, role)?;
    Ok(Restored {
        cluster_id: keys.cluster_id,
        node: node_id,
        name,
        removed,
        agents,
        apps,
        secrets,
        access,
    })
}

/// Adds the node to the cluster and gives it a copy of the data key, so that it can decrypt
/// secrets.
fn add_node(state: &mut State, node: Node, copy: Option<Sealed>) {
    if let (Some(data_key), Some(copy)) = (&mut state.data_key, copy) {
        data_key.copies = BTreeMap::from([(node.id.clone(), copy)]);
    }
    state.nodes.insert(node.id.clone(), node);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backup::Backups;
    use crate::consensus::{Consensus, ConsensusConfig, NoPeers};
    use crate::membership::authority::Authority;
    use crate::propose::Propose;
    use crate::store::Store;
    use crate::vault::Vault;
    use bramble_core::command::Command;
    use bramble_io::backup::open;
    use bramble_protocol::secret::Secret;
    use std::sync::Arc;
    use std::time::Duration;
    use tokio_util::sync::CancellationToken;

    const TIMEOUT: Duration = Duration::from_secs(60);

    /// A master without its API.
    struct Master {
        consensus: Arc<Consensus>,
        store: Arc<Store>,
        vault: Arc<Vault>,
        authority: Arc<Authority>,
        identity: Identity,
        cluster_id: String,
    }

    impl Master {
        async fn start(dir: &Path) -> Master {
            let Keys { identity, bootstrap: bootstrap_keys, cluster_id } =
                Keys::load_or_create(dir, NodeRole::Full).expect("keys");
            let mut config = ConsensusConfig::new(dir.join("master/raft"), identity.key.node_id());
            config.disk_reserve_bytes = 0;
            let (consensus, store) =
                Consensus::open(config, Arc::new(NoPeers)).await.expect("opens");
            consensus.bootstrap().await.expect("bootstraps");
            consensus.wait_for_leader(TIMEOUT).await.expect("becomes the leader");
            let vault = Arc::new(Vault::new(&identity.key, store.clone(), consensus.clone()));
            let authority = Authority {
                store: store.clone(),
                propose: consensus.clone(),
                vault: vault.clone(),
                bootstrap_keys,
                peers: None,
            };
            let authority = Arc::new(authority);
            Master { consensus, store, vault, authority, identity, cluster_id }
        }

        async fn bootstrap_cluster(&self) {
            let bootstrap_keys = self.authority.bootstrap_keys.as_ref().expect("bootstrap keys");
            let bootstrap_node =
                bootstrap_keys.bootstrap_node(&self.identity, "pi-1", NodeRole::Full);
            let cluster = bootstrap_keys.cluster(&self.cluster_id);
            self.consensus
                .propose(Command::Bootstrap { cluster, bootstrap_node })
                .await
                .expect("commits");
        }

        /// Waits until the cluster CA is stored in the state.
        async fn wait_for_stored_ca(&self) {
            let mut changes = self.store.watch();
            let is_present =
                |state: &State| state.cluster.as_ref().is_some_and(|c| c.ca_key.is_some());
            let stored = async {
                while !self.store.read(is_present) {
                    changes.changed().await.expect("the store is alive");
                }
            };
            tokio::select! {
                () = self.authority.maintain_keys(CancellationToken::new()) => {}
                () = stored => {}
            }
        }

        async fn backup(&self) -> Vec<u8> {
            let backups = Backups {
                consensus: self.consensus.clone(),
                vault: self.vault.clone(),
                ca: self.authority.clone(),
            };
            backups.make().expect("creates a backup")
        }
    }

    #[tokio::test]
    async fn a_restore_recovers_the_cluster_identity_and_secrets() {
        let dir = tempfile::tempdir().expect("a directory");
        let old = Master::start(&dir.path().join("old")).await;
        old.bootstrap_cluster().await;
        let without_secrets = old.backup().await;
        old.vault.put("db", &Secret::new(b"open sesame".to_vec())).await.expect("puts");
        old.wait_for_stored_ca().await;
        let plaintext = old.backup().await;
        let old_token = old.authority.token().expect("opens");
        let old_ca = old.authority.ca().expect("opens").certificate().to_vec();
        old.consensus.shutdown().await;

        let at = dir.path().join("new");
        let backup = open(&plaintext, None).expect("opens");
        let clock = Time(1_800_000_000_000);
        let restored = restore(&at, "pi-9", backup, clock, true).await.expect("restores");
        assert_eq!(restored.cluster_id, old.cluster_id);
        assert_eq!((restored.secrets, restored.removed.len()), (1, 1));
        let new = Master::start(&at).await;
        assert_eq!(new.identity.key.node_id(), restored.node);
        assert_ne!(new.identity.key.node_id(), old.identity.key.node_id());
        assert_eq!(new.authority.token().expect("opens"), old_token);
        assert_eq!(new.authority.ca().expect("opens").certificate(), old_ca);
        let opened = new.store.read(|state| new.vault.open(state, "db")).expect("opens");
        assert_eq!(opened.expect("the secret exists").expose(), b"open sesame");
        new.vault.put("db", &Secret::new(b"x".to_vec())).await.expect("puts with the same key");
        new.consensus.shutdown().await;

        let at = dir.path().join("plain");
        let backup = open(&without_secrets, None).expect("opens");
        restore(&at, "pi-9", backup, clock, true).await.expect("restores without a data key");
        let new = Master::start(&at).await;
        new.vault.put("db", &Secret::new(b"x".to_vec())).await.expect("creates a data key");
        new.consensus.shutdown().await;
    }

    #[tokio::test]
    async fn an_incomplete_backup_writes_nothing() {
        let dir = tempfile::tempdir().expect("a directory");
        let old = Master::start(&dir.path().join("old")).await;
        old.bootstrap_cluster().await;
        old.vault.put("db", &Secret::new(b"x".to_vec())).await.expect("puts");
        let plaintext = old.backup().await;
        old.consensus.shutdown().await;
        let take: [fn(&mut Backup); 4] = [
            |backup| drop(backup.ca_key.take()),
            |backup| drop(backup.join_token.take()),
            |backup| backup.snapshot.truncate(9),
            |backup| backup.ca_certificate.clear(),
        ];
        for (n, take) in take.into_iter().enumerate() {
            let at = dir.path().join(n.to_string());
            let mut backup = open(&plaintext, None).expect("opens");
            take(&mut backup);
            assert!(restore(&at, "b", backup, Time(0), true).await.is_err(), "{n}");
            assert!(!at.exists(), "{n}");
        }
        let at = dir.path().join("k");
        let mut backup = open(&plaintext, None).expect("opens");
        backup.data_key = None;
        let result = restore(&at, "b", backup, Time(0), true).await;
        assert!(matches!(result, Err(BackupError::Missing("data key"))));
        assert!(!at.exists());
    }
}
