//! Kernel networking: nftables, conntrack, socket diagnostics and interface addresses.

pub(super) mod address_watcher;
pub mod cluster_address;
pub(super) mod conntrack;
pub(super) mod firewall;
pub(super) mod firewall_drops;
pub(super) mod forwarding;
pub(super) mod netlink;
pub(super) mod nft;
pub(crate) mod nft_content;
pub(crate) mod nft_elements;
pub(crate) mod nft_table;
pub mod overlay;
pub(super) mod ports_in_use;
pub(super) mod proc_sockets;
mod routing_rule;
pub(super) mod sock_diag;
