//! Cluster membership: bootstrap, and admitting, certifying and removing nodes.
//!
//! The replicated state lists the members. Everything here either proposes changes to that list, or
//! applies them to links, keys and certificates.

pub mod administration;
pub mod admission;
pub mod answering;
pub mod authority;
pub mod certification;
pub mod founding;
pub mod links;
pub mod provisional;
pub mod revocation;
pub mod roster;
mod rotation;
