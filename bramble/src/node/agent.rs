//! Runs a node's agent: with a master, standalone, or only to stop its tasks.

use super::directories;
use crate::config::{NodeConfig, short_name};
use anyhow::Result;
use bramble_agent::config::{DockerListener, KvListeners, LOG_BYTES_MAX};
use bramble_agent::{Agent, AgentConfig, AgentHandle};
use bramble_client::output::print_best_effort;
use bramble_net::{Endpoint, Identity, Links};
use bramble_protocol::journal::NodeStart;
use std::sync::Arc;
use tokio::sync::mpsc::UnboundedSender;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

/// Bridge name of a node with the default directories. Other nodes derive the name from their
/// cgroup parent.
const BRIDGE: &str = "bramble0";
/// Cgroup parent of a node with the default directories.
const CGROUP_PARENT: &str = "/bramble";

/// A running agent.
pub struct RunningAgent {
    handle: AgentHandle,
    shutdown: CancellationToken,
    serving: JoinHandle<()>,
}

impl RunningAgent {
    /// Adopts this host's tasks and starts the agent.
    ///
    /// # Errors
    /// A setting is invalid, or an agent component fails to start.
    pub async fn start(
        config: &NodeConfig,
        identity: &Identity,
        endpoint: Arc<Endpoint>,
        links: Arc<Links>,
        kv_server: UnboundedSender<KvListeners>,
        docker_server: UnboundedSender<DockerListener>,
        start: Option<NodeStart>,
    ) -> Result<Self> {
        let config = AgentConfig {
            kv_server: Some(kv_server),
            docker_server: Some(docker_server),
            ..agent_config(config)?
        };
        let opened = Agent::open(config, &identity.key).await?;
        let shutdown = CancellationToken::new();
        let handle = opened.handle();
        let serving = tokio::spawn(opened.serve(endpoint, links, start, shutdown.clone()));
        Ok(Self { handle, shutdown, serving })
    }

    /// Returns a handle for sending requests to the running agent.
    pub fn handle(&self) -> AgentHandle {
        self.handle.clone()
    }

    /// Stops the agent. Apps keep running, unless the shutdown was requested by `bramble down`.
    pub async fn stop(self, config: &NodeConfig) {
        let down = directories::take_down_marker(&config.run_dir);
        if down && let Err(error) = self.handle.stop_all().await {
            tracing::error!(%error, "failed to stop some apps");
        }
        let (tasks, leases) = (self.handle.running(), self.handle.has_leases());
        self.shutdown.cancel();
        if let Err(error) = self.serving.await {
            tracing::error!(%error, "agent panicked");
        }
        if tasks == 0 && (down || !self.handle.relays_traffic()) {
            self.handle.stop_gateway().await;
        }
        if !down {
            print_best_effort(&super::banner::shutdown_message(config, tasks));
            if leases {
                print_best_effort(&super::banner::lease_warning());
            }
        }
    }
}

fn agent_config(config: &NodeConfig) -> Result<AgentConfig> {
    Ok(AgentConfig {
        data_dir: config.data_dir.clone(),
        run_dir: config.run_dir.clone(),
        // The binary on disk may have been updated. All executors should run the agent's version
        // until the agent restarts.
        executable: "/proc/self/exe".into(),
        advertise_host: config.advertise_host.clone(),
        own_ports: [config.http.port(), config.quic.port(), config.wireguard_port]
            .into_iter()
            .chain(config.additional_http.iter().map(|address| address.port()))
            .chain(bramble_core::kv::PORTS.into_iter().filter(|_| config.host_kv))
            .collect(),
        api_port: Some(config.http.port()).filter(|port| {
            *port != 0
                && (config.http.ip().is_unspecified()
                    || config.http.ip() == std::net::Ipv4Addr::LOCALHOST)
        }),
        name: config.name.clone(),
        attributes: config.attributes.clone(),
        resources: config.resources.clone(),
        cgroup_parent: config.cgroup_parent.clone(),
        allow_host_volumes: config.allow_host_volumes,
        allow_privileged: config.allow_privileged,
        kv_server: None,
        docker_server: None,
        host_kv: config.host_kv,
        bridge: bridge_name(&config.cgroup_parent),
        subnet: None,
        wireguard_port: config.wireguard_port,
        insecure_registries: config.insecure_registries.clone(),
        docker_config: config.docker_config.clone(),
        dns_access: config.dns,
        service_ports: config.service_ports,
        log_bytes_max: LOG_BYTES_MAX,
        isolation: config.isolation,
        sysfs: config.sysfs.clone(),
    })
}

/// Derives the bridge name from the cgroup parent. Nodes in the same network namespace need
/// separate bridges: on a shared bridge, each node would remove the interfaces of the other's
/// tasks.
fn bridge_name(cgroup_parent: &str) -> String {
    if cgroup_parent == CGROUP_PARENT {
        return BRIDGE.into();
    }
    let derived = cgroup_parent
        .strip_prefix(CGROUP_PARENT)
        .and_then(|rest| rest.strip_prefix('-'))
        .filter(|name| name.len() == 8 && name.chars().all(|c| c.is_ascii_hexdigit()));
    // Interface names have at most 15 characters.
    match derived {
        Some(name) => format!("bramble{name}"),
        None => format!("bramble{}", short_name(cgroup_parent.as_bytes())),
    }
}

/// Returns whether an interface belongs to container networking, in which case its addresses cannot
/// be used to reach a node.
pub fn is_container_link(name: &str) -> bool {
    name.starts_with("bramble") || name.starts_with("veth") || name.starts_with("docker")
}

/// Stops tasks that are running without an agent and returns their count.
///
/// # Errors
/// An agent component fails to start.
pub async fn stop_tasks(config: &NodeConfig) -> Result<usize> {
    let directory = bramble_master::membership::bootstrap::identity_dir(&config.data_dir);
    let Some(identity) = Identity::load(&directory)? else { return Ok(0) };
    Ok(Agent::stop_all(agent_config(config)?, &identity.key).await?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn different_cgroup_parents_get_different_bridges() {
        assert_eq!(bridge_name("/bramble"), "bramble0");
        assert_eq!(bridge_name("/bramble-0123abcd"), "bramble0123abcd");
        let (first, other) = (bridge_name("/lab/one"), bridge_name("/lab/other"));
        assert_ne!(first, other);
        for name in [first, other, bridge_name("/bramble-täg"), bridge_name("/brambles")] {
            assert!(name.len() <= 15 && name != "bramble0", "{name}");
            assert!(is_container_link(&name), "{name}");
        }
    }
}
