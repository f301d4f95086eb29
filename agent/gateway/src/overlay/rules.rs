//! Generates the nftables table that isolates networks. Performs no I/O.
//!
//! Every packet of a task is routed, so it passes the forward hook of the sender's node and of the
//! receiver's node. Both accept it only if one network's set holds both of its addresses.

use bramble_core::model::{Ipv4Cidr, OverlayTransport};
use bramble_core::services::{ServedPort, Topology, VIP_RANGE, fingerprint};
use bramble_net::overlay::{
    ALL_INTERFACES, DOCKER_RESOLVER, TABLE, TASK_INTERFACE_PREFIX, TUNNEL_INTERFACE,
};
use bramble_net::{Element, Field, TableChange};
use bramble_protocol::gateway::{DNS_PORT, REDIRECTED_DNS_PORT};
use std::collections::BTreeSet;
use std::fmt::Write;
use std::net::Ipv4Addr;

const NETWORK_SET_PREFIX: &str = "network_";

/// The parts of the table that change only when nodes or settings do.
pub(super) struct Layout<'a> {
    pub transport: OverlayTransport,
    pub bridge: &'a str,
    /// The subnets of all nodes, including this one.
    pub subnets: &'a [Ipv4Cidr],
    /// The subnets that overlap none of the host's networks.
    pub exclusive: &'a [Ipv4Cidr],
    /// The subnets whose tunnels are down.
    pub unreachable: &'a [Ipv4Cidr],
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Rules {
    /// The table without `elements`, the sets of networks and the rules of the chains `members` and `services`.
    skeleton: String,
    /// The names of the networks' sets.
    networks: BTreeSet<String>,
    elements: BTreeSet<Element>,
    /// The set of a network, one of its service addresses, and the tasks that get new connections.
    forwards: Vec<(String, Ipv4Addr, Vec<Ipv4Addr>)>,
}

impl Rules {
    pub fn of(topology: &Topology, layout: &Layout<'_>) -> Rules {
        let mut elements = BTreeSet::new();
        let mut add = |set: &str, key: &[Field]| {
            elements.insert(Element { set: set.into(), key: key.into(), value: Vec::new() });
        };
        let port = |&(address, udp, port): &ServedPort| {
            [Field::Address(address), if udp { Field::Udp } else { Field::Tcp }, Field::Port(port)]
        };
        for (name, members) in &topology.networks {
            let set = network_set(name);
            members.iter().for_each(|member| add(&set, &[Field::Address(*member)]));
        }
        topology.internal.iter().for_each(|task| add("internal", &[Field::Address(*task)]));
        topology.tasks.iter().for_each(|task| add("hairpin", &[Field::Address(*task); 2]));
        topology.served.iter().for_each(|served| add("served", &port(served)));
        for (node, served) in &topology.served_to {
            add("served_to", &[&[Field::Address(*node)], &port(served)[..]].concat());
        }
        for (_, address) in topology.services.keys() {
            add("service_addresses", &[Field::Address(*address)]);
        }
        let networks = topology.networks.keys().map(|name| network_set(name)).collect();
        let forwards =
            topology.forwards(layout.unreachable).filter(|(.., tasks)| !tasks.is_empty());
        let forwards =
            forwards.map(|(network, address, tasks)| (network_set(network), address, tasks));
        Rules {
            skeleton: skeleton(topology, layout),
            networks,
            elements,
            forwards: forwards.collect(),
        }
    }

    /// Returns each service address with each task that it forwards to.
    pub fn forwarded(&self) -> BTreeSet<(Ipv4Addr, Ipv4Addr)> {
        self.forwards
            .iter()
            .flat_map(|(_, address, tasks)| tasks.iter().map(|task| (*address, *task)))
            .collect()
    }

    /// Returns the nft commands that replace the table.
    pub fn script(&self) -> String {
        self.change(None).script(TABLE)
    }

    /// Returns the change that updates the table from `before`, or replaces it.
    pub fn change(&self, before: Option<&Rules>) -> TableChange {
        let before = before.filter(|before| before.skeleton == self.skeleton);
        let mut text = match before {
            Some(_) => String::new(),
            None => format!("table {TABLE} {{}}\ndelete table {TABLE}\n{}", self.skeleton),
        };
        let empty = Rules::default();
        let before = before.unwrap_or(&empty);
        let mut line = |command: String| _ = writeln!(text, "{command}");
        let (networks, old_networks) = (&self.networks, &before.networks);
        let has_other_forwards = self.forwards != before.forwards;
        if has_other_forwards {
            line(format!("flush chain {TABLE} services"));
        }
        if networks != old_networks {
            line(format!("flush chain {TABLE} members"));
            for set in old_networks.difference(networks) {
                line(format!("delete set {TABLE} {set}"));
            }
            for set in networks.difference(old_networks) {
                line(format!("add set {TABLE} {set} {{ type ipv4_addr; }}"));
            }
            for set in networks {
                line(format!(
                    "add rule {TABLE} members ip saddr @{set} ip daddr @{set} goto member_pair"
                ));
            }
        }
        for (set, address, tasks) in self.forwards.iter().filter(|_| has_other_forwards) {
            let target = match &tasks[..] {
                [task] => task.to_string(),
                _ => {
                    let numbered =
                        tasks.iter().enumerate().map(|(number, task)| format!("{number} : {task}"));
                    format!(
                        "numgen random mod {} map {{ {} }}",
                        tasks.len(),
                        numbered.collect::<Vec<_>>().join(", ")
                    )
                }
            };
            line(format!(
                "add rule {TABLE} services ip daddr {address} ip saddr @{set} dnat to {target}"
            ));
        }
        let mut change = TableChange::between(&before.elements, &self.elements);
        // The elements of a deleted set are gone with it.
        change.deleted.retain(|it| networks.contains(&it.set) || !old_networks.contains(&it.set));
        TableChange { commands: text, ..change }
    }
}

fn network_set(name: &str) -> String {
    format!("{NETWORK_SET_PREFIX}{:016x}", fingerprint(name))
}

fn elements(all: impl Iterator<Item = String>) -> String {
    let list = all.collect::<Vec<_>>().join(", ");
    if list.is_empty() { list } else { format!("elements = {{ {list} }};") }
}

/// The NAT chains run before those for published ports and service ports, because the first
/// translation of a connection wins. That is also why `leaving` translates the clients of service
/// addresses to their own address.
fn skeleton(topology: &Topology, layout: &Layout<'_>) -> String {
    let local = topology.local.subnet;
    let restricted = elements(topology.restricted.iter().map(Ipv4Cidr::to_string));
    let (gateway, bridge) = (local.gateway(), layout.bridge);
    let (task, tunnel) =
        (format!("\"{TASK_INTERFACE_PREFIX}*\""), format!("\"{TUNNEL_INTERFACE}\""));
    let subnets = elements(layout.subnets.iter().map(Ipv4Cidr::to_string));
    let exclusive = elements(layout.exclusive.iter().map(Ipv4Cidr::to_string));
    let nodes = elements(layout.subnets.iter().map(|subnet| subnet.gateway().to_string()));
    // A route of the host may claim a member's address. Packets must then neither leave unencrypted
    // nor arrive from the host that has this address on the LAN.
    let overlay = format!("\"{}*\"", ALL_INTERFACES.trim_end_matches('+'));
    let (no_plaintext, allowed_path) = match layout.transport {
        OverlayTransport::WireGuard => (
            format!(
                "oifname != {overlay} ip daddr @exclusive goto refuse; \
                 oifname != {overlay} jump members; iifname != {overlay} jump members"
            ),
            format!("iifname {overlay} oifname {overlay}"),
        ),
        OverlayTransport::Plain => <_>::default(),
    };
    format!(
        "\
table {TABLE} {{
  set subnets {{ type ipv4_addr; flags interval; {subnets} }}
  set exclusive {{ type ipv4_addr; flags interval; {exclusive} }}
  set restricted {{ type ipv4_addr; flags interval; {restricted} }}
  set nodes {{ type ipv4_addr; {nodes} }}
  set internal {{ type ipv4_addr; }}
  set served {{ type ipv4_addr . inet_proto . inet_service; }}
  set served_to {{ type ipv4_addr . ipv4_addr . inet_proto . inet_service; }}
  set service_addresses {{ type ipv4_addr; }}
  set hairpin {{ type ipv4_addr . ipv4_addr; }}
  chain members {{
  }}
  chain services {{
  }}
  chain refuse {{
    iifname {task} reject with icmp type admin-prohibited
    iifname \"{bridge}\" reject with icmp type admin-prohibited
    drop
  }}
  chain member_pair {{
    {allowed_path} accept
    goto refuse
  }}
  chain from_restricted {{
    ct status dnat drop
    ip saddr . ip daddr . meta l4proto . th dport @served_to accept
    iifname {tunnel} oifname {tunnel} accept
    drop
  }}
  chain tasks {{
    {no_plaintext}
    tcp flags & (syn | rst) == syn tcp option maxseg size set rt mtu
    ct state established,related accept
    jump members
    ip saddr @restricted goto from_restricted
    ip saddr @internal goto refuse
    ip daddr @service_addresses goto refuse
    ct status dnat accept
    iifname {tunnel} oifname {tunnel} accept
    ip saddr @nodes ip daddr . meta l4proto . th dport @served accept
    ip saddr . ip daddr . meta l4proto . th dport @served_to accept
    iifname {task} ip daddr != @subnets oifname != {task} oifname != \"{bridge}\" accept
    goto refuse
  }}
  chain forwarded {{
    type filter hook forward priority -3; policy accept;
    iifname {task} goto tasks
    oifname {task} goto tasks
    iifname {tunnel} goto tasks
    oifname {tunnel} goto tasks
    ip daddr @exclusive goto tasks
  }}
  chain to_loopback {{
    ip daddr {DOCKER_RESOLVER} meta l4proto {{ tcp, udp }} th dport {DNS_PORT} return
    drop
  }}
  chain source_check {{
    type filter hook prerouting priority -300; policy accept;
    iifname {task} ip daddr 127.0.0.0/8 jump to_loopback
    iifname {task} ip saddr != {local} drop
    iifname {task} fib saddr . iif oif missing drop
    iifname {tunnel} ip daddr != @subnets drop
    ip saddr @subnets fib saddr . iif oif missing drop
  }}
  chain to_host_restricted {{
    ct state established,related accept
    ip saddr @restricted meta l4proto != icmp drop
    ip daddr {gateway} meta l4proto {{ tcp, udp }} th dport {REDIRECTED_DNS_PORT} accept
    ip daddr {local} meta l4proto icmp accept
    ct original ip daddr {VIP_RANGE} ct status dnat accept
    goto refuse
  }}
  chain to_host {{
    type filter hook input priority -3; policy accept;
    iifname {tunnel} goto to_host_restricted
    ip saddr @internal goto to_host_restricted
  }}
  chain arriving {{
    type nat hook prerouting priority -101; policy accept;
    iifname {task} ip daddr {{ {gateway}, {DOCKER_RESOLVER} }} tcp dport {DNS_PORT} dnat to {gateway}:{REDIRECTED_DNS_PORT}
    iifname {task} ip daddr {{ {gateway}, {DOCKER_RESOLVER} }} udp dport {DNS_PORT} dnat to {gateway}:{REDIRECTED_DNS_PORT}
    iifname {task} ip daddr @service_addresses jump services
  }}
  chain leaving {{
    type nat hook postrouting priority 99; policy accept;
    ip saddr . ip daddr @hairpin snat to {gateway}
    ct original ip daddr @service_addresses snat to ip saddr
    ct status dnat ip daddr @subnets ip daddr != {local} snat to {gateway}
    ct status dnat oifname {task} ip saddr {local} snat to {gateway}
    ct status dnat oifname {task} ip saddr 127.0.0.0/8 snat to {gateway}
    ip saddr {local} ip daddr != @subnets oifname != \"lo\" masquerade
  }}
}}
"
    )
}
