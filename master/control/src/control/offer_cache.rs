//! The scheduler's copy of the offers, in which only the changed offers are replaced.

use crate::leader::offers::OfferBook;
use bramble_core::model::{AgentId, Offer, Resources, State};
use bramble_core::scheduler;
use std::collections::BTreeMap;

#[derive(Default)]
pub(super) struct OfferCache {
    /// Ordered by agent id.
    offers: Vec<Offer>,
    /// The reservations that the offers account for; `None` if all offers are out of date.
    reserved: Option<BTreeMap<AgentId, Resources>>,
}

impl OfferCache {
    /// Must be called when agents or their settings have changed.
    pub fn invalidate(&mut self) {
        self.reserved = None;
    }

    /// Returns the offers of the reachable agents, with the data that the state adds to them.
    pub fn current(&mut self, book: &OfferBook, state: &State) -> &[Offer] {
        let complete = |offers| {
            let offers = scheduler::of_reachable_agents(state, offers);
            scheduler::enrich_offers(state, scheduler::without_reserved(state, offers), &[])
        };
        let changed = book.take_changed();
        let reserved = state.reserved().into_iter().map(|(id, amount)| (id.clone(), amount));
        if self.reserved.replace(reserved.collect()) != self.reserved {
            self.offers = complete(book.current());
            return &self.offers;
        }
        let offers = complete(changed.iter().filter_map(|id| book.of(id)).collect());
        let mut offers = offers.into_iter().peekable();
        for id in &changed {
            let position = self.offers.binary_search_by(|offer| offer.agent_id.cmp(id));
            match (position, offers.next_if(|offer| offer.agent_id == *id)) {
                (Ok(at), Some(offer)) => self.offers[at] = offer,
                (Err(at), Some(offer)) => self.offers.insert(at, offer),
                (Ok(at), None) => drop(self.offers.remove(at)),
                (Err(_), None) => {}
            }
        }
        &self.offers
    }
}
