//! Connects a created container to the network, and updates its hosts file and DNS server.

use super::{ContainerDriver, ManagedContainer, chain};
use crate::network::OverlayLink;
use crate::reconciler::TerminalStatus;
use crate::runtime::{PodContext, RuntimeError, TaskHandle};
use bramble_core::docker::HOST_GATEWAY;
use bramble_core::model::{Assignment, PublishedPort, TaskId};
use std::error::Error;
use std::net::Ipv4Addr;

impl ContainerDriver {
    /// Attaches the network namespace of `owner`, which is a task or a pod.
    pub(super) async fn connect(
        &self,
        owner: &Assignment,
        handle: &TaskHandle,
        ports: &[PublishedPort],
    ) -> Result<Ipv4Addr, TerminalStatus> {
        let overlay = match owner.spec.overlay {
            Some(at) => {
                let admitted = self.gateway.admission(at).await;
                let mtu = admitted.map_err(|error| TerminalStatus::failed(error.to_string()))?;
                Some(OverlayLink { at, mtu })
            }
            None => None,
        };
        let (task_id, pid) = (&owner.task_id, handle.init().pid);
        let attached =
            self.network.attach_to(task_id, pid, ports, owner.spec.subnet, overlay).await;
        let ip = attached.map_err(|error| TerminalStatus::failed(chain(&error)))?.ip;
        self.kv.open(owner, pid).await.map_err(|error| TerminalStatus::failed(chain(&error)))?;
        Ok(ip)
    }

    /// Returns what a container needs to join the network namespace of a running task.
    pub(super) async fn namespace_of(&self, owner: &TaskId) -> Result<PodContext, TerminalStatus> {
        let dir = self.runtime.task_dir(owner.as_str()).ok();
        match self.runtime.running_init(owner.as_str()).await {
            Some(init) => {
                Ok(PodContext { network_of: Some(init), shared: Vec::new(), owner_dir: dir })
            }
            None => Err(TerminalStatus::failed(format!(
                "cannot join the network of {owner}, which is not running"
            ))),
        }
    }

    /// Returns the address at which the containers of `owner` reach the host.
    pub(super) async fn host_address(&self, owner: &Assignment) -> Option<Ipv4Addr> {
        match owner.spec.overlay {
            Some(at) => Some(at.subnet.gateway()),
            None => self.network.gateway().await,
        }
    }

    /// Writes a container's IP address to its hosts file, if the container has its own address.
    pub(super) fn with_address(
        &self,
        container: ManagedContainer,
        ip: Option<Ipv4Addr>,
        gateway: Option<Ipv4Addr>,
    ) -> ManagedContainer {
        let task_id = &container.task_id;
        if let Some(Err(error)) = ip.map(|ip| self.update_hosts_file(task_id, ip, gateway)) {
            // The container's own name then resolves to loopback, which most programs never notice.
            let error: &dyn Error = &error;
            tracing::warn!(%task_id, error, "failed to add the container's address to its hosts file");
        }
        ManagedContainer { ip, ..container }
    }

    /// Points a container of `owner` at this node's DNS server. A bridge container keeps the DNS
    /// servers that its app sets; on networks, the gateway forwards to them.
    pub(super) async fn configure_dns(&self, owner: &Assignment, container: &Assignment) {
        let task_id = &container.task_id;
        if let Some(at) = owner.spec.overlay {
            let server = at.subnet.gateway();
            if let Err(error) = self.runtime.set_network_dns_server(task_id.as_str(), server) {
                tracing::warn!(%task_id, %error, "failed to configure cluster DNS for container");
            }
            return;
        }
        if !container.spec.docker_parameters().dns.is_empty() {
            return;
        }
        let Some(bridge) = self.network.subnet().await else { return };
        let Some(server) = self.gateway.dns_server(bridge.gateway(), bridge.prefix()).await else {
            return;
        };
        if let Err(error) = self.runtime.set_dns_server(task_id.as_str(), server) {
            tracing::warn!(%task_id, %error, "failed to configure cluster DNS for container");
        }
    }

    /// Adds the container's address to its hosts file. The address is not known at creation time.
    fn update_hosts_file(
        &self,
        task_id: &TaskId,
        ip: Ipv4Addr,
        gateway: Option<Ipv4Addr>,
    ) -> Result<(), RuntimeError> {
        let path = self.runtime.hosts_file(task_id.as_str())?;
        let failed = |source| RuntimeError::File { path: path.clone(), source };
        let hosts = std::fs::read_to_string(&path).map_err(failed)?;
        let mut updated = hosts.replace("127.0.1.1\t", &format!("{ip}\t"));
        if let Some(gateway) = gateway {
            updated = updated.replace(&format!("{HOST_GATEWAY}\t"), &format!("{gateway}\t"));
        }
        if updated == hosts {
            return Ok(());
        }
        // Overwrite the file in place, because the bind mount refers to its inode.
        std::fs::write(&path, updated).map_err(failed)
    }
}
