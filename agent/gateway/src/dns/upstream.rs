//! Chooses the upstream DNS servers for a client: its app's, or those of the host.

use bramble_core::services::{DnsRecords, NetworkTask};
use bramble_protocol::gateway::{DNS_PORT, PortForward};
use nix::net::if_::if_nametoindex;
use std::fs;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, SocketAddrV6, UdpSocket};
use std::path::PathBuf;
use std::time::SystemTime;

/// The resolver configuration.
const RESOLV_CONF: &str = "/etc/resolv.conf";
/// Lists the servers behind systemd-resolved's stub resolver.
const RESOLVED_CONF: &str = "/run/systemd/resolve/resolv.conf";
/// Public DNS servers, used if the host lists no server other than this gateway. They have
/// different operators, so that DNS survives an outage of either.
const FALLBACK: [SocketAddr; 2] = [
    SocketAddr::new(IpAddr::V4(Ipv4Addr::new(9, 9, 9, 9)), DNS_PORT),
    SocketAddr::new(IpAddr::V4(Ipv4Addr::new(1, 1, 1, 1)), DNS_PORT),
];

/// The configured servers for a query, in order.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Servers(pub Vec<SocketAddr>);

impl Servers {
    /// Returns the servers, or public servers if there are none.
    pub fn or_fallback(&self) -> &[SocketAddr] {
        if self.0.is_empty() { &FALLBACK } else { &self.0 }
    }
}

/// The DNS servers on this node.
#[derive(Default)]
pub(super) struct LocalNode {
    /// The addresses at which this gateway receives queries to port 53.
    pub own_addresses: Vec<IpAddr>,
    /// The containers that publish a DNS port.
    dns_containers: Vec<IpAddr>,
}

impl LocalNode {
    pub fn set_published_ports(&mut self, published: &[PortForward]) {
        let dns =
            published.iter().filter(|port| port.port == DNS_PORT || port.to.port() == DNS_PORT);
        self.dns_containers = dns.map(|mapping| (*mapping.to.ip()).into()).collect();
    }
}

/// The host's resolver configuration.
pub(super) struct HostResolver {
    resolv_conf: ServerFile,
    resolved_conf: ServerFile,
}

impl Default for HostResolver {
    fn default() -> Self {
        Self::at(RESOLV_CONF.into(), RESOLVED_CONF.into())
    }
}

impl HostResolver {
    pub fn at(resolv_conf: PathBuf, resolved_conf: PathBuf) -> Self {
        let file = |path| ServerFile { path, changed: None, servers: Vec::new() };
        Self { resolv_conf: file(resolv_conf), resolved_conf: file(resolved_conf) }
    }
}

/// The servers in a file, reloaded when the file changes.
struct ServerFile {
    path: PathBuf,
    changed: Option<SystemTime>,
    servers: Vec<SocketAddr>,
}

impl ServerFile {
    fn servers(&mut self) -> impl Iterator<Item = SocketAddr> {
        let changed = fs::metadata(&self.path).and_then(|file| file.modified()).ok();
        if changed.is_none() || changed != self.changed {
            self.servers = parse(&fs::read_to_string(&self.path).unwrap_or_default());
            self.changed = changed;
        }
        self.servers.iter().copied()
    }
}

/// Returns the servers for the queries of `client`, without those that would send them back.
pub(super) fn servers_for(
    client: IpAddr,
    names: &DnsRecords,
    node: &LocalNode,
    host: &mut HostResolver,
) -> Servers {
    let member = names.member(client);
    // An app such as dnsmasq forwards to the server in its resolv.conf, which is this gateway, while
    // the host may use that app as its own server.
    let is_dns_server = node.dns_containers.contains(&client)
        || member.is_some_and(|member| serves_dns(member, names));
    let is_usable = |server: &SocketAddr| {
        let ip = server.ip();
        !(ip.is_unspecified()
            || node.own_addresses.contains(&ip)
            || (is_dns_server && is_in_cluster(ip, names)))
    };
    let own_servers = member.into_iter().flat_map(|member| app_servers(member, names));
    let mut servers: Vec<SocketAddr> = own_servers.filter(is_usable).collect();
    if servers.is_empty() {
        servers.extend(host.resolv_conf.servers().filter(is_usable));
    }
    if servers.is_empty() && is_dns_server {
        servers.extend(host.resolved_conf.servers().filter(is_usable));
    }
    Servers(servers)
}

/// Returns the servers from an app's `dns` parameters. The gateway queries them from the host, so it
/// omits those that the task itself could not reach: the host's loopback, and other networks.
fn app_servers<'a>(
    member: NetworkTask<'a>,
    names: &'a DnsRecords,
) -> impl Iterator<Item = SocketAddr> + 'a {
    let servers = member.group.dns_servers.iter().map(IpAddr::to_canonical);
    let reachable = servers.filter(move |server| match names.member(*server) {
        Some(other) => other.app != member.app && member.shared_network(other.group).is_some(),
        None => !server.is_loopback(),
    });
    reachable.map(|server| SocketAddr::new(server, DNS_PORT))
}

/// Returns whether a task's app has the DNS port as a service port, host port or container port.
fn serves_dns(member: NetworkTask<'_>, names: &DnsRecords) -> bool {
    let Some(service) = names.table().services.get(member.app) else { return false };
    let task_ports = service.backends.first().into_iter().flat_map(|backend| {
        backend.ports.iter().chain(backend.overlay.iter().flat_map(|overlay| &overlay.ports))
    });
    let service_ports = service.ports.iter().flat_map(|port| port.numbers());
    service_ports.chain(task_ports.copied()).any(|port| port == DNS_PORT)
}

/// Returns whether an address is one of this host or of any node, where an app may have port 53.
fn is_in_cluster(ip: IpAddr, names: &DnsRecords) -> bool {
    let table = names.table();
    table.nodes.iter().any(|node| node.ip == ip)
        || table.cluster.cluster_address.is_some_and(|address| ip == address)
        // Only the host's own addresses can be bound.
        || UdpSocket::bind((ip, 0)).is_ok()
}

fn parse(text: &str) -> Vec<SocketAddr> {
    let server = |line: &str| {
        let mut fields = line.split_whitespace();
        let server = (fields.next() == Some("nameserver")).then(|| fields.next()).flatten()?;
        match server.split_once('%') {
            None => Some(SocketAddr::new(server.parse().ok()?, DNS_PORT)),
            // A link-local address with a zone.
            Some((ip, zone)) => {
                let zone = zone.parse().ok().or_else(|| if_nametoindex(zone).ok())?;
                Some(SocketAddrV6::new(ip.parse().ok()?, DNS_PORT, 0, zone).into())
            }
        }
    };
    text.lines().filter_map(server).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dns::tests::{MEMBER_IP, PEER_IP, STRANGER_IP, network_table};
    use bramble_core::model::{AppId, Protocol};
    use bramble_core::services::{NodeAddress, Service, ServicePort};
    use std::sync::Arc;

    const CONTAINER: [u8; 4] = [10, 228, 0, 2];

    /// Returns the servers for a client on a host with these two files.
    fn servers(client: IpAddr, names: &DnsRecords, node: &LocalNode, files: [&str; 2]) -> String {
        let directory = tempfile::tempdir().expect("a directory");
        let [resolv_conf, resolved_conf] =
            ["resolv", "resolved"].map(|name| directory.path().join(name));
        fs::write(&resolv_conf, files[0]).expect("it is written");
        fs::write(&resolved_conf, files[1]).expect("it is written");
        let servers =
            servers_for(client, names, node, &mut HostResolver::at(resolv_conf, resolved_conf));
        servers.0.iter().map(ToString::to_string).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn upstream_servers_come_from_the_host_and_exclude_the_gateway() {
        let text = "# by hand\nsearch lan\nnameserver 127.0.0.1\n nameserver fd00::1 # two\n\
            nameserver x\nnameserver fe80::1%lo\n";
        let own = ["127.0.0.1", "fd00::1", "fe80::1"].map(|ip| ip.parse().expect("an address"));
        let without = |count: usize| {
            let node = LocalNode { own_addresses: own[..count].to_vec(), ..LocalNode::default() };
            servers(CONTAINER.into(), &DnsRecords::default(), &node, [text, ""])
        };
        assert_eq!(without(0), "127.0.0.1:53 [fd00::1]:53 [fe80::1%1]:53");
        assert_eq!(without(1), "[fd00::1]:53 [fe80::1%1]:53");
        assert_eq!(without(3), "");
        assert_eq!(Servers(Vec::new()).or_fallback(), FALLBACK);
    }

    #[test]
    fn an_app_can_name_only_servers_that_its_tasks_can_reach() {
        let external = IpAddr::from([192, 0, 2, 53]);
        let unreachable = [Ipv4Addr::LOCALHOST.into(), MEMBER_IP, STRANGER_IP];
        for (configured, expected) in [
            (&[external, PEER_IP][..], format!("{external}:53 {PEER_IP}:53")),
            (&unreachable, "192.0.2.1:53".to_string()),
        ] {
            let names = DnsRecords::of(network_table(|web| web.dns_servers = configured.to_vec()));
            let files = ["nameserver 192.0.2.1", ""];
            assert_eq!(servers(MEMBER_IP, &names, &LocalNode::default(), files), expected);
        }
    }

    #[test]
    fn the_queries_of_a_dns_app_are_not_sent_back_to_it() {
        let mut table = network_table(|_| ());
        let (name, ip) = ("pi".to_string(), [192, 0, 2, 10].into());
        let pi = NodeAddress { name, ip, agent: true, master: true, is_leader: true };
        table.nodes = Arc::new(vec![pi]);
        let ports = vec![ServicePort::new(None, Protocol::Udp, DNS_PORT)];
        table.services.insert(AppId::new("/web"), Service { ports, backends: Vec::new() }.into());
        let (names, mut node) = (DnsRecords::of(table), LocalNode::default());
        let to = std::net::SocketAddrV4::new(CONTAINER.into(), DNS_PORT);
        node.set_published_ports(&[PortForward { udp: true, port: 31_000, to }]);
        let files = ["nameserver 192.0.2.10\nnameserver 127.0.0.53", "nameserver 192.0.2.1"];
        for app in [MEMBER_IP, CONTAINER.into()] {
            assert_eq!(servers(app, &names, &node, files), "192.0.2.1:53");
        }
        assert_eq!(servers(PEER_IP, &names, &node, files), "192.0.2.10:53 127.0.0.53:53");
    }
}
