//! Removes the room that is reserved for volumes from offers.

use crate::model::{Offer, State};

/// Subtract what is reserved on each agent from its offer. An agent counts only its tasks; volumes
/// keep their room even while no task uses them, and only the state lists those.
pub fn without_reserved(state: &State, mut offers: Vec<Offer>) -> Vec<Offer> {
    let reserved = state.reserved();
    for offer in &mut offers {
        if let Some(taken) = reserved.get(&offer.agent_id) {
            offer.free = offer.free.minus(taken);
        }
    }
    offers
}
