//! Cluster networks: their records, the addresses of nodes and tasks, and tunnel status.

pub(super) mod attachment;
pub(super) mod cidr;
pub(super) mod overlay;
pub(super) mod tunnel;
