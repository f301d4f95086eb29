//! Real nodes on a virtual switch, with links, addresses and power under the test's control.
//!
//! This module injects the faults; the tests check how bramble reacts.

mod capture;
mod register;
mod router;
mod sd_card;
mod switch;

use crate::{Node, NodeBuilder, require_programs};
pub use capture::Capture;
use nix::sys::signal::Signal;
pub use register::{Clients, INITIAL, Register};
use router::Router;
pub use sd_card::SdCard;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use switch::Switch;

/// Programs that a lab needs, besides root privileges.
const TOOLS: [&str; 4] = ["ip", "nft", "tc", "nsenter"];

/// Settings of a host in a lab.
#[derive(Clone, Debug)]
pub struct Host {
    name: String,
    builder: NodeBuilder,
    nat: bool,
    has_router: bool,
}

/// Hosts and the switch that connects them. Everything is removed when it is dropped.
pub struct Lab {
    // Dropped in this order: nodes, switch.
    hosts: Vec<Node>,
    plans: Vec<Host>,
    /// Processes that hold the hosts' networks; a host has a new one after a reboot, and clients
    /// need it.
    networks: Arc<Vec<AtomicU32>>,
    addresses: Vec<String>,
    routers: Vec<Option<Router>>,
    switch: Switch,
}

impl Host {
    /// Creates a host that starts bramble with this subcommand.
    pub fn new(name: &str, role: &str) -> Self {
        let builder = Node::builder().name(name).role(role).own_boot();
        Self { name: name.into(), builder, nat: false, has_router: false }
    }

    /// Add an argument.
    pub fn arg(mut self, argument: &str) -> Self {
        self.builder = self.builder.arg(argument);
        self
    }

    /// Set an environment variable.
    pub fn env(mut self, name: &str, value: &str) -> Self {
        self.builder = self.builder.env(name, value.as_ref());
        self
    }

    /// Puts the host behind a NAT router, which has the host's address on the switch. The host
    /// joins the first host by address, because mDNS does not cross a router.
    pub fn behind_router(mut self) -> Self {
        self.has_router = true;
        self.arg("--join").arg(&format!("{}:7443", address(0, 0)))
    }

    /// Puts the host's data directory on a card, which must outlive the lab.
    pub fn on_card(mut self, card: &SdCard) -> Self {
        self.builder = self.builder.on_disk(card.disk.clone());
        self
    }

    /// Adds a NAT interface as the first interface. It has the same address on every such host.
    pub fn nat(mut self) -> Self {
        self.nat = true;
        self
    }
}

impl Lab {
    /// Set the hosts up, with cables and with addresses of one network. Does not start bramble.
    pub fn new(plans: Vec<Host>) -> Self {
        require_programs(&TOOLS);
        let hosts: Vec<Node> = plans.iter().map(|plan| plan.builder.clone().prepare()).collect();
        let networks = hosts.iter().map(|host| AtomicU32::new(host.network_pid())).collect();
        let addresses = (0..hosts.len()).map(|host| address(0, host)).collect();
        let switch = Switch::new();
        let networks = Arc::new(networks);
        let routers = plans.iter().map(|plan| plan.has_router.then(Router::new)).collect();
        let lab = Self { hosts, plans, networks, addresses, routers, switch };
        lab.all_hosts().for_each(|host| lab.plug(host));
        lab.assign_addresses(&(0..lab.hosts.len()).collect::<Vec<_>>());
        lab
    }

    /// Returns the process that holds the network at the end of a host's cable to the switch.
    fn pid(&self, host: usize) -> u32 {
        self.routers[host].as_ref().map_or_else(|| self.hosts[host].network_pid(), Router::pid)
    }

    fn plug(&self, host: usize) {
        self.switch.plug(host, self.pid(host), self.plans[host].nat);
        if let Some(router) = &self.routers[host] {
            router.connect(host, self.hosts[host].network_pid());
        }
    }

    fn assign_addresses(&self, hosts: &[usize]) {
        let assignment = |host: &usize| (self.pid(*host), format!("{}/24", self.addresses[*host]));
        switch::renumber(&hosts.iter().map(assignment).collect::<Vec<_>>());
    }

    /// Returns the indexes of all hosts.
    pub fn all_hosts(&self) -> std::ops::Range<usize> {
        0..self.hosts.len()
    }

    pub fn node(&self, host: usize) -> &Node {
        &self.hosts[host]
    }

    pub fn node_mut(&mut self, host: usize) -> &mut Node {
        &mut self.hosts[host]
    }

    /// Returns the index of the host with this name.
    pub fn named(&self, name: &str) -> usize {
        let index = self.plans.iter().position(|plan| plan.name == name);
        index.unwrap_or_else(|| panic!("no host is called {name}"))
    }

    pub fn address(&self, host: usize) -> &str {
        &self.addresses[host]
    }

    /// Returns the PIDs that hold the hosts' network namespaces, updated when a host reboots.
    pub fn networks(&self) -> Arc<Vec<AtomicU32>> {
        self.networks.clone()
    }

    /// Start bramble on hosts, without waiting.
    pub fn start(&mut self, hosts: impl IntoIterator<Item = usize>) {
        for host in hosts {
            self.hosts[host].spawn();
        }
    }

    /// Kill only bramble; its executors and tasks keep running.
    pub fn kill(&mut self, host: usize) {
        self.hosts[host].stop(Signal::SIGKILL);
    }

    /// Cuts the power: the host sends nothing more, and loses its unsynced writes.
    pub fn power_off(&mut self, host: usize) {
        self.switch.set_port(host, false);
        self.hosts[host].power_off();
    }

    /// Boot a host that was off, and start bramble there.
    pub fn power_on(&mut self, host: usize) {
        self.boot(host);
        self.hosts[host].spawn();
    }

    /// Boot a host that was off: a new kernel, the old disk. Does not start bramble.
    pub fn boot(&mut self, host: usize) {
        self.hosts[host].reboot();
        self.networks[host].store(self.hosts[host].network_pid(), Ordering::SeqCst);
        self.plug(host);
        self.assign_addresses(&[host]);
    }

    /// Pull a host's cable.
    pub fn cut(&self, host: usize) {
        self.switch.set_port(host, false);
    }

    /// Plugs a host's cable back in.
    pub fn reconnect(&self, host: usize) {
        self.switch.set_port(host, true);
    }

    /// Starts or stops dropping the host's outgoing packets.
    pub fn drop_outgoing(&self, host: usize, enabled: bool) {
        self.switch.drop_outgoing(host, enabled);
    }

    /// Starts or stops dropping the host's incoming packets.
    pub fn drop_incoming(&self, host: usize, enabled: bool) {
        self.switch.drop_incoming(self.pid(host), enabled);
    }

    /// Drops the packets from a host that match an nftables expression; `None` ends that.
    pub fn drop_matching(&self, host: usize, expression: Option<&str>) {
        self.switch.drop_matching(host, expression);
    }

    /// Starts recording the frames that pass the switch.
    pub fn capture(&self) -> Capture {
        self.switch.capture()
    }

    /// Split the hosts into groups that cannot reach each other. A host in no group reaches all.
    pub fn split(&self, groups: &[&[usize]]) {
        for group in groups {
            let others =
                groups.iter().filter(|other| *other != group).flat_map(|other| other.iter());
            let others: Vec<usize> = others.copied().collect();
            for host in *group {
                self.switch.ignore(self.pid(*host), &others);
            }
        }
    }

    /// Undo [`Lab::split`].
    pub fn unite(&self) {
        for host in self.all_hosts() {
            self.switch.ignore(self.pid(host), &[]);
        }
    }

    /// Limits a host's link to `kilobits` per second in each direction. `None` removes the limit.
    pub fn slow(&self, host: usize, kilobits: Option<u32>) {
        self.switch.slow(host, self.pid(host), kilobits);
    }

    /// Give all hosts addresses of another network, all at once.
    pub fn renumber(&mut self, network: u8) {
        self.addresses = self.all_hosts().map(|host| address(network, host)).collect();
        self.assign_addresses(&self.all_hosts().collect::<Vec<_>>());
    }

    /// Gives one host, or its router, another address in the first network.
    pub fn readdress(&mut self, host: usize) {
        self.addresses[host] = address(0, 100 + host);
        self.assign_addresses(&[host]);
    }

    /// Give each host the address that the next one had, all at once.
    pub fn rotate_addresses(&mut self) {
        self.addresses.rotate_left(1);
        self.assign_addresses(&self.all_hosts().collect::<Vec<_>>());
    }
}

fn address(network: u8, host: usize) -> String {
    format!("10.77.{network}.{}", host + 1)
}

impl Drop for Lab {
    fn drop(&mut self) {
        // Faster than stopping six nodes one after another; the harness removes what is left.
        for host in &mut self.hosts {
            host.kill_all();
        }
    }
}
