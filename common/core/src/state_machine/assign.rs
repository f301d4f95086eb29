//! Assigns waiting instances to agents, if the assignment is still valid.
//!
//! Offers are not in the log, so each placement is revalidated against the replicated state. This
//! prevents overcommitting even if the scheduler had stale data.

use super::old_levels;
use super::{layers, networks, volumes};
use crate::command::InstancePlacement;
use crate::event::{Event, RefusedAssignment};
use crate::model::{
    Agent, AgentId, App, Goal, HeldDevice, InstanceId, OverlayAddress, Protocol, Reservation,
    Resources, State, Task, TaskContainer, TaskId, Usage,
};
use crate::replay;
use crate::scheduler;
use ::core::net::Ipv4Addr;
use std::collections::{BTreeMap, BTreeSet};

pub(super) fn assign(state: &mut State, assignments: &[InstancePlacement]) -> Vec<Event> {
    let mut usage: BTreeMap<AgentId, Usage> = BTreeMap::new();
    let (mut events, mut addresses) = (Vec::new(), None);
    let has_affinities = !state.affinities().is_empty();
    for placed in assignments {
        let agent_id = placed.agent_id.clone();
        let used = usage.entry(agent_id.clone()).or_insert_with(|| state.used_on(&agent_id));
        let checked = check(state, placed, used, has_affinities);
        match checked.and_then(|task| Ok((task, address(state, placed, &mut addresses)?))) {
            Ok(((mut task, reservation), address)) => {
                used.resources = used.resources.plus(&task.resources);
                let added = added_space(state, &placed.instance_id, reservation.as_ref());
                used.resources = used.resources.plus(&added);
                volumes::attach(state, &placed.instance_id, reservation.as_ref(), &mut task);
                used.ports.extend(task.ports.iter().copied());
                used.devices.extend(task.devices.iter().cloned());
                let task_id = task.id.clone();
                let layer = layers::for_task(state, placed, &task);
                if let Some(instance) = state.instances.get_mut(&placed.instance_id) {
                    (instance.task, instance.address) = (Some(task), address);
                    instance.reservation = reservation;
                    instance.layer = layer;
                    let instance = Box::new(instance.clone());
                    events.push(Event::TaskAssigned { task_id, agent_id, instance });
                }
            }
            Err(reason) => events.push(Event::AssignmentRefused {
                instance_id: placed.instance_id.clone(),
                agent_id,
                reason,
            }),
        }
    }
    events
}

/// Allocates the task's address if its app joins networks. `in_use` caches the addresses of all
/// tasks.
fn address(
    state: &mut State,
    placed: &InstancePlacement,
    in_use: &mut Option<BTreeSet<Ipv4Addr>>,
) -> Result<Option<OverlayAddress>, RefusedAssignment> {
    let Some(instance) = state.instances.get(&placed.instance_id) else { return Ok(None) };
    if state.app_to_place(instance).is_none_or(|app| state.attachments_of(app).is_empty()) {
        return Ok(None);
    }
    let (previous, in_use) =
        (instance.address, in_use.get_or_insert_with(|| state.task_addresses()));
    let allocated = networks::allocate_address(state, &placed.agent_id, previous, in_use);
    allocated.map(Some).ok_or(RefusedAssignment::NoAddress)
}

/// Returns the disk space that `reservation` takes beyond the instance's current one.
fn added_space(state: &State, id: &InstanceId, reservation: Option<&Reservation>) -> Resources {
    let current = state.instances.get(id).and_then(|instance| instance.reservation.as_ref());
    let space = |reservation: Option<&Reservation>| {
        reservation.map(Reservation::resources).unwrap_or_default()
    };
    space(reservation).minus(&space(current))
}

/// Validates a placement, and returns the new task and the instance's reservation.
fn check(
    state: &State,
    placed: &InstancePlacement,
    used: &Usage,
    has_affinities: bool,
) -> Result<(Task, Option<Reservation>), RefusedAssignment> {
    let instance =
        state.instances.get(&placed.instance_id).ok_or(RefusedAssignment::InstanceGone)?;
    if instance.task.is_some() || instance.completed {
        return Err(RefusedAssignment::AlreadyPlaced);
    }
    let app = state.app_to_place(instance).ok_or(RefusedAssignment::InstanceGone)?;
    if instance.goal != Goal::Running {
        return Err(RefusedAssignment::InstanceGone);
    }
    let agent = state.agents.get(&placed.agent_id).ok_or(RefusedAssignment::AgentUnknown)?;
    if !agent.reachable {
        return Err(RefusedAssignment::AgentUnreachable);
    }
    if state.is_draining(&agent.id) {
        return Err(RefusedAssignment::AgentDraining);
    }
    if state.delay_of(instance).until > state.now || state.waits_for_run(instance) {
        return Err(RefusedAssignment::Delayed);
    }
    if !state.missing_secrets(app).is_empty() {
        return Err(RefusedAssignment::SecretMissing);
    }
    let mut fit = scheduler::AgentFit::of(state, &agent.id);
    // The rules of jobs are not among the affinities of apps.
    let breaks_affinity = || {
        (has_affinities || !instance.owner.is_app())
            && state.affinities().conflicts(app).contains_key(&agent.id)
    };
    if fit.first_violation(app, &agent.name).is_some() || breaks_affinity() {
        return Err(RefusedAssignment::Unsuitable);
    }
    let reservation =
        match (instance.reservation.clone(), Reservation::of(app, &instance.id, agent)) {
            (Some(reservation), _)
                if state.node_of(&reservation).is_some_and(|node| *node != agent.id) =>
            {
                return Err(RefusedAssignment::NotReserved);
            }
            (Some(current), Some(wanted)) if state.follows(replay::VOLUMES) => {
                Some(current.extended(wanted))
            }
            (current, wanted) => current.or(wanted),
        };
    let reservation =
        reservation.map(|reservation| old_levels::stored_reservation(state, reservation));
    if state.volume_conflicts(app, instance.reservation.as_ref()).contains_key(&agent.id) {
        return Err(RefusedAssignment::NotReserved);
    }
    let volumes = added_space(state, &instance.id, reservation.as_ref());
    // Same accounting as the scheduler: an agent that now offers less than its tasks hold has none
    // of that resource left, but may still take a task that does not need it.
    if !agent.total.minus(&used.resources).holds(&app.resources.plus(&volumes)) {
        return Err(RefusedAssignment::InsufficientResources);
    }
    if !ports_are_valid(app, agent, used, &placed.ports) {
        return Err(RefusedAssignment::PortTaken);
    }
    if !devices_are_valid(app, used, &placed.devices) {
        return Err(RefusedAssignment::DeviceTaken);
    }
    let id = match app.pod {
        Some(_) => instance.id.pod_task(instance.incarnation),
        None => instance.id.task(instance.incarnation),
    };
    Ok((task(state, id, agent, app, placed), reservation))
}

fn task(state: &State, id: TaskId, agent: &Agent, app: &App, placed: &InstancePlacement) -> Task {
    let containers = app.pod.iter().flat_map(|pod| &pod.containers);
    Task {
        ports: placed.ports.clone(),
        devices: placed.devices.clone(),
        resources: app.resources,
        containers: containers.map(|c| TaskContainer::staging(&c.name, state.now)).collect(),
        reach: agent.reach.clone(),
        network_of: state.namespace_task(app, &agent.id),
        ..Task::staging(id, agent.id.clone(), &agent.name, state.now)
    }
}

/// Checks that there is one device per request, and that none is held by another task or twice by
/// this one. The state does not list an agent's devices, so the agent rejects a task whose device
/// is gone.
fn devices_are_valid(app: &App, used: &Usage, devices: &[HeldDevice]) -> bool {
    let is_free = |(at, device): (usize, &HeldDevice)| {
        let earlier = devices.iter().take(at);
        !used.devices.iter().chain(earlier).any(|allocated| allocated.excludes(device))
    };
    app.policy().devices().len() == devices.len() && devices.iter().enumerate().all(is_free)
}

/// Checks that there is one port per request (the fixed port, or one from the agent's ranges) and
/// that no other task holds it. Two ports of one task may be equal only with different protocols.
fn ports_are_valid(app: &App, agent: &Agent, used: &Usage, ports: &[u16]) -> bool {
    let requests = app.port_requests();
    if requests.len() != ports.len() {
        return false;
    }
    let mut requested: Vec<(u16, Protocol)> = Vec::new();
    for (request, &port) in requests.iter().zip(ports) {
        let allowed = match request.fixed {
            Some(fixed) => fixed == port,
            None => agent.ports.iter().any(|range| range.contains(port)),
        };
        let is_duplicate =
            requested.iter().any(|(p, proto)| *p == port && proto.overlaps(request.protocol));
        if port == 0 || !allowed || is_duplicate || used.ports.contains(&port) {
            return false;
        }
        requested.push((port, request.protocol));
    }
    true
}
