//! Discovers other nodes and records their addresses in the peer `Directory`. Addresses come from
//! `--join`, from earlier runs and from mDNS.
//!
//! None of these addresses is trusted: a peer must present a certificate issued by the cluster.

use super::agent::is_container_link;
use anyhow::{Context, Result};
use bramble_net::{
    Announcement, AnnouncementGuard, Browse, Directory, Discovery, resolve_address, split_address,
};
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::{oneshot, watch};
use tokio::task::JoinHandle;

/// Maximum number of addresses stored in the peer cache file.
const ADDRESSES_MAX: usize = 16;
/// Delays between DNS lookups of the `--join` name, after a failure and after a success.
const RESOLVE_RETRY: Duration = Duration::from_secs(3);
const RESOLVE_REFRESH: Duration = Duration::from_secs(60);

/// Keeps the peer directory up to date until dropped.
pub struct PeerFinder {
    /// Set if a master may be reachable only from this port.
    join_endpoint: Option<Arc<bramble_net::Endpoint>>,
    directory: Arc<Directory>,
    /// Set once this node belongs to a cluster: nodes of other clusters are then ignored.
    cluster: Arc<OnceLock<String>>,
    discovery: Option<Discovery>,
    tasks: Vec<JoinHandle<()>>,
    probes: watch::Sender<ProbeResults>,
}

/// The results of probing addresses that may belong to cluster nodes.
#[derive(Clone, Copy, Debug, Default)]
pub struct ProbeResults {
    /// Number of completed rounds, each of which tried all known addresses.
    pub rounds: u64,
    /// Whether a node has proven that it belongs to the cluster.
    pub found_cluster: bool,
}

impl PeerFinder {
    pub fn join_from(&mut self, endpoint: Arc<bramble_net::Endpoint>) {
        self.join_endpoint = Some(endpoint);
    }

    pub fn join_endpoint(&self) -> Option<&bramble_net::Endpoint> {
        self.join_endpoint.as_deref()
    }

    /// Starts discovery from `seed` (`HOST:PORT`) and the addresses in `peer_cache`. If `cluster`
    /// is known, nodes of other clusters are ignored.
    ///
    /// # Errors
    /// The seed is not of the form `HOST:PORT`.
    pub async fn start(
        seed: Option<&str>,
        peer_cache: &Path,
        directory: Arc<Directory>,
        cluster: Option<String>,
        quic: SocketAddr,
    ) -> Result<Self> {
        let cached = std::fs::read_to_string(peer_cache).unwrap_or_default();
        let cached: Vec<SocketAddr> = cached
            .lines()
            .filter_map(|line| line.trim().parse().ok())
            .take(ADDRESSES_MAX)
            .collect();
        // The address added last is tried first.
        cached.into_iter().rev().for_each(|address| directory.seed(address));
        let mut tasks = Vec::new();
        if let Some(seed) = seed {
            split_address(seed).context("--join")?;
            let (attempted, first_attempt) = oneshot::channel();
            tasks.push(tokio::spawn(resolve_seed_periodically(
                seed.to_owned(),
                directory.clone(),
                attempted,
            )));
            // A node that may bootstrap must first check with the seed whether the cluster exists.
            // Members do not wait, so their tasks start without a network.
            if cluster.is_some() || seed.parse::<SocketAddr>().is_ok() {
                let _aborted = first_attempt.await;
            }
        }
        let cluster = Arc::new(cluster.map_or_else(OnceLock::new, OnceLock::from));
        let writing = persist_addresses(
            directory.clone(),
            directory.master_changes(),
            peer_cache.to_path_buf(),
        );
        tasks.push(tokio::spawn(writing));
        let discovery = match Discovery::start(quic, is_container_link).await {
            Ok(discovery) => Some(discovery),
            Err(error) => {
                tracing::warn!(%error, "mDNS is unavailable; use --join to specify a node");
                None
            }
        };
        if let Some(discovery) = &discovery {
            match discovery.browse().await {
                Ok(browse) => {
                    tasks.push(tokio::spawn(record_mdns_peers(
                        browse,
                        directory.clone(),
                        cluster.clone(),
                    )));
                }
                Err(error) => tracing::warn!(%error, "failed to browse mDNS"),
            }
        }
        let probes = watch::Sender::default();
        Ok(Self { join_endpoint: None, directory, cluster, discovery, tasks, probes })
    }

    /// Returns a finder that neither looks for other nodes nor announces this one.
    pub fn disabled(directory: Arc<Directory>) -> Self {
        Self {
            join_endpoint: None,
            directory,
            cluster: Arc::default(),
            discovery: None,
            tasks: Vec::new(),
            probes: watch::Sender::default(),
        }
    }

    /// Returns whether mDNS is available to discover more nodes.
    pub fn has_mdns(&self) -> bool {
        self.discovery.is_some()
    }

    /// Returns the node's mDNS service, if it is available.
    pub fn discovery(&self) -> Option<&Discovery> {
        self.discovery.as_ref()
    }

    /// Sends an mDNS query now, because a long-running browse backs off.
    pub async fn requery(&self) {
        if let Some(discovery) = &self.discovery
            && let Err(error) = discovery.query_now().await
        {
            tracing::debug!(%error, "failed to repeat mDNS query");
        }
    }

    /// Returns the probe results so far.
    pub fn probe_results(&self) -> ProbeResults {
        *self.probes.borrow()
    }

    /// Records that a peer proved its cluster membership but could not admit this node.
    pub fn record_cluster_found(&self) {
        self.probes.send_modify(|probes| probes.found_cluster = true);
    }

    /// Records that all known addresses have been tried once more.
    pub fn record_round(&self) {
        self.probes.send_modify(|probes| probes.rounds += 1);
    }

    pub fn directory(&self) -> &Arc<Directory> {
        &self.directory
    }

    /// Announces this node over mDNS and starts ignoring nodes of other clusters. A failure is not
    /// fatal: the node also runs without multicast.
    pub async fn announce(&self, announcement: Announcement) -> Option<AnnouncementGuard> {
        // A node never changes its cluster.
        let _ = self.cluster.set(announcement.cluster.clone());
        match self.discovery.as_ref()?.announce(announcement).await {
            Ok(guard) => Some(guard),
            Err(error) => {
                tracing::warn!(%error, "failed to announce this node over mDNS; other nodes need --join");
                None
            }
        }
    }

    /// Announces `NAME.local` so that users can open the web UI.
    pub async fn announce_web_ui(&self, name: &str, http: SocketAddr) -> Option<AnnouncementGuard> {
        if http.ip().is_loopback() {
            return None;
        }
        match self.discovery.as_ref()?.announce_web_ui(name, http.port()).await {
            Ok(guard) => Some(guard),
            Err(error) => {
                tracing::warn!(%error, name, "failed to announce hostname over mDNS");
                None
            }
        }
    }
}

impl Drop for PeerFinder {
    fn drop(&mut self) {
        self.tasks.iter().for_each(JoinHandle::abort);
    }
}

/// Periodically resolves the `--join` name and records its addresses in the directory. The name may
/// not resolve until the network is up or the other node is running, and its address may change.
async fn resolve_seed_periodically(
    seed: String,
    directory: Arc<Directory>,
    attempted: oneshot::Sender<()>,
) {
    let (mut attempted, mut previous) = (Some(attempted), None);
    loop {
        let result = resolve_address(&seed).await.map_err(|error| error.to_string());
        let result: Result<BTreeSet<SocketAddr>, String> = result.map(BTreeSet::from_iter);
        let pause = if result.is_ok() { RESOLVE_REFRESH } else { RESOLVE_RETRY };
        match &result {
            _ if previous.as_ref() == Some(&result) => {}
            Ok(addresses) => addresses.iter().rev().for_each(|address| directory.seed(*address)),
            Err(error) => tracing::warn!(join = seed, "{error}; retrying"),
        }
        previous = Some(result);
        attempted.take();
        tokio::time::sleep(pause).await;
    }
}

async fn record_mdns_peers(
    mut browse: Browse,
    directory: Arc<Directory>,
    cluster: Arc<OnceLock<String>>,
) {
    while let Some(peer) = browse.next().await {
        if cluster.get().is_some_and(|local_cluster| *local_cluster != peer.cluster) {
            continue;
        }
        // Iterate in reverse: `peer` lists the best address first, but the address recorded last
        // is tried first.
        for address in peer.addresses.iter().rev() {
            directory.record(&peer.node_id, peer.role, *address);
        }
    }
}

/// Writes the masters' addresses to a file whenever they change.
async fn persist_addresses(
    directory: Arc<Directory>,
    mut changes: watch::Receiver<()>,
    file: PathBuf,
) {
    let mut persisted = String::new();
    while changes.changed().await.is_ok() {
        let masters = directory.masters().into_iter().take(ADDRESSES_MAX);
        let lines: String = masters.map(|(_, address)| format!("{address}\n")).collect();
        if lines == persisted {
            continue;
        }
        // No fsync is needed, because one round of mDNS rebuilds the file if it is lost.
        match tokio::fs::write(&file, &lines).await {
            Ok(()) => persisted = lines,
            Err(error) => tracing::debug!(%error, "failed to save master addresses"),
        }
    }
}
