//! `bramble reset-identity`: removes this node's identity, for example after its disk was cloned.

use super::agent::stop_tasks;
use super::directories::try_claim;
use crate::config::NodeConfig;
use anyhow::{Context, Error, Result, anyhow, bail};
use bramble_client::output::print;
use bramble_master::membership::bootstrap;
use clap::Args;
use std::path::{Path, PathBuf};

/// Marker file in the identity directory, written when another host uses the same key.
const CLONED_FILE: &str = "cloned";
/// The directories that are specific to one node in one cluster, besides the agent's. Images, fetched files and
/// volumes are stored elsewhere and are preserved.
const IDENTITY_DIRS: [&str; 2] = ["identity", "master"];

#[derive(Args, Debug)]
pub struct ResetArgs {
    /// The node's data directory [default: /var/lib/bramble]
    #[command(flatten)]
    pub node: crate::config::NodeArgs,
    /// Confirm leaving the cluster and deleting this node's Raft log
    #[arg(long)]
    pub yes: bool,
}

/// Records that another node uses this node's key, and returns the error to exit with.
pub fn mark_cloned(data_dir: &Path) -> Error {
    let path = marker_path(data_dir);
    if let Err(error) = std::fs::write(&path, b"") {
        tracing::error!(%error, path = %path.display(), "failed to write clone marker");
    }
    cloned_error(&path)
}

/// Prevents a node that is marked as a clone from starting, because a master with a copied log must
/// never vote.
///
/// # Errors
/// The clone marker exists.
pub fn check(data_dir: &Path) -> Result<()> {
    let path = marker_path(data_dir);
    if path.exists() { Err(cloned_error(&path)) } else { Ok(()) }
}

fn marker_path(data_dir: &Path) -> PathBuf {
    bootstrap::identity_dir(data_dir).join(CLONED_FILE)
}

fn cloned_error(marker: &Path) -> Error {
    anyhow!(
        "another node is using this node's key (cloned disk?). Run `bramble reset-identity` \
         here, then join with a token. To keep this node instead, shut down the other one \
         and delete {}",
        marker.display()
    )
}

/// Stops the node's tasks, then deletes its identity, Raft log and ledger.
///
/// # Errors
/// The node is running, or a directory cannot be removed.
pub async fn run(config: NodeConfig, yes: bool) -> Result<u8> {
    if !config.data_dir.exists() {
        print(&format!("nothing to reset: {} does not exist\n", config.data_dir.display()))?;
        return Ok(0);
    }
    let claim = match try_claim(&config.data_dir)? {
        Ok(claim) => claim,
        Err(pid) => bail!("bramble is running (pid {pid}). Stop it with `bramble down` first"),
    };
    if !yes {
        bail!(
            "this removes the node from its cluster and deletes its cluster state in {}. \
             Images and volumes are preserved. Rerun with --yes to confirm",
            config.data_dir.display()
        );
    }
    let stopped = stop_tasks(&config).await?;
    bramble_agent::disk_identity::reset(&config.data_dir, marker_path(&config.data_dir).exists())
        .context("failed to remove the agent's state")?;
    for name in IDENTITY_DIRS {
        let path = config.data_dir.join(name);
        match std::fs::remove_dir_all(&path) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                return Err(error).with_context(|| format!("failed to remove {}", path.display()));
            }
            _ => {}
        }
    }
    drop(claim);
    print(&format!(
        "stopped {stopped} tasks and reset the node's identity. To join a cluster, run \
         `bramble up --token TOKEN`, or `bramble agent --token TOKEN` for an agent\n\
         if it rejoins its cluster under the same name, it continues with its data\n"
    ))?;
    Ok(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn marked_clone_refuses_to_start() {
        let dir = std::env::temp_dir().join(format!("bramble-clone-{}", std::process::id()));
        std::fs::create_dir_all(bootstrap::identity_dir(&dir)).expect("creates the directory");
        check(&dir).expect("no marker yet");
        let error = mark_cloned(&dir).to_string();
        assert!(error.contains("reset-identity"), "{error}");
        assert_eq!(check(&dir).expect_err("marked").to_string(), error);
        std::fs::remove_dir_all(&dir).expect("removed");
    }
}
