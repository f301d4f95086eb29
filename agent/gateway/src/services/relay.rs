//! Routes the connections of the userspace proxy, which gets those that nftables cannot route.

use super::balancer::Connections;
use super::http::{ClientInfo, HttpProxy};
use super::plan::{Frontend, Plan, PortKind, Target, Transport};
use super::reachability::UnreachableNodes;
use super::wake::{CONNECT_RETRY_DELAY, LISTEN_TIMEOUT, Waker};
use bramble_core::services::{Cidr, PortExposure, VIP_RANGE};
use bramble_net::{Router, forward_tcp, set_socket_options};
use bramble_protocol::gateway::Traffic;
use bramble_protocol::secret::Secret;
use nix::sys::socket::getsockopt;
use nix::sys::socket::sockopt::{Ip6tOriginalDst, OriginalDst};
use parking_lot::RwLock;
use socket2::SockRef;
use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, sleep, timeout};

/// Maximum number of concurrent connections. Further clients wait in the accept queue.
const CONNECTIONS_MAX: usize = 10_000;
/// How long a task may take to accept a connection before the next backend is tried.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum number of backends tried per client.
const ATTEMPTS_MAX: usize = 4;

/// The userspace proxy, shared by all listeners.
pub(crate) struct Relay {
    state: Arc<RwLock<Arc<RoutingState>>>,
    connections: Connections,
    http: Arc<HttpProxy>,
    waker: Arc<Waker>,
    connection_slots: Arc<Semaphore>,
}

/// The state used to admit and route connections.
#[derive(Default)]
pub(super) struct RoutingState {
    pub plan: Plan,
    /// Cluster-internal networks.
    pub cluster_networks: Vec<Cidr>,
}

impl RoutingState {
    /// Returns whether the restrictions of a target admit a client.
    pub fn accepts(&self, target: &Target, client: IpAddr) -> bool {
        self.accepts_forwarded(target, client, client)
    }

    /// Like [`RoutingState::accepts`], for a client that a trusted proxy at `peer` has named. A
    /// header alone never makes a client count as this host or as part of the cluster.
    pub fn accepts_forwarded(&self, target: &Target, client: IpAddr, peer: IpAddr) -> bool {
        let (client, peer) = (client.to_canonical(), peer.to_canonical());
        let is_in_cluster = |ip| self.cluster_networks.iter().any(|net| net.contains(ip));
        let is_exempt =
            |ip| self.plan.addresses.is_host(ip) || (!target.is_isolated && is_in_cluster(ip));
        // Containers of other networks have their node's address, which a LAN's range includes.
        let is_listed = || match target.clients.is_empty() {
            true => true,
            false if target.is_isolated && is_in_cluster(client) => false,
            false => Cidr::allow_list_permits(&target.clients, client),
        };
        (target.options.open_to == PortExposure::Network && is_listed())
            || (is_exempt(client) && is_exempt(peer))
    }

    /// Returns the frontend for a connection's original destination.
    fn frontend(&self, destination: SocketAddr) -> Frontend {
        let SocketAddr::V4(address) = destination else {
            return Frontend::Port(destination.port());
        };
        // The rules may still redirect a VIP that was just removed. Its clients must not get the
        // app that has the same port on the node.
        let was_vip =
            VIP_RANGE.contains(*address.ip()) && !self.plan.addresses.is_host(destination.ip());
        if was_vip || self.plan.vips.addresses.contains(address.ip()) {
            Frontend::Vip(address)
        } else {
            Frontend::Bound(address)
        }
    }
}

impl Relay {
    /// Creates the proxy. `unreachable` receives the set of unreachable nodes.
    pub fn new(run_dir: &Path, unreachable: watch::Receiver<UnreachableNodes>) -> Self {
        let connection_slots = Arc::new(Semaphore::new(CONNECTIONS_MAX));
        let (routing, connections) =
            (Arc::<RwLock<Arc<RoutingState>>>::default(), Connections::default());
        let waker = Arc::new(Waker::new(run_dir));
        let http =
            HttpProxy::new(routing.clone(), connections.clone(), unreachable, waker.clone()).into();
        Self { state: routing, connections, http, waker, connection_slots }
    }

    pub fn set_state(&self, routing: RoutingState) {
        let vip_targets = routing.plan.vips.ports.values().flat_map(|targets| targets.all());
        self.connections
            .set_vip_apps(vip_targets.filter_map(|target| target.app.clone()).collect());
        self.http.prune(&routing.plan);
        *self.state.write() = routing.into();
        self.waker.notify();
    }

    /// Releases idle connections and their memory.
    pub fn close_idle(&self) {
        self.http.close_idle();
    }

    fn state(&self) -> Arc<RoutingState> {
        self.state.read().clone()
    }

    async fn proxy_connection(
        &self,
        client: TcpStream,
        from: SocketAddr,
        frontend: Option<Frontend>,
    ) -> io::Result<()> {
        let destination = match frontend {
            Some(_) => client.local_addr()?,
            None => original_destination(&client)?,
        };
        let routing = self.state();
        // A connection to a loopback address comes from this host, whatever its source address.
        let is_loopback = client.local_addr()?.ip().to_canonical().is_loopback();
        let client_ip = if is_loopback { IpAddr::V4(Ipv4Addr::LOCALHOST) } else { from.ip() };
        let frontend = routing.frontend(destination);
        let target = routing.plan.target(Transport::Tcp, frontend, client_ip);
        let is_allowed =
            |target: &Target| !target.is_internal() || routing.accepts(target, client_ip);
        let Some(target) = target.filter(|target| is_allowed(target)) else {
            return refuse(&client);
        };
        let client_info = ClientInfo {
            client: from,
            port: destination.port(),
            tls: target.kind == PortKind::Https,
        };
        // An app that owns the port may terminate TLS itself for hosts without a route.
        let is_http = match target.kind {
            PortKind::Any => false,
            PortKind::Http => true,
            PortKind::Https => target.app.is_none() || self.http.has_route(&client).await,
        };
        if is_http {
            drop(routing);
            set_socket_options(&client)?;
            Box::pin(self.http.clone().serve(client, client_info)).await;
            return Ok(());
        }
        if !routing.accepts(target, client_ip) {
            return refuse(&client);
        }
        let mut target = target.clone();
        drop(routing);
        if target.options.wakes && target.servers.is_empty() {
            let Some(woken_target) = self.wake_target(&target, frontend, client_ip).await else {
                return refuse(&client);
            };
            target = woken_target;
        }
        let started = Instant::now();
        let mut servers = self.connections.ranked(&target, from.ip());
        servers.truncate(ATTEMPTS_MAX);
        let mut remaining = servers.into_iter();
        loop {
            let Some(server) = remaining.next() else {
                // A newly started task may not be listening yet.
                if !target.options.wakes || started.elapsed() > LISTEN_TIMEOUT {
                    break;
                }
                sleep(CONNECT_RETRY_DELAY).await;
                // The app may have just scaled to zero.
                let Some(current_target) = self.wake_target(&target, frontend, client_ip).await
                else {
                    break;
                };
                target = current_target;
                remaining = self.connections.ranked(&target, from.ip()).into_iter();
                continue;
            };
            let guard = self.connections.count(&target, server.address);
            let connecting = timeout(CONNECT_TIMEOUT, TcpStream::connect(server.address));
            let Ok(Ok(mut stream)) = connecting.await else {
                // Nothing was sent yet, so another task can take the connection.
                continue;
            };
            set_socket_options(&client)?;
            set_socket_options(&stream)?;
            if target.options.proxy_protocol {
                stream.write_all(proxy_protocol_header(from, destination).as_bytes()).await?;
            }
            let result = forward_tcp(client, stream).await;
            drop(guard);
            return result;
        }
        refuse(&client)
    }

    /// Wakes the app and returns the client's target once a task is running.
    async fn wake_target(
        &self,
        target: &Target,
        frontend: Frontend,
        client: IpAddr,
    ) -> Option<Arc<Target>> {
        let lookup = |routing: &RoutingState| {
            let current = routing.plan.target(Transport::Tcp, frontend, client)?;
            (!current.servers.is_empty()).then(|| current.clone())
        };
        self.waker.wake(target.app.as_ref()?, || self.state(), lookup).await
    }

    pub fn traffic(&self, with_log: bool) -> Traffic {
        self.http.traffic(with_log)
    }

    /// Makes clients reconnect for their next request, which the next gateway then serves.
    pub fn start_draining(&self) {
        self.http.start_draining();
    }

    /// Sets the certificates for HTTPS.
    pub fn set_certificates(&self, certificates: BTreeMap<String, Secret>) {
        self.http.set_certificates(&certificates);
    }

    /// Selects the backend for a UDP client of a frontend. The client stays with its previous
    /// backend while that backend is still serving.
    fn udp_backend(
        &self,
        frontend: Frontend,
        client: IpAddr,
        previous: Option<SocketAddr>,
    ) -> Option<SocketAddr> {
        let routing = self.state();
        let target = routing.plan.target(Transport::Udp, frontend, client);
        let target = target.filter(|target| routing.accepts(target, client))?;
        if previous.is_some_and(|previous| {
            target.servers.iter().any(|backend| backend.address == previous)
        }) {
            return previous;
        }
        let servers = self.connections.ranked(target, client);
        servers.first().map(|server| server.address)
    }

    /// Waits for all connections to close, up to the given timeout.
    pub async fn drain(&self, max_wait: Duration) {
        let _ = timeout(max_wait, self.connection_slots.acquire_many(CONNECTIONS_MAX as u32)).await;
    }
}

/// The traffic that a socket receives.
pub(super) struct Listener {
    pub relay: Arc<Relay>,
    /// `None` for TCP connections that the kernel has redirected from any frontend.
    pub frontend: Option<Frontend>,
}

impl Router for Listener {
    fn connection_slots(&self) -> &Arc<Semaphore> {
        &self.relay.connection_slots
    }

    fn connect(
        &self,
        client: TcpStream,
        from: SocketAddr,
    ) -> impl Future<Output = io::Result<()>> + Send {
        self.relay.proxy_connection(client, from, self.frontend)
    }

    fn udp_server(&self, client: SocketAddr, previous: Option<SocketAddr>) -> Option<SocketAddr> {
        self.relay.udp_backend(self.frontend?, client.ip(), previous)
    }
}

/// Returns the connection's destination before the kernel redirected it to the proxy.
fn original_destination(client: &TcpStream) -> io::Result<SocketAddr> {
    match client.local_addr()? {
        SocketAddr::V4(_) => {
            let destination = getsockopt(client, OriginalDst)?;
            let ip = u32::from_be(destination.sin_addr.s_addr).to_be_bytes();
            Ok((ip, u16::from_be(destination.sin_port)).into())
        }
        SocketAddr::V6(_) => {
            let destination = getsockopt(client, Ip6tOriginalDst)?;
            Ok((destination.sin6_addr.s6_addr, u16::from_be(destination.sin6_port)).into())
        }
    }
}

/// Resets the connection, as if nothing listened on the port.
fn refuse(client: &TcpStream) -> io::Result<()> {
    SockRef::from(client).set_linger(Some(Duration::ZERO))
}

/// Returns the PROXY protocol version 1 header.
fn proxy_protocol_header(from: SocketAddr, destination: SocketAddr) -> String {
    let kind = if from.is_ipv4() { "TCP4" } else { "TCP6" };
    format!(
        "PROXY {kind} {} {} {} {}\r\n",
        from.ip(),
        destination.ip(),
        from.port(),
        destination.port()
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cidr_contains_the_addresses_with_its_prefix() {
        let contains = |net: &str, bits: u8, ip: &str| {
            let network = Cidr::parse(&format!("{net}/{bits}")).expect("a network");
            network.contains(ip.parse().expect("an address"))
        };
        assert!(
            contains("10.228.0.1", 22, "10.228.3.255") && !contains("10.228.0.1", 22, "10.228.4.0")
        );
        assert!(contains("10.0.0.1", 32, "10.0.0.1") && !contains("10.0.0.1", 32, "10.0.0.2"));
        assert!(contains("10.0.0.1", 0, "192.0.2.1") && !contains("10.0.0.1", 0, "::1"));
        assert!(["10.0.0.1/33", "10.0/8", "a", ""].iter().all(|bad| Cidr::parse(bad).is_none()));
        assert!(contains("fd00::1", 128, "fd00::1") && !contains("fd00::1", 128, "fd00::2"));
    }

    #[test]
    fn only_the_host_is_exempt_from_the_restrictions_of_an_isolated_port() {
        let networks = ["10.0.0.1", "10.0.0.2", "10.228.0.0/22", "10.176.0.0/22"];
        let cluster_networks = networks.into_iter().filter_map(Cidr::parse).collect();
        let mut routing = RoutingState { plan: Plan::default(), cluster_networks };
        routing.plan.addresses.host.insert([10, 0, 0, 1].into());
        let clients =
            ["::1", "10.0.0.1", "10.0.0.2", "10.228.0.2", "10.176.0.2", "10.9.0.1", "10.8.0.1"];
        let accepted = |is_isolated| {
            let target =
                Target { is_isolated, clients: vec!["10.9.0.0/16".into()], ..<_>::default() };
            clients.map(|client| routing.accepts(&target, client.parse().expect("an address")))
        };
        assert_eq!(accepted(false), [true, true, true, true, true, true, false]);
        assert_eq!(accepted(true), [true, true, false, false, false, true, false]);

        let ip = |text: &str| text.parse().expect("an address");
        let lan =
            Target { is_isolated: true, clients: vec!["10.0.0.0/8".into()], ..<_>::default() };
        let accepted = clients.map(|client| routing.accepts(&lan, ip(client)));
        assert_eq!(accepted, [true, true, false, false, false, true, true]);
        assert!(!routing.accepts_forwarded(&lan, ip("127.0.0.1"), ip("192.0.2.1")));
    }

    #[test]
    fn a_removed_vip_does_not_become_a_port_of_the_node() {
        let address = std::net::SocketAddrV4::new([240, 0, 0, 1].into(), 80);
        assert_eq!(RoutingState::default().frontend(address.into()), Frontend::Vip(address));
    }

    #[test]
    fn the_proxy_protocol_header_names_the_client() {
        let address = |text: &str| text.parse().expect("an address");
        let line = proxy_protocol_header(address("192.0.2.1:5000"), address("10.0.0.1:80"));
        assert_eq!(line, "PROXY TCP4 192.0.2.1 10.0.0.1 5000 80\r\n");
        let line = proxy_protocol_header(address("[fd00::1]:5000"), address("[fd00::2]:80"));
        assert_eq!(line, "PROXY TCP6 fd00::1 fd00::2 5000 80\r\n");
    }
}
