//! Publishes ports in the kernel, through a dedicated nftables table.
//!
//! Other tables are never modified, so this cannot override a table that drops forwarded packets.

use super::{PortMaps, PublishError, Transport};
use crate::network::address::Subnet;
use bramble_net::{Element, Field, OwnedTable, TableChange};
use bramble_protocol::gateway::DNS_PORT;
use std::collections::BTreeSet;
use std::fs;
use std::net::Ipv4Addr;

/// The addresses of systemd-resolved. The host keeps using it when a container publishes port 53.
const RESOLVED_STUBS: &str = "127.0.0.53-127.0.0.54";

/// Publishes ports with DNAT.
#[derive(Debug)]
pub struct NftPublisher {
    bridge: String,
    subnet: Subnet,
    /// Address ranges of containers on other nodes, each as first and last address.
    remote_ranges: Vec<(Ipv4Addr, Ipv4Addr)>,
    table: String,
    /// The ports that this process last wrote to the table.
    written: Option<BTreeSet<Element>>,
    owned: OwnedTable,
}

impl NftPublisher {
    /// Creates a publisher for the containers on `bridge`.
    pub fn new(
        bridge: &str,
        subnet: Subnet,
        remote_ranges: Vec<(Ipv4Addr, Ipv4Addr)>,
    ) -> NftPublisher {
        let (bridge, table) = (bridge.to_string(), table_name(bridge));
        let owned = OwnedTable::new(format!("ip {table}"));
        NftPublisher { bridge, subnet, remote_ranges, table, written: None, owned }
    }

    /// Returns chains that immediately reject connections to containers on other nodes, to which
    /// there is no route.
    fn reject_chains(&self) -> String {
        if self.remote_ranges.is_empty() {
            return String::new();
        }
        let ranges: Vec<String> =
            self.remote_ranges.iter().map(|(from, to)| format!("{from}-{to}")).collect();
        let (ranges, subnet) = (ranges.join(", "), self.subnet);
        let reject_rule = format!(
            "ip daddr != {subnet} ip daddr {{ {ranges} }} reject with icmp type host-unreachable"
        );
        format!(
            "  chain elsewhere {{
    type filter hook forward priority -3; policy accept;
    iifname \"{bridge}\" {reject_rule}
  }}
  chain elsewhere_from_host {{
    type filter hook output priority 0; policy accept;
    {reject_rule}
  }}
",
            bridge = self.bridge
        )
    }

    /// Returns the table with empty maps. Priorities are numeric because nft 1.0.6 does not
    /// accept `dstnat` in the output hook.
    fn script(&self) -> String {
        let (table, bridge, subnet) = (&self.table, &self.bridge, self.subnet);
        let reject_chains = self.reject_chains();
        let dnat_rules = "\
            fib daddr type local meta l4proto tcp dnat to tcp dport map @tcp_ports\n    \
            fib daddr type local meta l4proto udp dnat to udp dport map @udp_ports";
        // First chain: route_localnet lets the bridge carry packets from 127.0.0.1, which would
        // also let a container reach services on the host's loopback. Last chain: responses to
        // clients in a container or on the host's loopback must return through the host, so those
        // clients are masqueraded. Other clients keep their source address.
        format!(
            "\
table ip {table} {{
  map tcp_ports {{ type inet_service : ipv4_addr . inet_service; }}
  map udp_ports {{ type inet_service : ipv4_addr . inet_service; }}
{reject_chains}  chain guard {{
    type filter hook prerouting priority -300; policy accept;
    iifname \"{bridge}\" ip daddr 127.0.0.0/8 drop
  }}
  chain incoming {{
    type nat hook prerouting priority -100; policy accept;
    {dnat_rules}
  }}
  chain local {{
    type nat hook output priority -100; policy accept;
    ip daddr {RESOLVED_STUBS} meta l4proto {{ tcp, udp }} th dport {DNS_PORT} return
    {dnat_rules}
  }}
  chain leaving {{
    type nat hook postrouting priority 100; policy accept;
    ip saddr {subnet} oifname != \"{bridge}\" masquerade
    ip saddr {subnet} oifname \"{bridge}\" ct status dnat masquerade
    ip saddr 127.0.0.0/8 oifname \"{bridge}\" ct status dnat masquerade
  }}
}}
"
        )
    }

    pub fn bridge(&self) -> &str {
        &self.bridge
    }

    /// Writes the table with exactly these ports.
    ///
    /// # Errors
    /// nft is missing, or the kernel rejects the table.
    pub async fn replace(&mut self, maps: &PortMaps) -> Result<(), PublishError> {
        let elements = elements(maps);
        // Deleting the table, even within one transaction, refuses new connections to any port for a moment.
        let update = self.written.take().map(|before| TableChange::between(&before, &elements));
        let (table, declaration) = (self.table.clone(), self.script());
        let replacement = || {
            let commands = format!("table ip {table} {{}}\ndelete table ip {table}\n{declaration}");
            let added = elements.iter().cloned().collect();
            TableChange { added, ..commands.into() }.script(&format!("ip {table}"))
        };
        let written = self.owned.write(update, replacement).await;
        written.map_err(|source| PublishError::Table { table, source })?;
        self.written = Some(elements);
        // Enable this only after writing the table, whose `guard` chain blocks container access to
        // the host's loopback.
        fs::write(self.route_localnet(), "1")
            .map_err(|source| PublishError::Sysctl { path: self.route_localnet(), source })
    }

    fn route_localnet(&self) -> String {
        format!("/proc/sys/net/ipv4/conf/{}/route_localnet", self.bridge)
    }

    /// Keeps outbound connections working on a kernel that rejects the complete table.
    pub async fn masquerade_only(&mut self) {
        let (table, bridge, subnet) = (&self.table, &self.bridge, self.subnet);
        // This table has no chain that guards the host's loopback.
        let _unchanged = fs::write(self.route_localnet(), "0");
        let script = format!(
            "\
table ip {table} {{}}
delete table ip {table}
table ip {table} {{
  chain leaving {{
    type nat hook postrouting priority 100; policy accept;
    ip saddr {subnet} oifname != \"{bridge}\" masquerade
  }}
}}
"
        );
        let _covered_by_the_alert = self.owned.write(None, || script).await;
    }

    /// Returns whether another process has removed or changed the table.
    pub fn is_lost(&mut self) -> bool {
        !self.owned.is_intact()
    }

    pub async fn close(&mut self) {
        self.owned.remove().await;
    }
}

fn table_name(bridge: &str) -> String {
    let sanitize = |c: char| if c.is_ascii_alphanumeric() { c } else { '_' };
    format!("bramble_{}", bridge.chars().map(sanitize).collect::<String>())
}

fn elements(maps: &PortMaps) -> BTreeSet<Element> {
    let elements = maps.iter().map(|((transport, port), to)| Element {
        set: if *transport == Transport::Tcp { "tcp_ports" } else { "udp_ports" }.into(),
        key: vec![Field::Port(*port)],
        value: vec![Field::Address(*to.ip()), Field::Port(to.port())],
    });
    elements.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn table_names_hold_only_word_characters() {
        assert_eq!(table_name("bramble0"), "bramble_bramble0");
        assert_eq!(table_name("br-0.1"), "bramble_br_0_1");
    }
}
