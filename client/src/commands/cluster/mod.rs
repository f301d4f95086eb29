//! Commands for nodes and cluster-wide operations.

pub(super) mod agents;
pub(super) mod drain;
pub(super) mod haproxy;
pub(super) mod keys;
pub(super) mod members;
pub(super) mod network;
pub(super) mod nodes;
pub(super) mod settings;
pub(super) mod status;
pub mod version;
pub(super) mod what_if;
