//! `bramble restore` and `bramble recover`, which modify the data of a stopped node.

use super::directories::{self, DataDirLock};
use super::{down, rejection};
use crate::config::NodeConfig;
use anyhow::{Context, Result, bail, ensure};
use bramble_client::api::{Client, Target};
use bramble_client::commands::passphrase;
use bramble_client::commands::restore::{RestoreArgs, describe_access};
use bramble_client::output::{print, print_json};
use bramble_core::model::{NodeId, Time};
use bramble_io::backup::{BACKUP_BYTES_MAX, is_sealed, open};
use bramble_master::backup::{self, AutomaticBackups};
use bramble_master::clock::WallClock;
use bramble_master::consensus::{self, ConsensusConfig};
use bramble_master::membership::bootstrap::identity_dir;
use bramble_net::{Identity, cluster_id_of};
use bramble_protocol::operations as op;
use bramble_protocol::timestamp;
use http::StatusCode;
use serde_json::json;
use std::io::Read;
use std::path::Path;
use std::time::{Duration, Instant};

const LOCK_FILE: &str = "lock";
/// Maximum time that masters with a quorum need to elect a leader, even under load.
const ELECTION_TIMEOUT: Duration = bramble_master_api::LEADERLESS_MIN;
/// Asks the next process to recover. A file could outlast a power cut, after which the other masters may be back.
pub(super) const RECOVER_VARIABLE: &str = "_BRAMBLE_RECOVER";
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// `bramble restore`: restores a backup with this node as the only master.
pub async fn restore(config: NodeConfig, options: RestoreArgs, as_json: bool) -> Result<u8> {
    let data_dir = &config.data_dir;
    let damaged = damaged_master(data_dir)?;
    let backup = match (&options.path, &damaged) {
        (Some(path), _) if path.is_dir() => {
            bail!(
                "{} is a directory. To restore a full backup, start the nodes and add --all",
                path.display()
            )
        }
        (Some(file), _) => {
            let bytes = read(file)?;
            let (header, sealed) = is_sealed(&bytes)?;
            confirm(options.yes, &header.cluster_id, header.created_at)?;
            let passphrase_file = options.passphrase_file.as_deref();
            let passphrase =
                if sealed { passphrase::read(passphrase_file, false).await? } else { None };
            open(&bytes, passphrase.as_ref())?
        }
        (None, Some(identity)) => {
            let backup = AutomaticBackups::of(data_dir, &identity.key).newest();
            let backup = backup
                .context("this master has no intact automatic backup. Specify a backup FILE")?;
            confirm(options.yes, &backup.cluster_id, backup.created_at)?;
            backup
        }
        (None, None) => bail!("specify a FILE created by `bramble backup create`"),
    };
    let (_lock, was_running) = match &damaged {
        Some(identity) if cluster_id_of(&identity.ca)? != backup.cluster_id => {
            bail!("the backup belongs to a different cluster ({})", backup.cluster_id)
        }
        Some(identity) => lock_leaderless_master(&config, &identity.key.node_id()).await?,
        None => (directories::claim_data(data_dir)?, false),
    };
    let (created_at, now) = (timestamp::format(backup.created_at), WallClock::default().now());
    // A master's own automatic backup is at most minutes old.
    let is_confirmed = options.confirm || options.path.is_none();
    let restored = backup::restore(data_dir, &config.name, backup, now, is_confirmed).await;
    let restored = restored.with_context(|| match damaged {
        Some(_) => "nothing was restored".into(),
        None => format!("restore is incomplete; empty {} before retrying", data_dir.display()),
    })?;
    rejection::forget(data_dir)?;
    if as_json {
        print_json(&json!({
            "cluster": restored.cluster_id, "node": restored.node, "madeAt": created_at,
            "removed": masters_json(&restored.removed), "agents": restored.agents,
            "apps": restored.apps, "secrets": restored.secrets,
            "access": restored.access, "confirmed": is_confirmed,
        }))?;
        return Ok(0);
    }
    let mut text = format!(
        "{} is now the only master of cluster {}, as of {created_at}: {} apps, {} secrets\n",
        restored.name, restored.cluster_id, restored.apps, restored.secrets
    );
    text.push_str(&describe_access(&restored.access, is_confirmed));
    if !restored.agents.is_empty() {
        text.push_str(&agents_notice(&restored.agents));
    }
    text.push_str(&removed_masters_notice(&restored.removed));
    text.push_str(&start_hint(was_running, data_dir));
    print(&text)?;
    Ok(0)
}

/// Returns the identity of a master that has lost its log, or `None` if the data directory is
/// empty. Any other contents are an error.
fn damaged_master(data_dir: &Path) -> Result<Option<Identity>> {
    let found = contents(data_dir)?;
    if found.is_empty() {
        return Ok(None);
    }
    let identity = Identity::load(&identity_dir(data_dir)).ok().flatten();
    let log = |identity: &Identity| ConsensusConfig::of_node(data_dir, identity.key.node_id());
    match identity.filter(|identity| consensus::is_log_lost(&log(identity))) {
        Some(identity) => Ok(Some(identity)),
        None => bail!(
            "{} is not empty: it contains {}. Move these files or use an empty directory. \
             Only a master that has reported a damaged log can be restored in place",
            data_dir.display(),
            found.join(", ")
        ),
    }
}

fn confirm(yes: bool, cluster_id: &str, created_at: Time) -> Result<()> {
    ensure!(
        yes,
        "this makes this node the only master of cluster {cluster_id} as of {}. Later \
         changes are lost and the other masters are removed. Stop them permanently, then \
         rerun with --yes",
        timestamp::format(created_at)
    );
    Ok(())
}

fn start_hint(was_running: bool, data_dir: &Path) -> String {
    let start = if was_running {
        "the node was stopped; unless a service manager starts it again, start it with its usual options"
    } else {
        "start the node with its usual options"
    };
    format!("{start}: bramble up --data-dir {}\n", data_dir.display())
}

/// `bramble recover`: makes this node the only master after the other masters were lost.
pub async fn recover(config: NodeConfig, yes: bool, as_json: bool) -> Result<u8> {
    let data_dir = &config.data_dir;
    let identity = Identity::load(&identity_dir(data_dir))?.with_context(|| {
        format!(
            "{} does not belong to a cluster node. Pass the --data-dir of a master",
            data_dir.display()
        )
    })?;
    let log = ConsensusConfig::of_node(data_dir, identity.key.node_id());
    if !log.dir.exists() {
        bail!("{} belongs to an agent. Run recover on a master", data_dir.display());
    }
    if !yes {
        bail!(
            "this forces this node to become the only master. Changes that only the other \
             masters stored are lost, and those masters must never run again with their \
             data, or they could control the same agents. If possible, bring another master \
             back instead. If several masters survive, recover the one with the highest \
             bramble_raft_applied_index (GET /metrics/prometheus). Stop all others \
             permanently, then rerun with --yes"
        );
    }
    let (_lock, was_running) = lock_leaderless_master(&config, &log.node).await?;
    let recovered = consensus::recover(&log, WallClock::default().now()).await;
    let recovered = match recovered.context("nothing was recovered") {
        Err(error) if was_running => bail!("{error:#}. The node was stopped, so start it again"),
        recovered => recovered?,
    };
    rejection::forget(data_dir)?;
    let last_change = timestamp::format(recovered.last_change);
    if as_json {
        print_json(&json!({
            "node": identity.key.node_id(), "removed": masters_json(&recovered.removed),
            "lastIndex": recovered.last_index, "lastChange": last_change,
        }))?;
        return Ok(0);
    }
    print(&format!(
        "this node is now the only master, with all changes up to {last_change} (index \
         {})\n{}{}",
        recovered.last_index,
        removed_masters_notice(&recovered.removed),
        start_hint(was_running, data_dir)
    ))?;
    Ok(0)
}

/// Performs the recovery that an administrator has requested before this restart. The caller has locked the data.
pub(super) async fn recover_if_requested(data_dir: &Path) -> Result<()> {
    if std::env::var_os(RECOVER_VARIABLE).is_none() {
        return Ok(());
    }
    let identity = Identity::load(&identity_dir(data_dir))?.context("this node has no identity")?;
    let log = ConsensusConfig::of_node(data_dir, identity.key.node_id());
    let recovered = consensus::recover(&log, WallClock::default().now())
        .await
        .context("nothing was recovered")?;
    tracing::warn!(index = recovered.last_index, "this node is now the only master");
    Ok(())
}

/// Locks a master's data directory and returns whether the master was running. A running master
/// without a leader is stopped, while its apps keep running. It is stopped here rather than by the
/// user, because systemd could otherwise restart it before the data is changed.
async fn lock_leaderless_master(
    config: &NodeConfig,
    local_id: &NodeId,
) -> Result<(DataDirLock, bool)> {
    let claimed = directories::claim_data(&config.data_dir);
    let (Err(_), Some(target)) = (&claimed, Target::socket(&config.run_dir)) else {
        return Ok((claimed?, false));
    };
    let client = Client::new(target);
    // With a wrong --run-dir, the socket belongs to another node.
    if client.get(op::GetLocalNode::new()).await?["id"] != local_id.as_str() {
        return Ok((claimed?, false));
    }
    let started_at = Instant::now();
    loop {
        let status = match client.get(op::GetStatus::new()).await {
            // A master that has lost its log cannot serve the cluster status.
            Err(error) if error.status() == Some(StatusCode::SERVICE_UNAVAILABLE) => json!({}),
            status => status?,
        };
        if let Some(leader) = status["leader"].as_str() {
            bail!("nothing to recover: {leader} is the cluster's leader");
        }
        if let Some(verdict) = status["verdict"].as_str() {
            bail!(
                "{verdict}. Only if all other masters are lost, stop this node and repeat the command"
            );
        }
        if started_at.elapsed() >= ELECTION_TIMEOUT {
            return Ok((down::stop_node(config, false).await?, true));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Returns a notice about the agents that can reconnect. Agents trust the CA of their latest
/// certificate. If the CA was rotated after the backup was taken, the backup contains the older CA
/// and has no record of the rotation.
fn agents_notice(agents: &[String]) -> String {
    format!(
        "agents that can reconnect automatically: {}\nif the keys were rotated after the backup was taken \
         (by key rotate, node rm, recover or another restore), run `bramble reset-identity --yes` \
         on each agent and rejoin it with the token from `bramble token`. Never give that token to a \
         restricted agent: remove it, and use `bramble token create`\n",
        agents.join(", ")
    )
}

/// Returns instructions for the removed masters.
fn removed_masters_notice(removed: &[(NodeId, String)]) -> String {
    if removed.is_empty() {
        return String::new();
    }
    let names: Vec<&str> = removed.iter().map(|(_, name)| name.as_str()).collect();
    format!(
        "removed masters: {}\nrun `bramble down` and `bramble reset-identity` on each, and rejoin it under its name, which keeps its \
         data. Never start one with its old identity while this cluster exists\nthe next start rotates the CA, the data key \
         and the join token. If a master or its disk may be in other hands, then run `bramble node rm NAME --lost`\n",
        names.join(", ")
    )
}

fn masters_json(removed: &[(NodeId, String)]) -> serde_json::Value {
    removed.iter().map(|(id, name)| json!({ "id": id, "name": name })).collect()
}

fn read(path: &Path) -> Result<Vec<u8>> {
    let file =
        std::fs::File::open(path).with_context(|| format!("failed to open {}", path.display()))?;
    let mut bytes = Vec::new();
    let limit = BACKUP_BYTES_MAX + 1;
    file.take(limit)
        .read_to_end(&mut bytes)
        .with_context(|| format!("failed to read {}", path.display()))?;
    if bytes.len() as u64 == limit {
        bail!("{} is not a backup: it exceeds {BACKUP_BYTES_MAX} bytes", path.display());
    }
    Ok(bytes)
}

/// Lists the files in a data directory. The lock file is excluded, because locking the directory
/// always creates it.
fn contents(data_dir: &Path) -> Result<Vec<String>> {
    let entries = match std::fs::read_dir(data_dir) {
        Ok(entries) => entries,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(Vec::new()),
        Err(error) => {
            return Err(error).with_context(|| format!("failed to list {}", data_dir.display()));
        }
    };
    let mut names = Vec::new();
    for entry in entries {
        let name = entry.context("failed to list the data directory")?.file_name();
        let name = name.to_string_lossy().into_owned();
        // Every ext4 file system has `lost+found` in its root.
        if name != LOCK_FILE && name != "lost+found" {
            names.push(name);
        }
    }
    names.sort();
    Ok(names)
}
