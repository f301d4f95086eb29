//! A home router between a host and the switch: it translates addresses and lets nothing in.

use super::switch::{HOST_INTERFACE, inside, run_or_panic};
use crate::namespace::anchor;
use std::process::Child;

/// Random source ports make the NAT symmetric, so two hosts behind routers cannot meet by chance.
const RULES: &str = "table ip nat { chain out { type nat hook postrouting priority 100 ; \
    oifname eth0 masquerade fully-random ; } ; }";

/// The router. When it is dropped, its namespace and cables are removed.
pub struct Router {
    anchor: Child,
}

impl Router {
    pub fn new() -> Self {
        let router = Self { anchor: anchor(None) };
        run_or_panic(inside(router.pid(), "nft", RULES));
        run_or_panic(inside(router.pid(), "busybox", "sysctl -w net.ipv4.ip_forward=1"));
        router
    }

    /// Returns the process that holds the router's network.
    pub fn pid(&self) -> u32 {
        self.anchor.id()
    }

    /// Connects the host whose network `pid` holds, and gives it a private address.
    pub fn connect(&self, host: usize, pid: u32) {
        let lan = format!("192.168.{host}");
        // The cable of a host that was switched off stays until the kernel has removed its network.
        inside(self.pid(), "ip", "link del lan").output().expect("ip runs");
        for (at, command) in [
            (self.pid(), format!("link add lan type veth peer name {HOST_INTERFACE} netns {pid}")),
            (self.pid(), format!("addr add {lan}.1/24 dev lan")),
            (self.pid(), "link set lan up".into()),
            (pid, format!("addr add {lan}.2/24 dev {HOST_INTERFACE}")),
            (pid, format!("link set {HOST_INTERFACE} up")),
            (pid, format!("route add default via {lan}.1")),
        ] {
            run_or_panic(inside(at, "ip", &command));
        }
    }
}

impl Drop for Router {
    fn drop(&mut self) {
        let _ = self.anchor.kill();
        let _ = self.anchor.wait();
    }
}
