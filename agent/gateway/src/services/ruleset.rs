//! Generates the nftables rules that route connections to tasks. Performs no I/O.
//!
//! The kernel routes IPv4 connections from other hosts and from containers directly to a task. The
//! userspace proxy handles the rest: connections from local processes, IPv6 connections, and
//! connections to apps whose labels require a feature that nftables lacks. No socket is bound to a
//! service port, so another process can still bind the port later.
//!
//! VIPs work the same way, except that only this host and its containers can use them.

use super::plan::{Frontend, Plan, PortKind, ResolvedBackend, Target, Transport, VipTargets};
use bramble_core::model::Ipv4Cidr;
use bramble_core::services::{Balance, PortExposure, PortOptions, VIP_RANGE};
use bramble_net::NftError;
use bramble_net::nft;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Write};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, SocketAddrV4};
use std::sync::Arc;

/// The table's sets and maps.
const SETS: &str = "\
  set inside { type ipv4_addr; flags interval; auto-merge; }
  set containers { type ipv4_addr; flags interval; auto-merge; }
  set internal_tasks { type ipv4_addr; }
  set remote { type ipv4_addr . inet_service; }
  set yielded { type ipv4_addr . inet_proto . inet_service; }
  set yielded6 { type ipv6_addr . inet_proto . inet_service; }
  set vip_addresses { type ipv4_addr; }
  set literal_vips { type ipv4_addr . inet_proto . inet_service; }
  map tcp_ports { type inet_service : inet_service; }
  map udp_ports { type inet_service : inet_service; }
  map tcp_services { type inet_service : verdict; }
  map udp_services { type inet_service : verdict; }
  map bound { type ipv4_addr . inet_proto . inet_service : verdict; }
  map vips { type ipv4_addr . inet_proto . inet_service : verdict; }
";
/// The base chains. They run after the rules for published container ports, which take precedence.
///
/// Packets forwarded to another node are masqueraded, so that replies return through this node. The
/// filter chains run after NAT, so a packet that still has a VIP's address there has no target.
const HOOKS: &str = "\
  chain local {
    type nat hook output priority -99; policy accept;
    ip daddr . meta l4proto . th dport vmap @vips
    ip daddr . meta l4proto . th dport @yielded return
    ip6 daddr . meta l4proto . th dport @yielded6 return
    fib daddr type local meta l4proto tcp redirect to :tcp dport map @tcp_ports
    fib daddr type local meta l4proto udp redirect to :udp dport map @udp_ports
  }
  chain incoming {
    type nat hook prerouting priority -99; policy accept;
    ip saddr @containers ip daddr . meta l4proto . th dport vmap @vips
    ip daddr . meta l4proto . th dport vmap @bound
    ip daddr . meta l4proto . th dport @yielded return
    ip6 daddr . meta l4proto . th dport @yielded6 return
    fib daddr type local tcp dport vmap @tcp_services
    fib daddr type local udp dport vmap @udp_services
  }
  chain leaving {
    type nat hook postrouting priority 100; policy accept;
    ct status dnat ip daddr . th dport @remote masquerade
  }
";
/// These chains see every packet, so the table has them only if there are VIPs. NAT skips a stray
/// packet of an open connection, and a reset in response would end that connection.
const VIP_HOOKS: &str = "\
  chain refuse {
    ct state invalid drop
    meta l4proto tcp reject with tcp reset
    reject
  }
  chain vip_from_host {
    type filter hook output priority -2; policy accept;
    ip daddr @vip_addresses goto refuse
    ip daddr . meta l4proto . th dport @literal_vips goto refuse
  }
  chain vip_forwarded {
    type filter hook forward priority -4; policy accept;
    ip daddr @vip_addresses goto refuse
    ip daddr . meta l4proto . th dport @literal_vips goto refuse
  }
";

/// The ports on which the userspace proxy accepts traffic that the kernel does not route to a task.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct RelayPorts {
    pub tcp: u16,
    /// Each UDP frontend has its own relay socket.
    pub udp: BTreeMap<Frontend, u16>,
}

impl RelayPorts {
    fn of(&self, transport: Transport, frontend: Frontend) -> Option<u16> {
        match transport {
            Transport::Tcp => Some(self.tcp),
            Transport::Udp => self.udp.get(&frontend).copied(),
        }
    }
}

/// The properties of the host that the rules depend on.
pub(super) struct Environment<'a> {
    pub relays: &'a RelayPorts,
    /// The cluster-internal networks.
    pub internal_networks: &'a [String],
    /// Whether the kernel may forward packets.
    pub forwards: bool,
    /// Whether the rules handle service ports. If not, they handle only VIPs.
    pub with_ports: bool,
}

/// The dynamic part of the table.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Ruleset {
    chains: BTreeMap<String, Vec<Rule>>,
    elements: BTreeSet<(&'static str, String)>,
    /// The sorted elements of the set `remote`.
    remote: Vec<SocketAddrV4>,
    has_vips: bool,
    /// The UDP frontends whose datagrams the rules translate.
    pub udp_frontends: BTreeSet<Frontend>,
}

/// A rule of a chain. The parts that grow with the number of tasks become text only when they change.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Rule {
    text: String,
    /// The backends between which the rule chooses, if any.
    servers: Vec<DnatTarget>,
}

impl From<String> for Rule {
    fn from(text: String) -> Self {
        Self { text, servers: Vec::new() }
    }
}

impl fmt::Display for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.servers.is_empty() {
            return f.write_str(&self.text);
        }
        // Each backend gets a range of random numbers whose size is its weight.
        let (mut count, mut parts) = (0, Vec::new());
        for DnatTarget { ip, port, weight } in &self.servers {
            let (first, last) = (count, count + weight - 1);
            let numbers = if first == last { first.to_string() } else { format!("{first}-{last}") };
            parts.push(format!("{numbers} : {ip} . {port}"));
            count += weight;
        }
        let (text, servers) = (&self.text, parts.join(", "));
        write!(f, "{text} dnat ip to numgen random mod {count} map {{ {servers} }}")
    }
}

impl Ruleset {
    pub fn of(plan: &Plan, host: &Environment<'_>) -> Ruleset {
        let mut rules = Ruleset { has_vips: !plan.vips.addresses.is_empty(), ..Ruleset::default() };
        if host.with_ports {
            rules.add_elements("inside", host.internal_networks);
            for (transport, address) in &plan.yielded {
                let set = if address.is_ipv4() { "yielded" } else { "yielded6" };
                rules.add_elements(set, [set_key(*transport, *address)]);
            }
            for (&(transport, port), target) in &plan.ports {
                rules.add_port(plan, host, (transport, port), target);
            }
            for (&frontend, target) in &plan.bound {
                rules.add_bound_port(plan, host, frontend, target);
            }
        }
        if rules.has_vips {
            // An address from a label may also be a real host, whose other ports stay reachable.
            let reserved = plan.vips.addresses.iter().filter(|ip| VIP_RANGE.contains(**ip));
            rules.add_elements("vip_addresses", reserved);
            let literal =
                plan.vips.ports.keys().filter(|(_, address)| !VIP_RANGE.contains(*address.ip()));
            rules.add_elements(
                "literal_vips",
                literal.map(|(kind, address)| set_key(*kind, (*address).into())),
            );
            rules.add_elements("containers", plan.addresses.container_subnets());
            rules.add_elements("internal_tasks", &plan.vips.internal_tasks);
            for (&(transport, address), targets) in &plan.vips.ports {
                rules.add_vip(plan, host, (transport, address), targets);
            }
        }
        rules.remote.sort_unstable();
        rules.remote.dedup();
        rules
    }

    fn add_elements(&mut self, set: &'static str, all: impl IntoIterator<Item = impl ToString>) {
        self.elements.extend(all.into_iter().map(|element| (set, element.to_string())));
    }

    fn add_port(
        &mut self,
        plan: &Plan,
        host: &Environment<'_>,
        (transport, port): (Transport, u16),
        target: &Target,
    ) {
        let Some(relay) = host.relays.of(transport, Frontend::Port(port)) else { return };
        // Without a rule, clients are refused as if nothing listened on the port.
        if !is_served(target) {
            return;
        }
        let (ports, services) = match transport {
            Transport::Tcp => ("tcp_ports", "tcp_services"),
            Transport::Udp => ("udp_ports", "udp_services"),
        };
        self.add_elements(ports, [format!("{port} : {relay}")]);
        self.udp_frontends.extend((transport == Transport::Udp).then_some(Frontend::Port(port)));
        if target.is_isolated && target.is_internal() {
            return;
        }
        let mut rules = Vec::new();
        if target.is_internal() {
            rules.push("meta nfproto ipv4 ip saddr != @inside return".to_string().into());
        }
        rules.extend(self.dnat_rule(plan, host, transport, target));
        // Services that only use the relay share its chain.
        let chain = if rules.is_empty() {
            format!("{transport}_relay_{relay}")
        } else {
            format!("{transport}_{port}")
        };
        rules.extend(relay_rules(plan, transport, relay));
        self.add_elements(services, [format!("{port} : goto {chain}")]);
        self.chains.insert(chain, rules);
    }

    /// Lets the kernel route an open port at one address, so that a local task sees its clients.
    fn add_bound_port(
        &mut self,
        plan: &Plan,
        host: &Environment<'_>,
        (transport, address): (Transport, SocketAddrV4),
        target: &Target,
    ) {
        // A rule for a loopback address would also translate packets from the LAN, which the kernel otherwise drops.
        if target.is_internal() || address.ip().is_loopback() {
            return;
        }
        let Some(rule) = self.dnat_rule(plan, host, transport, target) else { return };
        let chain = format!("bound_{transport}_{:08x}_{}", address.ip().to_bits(), address.port());
        self.add_elements(
            "bound",
            [format!("{} : goto {chain}", set_key(transport, address.into()))],
        );
        self.udp_frontends
            .extend((transport == Transport::Udp).then_some(Frontend::Bound(address)));
        self.chains.insert(chain, vec![rule]);
    }

    fn add_vip(
        &mut self,
        plan: &Plan,
        host: &Environment<'_>,
        (transport, address): (Transport, SocketAddrV4),
        targets: &VipTargets,
    ) {
        let Some(relay) = host.relays.of(transport, Frontend::Vip(address)) else { return };
        let mut route = |target: &Target| {
            if is_served(target) {
                self.dnat_rule(plan, host, transport, target)
                    .map_or_else(|| relay_rules(plan, transport, relay), |rule| vec![rule])
            } else {
                vec!["return".to_string().into()]
            }
        };
        let mut rules = Vec::new();
        for (clients, target) in &targets.scoped {
            let clients = clients.iter().map(Ipv4Addr::to_string).collect::<Vec<_>>().join(", ");
            let scope = |rule: Rule| Rule {
                text: format!("ip saddr {{ {clients} }} {}", rule.text),
                ..rule
            };
            rules.extend(route(target).into_iter().map(scope));
        }
        if let Some(target) = &targets.open {
            rules.push("ip saddr @internal_tasks return".to_string().into());
            rules.extend(route(target));
        }
        let chain = format!("vip_{transport}_{:08x}_{}", address.ip().to_bits(), address.port());
        self.add_elements(
            "vips",
            [format!("{} : goto {chain}", set_key(transport, address.into()))],
        );
        self.udp_frontends.extend((transport == Transport::Udp).then_some(Frontend::Vip(address)));
        self.chains.insert(chain, rules);
    }

    /// Returns the rule that picks a backend in the kernel, or `None` if the target needs the
    /// relay. Also registers the backends that need masquerading.
    fn dnat_rule(
        &mut self,
        plan: &Plan,
        host: &Environment<'_>,
        transport: Transport,
        target: &Target,
    ) -> Option<Rule> {
        let servers = dnat_targets(target).filter(|all| host.forwards && !all.is_empty())?;
        // Replies from a local task pass through this node anyway, so it can see its clients.
        let is_local = |ip| plan.addresses.is_container(ip) || plan.addresses.is_host(ip);
        let remote = servers.iter().filter(|server| !is_local(server.ip.into()));
        self.remote.extend(remote.map(|server| SocketAddrV4::new(server.ip, server.port)));
        Some(Rule { text: format!("meta nfproto ipv4 meta l4proto {transport}"), servers })
    }

    /// Returns the nft commands that update a table from `before` to this ruleset. If `before` is
    /// `None`, the commands replace the whole table.
    pub fn script(&self, table: &str, before: Option<&Ruleset>) -> String {
        let mut text = String::new();
        let empty = Ruleset::default();
        let before = before.filter(|before| before.has_vips == self.has_vips);
        if before.is_none() {
            let vip_hooks = if self.has_vips { VIP_HOOKS } else { "" };
            let _ = write!(
                text,
                "table {table} {{}}\ndelete table {table}\ntable {table} {{\n{SETS}{HOOKS}{vip_hooks}}}\n"
            );
        }
        let before = before.unwrap_or(&empty);
        for (name, rules) in &self.chains {
            match before.chains.get(name) {
                Some(existing) if existing == rules => continue,
                Some(_) => _ = writeln!(text, "flush chain {table} {name}"),
                None => _ = writeln!(text, "add chain {table} {name}"),
            }
            for rule in rules {
                let _ = writeln!(text, "add rule {table} {name} {rule}");
            }
        }
        for (operation, source, excluded) in [("delete", before, self), ("add", self, before)] {
            let mut changed: BTreeMap<&str, Vec<String>> = BTreeMap::new();
            for (set, element) in source.elements.difference(&excluded.elements) {
                changed.entry(set).or_default().push(element.clone());
            }
            for at in source.remote.iter().filter(|at| excluded.remote.binary_search(at).is_err()) {
                changed.entry("remote").or_default().push(format!("{} . {}", at.ip(), at.port()));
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

/// Writes a table with every kind of rule for service ports and VIPs, and does not remove it. The
/// caller must be in a separate network namespace.
///
/// # Errors
/// When nft is missing or the kernel rejects a rule.
pub async fn self_test() -> Result<(), NftError> {
    let server =
        |weight| ResolvedBackend { address: ([10, 0, 0, 2], 31_000).into(), task: 1, weight };
    let (mut plan, mut relays) = (Plan::default(), RelayPorts { tcp: 4000, udp: BTreeMap::new() });
    let (subnet, vip) =
        (Ipv4Cidr::new(Ipv4Addr::new(10, 176, 0, 0), 22), Ipv4Addr::new(240, 0, 0, 1));
    plan.addresses.overlay = Some(subnet);
    plan.vips.addresses.insert(vip);
    plan.vips.internal_tasks.insert(subnet.nth(2));
    let variants = [
        PortOptions::default(),
        PortOptions { open_to: PortExposure::Cluster, ..PortOptions::default() },
        PortOptions { balance: Balance::LeastConnections, ..PortOptions::default() },
    ];
    for (port, options) in (80..).zip(variants) {
        let servers = vec![server(1), server(3)];
        let target = Arc::new(Target { options, servers, ..Target::default() });
        let address = SocketAddrV4::new(vip, port);
        for transport in [Transport::Tcp, Transport::Udp] {
            plan.ports.insert((transport, port), target.clone());
            plan.bound.insert((transport, SocketAddrV4::new(subnet.nth(1), port)), target.clone());
            let scoped = vec![([subnet.nth(2), subnet.nth(3)].into(), target.clone())];
            let targets = VipTargets { scoped, open: Some(target.clone()) };
            plan.vips.ports.insert((transport, address), targets);
            for ip in [IpAddr::from(Ipv4Addr::LOCALHOST), std::net::Ipv6Addr::LOCALHOST.into()] {
                plan.yielded.insert((transport, SocketAddr::new(ip, port)));
            }
        }
        relays
            .udp
            .extend([(Frontend::Port(port), 4000 + port), (Frontend::Vip(address), 5000 + port)]);
    }
    let internal_networks = &["10.0.0.0/24".into()];
    let host = Environment { relays: &relays, internal_networks, forwards: true, with_ports: true };
    nft(&Ruleset::of(&plan, &host).script("inet check", None)).await
}

/// Returns whether a connection to the target can succeed.
fn is_served(target: &Target) -> bool {
    !target.servers.is_empty() || target.kind != PortKind::Any || target.options.wakes
}

fn set_key(transport: Transport, address: SocketAddr) -> String {
    format!("{} . {transport} . {}", address.ip(), address.port())
}

/// Returns the rules that hand a connection to the userspace proxy.
fn relay_rules(plan: &Plan, transport: Transport, relay: u16) -> Vec<Rule> {
    // `redirect` uses the address of the incoming interface, and that of an overlay task has none.
    let from_overlay = plan.addresses.overlay.map(|subnet| {
        let gateway = subnet.gateway();
        format!("ip saddr {subnet} meta l4proto {transport} dnat ip to {gateway}:{relay}")
    });
    let from_others = format!("meta l4proto {transport} redirect to :{relay}");
    from_overlay.into_iter().chain([from_others]).map(Rule::from).collect()
}

/// A backend to which the kernel routes connections.
#[derive(Clone, Debug, PartialEq, Eq)]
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

#[cfg(test)]
mod tests;
