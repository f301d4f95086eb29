//! Dry runs: where an app would be placed, without changing anything.
//!
//! `core::scheduler` computes the placement; this module only collects its input and formats the
//! result.

use crate::call::RequestContext;
use crate::transport::reply::{self, Reply};
use bramble_core::model::{AgentId, App, Ineligibility, Offer, State};
use bramble_core::remedy::Remedy;
use bramble_core::scheduler::{Forecast, INSTANCES_CONSIDERED_MAX, Reason, forecast};
use bramble_protocol::native::{ForecastView, ObstacleView, PlacementView, ReasonView};
use http::StatusCode;
use std::collections::BTreeMap;

/// Responds with where a definition's tasks would be placed, without changing anything.
pub(crate) fn dry_run(call: &RequestContext, app: &App) -> Reply {
    let offers = call.api().leader_state().offers.current();
    let lacking = if app.joins_networks() { without_addresses(call) } else { BTreeMap::new() };
    let response = call.api().store.read(|state| {
        view(state, app, excluding(&lacking, offers, |offers| forecast(state, offers, app)))
    });
    reply::json(StatusCode::OK, &response)
}

/// Returns the agents that cannot run a task on a network. The tasks of all groups use up
/// addresses, so this reads the unfiltered state.
pub(super) fn without_addresses(call: &RequestContext) -> BTreeMap<AgentId, Reason> {
    call.shared.api.store.read(|state| {
        let reason = |(id, lack): (AgentId, Ineligibility)| match lack {
            // No node has a subnet until the first network is created.
            Ineligibility::AddressesExhausted { subnet } if state.overlay.range.is_some() => {
                Some((id, Reason::AddressesExhausted { subnet }))
            }
            _ => None,
        };
        state.agents_without_addresses().into_iter().filter_map(reason).collect()
    })
}

/// Computes a forecast without the offers of some agents, and adds the reasons for leaving them out.
pub(super) fn excluding(
    reasons: &BTreeMap<AgentId, Reason>,
    offers: Vec<Offer>,
    compute: impl FnOnce(Vec<Offer>) -> Forecast,
) -> Forecast {
    let (excluded, usable): (Vec<_>, Vec<_>) =
        offers.into_iter().partition(|offer| reasons.contains_key(&offer.agent_id));
    let mut forecast = compute(usable);
    for Offer { agent_id, .. } in excluded {
        forecast.without_offer.retain(|id| *id != agent_id);
        if let Some(reason) = reasons.get(&agent_id).filter(|_| forecast.unplaced > 0) {
            forecast.blockers.push((agent_id, vec![reason.clone()]));
        }
    }
    forecast
}

pub(super) fn view(state: &State, app: &App, forecast: Forecast) -> ForecastView {
    let Forecast { desired, placements, unplaced, blockers, without_offer } = forecast;
    let host =
        |id: &AgentId| state.agents.get(id).map_or_else(|| id.to_string(), |a| a.name.clone());
    let placement = |(id, instances): (AgentId, u32)| PlacementView {
        host: host(&id),
        agent_id: id.to_string(),
        instances,
    };
    let obstacle = |id: AgentId, offers, reasons: &[Reason]| ObstacleView {
        host: host(&id),
        reasons: reasons.iter().map(|why| reason(state, app, &id, why)).collect(),
        agent_id: id.to_string(),
        offers,
    };
    let mut agents: Vec<ObstacleView> =
        blockers.into_iter().map(|(id, reasons)| obstacle(id, true, &reasons)).collect();
    if unplaced > 0 {
        agents.extend(without_offer.into_iter().map(|id| obstacle(id, false, &[])));
    }
    ForecastView {
        app: app.id.to_string(),
        wanted: desired,
        considered: desired.min(INSTANCES_CONSIDERED_MAX),
        placements: placements.into_iter().map(placement).collect(),
        unplaced,
        agents,
    }
}

fn reason(state: &State, app: &App, agent: &AgentId, reason: &Reason) -> ReasonView {
    let (missing, steps) = match reason {
        Reason::InsufficientPorts { missing, .. } => held_port(state, agent, missing),
        Reason::UnfulfilledConstraint { .. } => pinned_with_data(state, app),
        _ => None,
    }
    .unwrap_or_else(|| (reason.describe(), reason.remedy()));
    let keys = match reason {
        Reason::InsufficientMemory { .. } => Some("mem_reservation"),
        Reason::InsufficientCpus { .. } => Some("deploy.resources.reservations.cpus"),
        _ => None,
    };
    let keys = keys.filter(|_| app.policy().project().is_some());
    let change = keys
        .map_or_else(|| steps.to_string(), |keys| format!("{steps} (in the Compose file: {keys})"));
    ReasonView { reason: reason.as_str().into(), missing, change, steps }
}

/// Describes the wait of an app for the node that has its data. Removing the pin would leave that data behind.
fn pinned_with_data(state: &State, app: &App) -> Option<(String, Remedy)> {
    let node = app.confined_node()?;
    let has_data =
        app.has_local_data() || app.host_data_paths().chain(app.bound_paths()).next().is_some();
    let is_absent = match state.agent_named(&node) {
        Some(agent) => !agent.reachable,
        None => state.removed.values().any(|removed| removed.name == node),
    };
    let remedy = if is_absent {
        let replace = bramble_core::remedy::Operation::replace_node(&node);
        Remedy::outside(format!("start {node}")).and_run("if it is lost", replace)
    } else {
        Remedy::outside(format!("see the reason for {node}"))
    };
    let is_waiting = is_absent || !state.volume_conflicts(app, None).is_empty();
    (has_data && is_waiting)
        .then(|| (format!("the app is pinned to {node}, which has its data"), remedy))
}

/// Describes which app holds a required port on an agent, and suggests a fix.
fn held_port(state: &State, agent: &AgentId, missing: &[u16]) -> Option<(String, Remedy)> {
    let (port, holder) = missing.iter().find_map(|port| {
        let mut tasks = state.tasks_on(agent);
        tasks.find(|(_, task)| task.ports.contains(port)).map(|(instance, _)| (port, instance))
    })?;
    let missing = format!("host port {port} is in use by {}", holder.app_id);
    Some((
        missing,
        Remedy::edit(
            "only one task per node can use a host port: use port 0 (any free port), or add nodes",
        ),
    ))
}
