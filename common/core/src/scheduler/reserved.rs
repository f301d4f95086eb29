//! Subtracts the disk space reserved for volumes from offers.

use crate::model::{Offer, State};

/// Subtracts each agent's reservations from its offer. An agent accounts only for its tasks, but
/// volumes stay reserved while no task uses them, and only the state lists those volumes.
pub fn without_reserved(state: &State, mut offers: Vec<Offer>) -> Vec<Offer> {
    let reserved = state.reserved();
    for offer in &mut offers {
        if let Some(reserved_resources) = reserved.get(&offer.agent_id) {
            offer.free = offer.free.minus(reserved_resources);
        }
    }
    offers
}
