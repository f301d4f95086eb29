//! Obtains a node's identity: loads it from disk, joins with a token, or bootstraps a cluster.

use super::peer_finder::PeerFinder;
use super::waiting::JoinProgress;
use crate::config::NodeConfig;
use anyhow::{Context, Result, bail};
use bramble_client::signals::ShutdownSignals;
use bramble_core::model::{NodeRole, TokenRole};
use bramble_master::membership::bootstrap::{self, Keys};
use bramble_net::{
    Identity, JoinError, JoinToken, JoiningNode, NodeKey, cluster_id_of, join, join_from, peer_of,
    short_ca,
};
use bramble_storage::write_private;
use futures_util::stream::{FuturesUnordered, StreamExt};
use std::path::Path;
use std::time::Duration;

/// Delay between rounds of join attempts.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Delay between starting attempts, so that an unresponsive address does not block the others.
const ATTEMPT_STAGGER: Duration = Duration::from_millis(200);

/// File in the identity directory that stores the node name assigned by the cluster.
const NAME_FILE: &str = "name";

/// Loads this node's keys, or obtains them by joining or bootstrapping a cluster as `role`.
///
/// # Errors
/// The directory belongs to a node with another role, or the node cannot join.
pub async fn keys(
    config: &NodeConfig,
    role: NodeRole,
    finder: &PeerFinder,
    signals: &mut ShutdownSignals,
) -> Result<Keys> {
    let directory = bootstrap::identity_dir(&config.data_dir);
    if let Some(existing) = Identity::load(&directory)? {
        check_role(config, &existing, role)?;
        if let Some(token) = config.token.as_ref().filter(|token| !token.is_erased()) {
            log_unused_token(&existing, token, config)?;
        }
        return Ok(match role {
            NodeRole::Agent => Keys::joined(existing)?,
            NodeRole::Full | NodeRole::Master => Keys::load_or_create(&config.data_dir, role)?,
        });
    }
    let Some(token) = &config.token else {
        if role == NodeRole::Agent {
            bail!(
                "this node has not joined a cluster yet. Pass --token with the output of \
                 `bramble token --role agent` on a master"
            );
        }
        if let Some(seed) = &config.join {
            bail!(
                "--join {seed} requires --token, because this node has not joined a cluster \
                 yet. Run `bramble token` on a master, or omit --join to create a \
                 new cluster"
            );
        }
        return Ok(Keys::load_or_create(&config.data_dir, role)?);
    };
    if token.is_erased() {
        bail!(
            "this node needs a new join token, because its last one was erased after use. Set token to the \
             output of `bramble token` on a master, or remove it to create a new cluster"
        );
    }
    let key = NodeKey::load_or_create(&Identity::key_path(&directory))?;
    let (identity, name) =
        request_admission(config, role, finder, token, key, signals, false).await?;
    save_name(config, &name)?;
    identity.save(&directory)?;
    Ok(Keys::joined(identity)?)
}

/// Logs that the token is ignored because the node is already a member. Logs a warning if the token
/// may belong to another cluster.
///
/// A token identifies a CA, not a cluster, and a cluster rotates its CA when it removes a master.
/// The CAs therefore also differ for a token of this cluster that is older or newer than this
/// node's certificate. Returning an error would break nodes whose settings still contain the token
/// they joined with.
fn log_unused_token(identity: &Identity, token: &JoinToken, config: &NodeConfig) -> Result<()> {
    if token.matches_ca(&identity.ca) {
        tracing::info!("node is already a cluster member, ignoring token");
        return Ok(());
    }
    if bramble_agent::streams::runs_from_image() {
        // bramble-init keeps a warning with this prefix in status.txt.
        tracing::warn!(
            "bramble.toml: the token is ignored, because this node already belongs to a cluster. If \
             the token is for another cluster, create an empty file named reset next to bramble.toml, \
             and restart the node"
        );
        return Ok(());
    }
    tracing::warn!(
        cluster = %cluster_id_of(&identity.ca)?,
        ca = short_ca(&identity.ca),
        token_ca = token.ca_short(),
        "node is already a cluster member, ignoring token for a different CA. If the token \
         is from before or after a CA rotation of this cluster, omit --token. If it is for \
         another cluster, this node has NOT joined it: run `bramble reset-identity --yes \
         --data-dir {}` to leave this cluster, then start with the token",
        config.data_dir.display()
    );
    Ok(())
}

/// Returns whether the node has joined as an agent, or has a token that admits only agents.
pub fn is_agent(config: &NodeConfig) -> bool {
    match Identity::load(&bootstrap::identity_dir(&config.data_dir)) {
        Ok(Some(identity)) => peer_of(&identity.certificate).is_ok_and(|peer| !peer.is_master()),
        _ => config.token.as_ref().is_some_and(|token| token.role != TokenRole::Master),
    }
}

/// Checks that the node was created with the role that it is being started in.
///
/// # Errors
/// The node was created with a different role.
pub fn check_role(config: &NodeConfig, identity: &Identity, role: NodeRole) -> Result<()> {
    let current_role = peer_of(&identity.certificate)?.role;
    if current_role != role {
        bail!(
            "{} belongs to a node created by `bramble {}`. Use that command or another \
             --data-dir",
            config.data_dir.display(),
            command_for(current_role)
        );
    }
    Ok(())
}

/// Saves the name that the cluster assigned to this node. Call this before saving the certificate,
/// which marks the node as admitted.
pub fn save_name(config: &NodeConfig, name: &str) -> Result<()> {
    if name != config.name {
        let path = bootstrap::identity_dir(&config.data_dir).join(NAME_FILE);
        write_private(&path, name.as_bytes()).context("failed to save the node name")?;
    }
    Ok(())
}

/// Returns the name that the cluster assigned to this node, if any. It applies only when the user
/// has not set a name.
pub fn assigned_name(data_dir: &Path) -> Option<String> {
    let path = bootstrap::identity_dir(data_dir).join(NAME_FILE);
    std::fs::read_to_string(path).ok().filter(|name| !name.is_empty())
}

/// Returns the command that runs a node in this role.
fn command_for(role: NodeRole) -> &'static str {
    match role {
        NodeRole::Full => "up",
        NodeRole::Master => "master",
        NodeRole::Agent => "agent",
    }
}

/// Returns the subcommand that starts this node again in the role that it joined with.
pub fn restart_command(config: &NodeConfig) -> &'static str {
    let identity = Identity::load(&bootstrap::identity_dir(&config.data_dir)).ok().flatten();
    let peer = identity.and_then(|identity| peer_of(&identity.certificate).ok());
    command_for(peer.map_or(NodeRole::Full, |peer| peer.role))
}

/// Sends join requests to all known masters until the cluster admits or rejects this node.
pub async fn request_admission(
    config: &NodeConfig,
    role: NodeRole,
    finder: &PeerFinder,
    token: &JoinToken,
    key: NodeKey,
    signals: &mut ShutdownSignals,
    may_bootstrap: bool,
) -> Result<(Identity, String)> {
    let mut changes = finder.directory().changes();
    let mut progress = JoinProgress::begin();
    let default_name = config.default_name;
    let joining_node = JoiningNode { key: &key, name: &config.name, default_name, role };
    loop {
        changes.mark_unchanged();
        let masters = finder.directory().masters();
        let attempt = async |index: u32, address| {
            tokio::time::sleep(ATTEMPT_STAGGER * index).await;
            let joined = match finder.join_endpoint() {
                Some(endpoint) => join_from(endpoint, address, token, joining_node).await,
                None => join(address, token, joining_node).await,
            };
            (address, joined)
        };
        let attempts = (0..).zip(&masters).map(|(index, (_, address))| attempt(index, *address));
        let mut attempts: FuturesUnordered<_> = attempts.collect();
        let (mut found_cluster, mut ca_mismatch) = (false, false);
        while let Some((address, response)) = attempts.next().await {
            match response {
                Ok(joined) => {
                    finder.directory().seed(address);
                    tracing::info!(%address, cluster = %joined.cluster_id, "joined");
                    if let Some(note) = &joined.note {
                        tracing::warn!("{note}");
                    }
                    let identity = Identity::new(key.clone(), joined.certificate, joined.ca)?;
                    return Ok((identity, joined.name));
                }
                // Only a rejection is final. Other errors may come from a node that belongs to
                // another cluster or is still starting.
                Err(JoinError::Refused { reason }) => {
                    bail!("the cluster rejected this node: {reason}")
                }
                Err(error) => {
                    if matches!(error, JoinError::Unavailable { .. }) {
                        finder.record_cluster_found();
                        found_cluster = true;
                    }
                    ca_mismatch |= error.is_ca_mismatch();
                    let error: &dyn std::error::Error = &error;
                    tracing::info!(%address, error, "join attempt failed");
                }
            }
        }
        finder.record_round();
        // A bootstrap candidate does not have to join, and logs its own progress.
        if !may_bootstrap {
            if masters.is_empty()
                && !finder.has_mdns()
                && config.join.is_none()
                && !token.role.is_restricted()
            {
                bail!("no master is known and mDNS is unavailable. Use --join HOST:PORT");
            }
            progress.log(masters.is_empty(), ca_mismatch && !found_cluster);
        }
        tokio::select! {
            changed = changes.changed() => if changed.is_err() {
                tokio::time::sleep(RETRY_DELAY).await;
            },
            () = tokio::time::sleep(RETRY_DELAY) => {}
            () = signals.received() => bail!("interrupted before joining a cluster"),
        }
    }
}
