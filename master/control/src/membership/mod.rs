//! Cluster membership: bootstrap, and admitting, certifying and removing nodes.
//!
//! The replicated state lists the members. Everything here either proposes changes to that list, or
//! applies them to links, keys and certificates.

pub mod administration;
pub mod admission;
pub mod authority;
pub mod bootstrap;
pub mod certification;
pub mod links;
pub mod peer_server;
pub mod provisional;
pub mod revocation;
pub mod roster;
mod rotation;
