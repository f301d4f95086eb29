//! The lab network: a namespace with a bridge for the machines, linked to the host by a veth pair
//! so that `curl` reaches them. It has no uplink, because nodes need no internet access.

use super::config::address_in;
use super::error::LabError;
use super::machine::command;
use super::settings::PREFIX_BITS;
use bramble_disk::error::ErrorContext;
use bramble_disk::tool::run;
use ipnet::Ipv4Net;
use serde::Deserialize;
use std::net::Ipv4Addr;
use std::path::Path;

pub const IP: &str = "ip";
const BRIDGE: &str = "lab0";
/// Name of the veth end inside the namespace.
const VETH_PEER: &str = "host0";
const NAMESPACES: &str = "/run/netns";
/// VPNs install two /1 routes instead of a default route.
const DEFAULT_BITS_MAX: u8 = 1;

/// One lab's network.
pub struct Network {
    /// The name of its namespace.
    pub namespace: String,
    /// The host's end of the veth pair.
    veth: String,
    /// A /24 network.
    network: Ipv4Addr,
    /// This host's address in the network.
    host: Ipv4Addr,
}

impl Network {
    /// Returns the network of the lab with this short ID.
    pub fn of(id: &str, network: Ipv4Addr, host: Ipv4Addr) -> Network {
        let (namespace, veth) = (format!("bramble-lab-{id}"), format!("blab-{id}"));
        Network { namespace, veth, network, host }
    }

    fn namespace_exists(&self) -> bool {
        Path::new(NAMESPACES).join(&self.namespace).exists()
    }

    /// Creates the network, or any parts of it that are missing.
    ///
    /// # Errors
    /// The host already uses these addresses, or an `ip` command failed.
    pub fn make(&self) -> Result<(), LabError> {
        if !self.has_veth() {
            self.check_free()?;
        }
        if !self.namespace_exists() {
            ip(&["netns", "add", &self.namespace])?;
        }
        let netns_args = ["-n", &self.namespace];
        let ip_in_netns = |args: &[&str]| ip(&[&netns_args[..], args].concat());
        if ip_in_netns(&["link", "show", BRIDGE]).is_err() {
            // Disable the forwarding delay and snooping, so that multicast discovery works as soon
            // as a machine starts.
            let bridge = ["type", "bridge", "forward_delay", "0", "mcast_snooping", "0"];
            ip_in_netns(&[&["link", "add", BRIDGE][..], &bridge].concat())?;
        }
        ip_in_netns(&["link", "set", "lo", "up"])?;
        ip_in_netns(&["link", "set", BRIDGE, "up"])?;
        if !self.has_veth() {
            let peer = ["peer", "name", VETH_PEER, "netns", &self.namespace];
            ip(&[&["link", "add", &self.veth, "type", "veth"][..], &peer].concat())?;
        }
        ip_in_netns(&["link", "set", VETH_PEER, "master", BRIDGE, "up"])?;
        let address = format!("{}/{PREFIX_BITS}", self.host);
        ip(&["addr", "replace", &address, "dev", &self.veth])?;
        ip(&["link", "set", &self.veth, "up"])?;
        Ok(())
    }

    fn has_veth(&self) -> bool {
        Path::new("/sys/class/net").join(&self.veth).exists()
    }

    /// Removes the network, even if it is incomplete.
    ///
    /// # Errors
    /// The `ip` command failed.
    pub fn remove(&self) -> Result<(), LabError> {
        if self.has_veth() {
            ip(&["link", "del", &self.veth])?;
        }
        if self.namespace_exists() {
            ip(&["netns", "del", &self.namespace])?;
        }
        Ok(())
    }

    /// Creates a machine's TAP device on the bridge and returns its name.
    ///
    /// # Errors
    /// The `ip` command failed.
    pub fn create_tap(&self, machine_ip: Ipv4Addr) -> Result<String, LabError> {
        self.remove_tap(machine_ip);
        let name = tap_name(machine_ip);
        let netns_args = ["-n", &self.namespace];
        ip(&[&netns_args[..], &["tuntap", "add", &name, "mode", "tap"]].concat())?;
        ip(&[&netns_args[..], &["link", "set", &name, "master", BRIDGE, "up"]].concat())?;
        Ok(name)
    }

    /// Removes a machine's TAP device, if it exists.
    pub fn remove_tap(&self, machine_ip: Ipv4Addr) {
        let name = tap_name(machine_ip);
        let _ = ip(&["-n", &self.namespace, "link", "del", &name]);
    }

    /// Checks that no route on the host overlaps the lab network.
    fn check_free(&self) -> Result<(), LabError> {
        let text = ip(&["-4", "-json", "route", "show", "table", "all"])?;
        let routes: Vec<Route> = serde_json::from_slice(&text)
            .map_err(std::io::Error::from)
            .with_context(|| "failed to read the host's routes".into())?;
        let first = u32::from(self.network);
        match routes.iter().find(|route| route.dev != self.veth && route.overlaps(first)) {
            Some(Route { dst, dev }) => Err(LabError::refused(format!(
                "{}/{PREFIX_BITS} is in use on this host ({dst} via {}). Move the lab's \
                 machines to another network, for example {}",
                self.network,
                if dev.is_empty() { "no interface" } else { dev },
                other(self.network)
            ))),
            None => Ok(()),
        }
    }
}

/// Returns a TAP device name that fits the 15-character limit for interface names.
fn tap_name(machine_ip: Ipv4Addr) -> String {
    format!("tap{}", machine_ip.octets()[3])
}

fn ip(args: &[&str]) -> Result<Vec<u8>, LabError> {
    Ok(run(command(IP).args(args))?)
}

/// Returns another network to suggest.
fn other(network: Ipv4Addr) -> Ipv4Addr {
    let [a, b, c, _] = network.octets();
    Ipv4Addr::new(a, b, c.wrapping_add(1), 0)
}

/// Returns the address for the host, which is the first address not assigned to a machine.
pub fn host_address(network: Ipv4Addr, used_ips: &[Ipv4Addr]) -> Result<Ipv4Addr, LabError> {
    let mut free_ips =
        (1..=254).map(|last| address_in(network, last)).filter(|ip| !used_ips.contains(ip));
    free_ips
        .next()
        .ok_or_else(|| LabError::refused("the lab network has no free address for this host"))
}

/// An entry in the host's routing table.
#[derive(Deserialize)]
struct Route {
    /// `default`, an IP address or a CIDR prefix.
    #[serde(default)]
    dst: String,
    #[serde(default)]
    dev: String,
}

impl Route {
    /// Returns whether the route overlaps a /24 network.
    fn overlaps(&self, network: u32) -> bool {
        let (address, bits) = self.dst.split_once('/').unwrap_or((&self.dst, "32"));
        let (Ok(address), Ok(bits)) = (address.parse::<Ipv4Addr>(), bits.parse::<u8>()) else {
            return false;
        };
        if bits <= DEFAULT_BITS_MAX || bits > 32 {
            return false;
        }
        Ipv4Net::new(address, bits.min(PREFIX_BITS))
            .is_ok_and(|route| route.contains(&Ipv4Addr::from(network)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn overlapping_routes_are_detected() {
        let network = u32::from(Ipv4Addr::new(192, 168, 57, 0));
        for (dst, expected) in [
            ("default", false),
            ("0.0.0.0/1", false),
            ("128.0.0.0/1", false),
            ("192.168.57.0/24", true),
            ("192.168.57.4", true),
            ("192.168.57.128/25", true),
            ("192.168.0.0/16", true),
            ("192.0.0.0/8", true),
            ("192.168.58.0/24", false),
            ("10.0.0.0/8", false),
            ("nonsense/x", false),
        ] {
            let route = Route { dst: dst.into(), dev: "eth0".into() };
            assert_eq!(route.overlaps(network), expected, "{dst}");
        }
    }

    #[test]
    fn host_gets_the_first_unused_address() {
        let network = Ipv4Addr::new(10, 0, 0, 0);
        let mut used_ips = Vec::new();
        for last in 1..=254 {
            assert_eq!(host_address(network, &used_ips).unwrap(), address_in(network, last));
            used_ips.push(address_in(network, last));
        }
        assert!(host_address(network, &used_ips).is_err());
        assert!(tap_name(used_ips[253]).len() <= 15);
    }
}
