//! Nodes: their membership, resources and health.

pub(super) mod agent;
pub(super) mod disk;
pub(super) mod drain;
pub(super) mod host_alert;
pub(super) mod join_token;
mod lookup;
pub(super) mod node;
pub(super) mod offer;
pub(super) mod restriction;
pub(super) mod rotation;
pub(super) mod subnet;
pub(super) mod vitals;
