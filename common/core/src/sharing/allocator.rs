//! The leader's record of open offers, and of how each framework has responded to earlier ones.

use super::holdings::{Client, Want};
use crate::model::{AgentId, FrameworkId, PortRange, Resources, Time};
use std::collections::{BTreeMap, BTreeSet};
use thiserror::Error;

/// How long a framework is assumed to want more after it has subscribed, revived or launched.
const DEMAND_MS: u64 = 600_000;
/// The shorter duration that applies after an offer, or with a long refusal filter.
pub(super) const DEMAND_AFTER_OFFER_MS: u64 = 30_000;
/// A framework that leaves an offer open for this long is not short of resources.
pub(super) const UNANSWERED_MS: u64 = 1000;
/// Declined resources are not offered again sooner, whatever the framework asks for. Mesos
/// allocates at this interval, and some frameworks would otherwise spin.
const DECLINE_MIN_MS: u64 = 1000;

/// Resources of one agent that are set aside for a framework.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OpenOffer {
    pub framework: FrameworkId,
    pub role: String,
    pub agent_id: AgentId,
    pub resources: Resources,
    pub ports: Vec<PortRange>,
    pub(super) at: Time,
    /// Whether the offer was cut down to the framework's fair share.
    pub(super) is_capped: bool,
    /// Whether the framework has accepted it, and its tasks are being committed.
    pub(super) is_taken: bool,
}

impl OpenOffer {
    /// Builds an offer without ports that is not capped.
    pub fn new(
        framework: FrameworkId,
        role: &str,
        agent_id: &AgentId,
        resources: Resources,
        at: Time,
    ) -> Self {
        let (role, agent_id) = (role.into(), agent_id.clone());
        Self {
            framework,
            role,
            agent_id,
            resources,
            ports: Vec::new(),
            at,
            is_capped: false,
            is_taken: false,
        }
    }

    pub(super) fn client(&self) -> Client {
        (Some(self.framework.clone()), self.role.clone())
    }
}

/// The offers of one call, combined. Pass it to [`Allocator::settle`] when the call is done.
#[derive(Debug)]
pub struct Pool {
    ids: Vec<String>,
    pub offer: OpenOffer,
}

#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum OfferError {
    #[error("no offers specified")]
    Empty,
    #[error("offer {0} is no longer valid")]
    Invalid(String),
    #[error("all offers of a call must be for the same agent and role")]
    Mixed,
}

/// Resources of an agent that a framework does not want to be offered again.
#[derive(Clone, Copy, Debug)]
pub(super) struct Filter {
    pub resources: Resources,
    pub until: Time,
    /// When the filter ends if the framework revives.
    pub at_least_until: Time,
}

/// A subscribed framework in one of its roles.
#[derive(Clone, Debug, Default)]
pub(super) struct Subscriber {
    pub is_suppressed: bool,
    pub filters: BTreeMap<AgentId, Filter>,
    /// The size of its last task.
    pub shape: Option<Resources>,
    /// Until when its fair share is withheld from others.
    pub demand_until: Time,
    /// Until when it has refused resources that could hold another task, so that nothing is withheld for it.
    pub sated_until: Time,
    /// It has let its last offer expire, so it is served after all others.
    pub ignores_offers: bool,
    /// It has declined a capped offer, so its next task may be larger than its fair share.
    pub needs_more: bool,
    pub last_offer: Time,
}

#[derive(Debug, Default)]
pub struct Allocator {
    /// Makes offer ids unique across leaders.
    pub(super) prefix: String,
    pub(super) issued: u64,
    pub(super) offers: BTreeMap<String, OpenOffer>,
    pub(super) subscribers: BTreeMap<Client, Subscriber>,
}

impl Allocator {
    pub fn new(prefix: String) -> Self {
        Self { prefix, ..Self::default() }
    }

    /// Starts making offers to a framework. Its earlier offers become invalid.
    pub fn subscribe(&mut self, id: &FrameworkId, roles: &BTreeSet<String>, now: Time) {
        self.disconnect(id);
        for role in roles {
            let subscriber = Subscriber { demand_until: now.plus_ms(DEMAND_MS), ..<_>::default() };
            self.subscribers.insert((Some(id.clone()), role.clone()), subscriber);
        }
    }

    pub fn disconnect(&mut self, id: &FrameworkId) {
        self.subscribers.retain(|client, _| client.0.as_ref() != Some(id));
        self.offers.retain(|_, offer| offer.framework != *id || offer.is_taken);
    }

    /// Returns a framework in the given roles, or in all its roles if none is given.
    fn in_roles(
        &mut self,
        id: &FrameworkId,
        roles: &[String],
    ) -> impl Iterator<Item = &mut Subscriber> {
        let is_selected = move |(framework, role): &Client| {
            framework.as_ref() == Some(id) && (roles.is_empty() || roles.contains(role))
        };
        self.subscribers.iter_mut().filter(move |entry| is_selected(entry.0)).map(|entry| entry.1)
    }

    pub fn suppress(&mut self, id: &FrameworkId, roles: &[String]) {
        self.in_roles(id, roles).for_each(|subscriber| subscriber.is_suppressed = true);
    }

    pub fn revive(&mut self, id: &FrameworkId, roles: &[String], now: Time) {
        for subscriber in self.in_roles(id, roles) {
            subscriber.filters.values_mut().for_each(|filter| filter.until = filter.at_least_until);
            (subscriber.is_suppressed, subscriber.sated_until) = (false, now);
            subscriber.demand_until = now.plus_ms(DEMAND_MS);
        }
    }

    pub fn open_offers(&self) -> impl Iterator<Item = (&String, &OpenOffer)> {
        self.offers.iter().filter(|(_, offer)| !offer.is_taken)
    }

    /// Uses up offers. Their resources stay set aside until [`Allocator::settle`].
    ///
    /// # Errors
    /// An offer is not open to this framework. As in Mesos, the others are then used up too.
    pub fn take(&mut self, framework: &FrameworkId, ids: &[String]) -> Result<Pool, OfferError> {
        let (mut pool, mut error): (Option<Pool>, _) = (None, None);
        for id in ids {
            let offer = self
                .offers
                .get_mut(id)
                .filter(|offer| offer.framework == *framework && !offer.is_taken);
            let Some(offer) = offer else {
                error.get_or_insert(OfferError::Invalid(id.clone()));
                continue;
            };
            offer.is_taken = true;
            let Some(Pool { ids, offer: sum }) = &mut pool else {
                pool = Some(Pool { ids: vec![id.clone()], offer: offer.clone() });
                continue;
            };
            if (&sum.agent_id, &sum.role) != (&offer.agent_id, &offer.role) {
                error.get_or_insert(OfferError::Mixed);
            }
            ids.push(id.clone());
            sum.resources = sum.resources.plus(&offer.resources);
            sum.ports.extend(&offer.ports);
        }
        let Some(error) = error else { return pool.ok_or(OfferError::Empty) };
        for id in pool.iter().flat_map(|pool| &pool.ids) {
            self.offers.remove(id);
        }
        Err(error)
    }

    /// Ends a call that has launched tasks of the given sizes. The rest of its offers is declined
    /// for `refuse_ms`.
    pub fn settle(&mut self, pool: Pool, launched: &[Resources], refuse_ms: u64, now: Time) {
        let Pool { ids, offer } = pool;
        self.offers.retain(|id, _| !ids.contains(id));
        let Some(subscriber) = self.subscribers.get_mut(&offer.client()) else { return };
        let rest = launched.iter().fold(offer.resources, |rest, task| rest.minus(task));
        subscriber.ignores_offers = false;
        subscriber.needs_more = launched.is_empty() && offer.is_capped;
        match launched.last() {
            Some(task) => {
                subscriber.shape = Some(*task);
                subscriber.sated_until = now.plus_ms(if rest.holds(task) { refuse_ms } else { 0 });
                let is_patient = refuse_ms > DEMAND_AFTER_OFFER_MS;
                subscriber.demand_until =
                    now.plus_ms(if is_patient { DEMAND_AFTER_OFFER_MS } else { DEMAND_MS });
            }
            None if subscriber.shape.is_some_and(|shape| rest.holds(&shape)) => {
                subscriber.demand_until = now;
            }
            // The offer may have been too small.
            None => {}
        }
        let at_least_until = now.plus_ms(if launched.is_empty() { DECLINE_MIN_MS } else { 0 });
        let until = now.plus_ms(refuse_ms).max(at_least_until);
        subscriber
            .filters
            .insert(offer.agent_id, Filter { resources: rest, until, at_least_until });
    }

    /// Returns the frameworks that are assumed to want more.
    pub(super) fn wants(&self, now: Time) -> BTreeMap<Client, Want> {
        let unanswered =
            self.open_offers().filter(|entry| now.since_ms(entry.1.at) >= UNANSWERED_MS);
        let satisfied: BTreeSet<Client> = unanswered.map(|entry| entry.1.client()).collect();
        let wanting = self.subscribers.iter().filter(|(client, subscriber)| {
            !satisfied.contains(client)
                && !subscriber.is_suppressed
                && !subscriber.ignores_offers
                && (subscriber.sated_until..subscriber.demand_until).contains(&now)
        });
        wanting
            .map(|(client, subscriber)| {
                (client.clone(), Want { shape: subscriber.shape, amount: None })
            })
            .collect()
    }
}
