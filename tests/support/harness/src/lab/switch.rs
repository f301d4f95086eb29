//! An Ethernet switch: a bridge in a network namespace of its own, with a port for each host.
//!
//! Owns cables, addresses and their faults. Has nothing to do with bramble.

use super::capture::Capture;
use crate::namespace::anchor;
use std::io::Write;
use std::process::{Child, Command, Stdio};

/// The network interface at the host's end of its cable.
pub const HOST_INTERFACE: &str = "eth0";
/// The NAT interface that VirtualBox gives every guest: it has the same address everywhere and no
/// route to the other guests.
pub const NAT_INTERFACE: &str = "nat0";
const NAT_ADDRESS: &str = "10.0.2.15/24";
const NAT_GATEWAY: &str = "10.0.2.2";
/// This priority makes the chains see packets before bramble's chains do.
const CHAIN: &str = "type filter hook ingress device \"DEVICE\" priority -500";

/// The switch. When it is dropped, its namespace and all cables are removed.
pub struct Switch {
    anchor: Child,
}

/// Runs a command to completion, and panics with its stderr if it fails.
pub(super) fn run_or_panic(mut command: Command) {
    let output = command.output().unwrap_or_else(|error| panic!("{command:?}: {error}"));
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{command:?}: {}: {stderr}", output.status);
}

/// A command in the network of `pid`.
pub(super) fn inside(pid: u32, program: &str, arguments: &str) -> Command {
    let mut command = Command::new("nsenter");
    command.arg(format!("--net=/proc/{pid}/ns/net")).arg(program);
    command.args(arguments.split_whitespace());
    command
}

/// Replace the rules of `table` in the network of `pid`; without rules, remove the table.
fn filter(pid: u32, table: &str, device: &str, rules: &[String]) {
    // If the table is added first, the deletion never fails.
    let mut script = format!("add table netdev {table}\ndelete table netdev {table}\n");
    if !rules.is_empty() {
        let chain = CHAIN.replace("DEVICE", device);
        script +=
            &format!("add table netdev {table}\nadd chain netdev {table} in {{ {chain} ; }}\n");
        for rule in rules {
            script += &format!("add rule netdev {table} in {rule}\n");
        }
    }
    let mut command = inside(pid, "nft", "-f -");
    let mut child = command.stdin(Stdio::piped()).spawn().expect("nft starts");
    child.stdin.take().expect("piped").write_all(script.as_bytes()).expect("stdin is writable");
    assert!(child.wait().expect("nft ends").success(), "{script}");
}

impl Switch {
    /// An empty switch. Multicast goes to every port, as on a switch without IGMP snooping.
    pub fn new() -> Self {
        let switch = Self { anchor: anchor(None) };
        switch.run("ip", "link add br0 type bridge mcast_snooping 0 forward_delay 0");
        switch.run("ip", "link set br0 up");
        switch
    }

    fn run(&self, program: &str, arguments: &str) {
        run_or_panic(inside(self.anchor.id(), program, arguments));
    }

    /// The hardware address of a host.
    fn mac(host: usize) -> String {
        format!("02:b7:00:00:00:{:02x}", host + 1)
    }

    /// Connect a host whose network `pid` holds; with `nat`, it gets a NAT interface first.
    pub fn plug(&self, host: usize, pid: u32, nat: bool) {
        // The cable of a host that was switched off stays until the kernel has removed its network.
        let old = format!("link del p{host}");
        inside(self.anchor.id(), "ip", &old).stderr(Stdio::null()).status().expect("ip runs");
        let switch_pid = self.anchor.id();
        if nat {
            self.cable(&format!("n{host}"), pid, NAT_INTERFACE);
            run_or_panic(inside(pid, "ip", &format!("addr add {NAT_ADDRESS} dev {NAT_INTERFACE}")));
            run_or_panic(inside(pid, "ip", &format!("link set {NAT_INTERFACE} up")));
            run_or_panic(inside(pid, "ip", &format!("route add default via {NAT_GATEWAY}")));
        }
        let port = format!("p{host}");
        self.cable(&port, pid, HOST_INTERFACE);
        run_or_panic(inside(switch_pid, "ip", &format!("link set {port} master br0")));
        run_or_panic(inside(
            pid,
            "ip",
            &format!("link set {HOST_INTERFACE} address {}", Self::mac(host)),
        ));
        run_or_panic(inside(pid, "ip", &format!("link set {HOST_INTERFACE} up")));
    }

    /// A cable from this switch, not connected to the bridge yet.
    fn cable(&self, port: &str, pid: u32, interface: &str) {
        let switch_pid = self.anchor.id();
        let veth_args = format!(
            "link add {port} netns {switch_pid} type veth peer name {interface} netns {pid}"
        );
        run_or_panic({
            let mut command = Command::new("ip");
            command.args(veth_args.split(' '));
            command
        });
        self.run("ip", &format!("link set {port} up"));
    }

    pub fn capture(&self) -> Capture {
        Capture::start(self.anchor.id())
    }

    /// Drops the packets from a host that match an nftables expression; `None` ends that.
    pub fn drop_matching(&self, host: usize, expression: Option<&str>) {
        let rules: Vec<String> =
            expression.iter().map(|expression| format!("{expression} drop")).collect();
        filter(self.anchor.id(), &format!("matching{host}"), &format!("p{host}"), &rules);
    }

    /// Unplug or plug in a host's cable at the switch.
    pub fn set_port(&self, host: usize, up: bool) {
        self.run("ip", &format!("link set p{host} {}", if up { "up" } else { "down" }));
    }

    /// Drop all packets from the host; those to it arrive.
    pub fn drop_outgoing(&self, host: usize, enabled: bool) {
        let rules = if enabled { vec!["drop".to_string()] } else { Vec::new() };
        filter(self.anchor.id(), &format!("mute{host}"), &format!("p{host}"), &rules);
    }

    /// Drop all packets to the host (whose network `pid` holds), or none.
    pub fn drop_incoming(&self, pid: u32, enabled: bool) {
        let rules = if enabled { vec!["drop".to_string()] } else { Vec::new() };
        filter(pid, "deaf", HOST_INTERFACE, &rules);
    }

    /// Drop all packets from these other hosts to a host (whose network `pid` holds).
    pub fn ignore(&self, pid: u32, others: &[usize]) {
        let rule = |other: &usize| format!("ether saddr {} drop", Self::mac(*other));
        filter(pid, "ignored", HOST_INTERFACE, &others.iter().map(rule).collect::<Vec<_>>());
    }

    /// Limits the link to `kilobits` per second in each direction; `None` removes the limit.
    pub fn slow(&self, host: usize, pid: u32, kilobits: Option<u32>) {
        for (network, device) in
            [(self.anchor.id(), format!("p{host}")), (pid, HOST_INTERFACE.to_string())]
        {
            let qdisc = match kilobits {
                Some(rate) => {
                    format!("replace dev {device} root tbf rate {rate}kbit burst 4kb latency 300ms")
                }
                None => format!("del dev {device} root"),
            };
            run_or_panic(inside(network, "tc", &format!("qdisc {qdisc}")));
        }
    }
}

impl Default for Switch {
    fn default() -> Self {
        Self::new()
    }
}

impl Drop for Switch {
    fn drop(&mut self) {
        let _ = self.anchor.kill();
        let _ = self.anchor.wait();
    }
}

/// Give hosts new addresses, all at once. Each item is the process that holds the host's network,
/// and an address with its prefix length.
pub fn renumber(hosts: &[(u32, String)]) {
    let change = |(pid, address): &(u32, String)| {
        let script = format!(
            "ip addr flush dev {HOST_INTERFACE} scope global && \
             ip addr add {address} brd + dev {HOST_INTERFACE}"
        );
        let mut command = Command::new("nsenter");
        command.arg(format!("--net=/proc/{pid}/ns/net")).args(["sh", "-ec", &script]);
        command.spawn().expect("sh starts")
    };
    let started: Vec<Child> = hosts.iter().map(change).collect();
    for mut child in started {
        assert!(child.wait().expect("sh ends").success(), "{hosts:?}");
    }
}
