//! Delivers connections on service ports to the gateway. Normally nftables rules redirect them. If
//! nft is unusable or a firewall filters incoming traffic, the gateway binds the service ports
//! directly.

use super::plan::{Plan, ResolvedBackend, Transport};
use super::relay::Relay;
use super::ruleset::{RelayPorts, Ruleset};
use bramble_core::model::HostAlert;
use bramble_core::services::Cidr;
use bramble_net::nft;
use bramble_net::{
    Firewall, Hook, NftError, WildcardUdpSocket, delete_udp_flows, enable_forwarding, forward_udp,
    has_table, listen_at, remove_table,
};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV4};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::Instant;

/// Delay before nftables is retried after a failure.
const NFT_RETRY: Duration = Duration::from_secs(60);

/// The listeners and nftables rules for all service ports.
pub(super) struct ServiceListeners {
    run_dir: PathBuf,
    relays: RelayPorts,
    /// The tokio tasks that accept connections and datagrams, keyed by bound port.
    open: BTreeMap<(Transport, u16), JoinSet<()>>,
    /// The installed table name and rules.
    ruleset: Option<(String, Ruleset)>,
    /// Backends to which the rules route UDP traffic.
    udp_backends: BTreeSet<SocketAddrV4>,
    /// Closed UDP relay ports whose conntrack entries are not deleted yet.
    closed_udp_ports: BTreeSet<u16>,
    /// UDP service ports that the rules cover.
    udp_service_ports: BTreeSet<u16>,
    /// When nftables last failed, because the kernel rejected the rules or nft was missing.
    nft_failed_at: Option<Instant>,
    firewall: Firewall,
    /// Why the last attempt to write the rules failed.
    pub alert: Option<HostAlert>,
}

impl ServiceListeners {
    pub fn new(run_dir: &Path) -> Self {
        Self {
            run_dir: run_dir.into(),
            relays: RelayPorts::default(),
            open: BTreeMap::new(),
            ruleset: None,
            udp_backends: BTreeSet::new(),
            closed_udp_ports: BTreeSet::new(),
            udp_service_ports: BTreeSet::new(),
            nft_failed_at: None,
            firewall: Firewall::default(),
            alert: None,
        }
    }

    /// Stops accepting. Established connections stay open.
    pub async fn close(&mut self) {
        self.open.clear();
        let relay_ports: BTreeSet<u16> =
            std::mem::take(&mut self.relays.udp).into_values().collect();
        delete_stale_flows(BTreeSet::new(), relay_ports, BTreeSet::new()).await;
    }

    /// Returns whether this process has bound the port.
    pub fn is_bound(&self, tcp: bool, port: u16) -> bool {
        self.open.contains_key(&(if tcp { Transport::Tcp } else { Transport::Udp }, port))
    }

    /// Routes the plan's ports to their tasks, using rules in `table`. Returns the ports that are
    /// in use by other processes, or `None` if the caller must retry.
    pub async fn apply_plan(
        &mut self,
        table: &str,
        plan: &Plan,
        cluster_networks: &[Cidr],
        relay: &Arc<Relay>,
    ) -> Option<BTreeSet<u16>> {
        if !plan.ports.is_empty() && !self.firewall.is_loaded() {
            self.firewall.refresh().await;
        }
        if self.firewall.denies(Hook::Input) {
            // After a redirect, the firewall would see the relay's port instead of the service port
            // that the user opened.
            if self.ruleset.take().is_some() || has_table(table).unwrap_or(false) {
                remove_table(table).await;
            }
            self.alert = None;
        } else if self.nft_failed_at.is_none_or(|since| since.elapsed() > NFT_RETRY) {
            let result = self.apply_with_nftables(table, plan, cluster_networks, relay).await;
            self.alert = result.as_ref().err().map(NftError::alert);
            match result {
                Ok(()) => {
                    self.nft_failed_at = None;
                    let relays = &self.relays;
                    self.open.retain(|port, _| relays.contains(*port));
                    return Some(BTreeSet::new());
                }
                // The previous rules remain in effect, and the next pass retries.
                Err(_) if self.ruleset.is_some() => return None,
                Err(_) => self.nft_failed_at = Some(Instant::now()),
            }
        }
        Some(self.apply_with_sockets(plan, relay))
    }

    /// Returns whether the host's firewall may have changed, so that the ports must be set up
    /// again.
    pub async fn refresh_firewall(&mut self) -> bool {
        self.firewall.refresh().await
    }

    /// Returns whether the installed rules were removed, for example by an administrator or by a
    /// firewall at startup.
    pub fn lost_rules(&self) -> bool {
        self.ruleset.as_ref().is_some_and(|(table, _)| has_table(table).is_ok_and(|exists| !exists))
    }

    /// Makes the next pass rewrite all rules.
    pub fn invalidate_rules(&mut self) {
        if let Some((_, rules)) = &mut self.ruleset {
            *rules = Ruleset::default();
        }
    }

    async fn apply_with_nftables(
        &mut self,
        table: &str,
        plan: &Plan,
        cluster_networks: &[Cidr],
        relay: &Arc<Relay>,
    ) -> Result<(), NftError> {
        if plan.ports.is_empty() {
            if let Some((table, _)) = self.ruleset.take() {
                remove_table(&table).await;
            }
            return Ok(());
        }
        self.open_relays(plan, relay).map_err(NftError::Run)?;
        let cluster_networks: Vec<String> = cluster_networks
            .iter()
            .filter(|network| network.is_ipv4())
            .map(Cidr::to_string)
            .collect();
        let forwards =
            !self.firewall.denies(Hook::Forward) && enable_forwarding(&self.run_dir).is_ok();
        let rules = Ruleset::of(plan, &self.relays, &cluster_networks, forwards);
        let changed = match &self.ruleset {
            Some((applied_table, before)) if applied_table == table && *before == rules => {
                return Ok(());
            }
            Some((applied_table, before)) if applied_table == table => {
                nft(&rules.script(table, Some(before))).await.is_ok()
            }
            _ => false,
        };
        // An administrator may have removed the table, so recreate it.
        if !changed {
            nft(&rules.script(table, None)).await?;
        }
        self.ruleset = Some((table.to_string(), rules));
        let service_ports: BTreeSet<u16> = self.relays.udp.keys().copied().collect();
        let new = service_ports.difference(&self.udp_service_ports).copied().collect();
        self.udp_service_ports = service_ports;
        let backends = udp_backends(plan);
        let removed: BTreeSet<SocketAddrV4> =
            self.udp_backends.difference(&backends).copied().collect();
        self.udp_backends = backends;
        delete_stale_flows(removed, std::mem::take(&mut self.closed_udp_ports), new).await;
        Ok(())
    }

    /// Opens relay sockets on ephemeral ports. The kernel redirects traffic to them if it cannot
    /// route the traffic directly to a task.
    fn open_relays(&mut self, plan: &Plan, relay: &Arc<Relay>) -> io::Result<()> {
        if self.relays.tcp == 0 {
            let listener = listen_at(all_ipv4(0))?;
            let port = listener.local_addr()?.port();
            let mut serving = JoinSet::new();
            serving.spawn(relay.clone().serve(listener, None));
            // Binding fails on a host without IPv6, which has no IPv6 clients either.
            if let Ok(listener) = listen_at(all_ipv6(port)) {
                serving.spawn(relay.clone().serve(listener, None));
            }
            self.open.insert((Transport::Tcp, port), serving);
            self.relays.tcp = port;
        }
        let is_desired = |port: &u16| plan.ports.contains_key(&(Transport::Udp, *port));
        let removed: Vec<u16> =
            self.relays.udp.keys().copied().filter(|port| !is_desired(port)).collect();
        for port in removed {
            if let Some(relay_port) = self.relays.udp.remove(&port) {
                self.open.remove(&(Transport::Udp, relay_port));
                self.closed_udp_ports.insert(relay_port);
            }
        }
        for (_, port) in plan.ports.keys().filter(|(transport, _)| *transport == Transport::Udp) {
            if !self.relays.udp.contains_key(port) {
                let (serving, relay_port) = serve_udp(*port, 0, relay)?;
                self.open.insert((Transport::Udp, relay_port), serving);
                self.relays.udp.insert(*port, relay_port);
            }
        }
        Ok(())
    }

    fn apply_with_sockets(&mut self, plan: &Plan, relay: &Arc<Relay>) -> BTreeSet<u16> {
        let relays = &self.relays;
        self.open.retain(|port, _| plan.ports.contains_key(port) || relays.contains(*port));
        let mut failed_ports = BTreeSet::new();
        for (transport, port) in plan.ports.keys() {
            if self.open.contains_key(&(*transport, *port)) {
                continue;
            }
            let opened = match transport {
                Transport::Tcp => serve_tcp(*port, relay),
                Transport::Udp => serve_udp(*port, *port, relay).map(|(serving, _)| serving),
            };
            match opened {
                Ok(serving) => _ = self.open.insert((*transport, *port), serving),
                Err(_) => _ = failed_ports.insert(*port),
            }
        }
        failed_ports
    }
}

/// Deletes the UDP conntrack entries for removed backends, closed relay ports and new service
/// ports. A client that always uses the same source port would otherwise keep its stale entry.
async fn delete_stale_flows(
    servers: BTreeSet<SocketAddrV4>,
    relay_ports: BTreeSet<u16>,
    new: BTreeSet<u16>,
) {
    if servers.is_empty() && relay_ports.is_empty() && new.is_empty() {
        return;
    }
    let is_stale = move |service_port: u16, server: SocketAddrV4| {
        servers.contains(&server)
            || relay_ports.contains(&server.port())
            || new.contains(&service_port)
    };
    // Without conntrack there are no entries to delete.
    let _ = spawn_blocking(move || delete_udp_flows(is_stale)).await;
}

fn udp_backends(plan: &Plan) -> BTreeSet<SocketAddrV4> {
    let targets = plan.ports.iter().filter(|((transport, _), _)| *transport == Transport::Udp);
    let servers = targets.flat_map(|(_, target)| &target.servers);
    let v4 = |server: &ResolvedBackend| match server.address {
        SocketAddr::V4(address) => Some(address),
        SocketAddr::V6(_) => None,
    };
    servers.filter_map(v4).collect()
}

fn all_ipv4(port: u16) -> SocketAddr {
    (Ipv4Addr::UNSPECIFIED, port).into()
}

fn all_ipv6(port: u16) -> SocketAddr {
    (Ipv6Addr::UNSPECIFIED, port).into()
}

fn serve_tcp(port: u16, relay: &Arc<Relay>) -> io::Result<JoinSet<()>> {
    let mut serving = JoinSet::new();
    serving.spawn(relay.clone().serve(listen_at(all_ipv4(port))?, Some(port)));
    if let Ok(listener) = listen_at(all_ipv6(port)) {
        serving.spawn(relay.clone().serve(listener, Some(port)));
    }
    Ok(serving)
}

/// Serves a UDP service port on the local port `relay_port`; 0 selects an ephemeral port.
fn serve_udp(service: u16, relay_port: u16, relay: &Arc<Relay>) -> io::Result<(JoinSet<()>, u16)> {
    let socket = WildcardUdpSocket::bind(relay_port)?;
    let port = socket.port()?;
    let mut serving = JoinSet::new();
    let pick = |relay: Arc<Relay>| {
        move |client: SocketAddr, before| relay.udp_backend(service, client.ip(), before)
    };
    serving.spawn(forward_udp(socket, pick(relay.clone())));
    if let Ok(socket) = WildcardUdpSocket::bind_ipv6(port) {
        serving.spawn(forward_udp(socket, pick(relay.clone())));
    }
    Ok((serving, port))
}
