//! Chooses the addresses on which the gateway serves DNS, and yields port 53 to apps that need it.

use super::{Gateway, nft_identifier};
use crate::config::DnsAccess;
use crate::network::redirect_dns;
use crate::reconciler::Allocated;
use bramble_core::model::Ipv4Cidr;
use bramble_core::services::{PortExposure, ServiceTable};
use bramble_net::{OwnedTable, has_table, remove_table};
use bramble_protocol::gateway::{DNS_PORT, DnsClients, DnsListener, REDIRECTED_DNS_PORT};
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

/// All of 127.0.0.0/8 is loopback.
const LOOPBACK_PREFIX: u8 = 8;
/// Maximum time a container start waits for the gateway to listen on the bridge.
const READY_TIMEOUT: Duration = Duration::from_secs(2);
/// Interval for restoring the redirect, which a firewall may have removed or changed.
const REPAIR_INTERVAL: Duration = Duration::from_secs(2);
/// Interval between attempts to write a redirect that nft has rejected.
const RETRY_INTERVAL: Duration = Duration::from_secs(60);
/// How long the redirect outlives the task that had port 53, so that a restart of the task does not
/// interrupt the containers' DNS.
const REDIRECT_LINGER: Duration = Duration::from_secs(60);

/// The state of the nftables rule that sends the bridge's queries to [`REDIRECTED_DNS_PORT`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Redirect {
    #[default]
    Absent,
    Installed,
    Failed,
}

/// The use that apps make of port 53 on this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PortClaim {
    None,
    /// A service port, which needs only the node's address.
    ServicePort,
    /// A task's host port, which covers all addresses.
    HostPort,
}

impl Gateway {
    /// Returns the DNS server for containers on a bridge with this address, or `None` if the
    /// gateway does not listen there, for example because another process holds the port.
    pub async fn dns_server(&self, address: Ipv4Addr, prefix: u8) -> Option<Ipv4Addr> {
        if self.dns_access == DnsAccess::Off || *self.dns_redirect.borrow() == Redirect::Failed {
            return None;
        }
        self.serve_bridge(address, prefix);
        let (mut dns, ip) = (self.dns_listeners.subscribe(), IpAddr::from(address));
        let settled = dns.wait_for(|dns| dns.at.contains(&ip) || dns.in_use.contains(&ip));
        let settled = timeout(READY_TIMEOUT, settled).await;
        let listening = settled.is_ok_and(|settled| settled.is_ok_and(|dns| dns.at.contains(&ip)));
        listening.then_some(address)
    }

    /// Returns the listeners for the host, the bridge and other hosts.
    pub(super) fn desired_dns_listeners(
        &self,
        table: &ServiceTable,
        allocated: &Allocated,
        node_ip: Option<IpAddr>,
    ) -> Vec<DnsListener> {
        let claim = if allocated.ports.contains(&DNS_PORT) {
            PortClaim::HostPort
        } else if self.routes_services() && has_dns_service_port(table) {
            PortClaim::ServicePort
        } else {
            PortClaim::None
        };
        let (bridge, redirect) = (*self.bridge.borrow(), *self.dns_redirect.borrow());
        dns_addresses(self.dns_access, bridge, node_ip, claim, redirect)
    }

    fn redirect_table(&self) -> String {
        format!("ip bramble_dns_{}", nft_identifier(&self.identity.bridge))
    }

    /// Redirects the queries of bridge containers to the gateway while a task has port 53. Runs
    /// until dropped.
    pub(super) async fn maintain_dns_redirect(&self, mut allocated: watch::Receiver<Allocated>) {
        let (table, mut bridge) = (self.redirect_table(), self.bridge.subscribe());
        let mut owned = OwnedTable::new(table.as_str());
        let exists = || has_table(&table).unwrap_or(false);
        // A previous agent may have left the table.
        let mut needed_at = exists().then(Instant::now);
        if needed_at.is_some() {
            self.dns_redirect.send_replace(Redirect::Installed);
        }
        let (mut written_for, mut written_at) = (None, Instant::now());
        loop {
            let is_claimed = allocated.borrow_and_update().ports.contains(&DNS_PORT);
            let address = bridge.borrow_and_update().map(|(address, _)| address);
            let address = address.filter(|_| self.dns_access != DnsAccess::Off);
            if let Some(address) = address.filter(|_| is_claimed) {
                needed_at = Some(Instant::now());
                let has_failed = *self.dns_redirect.borrow() == Redirect::Failed;
                let is_due = if has_failed {
                    written_at.elapsed() > RETRY_INTERVAL
                } else {
                    !owned.is_intact()
                };
                if written_for != Some(address) || is_due {
                    (written_for, written_at) = (Some(address), Instant::now());
                    self.write_redirect(&mut owned, address).await;
                }
            } else if needed_at.is_some_and(|at| {
                at.elapsed() > REDIRECT_LINGER || written_for.is_none() || !exists()
            }) {
                (needed_at, written_for) = (None, None);
                self.dns_redirect.send_replace(Redirect::Absent);
                owned.remove().await;
            }
            tokio::select! {
                Ok(()) = allocated.changed() => {}
                Ok(()) = bridge.changed() => {}
                () = sleep(REPAIR_INTERVAL), if needed_at.is_some() => {}
                else => return,
            }
        }
    }

    async fn write_redirect(&self, table: &mut OwnedTable, address: Ipv4Addr) {
        let result = redirect_dns(table, &self.identity.bridge, address).await;
        if let Err(error) = &result {
            let error: &dyn std::error::Error = error;
            tracing::warn!(
                error,
                "a task has port 53 and nftables is not usable, so bridge containers cannot \
                 resolve cluster names. Install nftables, or set `dns` to `off`"
            );
        }
        let state = if result.is_ok() { Redirect::Installed } else { Redirect::Failed };
        self.dns_redirect.send_replace(state);
    }

    pub(super) async fn remove_dns_redirect(&self) {
        if has_table(&self.redirect_table()).unwrap_or(false) {
            remove_table(&self.redirect_table()).await;
        }
    }
}

fn has_dns_service_port(table: &ServiceTable) -> bool {
    let ports = table.services.values().flat_map(|service| &service.ports);
    let mut served = ports.filter(|port| port.options.open_to != PortExposure::Nobody);
    served.any(|port| port.numbers().any(|number| number == DNS_PORT))
}

/// Returns the DNS listen addresses. Containers and this host can resolve any name; other hosts, if
/// allowed, can resolve only cluster names. Where an app has port 53, the gateway moves to
/// [`REDIRECTED_DNS_PORT`], to which that app can forward cluster names.
fn dns_addresses(
    access: DnsAccess,
    bridge: Option<(Ipv4Addr, u8)>,
    node_ip: Option<IpAddr>,
    claim: PortClaim,
    redirect: Redirect,
) -> Vec<DnsListener> {
    if access == DnsAccess::Off {
        return Vec::new();
    }
    let listener = |ip: IpAddr, clients, yields| DnsListener {
        ip,
        clients,
        port: if yields { REDIRECTED_DNS_PORT } else { DNS_PORT },
    };
    let (has_host_port, is_redirected) =
        (claim == PortClaim::HostPort, redirect == Redirect::Installed);
    let loopback = DnsClients::Subnet(LOOPBACK_PREFIX);
    let mut listeners = vec![listener(Ipv4Addr::LOCALHOST.into(), loopback, has_host_port)];
    if let Some((ip, prefix)) = bridge.filter(|_| is_redirected || !has_host_port) {
        listeners.push(listener(ip.into(), DnsClients::Subnet(prefix), is_redirected));
    }
    let node_ip = node_ip.filter(|ip| !ip.is_loopback());
    if let Some(ip) = node_ip.filter(|_| access == DnsAccess::Network) {
        listeners.push(listener(ip, DnsClients::Anyone, claim != PortClaim::None));
    }
    listeners
}

/// Returns the listener for tasks on networks, which depend on it whatever the `dns` setting is.
pub(super) fn overlay_listener(subnet: Ipv4Cidr) -> DnsListener {
    let clients = DnsClients::Subnet(subnet.prefix());
    DnsListener { ip: subnet.gateway().into(), clients, port: REDIRECTED_DNS_PORT }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Lists the listeners. A `*` marks those that serve other hosts.
    fn listeners(access: DnsAccess, ip: &str, claim: PortClaim, redirect: Redirect) -> String {
        let bridge = Some((Ipv4Addr::new(10, 228, 0, 1), 22));
        let all =
            dns_addresses(access, bridge, ip.parse().ok(), claim, redirect).into_iter().map(|at| {
                format!(
                    "{}:{}{}",
                    at.ip,
                    at.port,
                    if at.clients == DnsClients::Anyone { "*" } else { "" }
                )
            });
        all.collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn other_hosts_can_query_dns_only_when_allowed() {
        let listeners = |access, ip| listeners(access, ip, PortClaim::None, Redirect::Absent);
        let local = "127.0.0.1:53 10.228.0.1:53";
        assert_eq!(listeners(DnsAccess::Network, "10.0.0.5"), format!("{local} 10.0.0.5:53*"));
        assert_eq!(listeners(DnsAccess::Local, "10.0.0.5"), local);
        assert_eq!(listeners(DnsAccess::Off, "10.0.0.5"), "");
        for advertised_ip in ["", "127.0.0.1", "pi.lan"] {
            assert_eq!(listeners(DnsAccess::Network, advertised_ip), local, "{advertised_ip}");
        }
    }

    #[test]
    fn port_53_is_released_where_an_app_needs_it() {
        use Redirect::{Absent, Failed, Installed};
        for (claim, redirect, expected) in [
            (PortClaim::ServicePort, Absent, "127.0.0.1:53 10.228.0.1:53 10.0.0.5:7453*"),
            (PortClaim::HostPort, Installed, "127.0.0.1:7453 10.228.0.1:7453 10.0.0.5:7453*"),
            (PortClaim::HostPort, Failed, "127.0.0.1:7453 10.0.0.5:7453*"),
            (PortClaim::None, Installed, "127.0.0.1:53 10.228.0.1:7453 10.0.0.5:53*"),
        ] {
            assert_eq!(listeners(DnsAccess::Network, "10.0.0.5", claim, redirect), expected);
        }
    }
}
