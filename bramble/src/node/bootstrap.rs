//! Bootstraps the cluster from a bootstrap file, or joins the cluster if it already exists.
//!
//! A node cannot know whether it has the only copy of the file or whether the file was used before:
//! an SD card may have been reflashed, the file copied, or a disk lost. The node therefore listens
//! for other nodes before it bootstraps (`quiet_period`). If it discovers the cluster later, it
//! abandons its own bootstrap, provided that no node has joined and no user has stored anything
//! (`bramble_master::membership::provisional`).

mod file;
mod quiet_period;

pub use file::consume;

use super::joining;
use super::peer_finder::PeerFinder;
use crate::config::NodeConfig;
use crate::node::master::Master;
use anyhow::{Result, bail};
use bramble_client::signals::ShutdownSignals;
use bramble_core::model::{NodeId, NodeRole};
use bramble_master::membership::bootstrap::{self, Keys};
use bramble_master::membership::provisional::Provisional;
use bramble_net::{
    AnnouncementGuard, BootstrapCandidate, BootstrapFile, Identity, JoinToken, NodeKey,
    cluster_id_of,
};
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::time::{Duration, Instant};

/// Interval between checks whether the bootstrap can still be abandoned.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Interval between searches for a cluster that a network outage may have hidden.
const REQUERY_INTERVAL: Duration = Duration::from_secs(10);

/// Bootstraps or joins the cluster that a bootstrap file defines.
pub struct Bootstrapper {
    /// `None` if the data directory already holds everything that is needed from the file.
    file: Option<BootstrapFile>,
    token: JoinToken,
    cluster_id: Option<String>,
    key: NodeKey,
    provisional: Provisional,
    /// Whether this node has already bootstrapped the cluster, possibly unnoticed by other nodes.
    bootstrapped: bool,
    /// False once this node has started to abandon its bootstrap.
    can_bootstrap: bool,
}

/// Prepares to bootstrap or join. Returns `None` if the node is already a member or has no
/// bootstrap file.
///
/// # Errors
/// The file is invalid, or conflicts with other settings or the data directory.
pub fn prepare(config: &NodeConfig, role: NodeRole) -> Result<Option<Bootstrapper>> {
    let provisional = Provisional::of(&config.data_dir);
    let directory = bootstrap::identity_dir(&config.data_dir);
    let existing = Identity::load(&directory)?;
    if existing.is_some() && !provisional.is_active() {
        return Ok(None);
    }
    if let Some(existing) = &existing {
        joining::check_role(config, existing, role)?;
    }
    let key_path = Identity::key_path(&directory);
    if !provisional.is_active() {
        let Some(file) = file::read(config, role)? else { return Ok(None) };
        let key = NodeKey::load_or_create(&key_path)?;
        if provisional.authority(&key)?.is_some() {
            bail!(
                "{} contains the keys of a cluster that this node started to create without \
                 a bootstrap file. Omit --founding or use an empty --data-dir",
                config.data_dir.display()
            );
        }
        return Ok(Some(Bootstrapper::of(file, key, provisional)));
    }
    let key = NodeKey::load_or_create(&key_path)?;
    if let (Some(ca), Some(token)) = (provisional.authority(&key)?, provisional.token()?) {
        let (cluster_id, bootstrapped) = (Some(ca.cluster_id()?), existing.is_some());
        let bootstrapper = Bootstrapper {
            file: None,
            token,
            cluster_id,
            key,
            provisional,
            bootstrapped,
            can_bootstrap: true,
        };
        return Ok(Some(bootstrapper));
    }
    // An earlier process was interrupted while bootstrapping or abandoning its bootstrap.
    if let Some(file) = file::read(config, role)? {
        return Ok(Some(Bootstrapper::of(file, key, provisional)));
    }
    let Some(token) = provisional.token()? else {
        provisional.finalize()?;
        return Ok(None);
    };
    let cluster_id = existing.map(|existing| cluster_id_of(&existing.ca)).transpose()?;
    let (bootstrapped, can_bootstrap) = (false, false);
    Ok(Some(Bootstrapper {
        file: None,
        token,
        cluster_id,
        key,
        provisional,
        bootstrapped,
        can_bootstrap,
    }))
}

impl Bootstrapper {
    fn of(file: BootstrapFile, key: NodeKey, provisional: Provisional) -> Bootstrapper {
        let (token, cluster_id) = (file.token.clone(), Some(file.cluster_id.clone()));
        let (bootstrapped, can_bootstrap) = (false, true);
        Bootstrapper {
            file: Some(file),
            token,
            cluster_id,
            key,
            provisional,
            bootstrapped,
            can_bootstrap,
        }
    }

    /// Returns the cluster ID, if known.
    pub fn cluster_id(&self) -> Option<String> {
        self.cluster_id.clone()
    }

    /// Bootstraps or joins the cluster. After a bootstrap, keep the returned announcement until the
    /// node itself is announced: other candidates wait as long as they receive it.
    ///
    /// # Errors
    /// The cluster rejects this node, or a write fails.
    pub async fn keys(
        self,
        config: &NodeConfig,
        role: NodeRole,
        finder: &PeerFinder,
        port: u16,
        signals: &mut ShutdownSignals,
    ) -> Result<(Keys, Option<AnnouncementGuard>)> {
        let candidate = BootstrapCandidate {
            cluster: self.cluster_id.clone().unwrap_or_default(),
            node_id: self.key.node_id(),
            bootstrapped: self.bootstrapped,
        };
        let quiet_period_elapsed = async {
            if self.can_bootstrap {
                quiet_period::wait_until_quiet(finder, &candidate, port).await
            } else {
                std::future::pending().await
            }
        };
        let (token, key, may_bootstrap) = (&self.token, self.key.clone(), self.can_bootstrap);
        tokio::select! {
            joined = joining::request_admission(config, role, finder, token, key, signals, may_bootstrap) => {
                let (identity, name) = joined?;
                joining::save_name(config, &name)?;
                if self.bootstrapped {
                    tracing::warn!("cluster already exists; abandoning this node's bootstrap, which no \
                         node had joined");
                }
                self.abandon(config, &identity)?;
                Ok((Keys::joined(identity)?, None))
            }
            candidacy = quiet_period_elapsed => {
                if let Some(file) = &self.file {
                    tracing::info!(cluster = %file.cluster_id, name = %file.name,
                        "no existing cluster found, bootstrapping");
                    self.provisional.begin(file, &self.key)?;
                }
                Ok((Keys::load_or_create(&config.data_dir, role)?, candidacy))
            }
        }
    }

    fn abandon(&self, config: &NodeConfig, joined: &Identity) -> Result<()> {
        if self.provisional.is_active() {
            return Ok(self.provisional.abandon(joined)?);
        }
        Ok(joined.save(&bootstrap::identity_dir(&config.data_dir))?)
    }
}

/// Resolves when discovery finds a node of the same cluster that has not joined this node. Never
/// resolves once the bootstrap can no longer be abandoned.
pub async fn superseded(master: &Master, finder: &PeerFinder, local_id: &NodeId) -> NodeId {
    let directory = finder.directory();
    let mut changes = directory.changes();
    let mut last_query = Instant::now();
    while master.provisional().is_active() {
        changes.mark_unchanged();
        if last_query.elapsed() >= REQUERY_INTERVAL {
            last_query = Instant::now();
            finder.requery().await;
        }
        let node_ids = directory.observations().into_iter().map(|observation| observation.node_id);
        if let Some(unknown_node) =
            node_ids.into_iter().find(|id| id != local_id && !master.knows(id))
        {
            return unknown_node;
        }
        // The timeout is needed because `changes` does not report that the bootstrap became final.
        let _ = tokio::time::timeout(POLL_INTERVAL, changes.changed()).await;
    }
    std::future::pending().await
}

/// Re-executes the process with the same arguments, which closes all open files.
pub fn reexec(recovers: bool) -> anyhow::Error {
    let arguments = super::used_secrets::ARGUMENTS.iter().skip(1);
    let mut command = Command::new("/proc/self/exe");
    command.args(arguments).env_remove(super::offline::RECOVER_VARIABLE);
    let error = command.envs(recovers.then_some((super::offline::RECOVER_VARIABLE, "1"))).exec();
    anyhow::Error::new(error).context("failed to restart the node")
}

/// Withdraws the candidacy after a delay that lets all other candidates discover the cluster.
pub fn withdraw_candidacy_later(candidacy: Option<AnnouncementGuard>) {
    let Some(candidacy) = candidacy else { return };
    tokio::spawn(async move {
        tokio::time::sleep(quiet_period::QUIET_PERIOD.duration()).await;
        drop(candidacy);
    });
}

#[cfg(test)]
mod tests;
