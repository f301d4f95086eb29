//! Generates the nftables rules that route connections to tasks. Performs no I/O.
//!
//! The kernel routes IPv4 connections from other hosts and from containers directly to a task. The
//! userspace proxy handles the rest: connections from local processes, IPv6 connections, and
//! connections to apps whose labels require a feature that nftables lacks. No socket is bound to a
//! service port, so another process can still bind the port later.

use super::plan::{Plan, PortKind, ResolvedBackend, Target, Transport};
use bramble_core::services::{Balance, PortExposure, PortOptions};
use bramble_net::NftError;
use bramble_net::nft;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::net::{IpAddr, Ipv4Addr};

/// The table's sets and maps.
const SETS: &str = "\
  set inside { type ipv4_addr; flags interval; auto-merge; }
  set remote { type ipv4_addr . inet_service; }
  map tcp_ports { type inet_service : inet_service; }
  map udp_ports { type inet_service : inet_service; }
  map tcp_services { type inet_service : verdict; }
  map udp_services { type inet_service : verdict; }
";
/// The base chains. They run after the rules for published container ports, which take precedence.
///
/// Packets forwarded to another node are masqueraded, so that replies return through this node.
const HOOKS: &str = "\
  chain local {
    type nat hook output priority -99; policy accept;
    fib daddr type local meta l4proto tcp redirect to :tcp dport map @tcp_ports
    fib daddr type local meta l4proto udp redirect to :udp dport map @udp_ports
  }
  chain incoming {
    type nat hook prerouting priority -99; policy accept;
    fib daddr type local tcp dport vmap @tcp_services
    fib daddr type local udp dport vmap @udp_services
  }
  chain leaving {
    type nat hook postrouting priority 100; policy accept;
    ct status dnat ip daddr . th dport @remote masquerade
  }
";

/// The ports on which the userspace proxy accepts traffic that the kernel does not route to a task.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct RelayPorts {
    pub tcp: u16,
    /// Maps each UDP service port to the port of its relay socket.
    pub udp: BTreeMap<u16, u16>,
}

impl RelayPorts {
    /// Returns whether this is one of the proxy's ports.
    pub fn contains(&self, (transport, port): (Transport, u16)) -> bool {
        match transport {
            Transport::Tcp => self.tcp == port,
            Transport::Udp => self.udp.values().any(|relay_port| *relay_port == port),
        }
    }
}

/// The dynamic part of the table.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Ruleset {
    chains: BTreeMap<String, String>,
    elements: BTreeSet<(&'static str, String)>,
}

impl Ruleset {
    /// Builds the rules for a plan. `internal_networks` lists the cluster-internal networks, and
    /// `forwards` is whether the kernel may forward packets.
    pub fn of(
        plan: &Plan,
        relays: &RelayPorts,
        internal_networks: &[String],
        forwards: bool,
    ) -> Ruleset {
        let mut rules = Ruleset::default();
        let mut element = |set, element: String| rules.elements.insert((set, element));
        internal_networks.iter().for_each(|network| _ = element("inside", network.clone()));
        for ((transport, port), target) in &plan.ports {
            let (kind, relay) = match transport {
                Transport::Tcp => ("tcp", Some(relays.tcp)),
                Transport::Udp => ("udp", relays.udp.get(port).copied()),
            };
            let Some(relay) = relay else { continue };
            // Without a rule, clients are refused as if nothing listened on the port.
            if target.servers.is_empty() && target.kind == PortKind::Any && !target.options.wakes {
                continue;
            }
            let (ports, services) = match transport {
                Transport::Tcp => ("tcp_ports", "tcp_services"),
                Transport::Udp => ("udp_ports", "udp_services"),
            };
            element(ports, format!("{port} : {relay}"));
            let servers = dnat_targets(target).filter(|_| forwards).unwrap_or_default();
            for server in &servers {
                element("remote", format!("{} . {}", server.ip, server.port));
            }
            // Services that only use the relay share its chain.
            let chain = match servers.is_empty() && !target.is_internal() {
                true => format!("{kind}_relay_{relay}"),
                false => format!("{kind}_{port}"),
            };
            element(services, format!("{port} : goto {chain}"));
            rules.chains.insert(chain, chain_text(kind, relay, target, &servers));
        }
        rules
    }

    /// Returns the nft commands that update a table from `before` to this ruleset. If `before` is
    /// `None`, the commands replace the whole table.
    pub fn script(&self, table: &str, before: Option<&Ruleset>) -> String {
        let mut text = String::new();
        let empty = Ruleset::default();
        if before.is_none() {
            let _ = write!(
                text,
                "table {table} {{}}\ndelete table {table}\ntable {table} {{\n{SETS}{HOOKS}}}\n"
            );
        }
        let before = before.unwrap_or(&empty);
        for (name, rules) in &self.chains {
            match before.chains.get(name) {
                Some(existing) if existing == rules => continue,
                Some(_) => _ = writeln!(text, "flush chain {table} {name}"),
                None => _ = writeln!(text, "add chain {table} {name}"),
            }
            for rule in rules.lines() {
                let _ = writeln!(text, "add rule {table} {name} {rule}");
            }
        }
        for (operation, source, excluded) in [("delete", before, self), ("add", self, before)] {
            let mut changed: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
            for (set, element) in source.elements.difference(&excluded.elements) {
                changed.entry(set).or_default().push(element);
            }
            for (set, elements) in changed {
                let _ = writeln!(
                    text,
                    "{operation} element {table} {set} {{ {} }}",
                    elements.join(", ")
                );
            }
        }
        for name in before.chains.keys().filter(|name| !self.chains.contains_key(*name)) {
            let _ = writeln!(text, "delete chain {table} {name}");
        }
        text
    }
}

/// Writes a table with every kind of rule for service ports, and does not remove it. The caller
/// must be in a separate network namespace.
///
/// # Errors
/// When nft is missing or the kernel rejects a rule.
pub async fn self_test() -> Result<(), NftError> {
    let server =
        |weight| ResolvedBackend { address: ([10, 0, 0, 2], 31_000).into(), task: 1, weight };
    let (mut plan, mut relays) = (Plan::default(), RelayPorts { tcp: 4000, udp: BTreeMap::new() });
    let variants = [
        PortOptions::default(),
        PortOptions { open_to: PortExposure::Cluster, ..PortOptions::default() },
        PortOptions { balance: Balance::LeastConnections, ..PortOptions::default() },
    ];
    for (port, options) in (80..).zip(variants) {
        for transport in [Transport::Tcp, Transport::Udp] {
            let servers = vec![server(1), server(3)];
            let target =
                Target { app: None, options, servers, kind: PortKind::Any, clients: Vec::new() };
            plan.ports.insert((transport, port), target.into());
        }
        relays.udp.insert(port, 4000 + port);
    }
    nft(&Ruleset::of(&plan, &relays, &["10.0.0.0/24".into()], true).script("inet check", None))
        .await
}

/// A backend to which the kernel routes connections.
struct DnatTarget {
    ip: Ipv4Addr,
    port: u16,
    weight: u32,
}

/// Returns the backends that the kernel can route to, or `None` if the target needs the relay.
fn dnat_targets(target: &Target) -> Option<Vec<DnatTarget>> {
    let options = target.options;
    // Scale-to-zero apps need the relay to count their connections.
    let kernel_routable =
        options.balance == Balance::Random && !options.proxy_protocol && !options.wakes;
    // The relay enforces allow-lists.
    if !kernel_routable || target.kind != PortKind::Any || !target.clients.is_empty() {
        return None;
    }
    let v4 = |server: &ResolvedBackend| match server.address.ip() {
        IpAddr::V4(ip) if !ip.is_loopback() => {
            Some(DnatTarget { ip, port: server.address.port(), weight: server.weight })
        }
        _ => None,
    };
    target.servers.iter().map(v4).collect()
}

fn chain_text(kind: &str, relay: u16, target: &Target, servers: &[DnatTarget]) -> String {
    let mut rules = String::new();
    if target.is_internal() {
        rules.push_str("meta nfproto ipv4 ip saddr != @inside return\n");
    }
    if !servers.is_empty() {
        // Each backend gets a range of random numbers whose size is its weight.
        let mut count = 0;
        let mut parts = Vec::new();
        for DnatTarget { ip, port, weight } in servers {
            let (first, last) = (count, count + weight - 1);
            let numbers = if first == last { first.to_string() } else { format!("{first}-{last}") };
            parts.push(format!("{numbers} : {ip} . {port}"));
            count += weight;
        }
        let servers = parts.join(", ");
        let _ = writeln!(
            rules,
            "meta nfproto ipv4 meta l4proto {kind} dnat ip to numgen random mod {count} map {{ {servers} }}"
        );
    }
    let _ = writeln!(rules, "meta l4proto {kind} redirect to :{relay}");
    rules
}

#[cfg(test)]
mod tests {
    use super::*;
    use bramble_core::model::AppId;
    use std::sync::Arc;

    fn plan(ports: &[(u16, &[&str], PortOptions)]) -> Plan {
        let target = |(port, servers, options): &(u16, &[&str], PortOptions)| {
            let server = |address: &&str| ResolvedBackend {
                address: address.parse().expect("an address"),
                task: 1,
                weight: 1,
            };
            let servers = servers.iter().map(server).collect();
            let app = Some(AppId::new("/web"));
            let target = Target {
                app,
                options: *options,
                servers,
                kind: PortKind::Any,
                clients: Vec::new(),
            };
            ((Transport::Tcp, *port), target.into())
        };
        Plan { ports: ports.iter().map(target).collect(), ..Plan::default() }
    }

    fn rules(plan: &Plan, forwards: bool) -> Ruleset {
        let relays = RelayPorts { tcp: 4000, udp: BTreeMap::new() };
        Ruleset::of(plan, &relays, &["10.0.0.0/24".to_string()], forwards)
    }

    #[test]
    fn the_kernel_routes_to_tasks_where_possible() {
        let least_connections =
            PortOptions { balance: Balance::LeastConnections, ..<_>::default() };
        let cluster_only = PortOptions { open_to: PortExposure::Cluster, ..<_>::default() };
        let plan = plan(&[
            (80, &["10.0.0.2:31000", "10.0.0.3:31000"], <_>::default()),
            (81, &["10.0.0.2:31001"], least_connections),
            (82, &["[fd00::2]:31002"], <_>::default()),
            (83, &["10.0.0.2:31003"], cluster_only),
        ]);
        let text = rules(&plan, true).script("inet t", None);
        let rule = |text: &str, chain: &str| -> Vec<String> {
            let start = format!("add rule inet t {chain} ");
            text.lines().filter_map(|line| line.strip_prefix(&start)).map(str::to_string).collect()
        };
        let relayed = "meta l4proto tcp redirect to :4000";
        let backends = "0 : 10.0.0.2 . 31000, 1 : 10.0.0.3 . 31000";
        let dnat_rule = |count: u8, to: &str| {
            format!(
                "meta nfproto ipv4 meta l4proto tcp dnat ip to numgen random mod {count} map {{ {to} }}"
            )
        };
        assert_eq!(rule(&text, "tcp_80"), [dnat_rule(2, backends), relayed.into()]);
        assert_eq!(rule(&text, "tcp_relay_4000"), [relayed]);
        let internal_only = "meta nfproto ipv4 ip saddr != @inside return".to_string();
        assert_eq!(
            rule(&text, "tcp_83"),
            [internal_only, dnat_rule(1, "0 : 10.0.0.2 . 31003"), relayed.into()]
        );
        assert!(text.contains("81 : goto tcp_relay_4000, 82 : goto tcp_relay_4000"), "{text}");
        // A firewall drops the packets that this host forwards.
        let text = rules(&plan, false).script("inet t", None);
        assert!(!text.contains("numgen") && text.contains("80 : goto tcp_relay_4000"), "{text}");
    }

    #[test]
    fn an_internal_app_does_not_restrict_a_port_with_http_routes() {
        let cluster_only = PortOptions { open_to: PortExposure::Cluster, ..<_>::default() };
        let mut plan = plan(&[(80, &["10.0.0.2:31000"], cluster_only)]);
        let is_restricted =
            |plan: &Plan| rules(plan, true).script("inet t", None).contains("@inside return");
        assert!(is_restricted(&plan));
        for target in plan.ports.values_mut() {
            Arc::make_mut(target).kind = PortKind::Http;
        }
        assert!(!is_restricted(&plan));
    }

    #[test]
    fn updates_are_incremental() {
        let before = rules(&plan(&[(80, &["10.0.0.2:31000"], <_>::default())]), true);
        assert_eq!(before.script("inet t", Some(&before)), "");
        let web = (80, &["10.0.0.3:31000"][..], <_>::default());
        let extended = rules(&plan(&[web, (81, &["10.0.0.2:31001"], <_>::default())]), true);
        let text = extended.script("inet t", Some(&before));
        assert!(text.starts_with("flush chain inet t tcp_80\n"), "{text}");
        assert!(text.contains("add chain inet t tcp_81\n"), "{text}");
        assert!(text.contains("delete element inet t remote { 10.0.0.2 . 31000 }"), "{text}");
        assert!(!text.contains("delete table"), "{text}");
        let removal = before.script("inet t", Some(&extended));
        assert!(removal.ends_with("delete chain inet t tcp_81\n"), "{removal}");
    }
}
