//! Network setup. Every interface that appears is brought up and gets a static, DHCP or link-local
//! address.

pub mod dhcp;
mod linklocal;
mod netlink;
mod wifi;

use super::console::log;
use super::service::{ServiceSpec, Services};
use bramble_image_format::NodeConfig;
use dhcp::Lease;
use nix::sys::signal::{Signal, kill};
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::net::Ipv4Addr;
use std::path::Path;
use std::time::{Duration, Instant};

/// Directory with one state file per interface.
pub const STATE_DIR: &str = "/run/net";
/// A Wi-Fi interface that is not connected after this time is reported to the user.
const WIFI_CONNECT_TIMEOUT: Duration = Duration::from_secs(45);
/// An interface that has not appeared after this time is reported as missing.
const DEVICE_TIMEOUT: Duration = Duration::from_secs(15);
/// ARPHRD_ETHER: Ethernet and Wi-Fi.
const ETHERNET: &str = "1";

/// The configured network interfaces.
#[derive(Default)]
pub struct Network {
    started_at: Option<Instant>,
    known: BTreeSet<String>,
    /// The interface with the static address.
    static_interface: Option<String>,
    /// Problems to report to the user.
    pub warnings: Vec<String>,
    /// When each Wi-Fi interface started connecting.
    wifi_started_at: BTreeMap<String, Instant>,
    /// Each interface's carrier change count at the last check.
    changes: BTreeMap<String, u64>,
}

impl Network {
    /// Sets up the loopback interface, and the DNS servers that replace those from DHCP.
    pub fn start(config: &NodeConfig) -> Self {
        if config.network.address.is_none() && !config.network.dns.is_empty() {
            Lease { dns: config.network.dns.clone(), ..Lease::default() }.save(dhcp::CONFIGURED);
        }
        // Linux would keep using the routes of an interface whose cable is pulled, also with Wi-Fi at hand.
        for family in ["ipv4", "ipv6"] {
            let path = format!("/proc/sys/net/{family}/conf/all/ignore_routes_with_linkdown");
            if let Err(error) = fs::write(&path, "1") {
                log(&format!("{path}: {error}"));
            }
        }
        let result =
            netlink::up("lo").and_then(|()| netlink::add_address("lo", Ipv4Addr::LOCALHOST, 8));
        if let Err(error) = result {
            log(&format!("lo: {error}"));
        }
        Self { started_at: Some(Instant::now()), ..Self::default() }
    }

    /// Sets up new interfaces and stops the services of removed ones.
    pub fn reconcile(&mut self, config: &NodeConfig, hostname: &str, services: &mut Services) {
        let present = physical_interfaces();
        for removed in self.known.difference(&present).cloned().collect::<Vec<_>>() {
            self.known.remove(&removed);
            services.remove(&format!("dhcp {removed}"));
            services.remove(&format!("wifi {removed}"));
            self.wifi_started_at.remove(&removed);
            let _ = fs::remove_file(Path::new(STATE_DIR).join(&removed));
            if self.static_interface.as_ref() == Some(&removed) {
                self.static_interface = None;
            }
            log(&format!("{removed}: interface removed"));
        }
        for interface in present.difference(&self.known.clone()) {
            self.known.insert(interface.clone());
            self.set_up(interface, config, hostname, services);
        }
    }

    /// Renews the lease of each interface that reconnected. It may be on another network, and
    /// udhcpc would not check until half the lease has passed. Without a response, udhcpc restarts
    /// discovery.
    pub fn renew(&mut self, services: &Services) {
        for interface in &self.known {
            let changes = carrier_changes(interface);
            let before = self.changes.insert(interface.clone(), changes);
            if before.is_some_and(|before| before != changes)
                && has_carrier(interface)
                && let Some(client) = services.pid(&format!("dhcp {interface}"))
            {
                let _ = kill(client, Signal::SIGUSR1);
            }
        }
    }

    /// Returns warnings for settings that no interface has taken.
    pub fn unused_settings(&self, config: &NodeConfig) -> Vec<String> {
        let has_settled = self.started_at.is_some_and(|at| at.elapsed() >= DEVICE_TIMEOUT);
        let lacks_radio = config.wifi.is_some() && !self.known.iter().any(|name| is_wifi(name));
        let lacks_interface = config.network.address.is_some() && self.static_interface.is_none();
        let warnings = [
            (
                lacks_radio,
                "[wifi] is ignored: there is no supported radio. Only a Raspberry Pi's is",
            ),
            (lacks_interface, "network.address is ignored: its interface does not exist"),
        ];
        let active = warnings.into_iter().filter(|(applies, _)| *applies && has_settled);
        active.map(|(_, text)| text.into()).collect()
    }

    /// Returns warnings for Wi-Fi interfaces that failed to connect.
    pub fn unconnected(&self, config: &NodeConfig) -> Vec<String> {
        let Some(wifi) = &config.wifi else { return Vec::new() };
        let is_unconnected = |(radio, since): &(&String, &Instant)| {
            since.elapsed() >= WIFI_CONNECT_TIMEOUT && !has_carrier(radio)
        };
        let to_message = |(radio, _): (&String, &Instant)| {
            let name = &wifi.ssid;
            format!(
                "{radio} is not connected to \"{name}\". Check ssid, password and country, and that the network allows WPA2"
            )
        };
        self.wifi_started_at.iter().filter(is_unconnected).map(to_message).collect()
    }

    fn set_up(
        &mut self,
        interface_name: &str,
        config: &NodeConfig,
        hostname: &str,
        services: &mut Services,
    ) {
        if is_wifi(interface_name) {
            let Some(wifi) = &config.wifi else { return };
            match wifi::supplicant(interface_name, wifi) {
                Ok(command) => {
                    let wifi = ServiceSpec::background(&format!("wifi {interface_name}"), command);
                    services.add(ServiceSpec { logged: true, ..wifi });
                    self.wifi_started_at.insert(interface_name.into(), Instant::now());
                }
                Err(reason) => {
                    return self.warnings.push(format!("Wi-Fi is unavailable: {reason}"));
                }
            }
        }
        if let Err(error) = netlink::up(interface_name) {
            log(&format!("{interface_name}: {error}"));
        }
        if is_wifi(interface_name) {
            // The driver accepts this only while the interface is up.
            let iw = ServiceSpec::background(
                &format!("iw {interface_name}"),
                wifi::disable_power_saving(interface_name),
            );
            services.add(ServiceSpec { once: true, logged: true, ..iw });
        }
        // If Wi-Fi is configured, the static address goes to the Wi-Fi interface unless the
        // settings name another.
        let is_static_interface = match &config.network.interface {
            Some(interface) => interface_name == interface,
            None => is_wifi(interface_name) == config.wifi.is_some(),
        };
        match config.network.address {
            Some(address) if is_static_interface && self.static_interface.is_none() => {
                self.static_interface = Some(interface_name.into());
                let lease = Lease {
                    address: Some(address),
                    gateway: config.network.gateway,
                    dns: config.network.dns.clone(),
                    ..Lease::default()
                };
                match dhcp::apply(interface_name, &Lease::default(), &lease) {
                    Ok(()) => log(&format!("{interface_name}: {}/{}", address.0, address.1)),
                    Err(error) => self.warnings.push(format!("{interface_name}: {error}")),
                }
            }
            _ => {
                let command = dhcp::client(interface_name, hostname);
                services.add(ServiceSpec::background(&format!("dhcp {interface_name}"), command));
            }
        }
    }
}

/// Returns the physical interfaces. Bridges and container interfaces have no device.
fn physical_interfaces() -> BTreeSet<String> {
    let Ok(entries) = fs::read_dir("/sys/class/net") else { return BTreeSet::new() };
    let is_physical = |path: &Path| {
        let kind = fs::read_to_string(path.join("type")).unwrap_or_default();
        kind.trim() == ETHERNET && path.join("device").exists()
    };
    let interfaces = entries.flatten().filter(|entry| is_physical(&entry.path()));
    interfaces.filter_map(|entry| entry.file_name().into_string().ok()).collect()
}

fn is_wifi(interface: &str) -> bool {
    let dir = Path::new("/sys/class/net").join(interface);
    dir.join("wireless").exists() || dir.join("phy80211").exists()
}

fn has_carrier(interface: &str) -> bool {
    let path = Path::new("/sys/class/net").join(interface).join("carrier");
    fs::read_to_string(path).is_ok_and(|text| text.trim() == "1")
}

fn carrier_changes(interface: &str) -> u64 {
    let path = Path::new("/sys/class/net").join(interface).join("carrier_changes");
    fs::read_to_string(path).ok().and_then(|text| text.trim().parse().ok()).unwrap_or_default()
}

/// Returns the name and IPv4 address of each interface that has an address.
pub fn addresses() -> Vec<(String, Ipv4Addr)> {
    let with_address =
        |(name, lease): (String, Lease)| lease.address.map(|(address, _)| (name, address));
    Lease::all().into_iter().filter_map(with_address).collect()
}
