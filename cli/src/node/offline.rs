//! `bramble restore` and `bramble recover`: change the data of a node that does not run, or that is
//! stopped for this.

use super::down;
use super::place::{self, Claim};
use crate::client::{Client, Target};
use crate::config::NodeConfig;
use crate::output::{print, print_json};
use crate::verbs::passphrase;
use anyhow::{Context, Result, bail, ensure};
use bramble_core::model::{NodeId, Time};
use bramble_master::backup::{self, AutomaticBackups, BACKUP_BYTES_MAX, is_sealed};
use bramble_master::clock::WallClock;
use bramble_master::consensus::{self, ConsensusConfig};
use bramble_master::membership::founding::identity_dir;
use bramble_net::{Identity, cluster_id_of};
use bramble_protocol::timestamp;
use http::StatusCode;
use serde_json::json;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

const LOCK_FILE: &str = "lock";
/// Longest time in which masters that still have a majority elect a leader, even when busy.
const ELECTION_MAX: Duration = Duration::from_secs(15);
const LOOK_AGAIN: Duration = Duration::from_millis(500);

/// The arguments of `restore`.
pub struct Restore {
    pub file: Option<PathBuf>,
    pub passphrase_file: Option<PathBuf>,
    pub yes: bool,
}

/// `bramble restore`: turns this node, alone, into the cluster of a backup.
pub async fn restore(config: NodeConfig, asked: Restore, as_json: bool) -> Result<u8> {
    let data_dir = &config.data_dir;
    let damaged = damaged_master(data_dir)?;
    let backup = match (&asked.file, &damaged) {
        (Some(file), _) => {
            let bytes = read(file)?;
            let (header, sealed) = is_sealed(&bytes)?;
            confirm(asked.yes, &header.cluster_id, header.made_at)?;
            let given = asked.passphrase_file.as_deref();
            let passphrase = if sealed { passphrase::read(given, false).await? } else { None };
            backup::open(&bytes, passphrase.as_ref())?
        }
        (None, Some(identity)) => {
            let backup = AutomaticBackups::of(data_dir, &identity.key).newest();
            let backup =
                backup.context("this master has no intact automatic backup: give a FILE")?;
            confirm(asked.yes, &backup.cluster_id, backup.made_at)?;
            backup
        }
        (None, None) => bail!("give the FILE that `bramble backup` wrote"),
    };
    let (_claim, ran) = match &damaged {
        Some(identity) if cluster_id_of(&identity.ca)? != backup.cluster_id => {
            bail!("the backup is of another cluster ({}) than this node", backup.cluster_id)
        }
        Some(identity) => claim_leaderless(&config, &identity.key.node_id()).await?,
        None => (place::claim_data(data_dir)?, false),
    };
    let (made_at, clock) = (timestamp::format(backup.made_at), WallClock::default().now());
    let restored = backup::restore(data_dir, &config.name, backup, clock).await;
    let restored = restored.with_context(|| match damaged {
        Some(_) => "nothing was restored".into(),
        None => format!("{} is half made; empty it before another try", data_dir.display()),
    })?;
    if as_json {
        print_json(&json!({
            "cluster": restored.cluster_id, "node": restored.node, "madeAt": made_at,
            "removed": named(&restored.removed), "agents": restored.agents,
            "apps": restored.apps, "secrets": restored.secrets,
        }))?;
        return Ok(0);
    }
    let mut text = format!(
        "{} is now the only master of cluster {}, as of {made_at}: {} apps, {} secrets\n",
        restored.name, restored.cluster_id, restored.apps, restored.secrets
    );
    if !restored.agents.is_empty() {
        text.push_str(&returning(&restored.agents));
    }
    text.push_str(&gone(&restored.removed));
    text.push_str(&how_to_start(ran, data_dir));
    print(&text)?;
    Ok(0)
}

/// The identity of a master whose log is lost; `None` for an empty data directory.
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
            "{} is not empty: it holds {}. Restore into an empty directory, or move these away. \
             Only a master that has reported a damaged log is restored in place",
            data_dir.display(),
            found.join(", ")
        ),
    }
}

fn confirm(yes: bool, cluster_id: &str, made_at: Time) -> Result<()> {
    ensure!(
        yes,
        "this makes this node the only master of cluster {cluster_id} as it was at {}. Later changes \
         are lost, and the other masters are removed. Once they are stopped for good, say --yes",
        timestamp::format(made_at)
    );
    Ok(())
}

fn how_to_start(ran: bool, data_dir: &Path) -> String {
    let start = match ran {
        true => "it was stopped for this; start it again, unless something does by itself",
        false => "start it",
    };
    format!("{start}: bramble up --data-dir {}\n", data_dir.display())
}

/// `bramble recover`: makes this master the only one, after the others were lost.
pub async fn recover(config: NodeConfig, yes: bool, as_json: bool) -> Result<u8> {
    let data_dir = &config.data_dir;
    let identity = Identity::load(&identity_dir(data_dir))?.with_context(|| {
        format!("{} is no node of a cluster; give the --data-dir of a master", data_dir.display())
    })?;
    let log = ConsensusConfig::of_node(data_dir, identity.key.node_id());
    if !log.dir.exists() {
        bail!("{} is that of an agent; recover on a master", data_dir.display());
    }
    if !yes {
        bail!(
            "this makes this node the only master of its cluster, without asking the others. \
             Changes that only they had taken are lost, and they must never run again with their \
             data: each could lead the same agents. If one of them can be brought back, do that \
             instead; of several survivors, recover the one that knows most: whose \
             bramble_raft_applied_index (GET /metrics/prometheus) is largest. Once all others are \
             stopped for good, say --yes"
        );
    }
    let (_claim, ran) = claim_leaderless(&config, &log.node).await?;
    let recovered = consensus::recover(&log, WallClock::default().now()).await;
    let recovered = recovered.with_context(|| match ran {
        true => "nothing was recovered, and this node was stopped for it: start it again",
        false => "nothing was recovered",
    })?;
    let last_change = timestamp::format(recovered.last_change);
    if as_json {
        print_json(&json!({
            "node": identity.key.node_id(), "removed": named(&recovered.removed),
            "lastIndex": recovered.last_index, "lastChange": last_change,
        }))?;
        return Ok(0);
    }
    print(&format!(
        "this node is now the only master; it knows of everything up to {last_change} (index {})\n\
         {}{}",
        recovered.last_index,
        gone(&recovered.removed),
        how_to_start(ran, data_dir)
    ))?;
    Ok(0)
}

/// Claim a master's data. If the master runs but finds no leader, it is stopped, and its apps
/// continue: systemd, for example, would otherwise start it again before the data can be changed.
/// Gives whether it ran.
async fn claim_leaderless(config: &NodeConfig, own: &NodeId) -> Result<(Claim, bool)> {
    let claimed = place::claim_data(&config.data_dir);
    let (Err(_), Some(target)) = (&claimed, Target::socket(&config.run_dir)) else {
        return Ok((claimed?, false));
    };
    let client = Client::new(target);
    // With a wrong --run-dir, the socket belongs to another node.
    if client.get("/v1/bramble/node").await?["id"] != own.as_str() {
        return Ok((claimed?, false));
    }
    let begun = Instant::now();
    loop {
        let status = match client.get("/v1/bramble/status").await {
            // A master without a log knows nothing of the cluster.
            Err(error) if error.status() == Some(StatusCode::SERVICE_UNAVAILABLE) => json!({}),
            status => status?,
        };
        if let Some(leader) = status["leader"].as_str() {
            bail!("{leader} leads this cluster: there is nothing to recover");
        }
        if begun.elapsed() >= ELECTION_MAX {
            return Ok((down::end(config, false).await?, true));
        }
        tokio::time::sleep(LOOK_AGAIN).await;
    }
}

/// Which agents can return. They trust the CA of their last certificate; if that was replaced after
/// the backup was made, the backup has an older one and cannot know of this.
fn returning(agents: &[String]) -> String {
    format!(
        "agents that may return as they are: {}\n\
         unless a master was removed (rm-node) after the backup was made, which replaced the CA: then \
         run `bramble reset-identity --yes` on each, and join it again with `bramble token`'s token\n",
        agents.join(", ")
    )
}

/// What to do with masters that were removed.
fn gone(removed: &[(NodeId, String)]) -> String {
    if removed.is_empty() {
        return String::new();
    }
    let names: Vec<&str> = removed.iter().map(|(_, name)| name.as_str()).collect();
    format!(
        "removed, to be wiped before they join again: {}\n\
         never start one of them with its old data while this cluster lives\n",
        names.join(", ")
    )
}

fn named(removed: &[(NodeId, String)]) -> serde_json::Value {
    removed.iter().map(|(id, name)| json!({ "id": id, "name": name })).collect()
}

fn read(path: &Path) -> Result<Vec<u8>> {
    let file = std::fs::File::open(path).with_context(|| format!("opening {}", path.display()))?;
    let mut bytes = Vec::new();
    let limit = BACKUP_BYTES_MAX + 1;
    file.take(limit)
        .read_to_end(&mut bytes)
        .with_context(|| format!("reading {}", path.display()))?;
    if bytes.len() as u64 == limit {
        bail!("{} is over {BACKUP_BYTES_MAX} bytes: no backup is", path.display());
    }
    Ok(bytes)
}

/// The files in a data directory, except the lock, which is created whenever the directory is
/// claimed.
fn contents(data_dir: &Path) -> Result<Vec<String>> {
    let entries = match std::fs::read_dir(data_dir) {
        Ok(entries) => entries,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(Vec::new()),
        Err(error) => {
            return Err(error).with_context(|| format!("looking into {}", data_dir.display()));
        }
    };
    let mut names = Vec::new();
    for entry in entries {
        let name = entry.context("looking into the data directory")?.file_name();
        let name = name.to_string_lossy().into_owned();
        // The root of every ext4 disk has `lost+found`.
        if name != LOCK_FILE && name != "lost+found" {
            names.push(name);
        }
    }
    names.sort();
    Ok(names)
}
