//! One round of allocation: which pending instances must wait, and which offers to make or rescind.

use super::allocator::{
    Allocator, DEMAND_AFTER_OFFER_MS, Filter, OpenOffer, Subscriber, UNANSWERED_MS,
};
use super::holdings::{Client, Holdings, Want};
use crate::model::{
    AgentId, BYTES_PER_MIB, Demand, FrameworkId, Ineligibility, InstanceId, Offer, PortRange,
    Resources, State, Time, without_ports,
};
use crate::scheduler::{Placement, Policy, Reason, place};
use std::collections::{BTreeMap, BTreeSet};

/// How long a framework may leave an offer unanswered while another framework would take it.
const CONTESTED_OFFER_MS: u64 = 5000;
/// The smallest offer, as in Mesos.
const OFFER_MIN: Resources =
    Resources { cpus_milli: 10, mem_bytes: 32 * BYTES_PER_MIB, disk_bytes: 0, gpus: 0 };
/// Maximum number of open offers of one agent.
const OFFERS_PER_AGENT_MAX: usize = 16;
/// A framework gets no offers while its unacknowledged status updates are larger than this.
const BACKLOG_BYTES_MAX: usize = 8 * 1024 * 1024;

#[derive(Debug, Default)]
pub struct Round {
    pub rescinded: Vec<(FrameworkId, String)>,
    pub offered: Vec<(String, OpenOffer)>,
    /// When a filter, a demand or an offer expires, so that another round may differ.
    pub next: Option<Time>,
}

/// Returns the demands of apps and jobs, by role.
fn wants_of<'a>(demands: impl Iterator<Item = &'a Demand<'a>>) -> BTreeMap<Client, Want> {
    let mut wants: BTreeMap<Client, Want> = BTreeMap::new();
    for demand in demands {
        let want = wants.entry((None, demand.app.sharing_role().into())).or_default();
        want.shape.get_or_insert(demand.app.resources);
        want.amount = Some(want.amount.unwrap_or_default().plus(&demand.app.resources));
    }
    wants
}

impl Subscriber {
    fn accepts(&self, agent_id: &AgentId, resources: &Resources) -> bool {
        !self.is_suppressed
            && !self.filters.get(agent_id).is_some_and(|filter| filter.resources.holds(resources))
    }
}

fn serves_role(agent: &Offer, role: &str) -> bool {
    agent.roles.is_empty() || agent.roles.contains(role)
}

impl Allocator {
    /// Makes the instances of apps and jobs wait that exceed their role's quota or fair share. A
    /// framework that has launched nothing competes with them only if they do not all fit.
    pub fn restrict(&self, state: &State, agents: &[Offer], demands: &mut [Demand<'_>], now: Time) {
        let mut wants = self.wants(now);
        if demands.is_empty() || (wants.is_empty() && state.roles.is_empty()) {
            return;
        }
        // Instances that cannot run anyway must not use up their role's quota or share.
        let trial = place(agents, demands, &Policy::default());
        let placeable: BTreeSet<&InstanceId> =
            trial.decisions.iter().map(|decision| &decision.instance_id).collect();
        let by_id = demands.iter().map(|demand| (&demand.instance_id, demand)).collect();
        let placed = demands.iter().filter(|demand| placeable.contains(&demand.instance_id));
        let pending = wants_of(placed.chain(waiting_for_resources(state, &by_id, &trial)));
        let is_full = waiting_for_resources(state, &by_id, &trial).next().is_some();
        wants.retain(|_, want| is_full || want.shape.is_some());
        let (mut holdings, has_rivals) = (Holdings::of(state), !wants.is_empty());
        wants.extend(pending.clone());
        let limit_of =
            |client: Client| (client.clone(), holdings.fair_limit(state, &wants, &client));
        let limits: BTreeMap<_, _> =
            pending.into_keys().filter(|_| has_rivals).map(limit_of).collect();
        for demand in demands {
            let (role, size) = (demand.app.sharing_role().to_string(), demand.app.resources);
            let client = (None, role.clone());
            let is_over_share = |limit: &Resources| {
                !holdings.is_below(&client, limit)
                    && !limit.holds(&holdings.held(&client).plus(&size))
            };
            let obstacle = if !holdings.quota_left(state, &role).holds(&size) {
                Ineligibility::Quota { role }
            } else if limits.get(&client).is_some_and(is_over_share) {
                Ineligibility::FairShare { role }
            } else {
                if placeable.contains(&demand.instance_id) {
                    holdings.charge(client, &size);
                }
                continue;
            };
            demand.ineligible.extend(state.agents.keys().map(|id| (id.clone(), obstacle.clone())));
        }
    }

    /// Offers what is free after `placement`, and rescinds offers that are no longer valid.
    /// `agents` are the reports of the reachable agents.
    pub fn allocate(
        &mut self,
        state: &State,
        agents: &[Offer],
        (demands, placement): (&[Demand<'_>], &Placement),
        now: Time,
    ) -> Round {
        if self.subscribers.is_empty() {
            return Round::default();
        }
        for subscriber in self.subscribers.values_mut() {
            subscriber.filters.retain(|_, filter| filter.until > now);
        }
        let demands: BTreeMap<&InstanceId, &Demand<'_>> =
            demands.iter().map(|demand| (&demand.instance_id, demand)).collect();
        let mut holdings = Holdings::of(state);
        for placed in &placement.decisions {
            let Some(demand) = demands.get(&placed.instance_id) else { continue };
            let client = (None, demand.app.sharing_role().into());
            holdings.add(client, &placed.agent_id, &demand.need(), &placed.ports);
        }
        let agents: BTreeMap<&AgentId, &Offer> = agents
            .iter()
            .filter(|agent| !state.is_draining(&agent.agent_id))
            .filter(|agent| !state.is_restricted(&agent.agent_id))
            .filter(|agent| !agent.vitals.blocks_all_tasks())
            .map(|agent| (&agent.agent_id, agent))
            .collect();
        let rescinded = self.rescind(state, &agents, &holdings, now);
        let mut wants = self.wants(now);
        wants.extend(wants_of(waiting_for_resources(state, &demands, placement)));
        let offered = self.offer(state, &agents, holdings, &wants, now);
        let subscribers = self.subscribers.values();
        let filters = subscribers
            .clone()
            .flat_map(|subscriber| subscriber.filters.values().map(|filter| filter.until));
        let deadlines = filters.chain(subscribers.map(|subscriber| subscriber.demand_until)).chain(
            self.offers.values().flat_map(|offer| {
                [UNANSWERED_MS, CONTESTED_OFFER_MS].map(|ms| offer.at.plus_ms(ms))
            }),
        );
        Round { rescinded, offered, next: deadlines.filter(|at| *at > now).min() }
    }

    fn rescind(
        &mut self,
        state: &State,
        agents: &BTreeMap<&AgentId, &Offer>,
        holdings: &Holdings,
        now: Time,
    ) -> Vec<(FrameworkId, String)> {
        let (mut holdings, mut rescinded) = (holdings.clone(), Vec::new());
        let open: Vec<_> =
            self.open_offers().map(|(id, offer)| (id.clone(), offer.clone())).collect();
        for (id, offer) in open {
            let (client, agent) = (offer.client(), agents.get(&offer.agent_id));
            let is_offered = |port: &u16| offer.ports.iter().any(|range| range.contains(*port));
            let used = holdings.by_agent.get(&offer.agent_id);
            let is_valid = agent.is_some_and(|agent| serves_role(agent, &offer.role))
                && free_on(state, &holdings, &offer.agent_id).holds(&offer.resources)
                && holdings.quota_left(state, &offer.role).holds(&offer.resources)
                && !used.is_some_and(|used| used.ports.iter().any(is_offered));
            let ignores =
                self.subscribers.get(&client).is_some_and(|subscriber| subscriber.ignores_offers);
            let is_rival = |(other, subscriber): (&Client, &Subscriber)| {
                let has_waited = now.since_ms(offer.at) >= CONTESTED_OFFER_MS;
                other.0 != client.0
                    && (has_waited || (ignores && !subscriber.ignores_offers))
                    && agent.is_some_and(|agent| serves_role(agent, &other.1))
                    && holdings.quota_left(state, &other.1).holds(&OFFER_MIN)
                    && subscriber.accepts(&offer.agent_id, &offer.resources)
            };
            let has_expired = self.subscribers.iter().any(is_rival);
            if is_valid && !has_expired {
                holdings.add(client, &offer.agent_id, &offer.resources, &[]);
                continue;
            }
            if let Some(subscriber) = self.subscribers.get_mut(&client).filter(|_| has_expired) {
                subscriber.ignores_offers = true;
                // No rival may be allowed to take the offer, which must not cause a loop.
                let until = now.plus_ms(CONTESTED_OFFER_MS);
                let filter = Filter { resources: holdings.total, until, at_least_until: until };
                subscriber.filters.insert(offer.agent_id.clone(), filter);
            }
            self.offers.remove(&id);
            rescinded.push((offer.framework, id));
        }
        rescinded
    }

    fn offer(
        &mut self,
        state: &State,
        agents: &BTreeMap<&AgentId, &Offer>,
        mut holdings: Holdings,
        wants: &BTreeMap<Client, Want>,
        now: Time,
    ) -> Vec<(String, OpenOffer)> {
        let mut limits: BTreeMap<Client, Resources> = BTreeMap::new();
        for (client, _) in self.subscribers.iter().filter(|entry| !entry.1.is_suppressed) {
            let framework = client.0.as_ref().and_then(|id| state.framework(id));
            if framework.is_some_and(|framework| framework.backlog_bytes() <= BACKLOG_BYTES_MAX) {
                limits.insert(client.clone(), holdings.fair_limit(state, wants, client));
            }
        }
        let mut open: BTreeMap<AgentId, Vec<Vec<PortRange>>> = BTreeMap::new();
        for offer in self.offers.values() {
            holdings.add(offer.client(), &offer.agent_id, &offer.resources, &[]);
            open.entry(offer.agent_id.clone()).or_default().push(offer.ports.clone());
        }
        let mut offered = Vec::new();
        for agent in agents.values() {
            let open = open.entry(agent.agent_id.clone()).or_default();
            while open.len() < OFFERS_PER_AGENT_MAX {
                let Some(mut offer) = self.next_offer(state, agent, &holdings, &limits, now) else {
                    break;
                };
                offer.ports = free_ports(agent, &holdings, open, offer.is_capped);
                open.push(offer.ports.clone());
                holdings.add(offer.client(), &offer.agent_id, &offer.resources, &[]);
                if let Some(subscriber) = self.subscribers.get_mut(&offer.client()) {
                    (subscriber.last_offer, subscriber.needs_more) = (now, false);
                    subscriber.demand_until =
                        subscriber.demand_until.min(now.plus_ms(DEMAND_AFTER_OFFER_MS));
                }
                self.issued += 1;
                let id = format!("{}-O{}", self.prefix, self.issued);
                self.offers.insert(id.clone(), offer.clone());
                offered.push((id, offer));
            }
        }
        offered
    }

    /// Offers an agent's free resources to the framework with the lowest share that may have them.
    fn next_offer(
        &self,
        state: &State,
        agent: &Offer,
        holdings: &Holdings,
        limits: &BTreeMap<Client, Resources>,
        now: Time,
    ) -> Option<OpenOffer> {
        let free = Some(free_on(state, holdings, &agent.agent_id))
            .filter(|free| free.holds(&OFFER_MIN))?;
        let candidates = limits.iter().filter_map(|(client @ (framework, role), limit)| {
            let subscriber = self.subscribers.get(client)?;
            let allowed = free.within(&holdings.quota_left(state, role));
            let room = limit.minus(&holdings.held(client)).covering(&OFFER_MIN);
            let resources = if subscriber.needs_more {
                allowed
            } else {
                allowed.within(&room.covering(&subscriber.shape.unwrap_or_default()))
            };
            let is_eligible = serves_role(agent, role)
                && holdings.is_below(client, limit)
                && resources.holds(&OFFER_MIN)
                && subscriber.accepts(&agent.agent_id, &resources);
            let order =
                (subscriber.ignores_offers, holdings.rank(state, client), subscriber.last_offer);
            let offer = OpenOffer {
                is_capped: (resources.cpus_milli, resources.mem_bytes)
                    != (allowed.cpus_milli, allowed.mem_bytes),
                ..OpenOffer::new(
                    framework.clone().filter(|_| is_eligible)?,
                    role,
                    &agent.agent_id,
                    resources,
                    now,
                )
            };
            Some((order, offer))
        });
        candidates.min_by_key(|candidate| candidate.0).map(|candidate| candidate.1)
    }
}

fn free_on(state: &State, holdings: &Holdings, agent_id: &AgentId) -> Resources {
    let total = state.agents.get(agent_id).map(|agent| agent.total).unwrap_or_default();
    holdings.by_agent.get(agent_id).map_or(total, |used| total.minus(&used.resources))
}

/// Returns the ports of a new offer. A capped offer leaves half of them for other frameworks.
fn free_ports(
    agent: &Offer,
    holdings: &Holdings,
    open: &[Vec<PortRange>],
    is_capped: bool,
) -> Vec<PortRange> {
    let numbers = |range: &PortRange| range.begin..=range.end;
    let used = holdings.by_agent.get(&agent.agent_id).into_iter().flat_map(|used| &used.ports);
    let offered = open.iter().flatten().flat_map(numbers);
    let taken: Vec<u16> = used.chain(&agent.own_ports).copied().chain(offered).collect();
    let free = without_ports(&agent.ports, &taken);
    if !is_capped {
        return free;
    }
    let all: Vec<u16> = free.iter().flat_map(numbers).collect();
    without_ports(&free, &all[all.len().div_ceil(2)..])
}

/// Returns the demands that some agent could run if its tasks ended.
fn waiting_for_resources<'a>(
    state: &'a State,
    demands: &'a BTreeMap<&InstanceId, &'a Demand<'a>>,
    placement: &'a Placement,
) -> impl Iterator<Item = &'a Demand<'a>> {
    let is_temporary = |reason: &Reason| {
        matches!(
            reason,
            Reason::InsufficientCpus { .. }
                | Reason::InsufficientMemory { .. }
                | Reason::InsufficientGpus { .. }
                | Reason::FairShare { .. }
        )
    };
    placement.refused.iter().filter_map(move |unplaced| {
        let demand = *demands.get(&unplaced.instance_id)?;
        let could_run = |(id, reasons): &(AgentId, Vec<Reason>)| {
            reasons.iter().all(is_temporary)
                && state.agents.get(id).is_some_and(|agent| agent.total.holds(&demand.need()))
        };
        unplaced.per_agent.iter().any(could_run).then_some(demand)
    })
}
