//! The hook that busybox's udhcpc runs when a lease changes.
//!
//! The hook is this binary, invoked through the symlink `/run/dhcp-event`. This avoids a shell
//! script and keeps the state of all interfaces in one format: a file per interface in `/run/net`.

use super::super::console::{self, log};
use super::super::tree::{RESOLV_CONF, write_file};
use super::netlink::Route;
use super::{STATE_DIR, linklocal, netlink};
use bramble_image_format::layout::{BUSYBOX, ROOT_INIT};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde::{Deserialize, Serialize};
use std::fs;
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};

/// The symlink through which udhcpc runs this binary.
pub const EVENT: &str = "/run/dhcp-event";
/// The name of a lease without an interface, whose DNS servers replace those of all others.
pub const CONFIGURED: &str = "bramble.toml";
/// A smaller MTU is a mistake of the DHCP server, and too small for IPv6 and QUIC.
const MTU_MIN: u16 = 1280;
/// Ethernet is preferred over Wi-Fi. Each interface adds its index, because a route replaces one with the same metric.
const METRIC_WIRED: u32 = 100;
const METRIC_WIFI: u32 = 1_000_000;

/// The addresses of an interface.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lease {
    pub address: Option<(Ipv4Addr, u8)>,
    pub gateway: Option<Ipv4Addr>,
    /// The classless static routes (option 121) other than the default route.
    #[serde(default)]
    pub routes: Vec<Route>,
    #[serde(default)]
    pub dns: Vec<IpAddr>,
    #[serde(default)]
    pub ntp: Vec<IpAddr>,
    #[serde(default)]
    pub search: Vec<String>,
    #[serde(default)]
    pub mtu: Option<u16>,
    /// Whether this is a self-assigned link-local address.
    #[serde(default)]
    pub own: bool,
}

impl Lease {
    fn path(interface: &str) -> PathBuf {
        Path::new(STATE_DIR).join(interface)
    }

    fn all_routes(&self) -> Vec<Route> {
        let default = self.gateway.map(|gateway| Route {
            network: Ipv4Addr::UNSPECIFIED,
            prefix: 0,
            gateway,
        });
        default.iter().chain(&self.routes).copied().collect()
    }

    pub fn read(interface: &str) -> Lease {
        let text = fs::read_to_string(Self::path(interface)).unwrap_or_default();
        serde_json::from_str(&text).unwrap_or_default()
    }

    /// Returns the leases of all interfaces, by name.
    pub fn all() -> Vec<(String, Lease)> {
        let Ok(entries) = fs::read_dir(STATE_DIR) else { return Vec::new() };
        let names = entries.flatten().filter_map(|entry| entry.file_name().into_string().ok());
        let mut all: Vec<_> = names.map(|name| (name.clone(), Lease::read(&name))).collect();
        all.sort_by(|a, b| a.0.cmp(&b.0));
        all
    }

    /// Stores the lease, and updates the list of DNS servers.
    pub fn save(&self, interface: &str) {
        let text = serde_json::to_string(self).unwrap_or_default();
        write_file(&Self::path(interface).to_string_lossy(), &text, 0o644);
        write_file(RESOLV_CONF, resolv_conf(&Lease::all()), 0o644);
    }
}

fn resolv_conf(leases: &[(String, Lease)]) -> String {
    let is_configured = leases.iter().any(|(name, _)| name == CONFIGURED);
    let sources = leases.iter().filter(|(name, _)| !is_configured || name == CONFIGURED);
    let mut servers: Vec<IpAddr> = Vec::new();
    for server in sources.flat_map(|(_, lease)| &lease.dns) {
        if !servers.contains(server) {
            servers.push(*server);
        }
    }
    let search = leases.iter().map(|(_, lease)| &lease.search).find(|names| !names.is_empty());
    let search = search.map(|names| format!("search {}\n", names.join(" ")));
    // Resolvers use only the first three.
    servers.iter().take(3).map(|server| format!("nameserver {server}\n")).chain(search).collect()
}

/// Returns the udhcpc command that obtains and renews an interface's lease.
pub fn client(interface: &str, hostname: &str) -> Vec<String> {
    if !Path::new(EVENT).exists() {
        let _ = std::os::unix::fs::symlink(ROOT_INIT, EVENT);
    }
    let name = format!("hostname:{hostname}");
    // Send six requests in 12 seconds, pause for 20 seconds, and repeat forever.
    let args = [
        BUSYBOX,
        "udhcpc",
        "-f",
        "-i",
        interface,
        "-s",
        EVENT,
        "-x",
        &name,
        "-t",
        "6",
        "-T",
        "2",
        "-A",
        "20",
        "-O",
        "ntpsrv",
        "-O",
        "search",
        "-O",
        "mtu",
        "-O",
        "staticroutes",
    ];
    args.map(String::from).to_vec()
}

/// Handles a udhcpc event. `event` is the hook's first argument, and the lease is in the
/// environment.
pub fn event(event: &str) -> i32 {
    let variable = |name: &str| std::env::var(name).ok();
    let Some(interface) = variable("interface") else { return 1 };
    // Log to the console directly, because udhcpc's output is discarded.
    console::open();
    let changed = match event {
        "deconfig" => netlink::up(&interface),
        "bound" | "renew" => bound(&interface, &parse(variable)),
        "leasefail" | "nak" => failed(&interface),
        _ => Ok(()),
    };
    if let Err(error) = changed {
        log(&format!("{interface}: {event}: {error}"));
    }
    // Signal PID 1 to reload the network state.
    let _ = kill(Pid::from_raw(1), Signal::SIGHUP);
    0
}

fn parse(variable: impl Fn(&str) -> Option<String>) -> Lease {
    let list = |name: &str| -> Vec<IpAddr> {
        let text = variable(name).unwrap_or_default();
        text.split_ascii_whitespace().filter_map(|token| token.parse().ok()).collect()
    };
    let address = variable("ip").and_then(|text| text.parse().ok());
    let prefix = variable("mask").and_then(|text| text.parse().ok()).unwrap_or(24);
    let router = variable("router").unwrap_or_default();
    let domains = variable("search").or_else(|| variable("domain")).unwrap_or_default();
    let is_domain =
        |name: &&str| name.chars().all(|c| c.is_ascii_alphanumeric() || "-._".contains(c));
    let routes = parse_routes(&variable("staticroutes").unwrap_or_default());
    let (default, routes): (Vec<_>, _) = routes.into_iter().partition(|route| route.prefix == 0);
    let router = router.split_ascii_whitespace().find_map(|token| token.parse().ok());
    Lease {
        search: domains.split_ascii_whitespace().filter(is_domain).map(String::from).collect(),
        mtu: variable("mtu").and_then(|text| text.parse().ok()).filter(|mtu| *mtu >= MTU_MIN),
        address: address.map(|address| (address, prefix)),
        gateway: default.first().map(|route| route.gateway).or(router),
        routes,
        dns: list("dns"),
        ntp: list("ntpsrv"),
        own: false,
    }
}

/// Parses pairs such as `10.0.0.0/8 192.168.1.1`.
fn parse_routes(text: &str) -> Vec<Route> {
    let words = Vec::from_iter(text.split_ascii_whitespace());
    let parse = |[destination, gateway]: &[&str; 2]| {
        let (network, prefix) = destination.split_once('/')?;
        Some(Route {
            network: network.parse().ok()?,
            prefix: prefix.parse().ok()?,
            gateway: gateway.parse().ok()?,
        })
    };
    words.as_chunks().0.iter().filter_map(parse).collect()
}

fn bound(interface: &str, lease: &Lease) -> io::Result<()> {
    let before = Lease::read(interface);
    apply(interface, &before, lease)?;
    if before.address != lease.address
        && let Some((address, prefix)) = lease.address
    {
        log(&format!("{interface}: leased {address}/{prefix} from DHCP"));
    }
    Ok(())
}

/// Reconfigures an interface from the `before` lease to the new lease.
pub fn apply(interface: &str, before: &Lease, lease: &Lease) -> io::Result<()> {
    if let Some((old, prefix)) = before.address
        && before.address != lease.address
    {
        netlink::remove_address(interface, old, prefix)?;
    }
    // Some drivers reset the link at each change, so a renewal leaves the MTU alone.
    if let Some(mtu) = lease.mtu.filter(|_| lease.mtu != before.mtu)
        && let Err(error) = fs::write(format!("/sys/class/net/{interface}/mtu"), mtu.to_string())
    {
        log(&format!("{interface}: failed to set the MTU {mtu} from DHCP: {error}"));
    }
    if let Some((address, prefix)) = lease.address {
        netlink::add_address(interface, address, prefix)?;
    }
    let metric = netlink::index(interface)?
        + if super::is_wifi(interface) { METRIC_WIFI } else { METRIC_WIRED };
    let (routes, earlier) = (lease.all_routes(), before.all_routes());
    let withdrawn = earlier.iter().filter(|route| !routes.contains(route));
    // A bad route must cost neither the other routes nor the DNS servers.
    let removed = withdrawn.map(|route| netlink::remove_route(interface, *route, metric));
    let added = routes.iter().map(|route| netlink::add_route(interface, *route, metric));
    let results = Vec::from_iter(removed.chain(added));
    lease.save(interface);
    results.into_iter().collect()
}

fn failed(interface: &str) -> io::Result<()> {
    // A lease that cannot be renewed has expired, and another host may have the address by now.
    let before = Lease::read(interface);
    if before.own || !super::has_carrier(interface) {
        return Ok(());
    }
    let address = linklocal::assign(interface)?;
    if let Some((old, prefix)) = before.address {
        netlink::remove_address(interface, old, prefix)?;
    }
    let lease =
        Lease { address: Some((address, linklocal::PREFIX)), own: true, ..Lease::default() };
    lease.save(interface);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_classless_default_route_replaces_the_router() {
        let lease = parse(|name| match name {
            "router" => Some("10.0.0.1".into()),
            "staticroutes" => Some("172.31.1.1/32 0.0.0.0 0.0.0.0/0 172.31.1.1 odd".into()),
            _ => None,
        });
        let network = Ipv4Addr::new(172, 31, 1, 1);
        assert_eq!(lease.gateway, Some(network));
        assert_eq!(lease.routes, [Route { network, prefix: 32, gateway: Ipv4Addr::UNSPECIFIED }]);
    }

    #[test]
    fn udhcpc_variables_are_parsed() {
        let variables = [
            ("ip", "10.0.2.15"),
            ("mask", "22"),
            ("domain", "home.arpa ;evil"),
            ("mtu", "1400"),
            ("router", "10.0.2.2 10.0.2.9"),
            ("dns", "10.0.2.3 nonsense 10.0.2.4"),
        ];
        let variable = |name: &str| {
            variables.iter().find(|(key, _)| *key == name).map(|(_, value)| value.to_string())
        };
        let lease = parse(variable);
        assert_eq!(lease.address, Some((Ipv4Addr::new(10, 0, 2, 15), 22)));
        assert_eq!(lease.gateway, Some(Ipv4Addr::new(10, 0, 2, 2)));
        assert_eq!(lease.dns.len(), 2);
        assert_eq!(parse(|_| None), Lease::default());
        let text = serde_json::to_string(&lease).unwrap();
        assert_eq!(serde_json::from_str::<Lease>(&text).unwrap(), lease);
        let leases = [("eth0".to_string(), lease.clone()), ("wlan0".to_string(), lease)];
        assert_eq!(leases[0].1.mtu, Some(1400));
        let expected = "nameserver 10.0.2.3\nnameserver 10.0.2.4\nsearch home.arpa\n";
        assert_eq!(resolv_conf(&leases), expected);
        let configured = Lease { dns: vec![Ipv4Addr::new(10, 9, 9, 9).into()], ..Lease::default() };
        let leases = [leases[0].clone(), (CONFIGURED.into(), configured)];
        assert_eq!(resolv_conf(&leases), "nameserver 10.9.9.9\nsearch home.arpa\n");
    }
}
