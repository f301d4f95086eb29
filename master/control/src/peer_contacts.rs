//! Exposes the last contact with other masters to the control loops and the roster.

use bramble_core::model::NodeId;
use tokio::time::Instant;

/// Reports when each master last responded, and its feature level.
pub trait PeerContacts: Send + Sync + 'static {
    /// Returns when a master last responded.
    fn last_contact(&self, node: &NodeId) -> Option<Instant>;

    /// Returns a master's feature level, or 0 if it has not responded.
    fn level(&self, node: &NodeId) -> u32;
}
