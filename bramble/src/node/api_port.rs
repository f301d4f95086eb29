//! Moves the API to the port that the cluster sets, unless the node's configuration has an address.
//!
//! The port is stored, and the process restarts, because many components know it. Tasks keep running.

use crate::config::NodeConfig;
use crate::node::master::Master;
use bramble_agent::{API_PORT_FILE, AgentHandle};
use bramble_core::model::DEFAULT_API_PORT;
use bramble_storage::write_private;
use std::net::{Ipv4Addr, TcpListener};
use std::time::Duration;

/// Lets the request that changed the setting finish. It is also the interval at which a master without an
/// agent reads the setting, and at which a port that is in use is tried again.
const DELAY: Duration = Duration::from_secs(1);

fn is_free(port: u16) -> bool {
    TcpListener::bind((Ipv4Addr::UNSPECIFIED, port)).is_ok()
}

/// Applies the stored port. If another process has taken it, the node starts on the default port.
pub(super) fn restore(config: &mut NodeConfig) {
    let stored = std::fs::read_to_string(config.data_dir.join(API_PORT_FILE)).unwrap_or_default();
    if let Some(port) =
        stored.trim().parse().ok().filter(|port| config.default_http && is_free(*port))
    {
        config.http.set_port(port);
    }
}

/// Returns once another port is stored, so that the node must restart.
pub(super) async fn moved(
    config: &NodeConfig,
    agent: Option<&AgentHandle>,
    master: Option<&Master>,
) {
    let mut received = agent.map(|agent| agent.host_access().cluster_settings());
    let mut reported = None;
    if !config.default_http {
        return std::future::pending().await;
    }
    loop {
        let is_moved = |port: Option<u16>| port.unwrap_or(DEFAULT_API_PORT) != config.http.port();
        if let Some(received) = &mut received {
            let waiting = received
                .wait_for(|settings| settings.is_some_and(|settings| is_moved(settings.api_port)));
            drop(waiting.await);
        }
        tokio::time::sleep(DELAY).await;
        let settings = match &received {
            Some(received) => *received.borrow(),
            None => master.and_then(|master| master.node_settings(&config.name)),
        };
        let Some(settings) = settings.filter(|settings| is_moved(settings.api_port)) else {
            continue;
        };
        let port = settings.api_port.unwrap_or(DEFAULT_API_PORT);
        let stored = if is_free(port) {
            write_private(&config.data_dir.join(API_PORT_FILE), port.to_string().as_bytes())
                .map_err(|error| error.to_string())
        } else {
            Err("another process uses the port".into())
        };
        match stored {
            Ok(()) => return tracing::info!(port, "restarting to move the API"),
            Err(error) if reported.replace(port) != Some(port) => {
                tracing::error!(port, error, "cannot move the API")
            }
            Err(_) => {}
        }
    }
}
