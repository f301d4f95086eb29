//! How a machine becomes a node: by the identity it has, by joining with a token, or by founding.

use super::finder::Finder;
use super::waiting::Waiting;
use crate::config::NodeConfig;
use crate::signals::EndSignals;
use anyhow::{Context, Result, bail};
use bramble_core::model::NodeRole;
use bramble_master::membership::founding::{self, Keys};
use bramble_net::{
    Applicant, Identity, JoinError, JoinToken, NodeKey, cluster_id_of, join, peer_of, short_ca,
    write_private,
};
use futures_util::stream::{FuturesUnordered, StreamExt};
use std::path::Path;
use std::time::Duration;

/// Pause before all addresses are tried again.
const ASK_AGAIN: Duration = Duration::from_secs(1);
/// Time by which each address is tried before the next one, so that one that does not answer delays
/// nothing.
const NEXT_AFTER: Duration = Duration::from_millis(200);

/// File beside the identity with the name that the cluster chose.
const NAME_FILE: &str = "name";

/// Read this node's keys, or join or found a cluster in `role` to get some.
///
/// # Errors
/// The directory belongs to a node with another role, or the node cannot join.
pub async fn keys(
    config: &NodeConfig,
    role: NodeRole,
    finder: &Finder,
    signals: &mut EndSignals,
) -> Result<Keys> {
    let directory = founding::identity_dir(&config.data_dir);
    if let Some(known) = Identity::load(&directory)? {
        check_role(config, &known, role)?;
        if let Some(token) = &config.token {
            say_not_needed(&known, token, config)?;
        }
        return Ok(match role {
            NodeRole::Agent => Keys::joined(known)?,
            NodeRole::Full | NodeRole::Master => Keys::load_or_make(&config.data_dir, role)?,
        });
    }
    let Some(token) = &config.token else {
        if role == NodeRole::Agent {
            bail!(
                "this machine belongs to no cluster yet: give --token, as `bramble token` prints \
                it on a node of the cluster"
            );
        }
        if let Some(seed) = &config.join {
            bail!(
                "--join {seed} needs --token, as `bramble token` prints it on a node of the \
                cluster: this machine belongs to none yet. To make a cluster of its own, leave \
                --join out"
            );
        }
        return Ok(Keys::load_or_make(&config.data_dir, role)?);
    };
    let key = NodeKey::load_or_create(&Identity::key_path(&directory))?;
    let (identity, name) = admitted(config, role, finder, token, key, signals, false).await?;
    keep_name(config, &name)?;
    identity.save(&directory)?;
    Ok(Keys::joined(identity)?)
}

/// Log that a token has no effect here; as a warning if it may be for another cluster.
///
/// A token names a CA, not a cluster, and a cluster replaces its CA when it removes a master. So
/// the CAs also differ for an older token of this cluster, or for one that is newer than this
/// node's certificate. An error here would stop nodes whose settings still have the token with
/// which they joined.
fn say_not_needed(known: &Identity, token: &JoinToken, config: &NodeConfig) -> Result<()> {
    if token.names_ca(&known.ca) {
        tracing::info!("this node belongs to its cluster already: the token is not needed");
        return Ok(());
    }
    tracing::warn!(
        cluster = %cluster_id_of(&known.ca)?,
        ca = short_ca(&known.ca),
        token_ca = token.ca_short(),
        "this node belongs to a cluster already and stays in it; the token is not used, and names \
         another CA. If it is of this cluster, from before or after its CA was replaced, leave \
         --token out. If it is of another cluster, this node has NOT joined that: `bramble \
         reset-identity --yes --data-dir {}` makes it leave this one, then start it with the token",
        config.data_dir.display()
    );
    Ok(())
}

/// Check that a node was created in the role in which it is to run now.
///
/// # Errors
/// It was created in another role.
pub fn check_role(config: &NodeConfig, known: &Identity, role: NodeRole) -> Result<()> {
    let own = peer_of(&known.certificate)?.role;
    if own != role {
        bail!(
            "{} is that of a node that was made by `bramble {}`: run that with it, or give \
            another --data-dir",
            config.data_dir.display(),
            verb(own)
        );
    }
    Ok(())
}

/// Store the name that the cluster gave this node. Before the certificate, because that marks the
/// node as admitted.
pub fn keep_name(config: &NodeConfig, name: &str) -> Result<()> {
    if name != config.name {
        let path = founding::identity_dir(&config.data_dir).join(NAME_FILE);
        write_private(&path, name.as_bytes()).context("writing down the name of this node")?;
    }
    Ok(())
}

/// The name that the cluster gave this node, if its user chose none.
pub fn given_name(data_dir: &Path) -> Option<String> {
    let path = founding::identity_dir(data_dir).join(NAME_FILE);
    std::fs::read_to_string(path).ok().filter(|name| !name.is_empty())
}

/// The verb that runs a node in this role.
fn verb(role: NodeRole) -> &'static str {
    match role {
        NodeRole::Full => "up",
        NodeRole::Master => "master",
        NodeRole::Agent => "agent",
    }
}

/// Try all known masters until the cluster has admitted or refused this node.
pub async fn admitted(
    config: &NodeConfig,
    role: NodeRole,
    finder: &Finder,
    token: &JoinToken,
    key: NodeKey,
    signals: &mut EndSignals,
    may_found: bool,
) -> Result<(Identity, String)> {
    let mut changes = finder.directory().changes();
    let mut waiting = Waiting::begin();
    let default_name = config.default_name;
    let applicant = Applicant { key: &key, name: &config.name, default_name, role };
    loop {
        changes.mark_unchanged();
        let known = finder.directory().masters();
        let ask = async |place: u32, address| {
            tokio::time::sleep(NEXT_AFTER * place).await;
            (address, join(address, token, applicant).await)
        };
        let asked = (0..).zip(&known).map(|(place, (_, address))| ask(place, *address));
        let mut asked: FuturesUnordered<_> = asked.collect();
        let (mut met, mut strangers) = (false, false);
        while let Some((address, answer)) = asked.next().await {
            match answer {
                Ok(joined) => {
                    finder.directory().seed(address);
                    tracing::info!(%address, cluster = %joined.cluster_id, "joined");
                    if let Some(note) = &joined.note {
                        tracing::warn!("{note}");
                    }
                    let identity = Identity::new(key.clone(), joined.certificate, joined.ca)?;
                    return Ok((identity, joined.name));
                }
                // Only a refusal is final; other errors may come from a node of another cluster, or
                // one that is still starting.
                Err(JoinError::Refused { reason }) => {
                    bail!("the cluster refuses this node: {reason}")
                }
                Err(error) => {
                    if matches!(error, JoinError::NotNow { .. }) {
                        finder.met();
                        met = true;
                    }
                    strangers |= error.is_of_another_ca();
                    let error: &dyn std::error::Error = &error;
                    tracing::info!(%address, error, "not joined here");
                }
            }
        }
        finder.asked_all();
        // A node that may found need not join, and logs itself what it waits for.
        if !may_found {
            if known.is_empty() && !finder.listens() && config.join.is_none() {
                bail!("no master is known and mDNS does not work here: give --join HOST:PORT");
            }
            waiting.say(known.is_empty(), strangers && !met);
        }
        tokio::select! {
            changed = changes.changed() => if changed.is_err() {
                tokio::time::sleep(ASK_AGAIN).await;
            },
            () = tokio::time::sleep(ASK_AGAIN) => {}
            () = signals.received() => bail!("stopped before a cluster was joined"),
        }
    }
}
