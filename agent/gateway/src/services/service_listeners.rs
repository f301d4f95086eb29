//! Delivers connections on service ports to the gateway. Normally nftables rules redirect them. If
//! nft is unusable or a firewall filters incoming traffic, the gateway binds the service ports
//! directly. VIPs always need the rules.

use super::plan::{Frontend, Plan, Transport};
use super::relay::{Listener, Relay};
use super::ruleset::{Environment, RelayPorts, Ruleset};
use super::udp_flows::UdpFlows;
use bramble_core::model::HostAlert;
use bramble_core::services::Cidr;
use bramble_net::{
    Firewall, Hook, NftError, OwnedTable, ProxiedPort, enable_forwarding, has_table, remove_table,
};
use bramble_protocol::gateway::DNS_PORT;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Delay before nftables is retried after a failure.
const NFT_RETRY: Duration = Duration::from_secs(60);

/// The listeners and nftables rules for all service ports.
pub(super) struct ServiceListeners {
    run_dir: PathBuf,
    relays: RelayPorts,
    /// The relay sockets, by port.
    relay_sockets: BTreeMap<(Transport, u16), ProxiedPort>,
    /// The directly bound service ports.
    service_sockets: BTreeMap<(Transport, SocketAddr), ProxiedPort>,
    /// The installed table and its rules.
    ruleset: Option<(OwnedTable, Ruleset)>,
    udp_flows: UdpFlows,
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
            relay_sockets: BTreeMap::new(),
            service_sockets: BTreeMap::new(),
            ruleset: None,
            udp_flows: UdpFlows::default(),
            nft_failed_at: None,
            firewall: Firewall::default(),
            alert: None,
        }
    }

    /// Stops accepting. Established connections stay open.
    pub async fn close(&mut self) {
        self.service_sockets.clear();
        self.relay_sockets.clear();
        self.udp_flows.closed_relays.extend(std::mem::take(&mut self.relays.udp).into_values());
        self.udp_flows.delete_closed().await;
    }

    /// Returns whether this process has bound the address.
    pub fn is_bound(&self, transport: Transport, address: SocketAddr) -> bool {
        self.relay_sockets.contains_key(&(transport, address.port()))
            || self.service_sockets.contains_key(&(transport, address))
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
        let is_empty = !plan.has_ports() && plan.vips.addresses.is_empty();
        if !is_empty && !self.firewall.is_loaded() {
            self.firewall.refresh().await;
        }
        if self.nft_failed_at.is_none_or(|since| since.elapsed() > NFT_RETRY) {
            let result = self.apply_with_nftables(table, plan, cluster_networks, relay).await;
            self.alert = result.as_ref().err().map(NftError::alert);
            match result {
                Ok(()) => self.nft_failed_at = None,
                // The previous rules remain in effect, and the next pass retries.
                Err(_) if self.ruleset.is_some() => return None,
                Err(_) => self.nft_failed_at = Some(Instant::now()),
            }
        }
        let is_redirected = self.nft_failed_at.is_none() && self.may_redirect_ports();
        Some(self.apply_with_sockets(plan, !is_redirected, relay).await)
    }

    /// After a redirect, a firewall would see the relay's port instead of the service port that the
    /// user opened.
    fn may_redirect_ports(&self) -> bool {
        !self.firewall.denies(Hook::Input)
    }

    /// Returns whether the host's firewall may have changed, so that the ports must be set up
    /// again.
    pub async fn refresh_firewall(&mut self) -> bool {
        self.firewall.refresh().await
    }

    /// Returns whether the installed rules were removed or changed, for example by a firewall.
    pub fn lost_rules(&mut self) -> bool {
        self.ruleset.as_mut().is_some_and(|(table, _)| !table.is_intact())
    }

    /// Makes the next pass rewrite all rules.
    pub fn invalidate_rules(&mut self) {
        if let Some((_, rules)) = &mut self.ruleset {
            *rules = Ruleset::default();
        }
        self.udp_flows.forget_frontends();
    }

    async fn apply_with_nftables(
        &mut self,
        table: &str,
        plan: &Plan,
        cluster_networks: &[Cidr],
        relay: &Arc<Relay>,
    ) -> Result<(), NftError> {
        let with_ports = self.may_redirect_ports() && plan.has_ports();
        if !with_ports && plan.vips.addresses.is_empty() {
            match self.ruleset.take() {
                Some((mut table, _)) => table.remove().await,
                // A previous gateway may have left its rules.
                None if has_table(table).unwrap_or(false) => remove_table(table).await,
                None => {}
            }
            self.close_udp_relays(&BTreeSet::new());
            self.udp_flows.update(plan, &BTreeSet::new()).await;
            return Ok(());
        }
        self.open_relays(plan, with_ports, relay).map_err(NftError::Run)?;
        let ipv4_networks = cluster_networks.iter().filter(|network| network.is_ipv4());
        let internal_networks = &ipv4_networks.map(Cidr::to_string).collect::<Vec<_>>();
        let has_targets = with_ports || !plan.vips.ports.is_empty();
        let forwards = has_targets
            && !self.firewall.denies(Hook::Forward)
            && enable_forwarding(&self.run_dir).is_ok();
        let host = Environment { relays: &self.relays, internal_networks, forwards, with_ports };
        let rules = Ruleset::of(plan, &host);
        let replacement = || rules.script(table, None);
        let owned = match self.ruleset.as_mut().filter(|(owned, _)| owned.name() == table) {
            Some((owned, before)) => {
                if *before != rules || !owned.is_intact() {
                    owned
                        .write(Some(rules.script(table, Some(before)).into()), replacement)
                        .await?;
                }
                std::mem::replace(owned, OwnedTable::new(table))
            }
            None => {
                let mut owned = OwnedTable::new(table);
                owned.write(None, replacement).await?;
                owned
            }
        };
        self.udp_flows.update(plan, &rules.udp_frontends).await;
        self.ruleset = Some((owned, rules));
        Ok(())
    }

    /// Opens relay sockets on ephemeral ports. The kernel redirects traffic to them if it cannot
    /// route the traffic directly to a task.
    fn open_relays(&mut self, plan: &Plan, with_ports: bool, relay: &Arc<Relay>) -> io::Result<()> {
        if self.relays.tcp == 0 {
            self.relays.tcp = self.open_relay(Transport::Tcp, None, relay)?;
        }
        let ports = plan.ports.keys().filter(|_| with_ports);
        let ports = ports.map(|&(transport, port)| (transport, Frontend::Port(port)));
        let vips = plan.vips.ports.keys().map(|&(transport, at)| (transport, Frontend::Vip(at)));
        let udp = ports.chain(vips).filter(|(transport, _)| *transport == Transport::Udp);
        let desired: BTreeSet<Frontend> = udp.map(|(_, frontend)| frontend).collect();
        self.close_udp_relays(&desired);
        for frontend in desired {
            if !self.relays.udp.contains_key(&frontend) {
                let port = self.open_relay(Transport::Udp, Some(frontend), relay)?;
                self.relays.udp.insert(frontend, port);
            }
        }
        Ok(())
    }

    fn open_relay(
        &mut self,
        transport: Transport,
        frontend: Option<Frontend>,
        relay: &Arc<Relay>,
    ) -> io::Result<u16> {
        let listener = Arc::new(Listener { relay: relay.clone(), frontend });
        let mut serving = ProxiedPort::default();
        let port =
            serving.listen(transport, (Ipv4Addr::UNSPECIFIED, 0).into(), listener.clone())?;
        // Binding fails on a host without IPv6, which has no IPv6 clients either.
        let _ = serving.listen(transport, (Ipv6Addr::UNSPECIFIED, port).into(), listener);
        self.relay_sockets.insert((transport, port), serving);
        Ok(port)
    }

    fn close_udp_relays(&mut self, except: &BTreeSet<Frontend>) {
        self.relays.udp.retain(|frontend, port| {
            if !except.contains(frontend) {
                self.relay_sockets.remove(&(Transport::Udp, *port));
                self.udp_flows.closed_relays.insert(*port);
            }
            except.contains(frontend)
        });
    }

    /// Binds the ports that have an address of their own, and `with_all` the others too.
    async fn apply_with_sockets(
        &mut self,
        plan: &Plan,
        with_all: bool,
        relay: &Arc<Relay>,
    ) -> BTreeSet<u16> {
        let ports =
            plan.ports.keys().filter(|_| with_all).flat_map(|port| bind_addresses(plan, *port));
        let bound = plan.bound.keys().map(|(transport, at)| (*transport, SocketAddr::V4(*at)));
        let desired: BTreeSet<(Transport, SocketAddr)> = ports.chain(bound).collect();
        // Wait for each socket to close, because one that replaces it may overlap its address.
        for (_, serving) in
            self.service_sockets.iter_mut().filter(|entry| !desired.contains(entry.0))
        {
            serving.close().await;
        }
        self.service_sockets.retain(|key, _| desired.contains(key));
        let mut failed_ports = BTreeSet::new();
        for (transport, address) in desired {
            if self.service_sockets.contains_key(&(transport, address)) {
                continue;
            }
            let frontend = match address {
                SocketAddr::V4(at) if !at.ip().is_unspecified() => Frontend::Bound(at),
                _ => Frontend::Port(address.port()),
            };
            let listener = Listener { relay: relay.clone(), frontend: Some(frontend) };
            let mut serving = ProxiedPort::default();
            match serving.listen(transport, address, listener.into()) {
                Ok(_) => _ = self.service_sockets.insert((transport, address), serving),
                Err(_) if address.is_ipv4() => _ = failed_ports.insert(address.port()),
                // The host may have no IPv6.
                Err(_) => {}
            }
        }
        failed_ports
    }
}

/// Returns the addresses to bind for a service port. If the port is shared with another listener,
/// the wildcard address is not available, so the remaining addresses are bound one by one.
fn bind_addresses(
    plan: &Plan,
    (transport, port): (Transport, u16),
) -> Vec<(Transport, SocketAddr)> {
    let yielded =
        plan.yielded.iter().filter(|entry| (entry.0, entry.1.port()) == (transport, port));
    let yielded: Vec<IpAddr> =
        yielded.map(|(_, address)| address.ip()).filter(IpAddr::is_ipv4).collect();
    let mut ips = vec![IpAddr::from(Ipv6Addr::UNSPECIFIED)];
    // The gateway's DNS server may not have bound loopback and the bridge yet.
    let is_for_dns =
        |ip: IpAddr| port == DNS_PORT && (ip.is_loopback() || plan.addresses.is_container(ip));
    if yielded.is_empty() && port != DNS_PORT {
        ips.push(Ipv4Addr::UNSPECIFIED.into());
    } else {
        let is_free = |ip: &&IpAddr| ip.is_ipv4() && !yielded.contains(ip) && !is_for_dns(**ip);
        ips.extend(plan.addresses.host.iter().filter(is_free));
    }
    ips.into_iter().map(|ip| (transport, SocketAddr::new(ip, port))).collect()
}
