//! Simulates placements from the agents' capacity in the state instead of from live offers, and
//! checks whether an agent is still suitable for a running task.

use super::constraint::{self, Host, Rules, Tally};
use super::{INSTANCES_CONSIDERED_MAX, Policy, Reason, accepts_role, enrich_offers, place};
use crate::model::{
    Agent, AgentId, App, AppId, Demand, Goal, Ineligibility, Instance, InstanceId, Offer, Operator,
    Resources, Restriction, State, Task, TaskPlacement, Time, Usage, Vitals, without_ports,
};
use std::collections::{BTreeMap, BTreeSet};

/// Checks whether an agent meets the requirements of apps.
pub(crate) struct AgentFit {
    attributes: BTreeMap<String, String>,
    roles: BTreeSet<String>,
    restriction: Option<Restriction>,
    rules: Rules,
}

impl AgentFit {
    pub fn of(state: &State, id: &AgentId) -> Self {
        let (attributes, roles) = (state.placement_attributes(id), state.roles_of(id));
        Self {
            attributes,
            roles,
            restriction: state.restricted.get(id).cloned(),
            rules: Rules::default(),
        }
    }

    /// Describes the first app requirement that the agent violates, if any. Only requirements on
    /// the agent itself are checked, not constraints between the app's tasks.
    pub fn first_violation(&mut self, app: &App, host: &str) -> Option<String> {
        if self.restriction.as_ref().is_some_and(|restriction| !restriction.may_run(&app.id)) {
            return Some("its agent is restricted to other apps".into());
        }
        if !accepts_role(app, &self.roles) {
            return Some("its agent lends to none of the app's roles".into());
        }
        let host = Host { name: host, attributes: &self.attributes };
        let empty_tally = Tally::default();
        let constraints = app.constraints.iter().filter(|rule| match rule.operator {
            Operator::Like | Operator::Unlike | Operator::Is => true,
            Operator::Cluster => rule.value.as_deref().is_some_and(|value| !value.is_empty()),
            Operator::Unique | Operator::GroupBy | Operator::MaxPer => false,
        });
        let mut constraints = constraints;
        let violated =
            constraints.find(|rule| !self.rules.is_satisfied(rule, host, &empty_tally))?;
        Some(format!("constraint [{}] does not hold there any more", constraint::text(violated)))
    }
}

/// The agents' free capacity according to the state. Capacity reserved for one app is unavailable
/// to others.
pub(crate) struct CapacityPlan<'a> {
    state: &'a State,
    offers: Vec<Offer>,
    /// The host ports reserved by the plan, by agent.
    ports: BTreeMap<AgentId, Vec<u16>>,
    /// Where instances without a task would be placed.
    placements: Vec<PlannedPlacement<'a>>,
}

/// A simulated placement of an instance without a task.
pub(crate) struct PlannedPlacement<'a> {
    pub app: &'a App,
    pub agent_id: AgentId,
    pub need: Resources,
}

/// The result of reserving capacity.
#[derive(Default)]
pub(crate) struct ReserveOutcome {
    /// How many instances of the app without a task would be placed, including those of earlier
    /// requests.
    pub placed: u32,
    /// For each agent, the reasons why another instance does not fit; empty if all requested
    /// instances fit.
    pub blockers: Vec<(AgentId, Vec<Reason>)>,
}

impl<'a> CapacityPlan<'a> {
    /// Builds a plan. Pending instances are placed first, regardless of their launch delay, along
    /// with the replacements of tasks that are still stopping.
    pub fn of(state: &'a State) -> Self {
        Self::with(state, &pending(state))
    }

    /// Like [`CapacityPlan::of`], or `None` if more than one batch of instances is pending.
    pub fn unless_busy(state: &'a State) -> Option<Self> {
        let demands = pending(state);
        let is_busy = demands.len() > super::batch_size(state.agents.len());
        (!is_busy).then(|| Self::with(state, &demands))
    }

    fn with(state: &'a State, demands: &[Demand<'a>]) -> Self {
        let offers = offers_from_state(state);
        let mut plan = Self { state, offers, ports: BTreeMap::new(), placements: Vec::new() };
        plan.place(demands);
        plan
    }

    /// Reserves capacity in the plan for `count` more instances of an existing app.
    pub fn reserve(&mut self, app: &'a App, count: u32) -> ReserveOutcome {
        let demand = extra_demand(self.state, app, None);
        let placed = self.placements.iter().filter(|placement| placement.app.id == app.id);
        let placed = placed.map(|placement| self.placement_on(&placement.agent_id));
        let placed: Vec<TaskPlacement> = demand.placed.iter().cloned().chain(placed).collect();
        let instance_id = |n: u32| InstanceId::compose(&app.id, &format!("paper-{n}"));
        let demands: Vec<Demand<'a>> = (0..count.min(INSTANCES_CONSIDERED_MAX))
            .map(|n| Demand {
                instance_id: instance_id(n),
                placed: placed.clone(),
                ..demand.clone()
            })
            .collect();
        let blockers = self.place(&demands);
        let placed_count =
            self.placements.iter().filter(|placement| placement.app.id == app.id).count();
        ReserveOutcome { placed: u32::try_from(placed_count).unwrap_or(u32::MAX), blockers }
    }

    /// Returns where the scheduler would place a task that has to leave its agent. Reserves
    /// nothing.
    pub fn destination_of(&self, app: &'a App, migrating: &Instance, now: Time) -> Option<AgentId> {
        let mut demand = extra_demand(self.state, app, Some(&migrating.id));
        let from = migrating.task.as_ref()?.agent_id.clone();
        demand.ineligible.insert(from, Ineligibility::Leaving);
        demand.avoided = self.state.apps.get(&app.id)?.avoided(now);
        let demands = [demand];
        let offers = self.offers_for(&demands);
        let placement = place(&offers, &demands, &Policy::default());
        placement.decisions.into_iter().next().map(|placed| placed.agent_id)
    }

    /// Where instances without a task would be placed.
    pub fn placements(&self) -> &[PlannedPlacement<'a>] {
        &self.placements
    }

    /// Places demands and subtracts their resources. Returns the reasons why the last rejected
    /// demand did not fit.
    fn place(&mut self, demands: &[Demand<'a>]) -> Vec<(AgentId, Vec<Reason>)> {
        if demands.is_empty() {
            return Vec::new();
        }
        let offers = self.offers_for(demands);
        let placement = place(&offers, demands, &Policy::default());
        let by_id: BTreeMap<&InstanceId, &Demand<'a>> =
            demands.iter().map(|demand| (&demand.instance_id, demand)).collect();
        for placed in placement.decisions {
            let Some(demand) = by_id.get(&placed.instance_id) else { continue };
            let (agent_id, required) = (placed.agent_id, demand.need());
            if let Some(offer) = self.offers.iter_mut().find(|o| o.agent_id == agent_id) {
                offer.free = offer.free.minus(&required);
            }
            self.ports.entry(agent_id.clone()).or_default().extend(placed.ports);
            self.placements.push(PlannedPlacement { app: demand.app, agent_id, need: required });
        }
        placement.refused.into_iter().last().map(|refusal| refusal.per_agent).unwrap_or_default()
    }

    fn offers_for(&self, demands: &[Demand<'_>]) -> Vec<Offer> {
        let mut offers = enrich_offers(self.state, self.offers.clone(), demands);
        for offer in &mut offers {
            if let Some(reserved_ports) = self.ports.get(&offer.agent_id) {
                offer.ports = without_ports(&offer.ports, reserved_ports);
            }
        }
        offers
    }

    fn placement_on(&self, agent_id: &AgentId) -> TaskPlacement {
        let name = self.state.agents.get(agent_id).map(|agent| agent.name.clone());
        (name.unwrap_or_default(), self.state.placement_attributes(agent_id))
    }
}

/// Builds a demand for one more instance of an app. Constraints are evaluated against the app's
/// tasks, except for misplaced tasks and the task of `excluded`.
fn extra_demand<'a>(state: &'a State, app: &'a App, excluded: Option<&InstanceId>) -> Demand<'a> {
    let remains = |i: &&Instance| i.goal == Goal::Running && Some(&i.id) != excluded;
    let tasks = state.instances_of(&app.id).filter(remains).filter_map(|i| i.task.as_ref());
    let mut tasks: Vec<&Task> = tasks.filter(|task| task.misplaced.is_none()).collect();
    tasks.sort_by_key(|task| task.staged_at);
    let mut ineligible = state.ineligible_agents(&app.id);
    if !state.attachments_of(app).is_empty() {
        ineligible.extend(state.agents_without_addresses());
    }
    ineligible.extend(state.affinities().conflicts(app));
    ineligible.extend(state.volume_conflicts(app, None));
    Demand {
        instance_id: InstanceId::compose(&app.id, "paper"),
        app,
        reservation: None,
        placed: tasks.into_iter().map(|task| state.place_of(task)).collect(),
        placed_across_versions: None,
        missing_secrets: state.missing_secrets(app),
        ineligible,
        avoided: BTreeMap::new(),
        preferred: None,
    }
}

fn pending(state: &State) -> Vec<Demand<'_>> {
    let mut demands = state.demands(Time(u64::MAX));
    demands.extend(missing(state));
    demands
}

/// Returns demands for the instances that the deployer will create in its next pass, for apps whose
/// old task stops before its replacement is created.
fn missing(state: &State) -> Vec<Demand<'_>> {
    let mut desired: BTreeMap<&AppId, u32> = BTreeMap::new();
    let counts = |i: &&Instance| i.goal == Goal::Running && !state.is_inactive(&i.id);
    for instance in state.instances.values().filter(counts) {
        *desired.entry(&instance.app_id).or_default() += 1;
    }
    let mut demands = Vec::new();
    for (id, record) in &state.apps {
        let current = desired.get(id).copied().unwrap_or_default();
        let missing = record.app.instances.saturating_sub(current).min(INSTANCES_CONSIDERED_MAX);
        // Apps with volumes already have their capacity reserved.
        if missing == 0 || record.app.is_resident() {
            continue;
        }
        let demand = extra_demand(state, &record.app, None);
        demands.extend((0..missing).map(|n| Demand {
            instance_id: InstanceId::compose(id, &format!("missing-{n}")),
            ..demand.clone()
        }));
    }
    demands
}

/// An offer for each reachable agent, computed from the state.
fn offers_from_state(state: &State) -> Vec<Offer> {
    let reserved = state.reserved();
    let mut used: BTreeMap<&AgentId, Usage> = BTreeMap::new();
    for task in state.instances.values().filter_map(|i| i.task.as_ref()) {
        let usage = used.entry(&task.agent_id).or_default();
        usage.resources = usage.resources.plus(&task.resources);
        usage.ports.extend(task.ports.iter().copied());
    }
    let reachable = state.agents.values().filter(|agent| agent.reachable);
    let offer = |agent: &Agent| {
        let usage = used.remove(&agent.id).unwrap_or_default();
        let used_ports: Vec<u16> = usage.ports.into_iter().collect();
        let reserved = reserved.get(&agent.id).copied().unwrap_or_default();
        Offer {
            id: String::new(),
            agent_id: agent.id.clone(),
            hostname: agent.name.clone(),
            free: agent.total.minus(&usage.resources).minus(&reserved),
            ports: without_ports(&agent.ports, &used_ports),
            attributes: BTreeMap::new(),
            roles: BTreeSet::new(),
            generation: state.applied_index,
            devices: Vec::new(),
            vitals: Vitals::default(),
            own_ports: vec![],
            occupied_ports: vec![],
            denied: <_>::default(),
            knows_jobs: true,
            kv: crate::model::KvSupport::Host,
            api_port: None,
            tunnels: <_>::default(),
        }
    };
    reachable.map(offer).collect()
}
