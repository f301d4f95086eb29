//! Kernel networking: nftables, conntrack, socket diagnostics and interface addresses.

pub(super) mod address_watcher;
pub(super) mod conntrack;
pub(super) mod firewall;
pub(super) mod forwarding;
pub(super) mod nft;
pub(super) mod ports_in_use;
