//! The scheduler: matches demands to offers, and returns placements or the reasons against them.
//!
//! Demands are placed in order, and each placement is subtracted from its offer before the next.
//! The result depends only on the arguments.

mod capacity_plan;
mod constraint;
mod devices;
mod forecast;
mod paths;
mod ports;
mod reason;
mod remedies;
mod reserved;
mod run;
mod runtime;
mod volumes;

pub use crate::command::InstancePlacement;
pub(crate) use capacity_plan::{AgentFit, CapacityPlan};
pub(crate) use constraint::field_value;
pub(crate) use forecast::return_resources;
pub use forecast::{
    Forecast, INSTANCES_CONSIDERED_MAX, forecast, forecast_pending, forecast_project,
};
pub use ports::{enrich_offers, with_fixed_ports};
pub use reason::Reason;
pub use reserved::without_reserved;
pub use run::run_pending_reason;
pub use runtime::runtime_obstacle;
pub(crate) use volumes::{free_resources, storage_conflict};

use crate::model::{
    AgentId, App, AppId, Demand, Ineligibility, InstanceId, KvSupport, Offer, Permission, ROLE_ANY,
    Resources, State, TaskPlacement, Time,
};
use constraint::{Host, Rules, Tally};
use devices::FreeDevices;
use ports::FreePorts;
use std::cell::OnceCell;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// Scheduler settings supplied by the caller.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Policy {
    /// The starting offset for dynamic port allocation, so that a port that was just freed is not
    /// reused immediately.
    pub port_seed: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Placement {
    pub decisions: Vec<InstancePlacement>,
    pub refused: Vec<Unplaced>,
}

/// An instance that could not be placed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unplaced {
    pub instance_id: InstanceId,
    pub app_id: AppId,
    /// For each offer, its agent and all reasons for declining it, in the order of
    /// [`Reason::FUNNEL`].
    pub per_agent: Vec<(AgentId, Vec<Reason>)>,
}

/// An offer and its remaining capacity.
struct OpenOffer<'a> {
    offer: &'a Offer,
    free: Resources,
    /// Computed on first use, because most offers are ruled out by their rank.
    ports: OnceCell<FreePorts>,
    fixed_ports: &'a BTreeSet<u16>,
    port_seed: u64,
    devices: FreeDevices<'a>,
}

impl OpenOffer<'_> {
    fn ports(&self) -> &FreePorts {
        self.ports.get_or_init(|| FreePorts::new(self.offer, self.fixed_ports, self.port_seed))
    }

    fn take_ports(&mut self, app: &App) -> Vec<u16> {
        let mut free = self.ports().clone();
        let taken = free.take(&app.port_requests());
        self.ports = free.into();
        taken
    }
}

/// Chooses an agent for each demand. It prefers agents on which the app has not failed, then the
/// demand's preferred agent, then those with the fewest tasks of the app, then those with the most free resources.
///
/// All demands for the same configuration of an app are assumed to have the same `placed`, and all
/// demands of an app that have `placed_across_versions` the same value there.
pub fn place(offers: &[Offer], demands: &[Demand<'_>], policy: &Policy) -> Placement {
    place_batch(offers, demands, policy, usize::MAX)
}

/// Returns how many instances a control loop may place at once. It blocks the state machine
/// meanwhile, and a long pause would cost its master the leadership.
pub fn batch_size(agents: usize) -> usize {
    const RANKINGS_MAX: usize = 200_000;
    (RANKINGS_MAX / agents.max(1)).max(1)
}

/// Like [`place`], but stops after `decisions_max` decisions. The remaining demands are neither
/// placed nor refused.
pub fn place_batch(
    offers: &[Offer],
    demands: &[Demand<'_>],
    policy: &Policy,
    decisions_max: usize,
) -> Placement {
    // A port that any demand requests by number is never allocated as a dynamic port.
    let fixed_ports: BTreeSet<u16> =
        demands.iter().flat_map(|d| d.app.port_requests()).filter_map(|r| r.fixed).collect();
    let mut open_offers: Vec<OpenOffer<'_>> = offers
        .iter()
        .map(|offer| OpenOffer {
            offer,
            free: offer.free,
            ports: OnceCell::new(),
            fixed_ports: &fixed_ports,
            port_seed: policy.port_seed,
            devices: FreeDevices::of(offer),
        })
        .collect();
    let mut tallies: BTreeMap<(&AppId, Time), Tally> = BTreeMap::new();
    let mut across_versions: BTreeMap<&AppId, Tally> = BTreeMap::new();
    let mut rules = Rules::default();
    let mut placement = Placement::default();
    for demand in demands {
        if placement.decisions.len() == decisions_max {
            break;
        }
        let tally = tallies
            .entry((&demand.app.id, demand.app.last_config_change))
            .or_insert_with(|| Tally::of(demand.placed.iter()));
        let limited = match &demand.placed_across_versions {
            Some(placed) => {
                &*across_versions.entry(&demand.app.id).or_insert_with(|| Tally::of(placed.iter()))
            }
            None => &*tally,
        };
        match choose(&open_offers, demand, Tallies { same_config: tally, limited }, &mut rules) {
            Ok(index) => {
                let chosen = &mut open_offers[index];
                chosen.free = chosen.free.minus(&demand.need());
                tally.add(&chosen.offer.hostname, &chosen.offer.attributes);
                if let Some(tally) = across_versions.get_mut(&demand.app.id) {
                    tally.add(&chosen.offer.hostname, &chosen.offer.attributes);
                }
                placement.decisions.push(InstancePlacement {
                    retains_layer: demand.app.policy().has_docker_lifecycle(),
                    instance_id: demand.instance_id.clone(),
                    agent_id: chosen.offer.agent_id.clone(),
                    ports: chosen.take_ports(demand.app),
                    devices: chosen.devices.take(&demand.app.policy().devices()),
                });
            }
            Err(per_agent) => placement.refused.push(Unplaced {
                instance_id: demand.instance_id.clone(),
                app_id: demand.app.id.clone(),
                per_agent,
            }),
        }
    }
    placement
}

/// Drops the offers of agents that are recorded as unreachable.
///
/// A returning agent sends offers before its return is committed. Until then its replaced tasks do
/// not count for constraints, so a placement there could violate them.
pub fn of_reachable_agents(state: &State, mut offers: Vec<Offer>) -> Vec<Offer> {
    offers.retain(|offer| state.agents.get(&offer.agent_id).is_some_and(|agent| agent.reachable));
    offers
}

/// The tasks that a demand's constraints are evaluated against.
#[derive(Clone, Copy)]
struct Tallies<'a> {
    same_config: &'a Tally,
    /// The tasks that count for `UNIQUE` and `MAX_PER`.
    limited: &'a Tally,
}

type OfferRejections = Vec<(AgentId, Vec<Reason>)>;

fn choose(
    open_offers: &[OpenOffer<'_>],
    demand: &Demand<'_>,
    tallies: Tallies<'_>,
    rules: &mut Rules,
) -> Result<usize, OfferRejections> {
    let max_free = open_offers.iter().fold(Resources::default(), |max_free, o| Resources {
        cpus_milli: max_free.cpus_milli.max(o.free.cpus_milli),
        mem_bytes: max_free.mem_bytes.max(o.free.mem_bytes),
        ..max_free
    });
    let mut rejections = Vec::new();
    let mut best = None;
    for (index, candidate) in open_offers.iter().enumerate() {
        let (offer, id) = (candidate.offer, &candidate.offer.agent_id);
        let score = Reverse(free_score(&candidate.free, &max_free));
        let is_better = |key| best.as_ref().is_none_or(|(best_key, _)| key < *best_key);
        // The first comparison needs no lookups, and rules out most offers of a large cluster.
        if !is_better((None, false, 0, score, id)) {
            continue;
        }
        let is_other = demand.preferred.as_ref().is_some_and(|preferred| preferred != id);
        let key = (
            demand.avoided.get(id),
            is_other,
            tallies.same_config.tasks_on(&offer.hostname),
            score,
            id,
        );
        if !is_better(key) {
            continue;
        }
        match rejection_reasons(candidate, demand, tallies, rules) {
            reasons if reasons.is_empty() => best = Some((key, index)),
            reasons if best.is_none() => rejections.push((id.clone(), reasons)),
            _ => {}
        }
    }
    best.map(|(_, index)| index).ok_or(rejections)
}

/// Returns the roles whose resources an app accepts: its `acceptedResourceRoles` if set, otherwise
/// its own role and `*`.
fn accepted_roles(app: &App) -> impl Iterator<Item = &str> {
    let explicit = app.accepted_resource_roles.iter().flatten().map(String::as_str);
    let uses_default = app.accepted_resource_roles.is_none();
    let app_role =
        uses_default.then(|| app.role.as_deref().filter(|role| *role != ROLE_ANY)).flatten();
    explicit.chain(uses_default.then_some(ROLE_ANY)).chain(app_role)
}

/// Whether an app accepts the resources of an agent with these roles.
fn accepts_role(app: &App, roles: &BTreeSet<String>) -> bool {
    let is_offered = |role: &str| roles.contains(role) || (roles.is_empty() && role == ROLE_ANY);
    accepted_roles(app).any(is_offered)
}

/// Whether the constraints of an app allow one more task at `place`, besides the tasks in `placed`.
pub(crate) fn accepts(app: &App, place: &TaskPlacement, placed: &[TaskPlacement]) -> bool {
    let tally = Tally::of(placed.iter());
    let host = Host { name: &place.0, attributes: &place.1 };
    let mut rules = Rules::default();
    app.constraints.iter().all(|rule| rules.is_satisfied(rule, host, &tally))
}

/// Scores free capacity as the sum of free CPU and free memory, each relative to the maximum among
/// all agents.
fn free_score(free: &Resources, max_free: &Resources) -> u128 {
    let share = |part: u64, total: u64| u128::from(part) * 1_000_000 / u128::from(total.max(1));
    share(free.cpus_milli, max_free.cpus_milli) + share(free.mem_bytes, max_free.mem_bytes)
}

/// Returns all reasons for declining an offer, in the order in which Marathon checks them.
fn rejection_reasons(
    candidate: &OpenOffer<'_>,
    demand: &Demand<'_>,
    tallies: Tallies<'_>,
    rules: &mut Rules,
) -> Vec<Reason> {
    let app = demand.app;
    let mut reasons = Vec::new();
    if !accepts_role(app, &candidate.offer.roles) {
        reasons.push(Reason::UnfulfilledRole {
            accepted: accepted_roles(app).map(str::to_string).collect(),
            roles: candidate.offer.roles.iter().cloned().collect(),
        });
    }
    let host = Host { name: &candidate.offer.hostname, attributes: &candidate.offer.attributes };
    for constraint in &app.constraints {
        let is_limit = constraint.operator.limits_task_count();
        let tally = if is_limit { tallies.limited } else { tallies.same_config };
        if !rules.is_satisfied(constraint, host, tally) {
            reasons.push(Reason::UnfulfilledConstraint { rule: constraint::text(constraint) });
        }
    }
    if !candidate.offer.denied.is_empty() {
        let permissions = app.permissions();
        let forbidden = permissions.intersection(&candidate.offer.denied);
        let host = &candidate.offer.hostname;
        reasons.extend(
            forbidden.map(|permission| Reason::Forbidden {
                permission: *permission,
                host: host.clone(),
            }),
        );
    }
    // An instance with a reservation can run nowhere else, so its node keeps trying.
    if demand.reservation.is_none() || candidate.offer.vitals.trial {
        reasons.extend(runtime_obstacle(app, &candidate.offer.vitals));
    }
    if app.policy().has_kv_endpoint()
        && app.is_host_network()
        && candidate.offer.kv != KvSupport::Host
    {
        let host = candidate.offer.hostname.clone();
        reasons.push(Reason::Forbidden { permission: Permission::HostKv, host });
    }
    let missing = demand.missing_secrets.iter();
    reasons.extend(missing.map(|name| Reason::SecretMissing { name: name.clone() }));
    if let Some(reservation) =
        demand.reservation.as_ref().filter(|r| r.agent_id != candidate.offer.agent_id)
    {
        reasons.push(Reason::NoCorrespondingReservationFound { host: reservation.host.clone() });
    }
    match demand.ineligible.get(&candidate.offer.agent_id) {
        Some(Ineligibility::Draining) => {
            reasons.push(Reason::AgentMaintenance { host: candidate.offer.hostname.clone() });
        }
        Some(Ineligibility::Restricted) => reasons.push(Reason::Restricted),
        Some(Ineligibility::Leaving) => reasons.push(Reason::TaskMigrating),
        Some(Ineligibility::AddressesExhausted { subnet }) => {
            reasons.push(Reason::AddressesExhausted { subnet: *subnet });
        }
        Some(Ineligibility::Volume(conflict)) => {
            let host = candidate.offer.hostname.clone();
            reasons.push(Reason::Volume { conflict: conflict.clone(), host });
        }
        Some(Ineligibility::Affinity(conflict)) => {
            reasons.push(Reason::Affinity {
                conflict: conflict.clone(),
                host: candidate.offer.hostname.clone(),
            });
        }
        Some(Ineligibility::Quota { role }) => reasons.push(Reason::Quota { role: role.clone() }),
        Some(Ineligibility::FairShare { role }) => {
            reasons.push(Reason::FairShare { role: role.clone() })
        }
        None => {}
    }
    let (required, free) = (demand.need(), &candidate.free);
    if required.cpus_milli > free.cpus_milli {
        let (need_milli, free_milli) = (required.cpus_milli, free.cpus_milli);
        reasons.push(Reason::InsufficientCpus { need_milli, free_milli });
    }
    if required.mem_bytes > free.mem_bytes {
        let (need_bytes, free_bytes) = (required.mem_bytes, free.mem_bytes);
        reasons.push(Reason::InsufficientMemory { need_bytes, free_bytes });
    }
    if required.disk_bytes > free.disk_bytes {
        let (need_bytes, free_bytes) = (required.disk_bytes, free.disk_bytes);
        reasons.push(Reason::InsufficientDisk { need_bytes, free_bytes });
    }
    if required.gpus > free.gpus {
        reasons.push(Reason::InsufficientGpus { need: required.gpus, free: free.gpus });
    }
    if let Err(reason) = candidate.ports().check(&app.port_requests()) {
        reasons.push(reason);
    }
    if let Err(missing) = candidate.devices.check(&app.policy().devices()) {
        reasons.extend(missing);
    }
    reasons
}

#[cfg(test)]
mod tests;
