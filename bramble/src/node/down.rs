//! `bramble down`: stops this node and its apps. The apps are stopped even if bramble is not
//! running.

use super::agent::stop_tasks;
use super::directories::{
    DataDirLock, is_empty, last_run_dir, make_room, try_claim, write_down_marker,
};
use crate::config::NodeConfig;
use anyhow::{Context, Result, bail};
use bramble_client::api::{Client, Target};
use bramble_client::output::print;
use bramble_master::membership::bootstrap::identity_dir;
use bramble_net::Identity;
use bramble_protocol::operations as op;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::time::{Duration, Instant};

/// How long to wait for a node to exit: its apps' longest grace period plus its own shutdown.
const STOP_TIMEOUT: Duration = Duration::from_secs(600);
/// A node that hangs must still be stoppable.
const IDENTIFY_TIMEOUT: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

pub async fn run(config: NodeConfig) -> Result<u8> {
    check_same_node(&config).await?;
    if !config.data_dir.exists() {
        print(&format!("nothing to stop: {} does not exist\n", config.data_dir.display()))?;
        return Ok(0);
    }
    let was_running = try_claim(&config.data_dir)?.is_err();
    let (lock, stopped) = stop(&config).await?;
    drop(lock);
    let up = super::banner::command(&config, super::joining::restart_command(&config));
    print(&match stopped {
        _ if was_running => {
            format!("down: stopped the node and its apps; run {up} to restart them\n")
        }
        0 => "down: no apps are running on this node\n".to_string(),
        count => format!("down: stopped {count} tasks; run {up} to restart them\n"),
    })?;
    Ok(0)
}

/// Fails if the run directory belongs to another node than the data directory.
async fn check_same_node(config: &NodeConfig) -> Result<()> {
    let Some(client) = Target::socket(&config.run_dir).map(Client::new) else { return Ok(()) };
    let response =
        tokio::time::timeout(IDENTIFY_TIMEOUT, client.call(op::GetLocalNode::new())).await;
    let Some(running) = response.ok().and_then(|response| response.ok()?.parse().ok()) else {
        return Ok(());
    };
    let identity = Identity::load(&identity_dir(&config.data_dir)).ok().flatten();
    if identity
        .map_or(!config.data_dir.exists(), |identity| identity.key.node_id().as_str() != running.id)
    {
        bail!(
            "{} belongs to {}, but {} does not. Nothing was stopped. Pass the --data-dir and --run-dir of one node",
            config.run_dir.display(),
            running.name,
            config.data_dir.display()
        );
    }
    Ok(())
}

/// Fails if the node's tasks are in another run directory. They would keep running, but be recorded as stopped.
fn check_run_dir(config: &NodeConfig) -> Result<()> {
    let given = config.run_dir.canonicalize().ok();
    if let Some(own) =
        last_run_dir(&config.data_dir).filter(|own| own.is_dir() && Some(own) != given.as_ref())
        && (try_claim(&config.data_dir)?.is_err() || !is_empty(&own.join("tasks")).unwrap_or(true))
    {
        bail!(
            "the node in {} has another run directory. Nothing was stopped. Pass --run-dir {}",
            config.data_dir.display(),
            own.display()
        );
    }
    Ok(())
}

/// Stops the node and then its containers, before the host takes down the network and remote file
/// systems. Unlike `down`, this leaves the tasks assigned, so they start again at boot.
pub async fn stop_for_shutdown(config: NodeConfig) -> Result<u8> {
    if config.data_dir.exists() {
        let _lock = stop_node(&config, false).await?;
        let count = bramble_agent::runtime::stop_for_shutdown(&config.run_dir).await;
        print(&format!("stopped {count} containers for shutdown\n"))?;
    }
    Ok(0)
}

/// Stops the node and all its tasks. Returns the data directory lock and the number of tasks that
/// the node did not stop itself.
///
/// # Errors
/// The node does not exit, or a task cannot be stopped.
pub(super) async fn stop(config: &NodeConfig) -> Result<(DataDirLock, usize)> {
    check_run_dir(config)?;
    make_room(&config.run_dir);
    let lock = stop_node(config, true).await?;
    // Stop any tasks that remain because the node was killed or failed to stop them.
    let stopped = stop_tasks(config).await?;
    Ok((lock, stopped))
}

/// Stops the node if it is running and locks its data directory. With `apps`, also stops its apps.
///
/// # Errors
/// The node does not exit.
pub(super) async fn stop_node(config: &NodeConfig, apps: bool) -> Result<DataDirLock> {
    match try_claim(&config.data_dir)? {
        Ok(lock) => Ok(lock),
        Err(pid) if pid > 0 => {
            if apps {
                write_down_marker(&config.run_dir)?;
            }
            kill(Pid::from_raw(pid), Signal::SIGTERM)
                .with_context(|| format!("failed to send SIGTERM to bramble (pid {pid})"))?;
            wait_for_exit(config).await
        }
        Err(_) => bail!("{} is locked by an unknown process", config.data_dir.display()),
    }
}

async fn wait_for_exit(config: &NodeConfig) -> Result<DataDirLock> {
    let start = Instant::now();
    loop {
        match try_claim(&config.data_dir)? {
            Ok(lock) => return Ok(lock),
            Err(pid) if start.elapsed() > STOP_TIMEOUT => {
                bail!("bramble (pid {pid}) is still stopping after {} s", STOP_TIMEOUT.as_secs())
            }
            Err(_) => tokio::time::sleep(POLL_INTERVAL).await,
        }
    }
}
