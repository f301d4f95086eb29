//! The host's upstream DNS servers, read from its resolver configuration.

use bramble_protocol::gateway::DNS_PORT;
use nix::net::if_::if_nametoindex;
use std::fs;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, SocketAddrV6};
use std::path::PathBuf;
use std::time::SystemTime;

/// The resolver configuration.
const RESOLV_CONF: &str = "/etc/resolv.conf";
/// Public DNS servers, used if the host lists no server other than this gateway. They have
/// different operators, so that DNS survives an outage of either.
const FALLBACK: [SocketAddr; 2] = [
    SocketAddr::new(IpAddr::V4(Ipv4Addr::new(9, 9, 9, 9)), DNS_PORT),
    SocketAddr::new(IpAddr::V4(Ipv4Addr::new(1, 1, 1, 1)), DNS_PORT),
];

/// The upstream servers, reloaded when the file changes.
pub(super) struct Upstream {
    file: PathBuf,
    changed: Option<SystemTime>,
    servers: Vec<SocketAddr>,
}

impl Default for Upstream {
    fn default() -> Self {
        Self { file: RESOLV_CONF.into(), changed: None, servers: Vec::new() }
    }
}

impl Upstream {
    /// Returns the servers to query, in order, excluding `own_addresses`.
    pub fn servers(&mut self, own_addresses: &[IpAddr]) -> Vec<SocketAddr> {
        let changed = fs::metadata(&self.file).and_then(|file| file.modified()).ok();
        if changed.is_none() || changed != self.changed {
            self.servers = parse(&fs::read_to_string(&self.file).unwrap_or_default());
            self.changed = changed;
        }
        let external = self.servers.iter().filter(|server| !own_addresses.contains(&server.ip()));
        let external: Vec<SocketAddr> = external.copied().collect();
        if external.is_empty() { FALLBACK.to_vec() } else { external }
    }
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

    #[test]
    fn upstream_servers_come_from_the_host_and_exclude_the_gateway() {
        let directory = tempfile::tempdir().expect("a directory");
        let file = directory.path().join("resolv.conf");
        let mut upstream = Upstream { file: file.clone(), ..Upstream::default() };
        assert_eq!(upstream.servers(&[]), FALLBACK, "there is no file");
        let text = "# by hand\nsearch lan\nnameserver 127.0.0.1\n nameserver fd00::1 # two\n\
            nameserver x\nnameserver fe80::1%lo\n";
        fs::write(&file, text).expect("it is written");
        let own_addresses =
            ["127.0.0.1", "fd00::1", "fe80::1"].map(|ip| ip.parse().expect("an address"));
        let mut servers = |own_addresses: &[IpAddr]| -> Vec<String> {
            upstream.servers(own_addresses).iter().map(ToString::to_string).collect()
        };
        assert_eq!(servers(&[]), ["127.0.0.1:53", "[fd00::1]:53", "[fe80::1%1]:53"]);
        assert_eq!(servers(&own_addresses[..1]), ["[fd00::1]:53", "[fe80::1%1]:53"]);
        assert_eq!(upstream.servers(&own_addresses), FALLBACK);
    }
}
