//! Explains why an app is not running, based on its current state and recent task exits.

use super::forecast::{excluding, view, without_addresses};
use crate::call::RequestContext;
use crate::error::ApiError;
use bramble_core::model::{
    AgentId, App, AppId, AppRecord, AuditEntry, AuditRecord, GroupId, HostAlertKind, Offer,
    RollbackRecord, State, Task, TaskExit, TaskState, Time, Toleration, Unresizable,
};
use bramble_core::remedy::Operation;
use bramble_core::scaling::{has_manual_override, policy};
use bramble_core::scheduler::{Reason, forecast_pending};
use bramble_core::services::{self, PortExposure};
use bramble_protocol::native::{
    AvoidedView, PortConflictView, RollbackTargetView, RolledBackView, TaskExitView, Why,
};
use bramble_protocol::timestamp;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Milliseconds in a second, for rounding up.
const SECOND_MS: u64 = 1000;
/// Maximum number of tasks whose progress is shown.
const PROGRESS_MAX: usize = 10;

pub(crate) async fn why(call: &RequestContext, id: &AppId) -> Result<Why, ApiError> {
    let offers = call.api().leader_state().offers.current();
    let store = &call.api().store;
    let mut lacking = if store.read(|state| is_on_networks(state, id)) {
        without_addresses(call)
    } else {
        BTreeMap::new()
    };
    // Only the scheduler knows which frameworks are waiting.
    for (agent_id, reasons) in call
        .api()
        .leader_state()
        .diagnostics
        .refusals(id)
        .map(|refusals| refusals.last)
        .unwrap_or_default()
    {
        let reason = reasons.into_iter().find(|reason| matches!(reason, Reason::FairShare { .. }));
        lacking.extend(reason.map(|reason| (agent_id, reason)));
    }
    let mut alerts = call.alerts().await;
    let response = store.read(|state| {
        let app = &state.apps.get(id)?.app;
        if call.shared.is_leader() {
            alerts.retain(|alert| alert.subject.concerns(state, app));
        }
        explain(state, (offers, &lacking), id, store.now())
    });
    let mut response = response.ok_or_else(|| ApiError::AppUnknown(id.clone()))?;
    response.alerts = alerts.into_iter().map(Into::into).collect();
    response.outage = response.alerts.first().filter(|_| !call.shared.is_leader()).cloned();
    if let Some((task_id, message)) = call.api().leader_state().diagnostics.prefetch(id) {
        response.progress.insert(0, (task_id.to_string(), message));
    }
    response.unread_metric = call.api().leader_state().diagnostics.metric_error(id);
    Ok(response)
}

/// `GET /v1/bramble/ended`: the recent task exits of all apps, oldest first.
pub(crate) fn ended(call: &RequestContext, prefix: &str) -> Vec<TaskExitView> {
    let store = &call.api().store;
    let mut all: Vec<TaskExitView> = store.read(|state| {
        let app_exits = |record: &AppRecord| {
            record
                .exits
                .iter()
                .map(|exit| task_exit_view(record, exit, store.now()))
                .collect::<Vec<_>>()
        };
        let selected = state.apps.values().filter(|it| it.app.id.as_str().starts_with(prefix));
        selected.flat_map(app_exits).collect()
    });
    all.sort_by(|a, b| a.at.cmp(&b.at));
    all
}

fn is_on_networks(state: &State, id: &AppId) -> bool {
    state.apps.get(id).is_some_and(|record| !state.attachments_of(&record.app).is_empty())
}

/// `lacking` has the agents on which the app cannot get an address.
fn explain(
    state: &State,
    (offers, lacking): (Vec<Offer>, &BTreeMap<AgentId, Reason>),
    id: &AppId,
    now: Time,
) -> Option<Why> {
    let record = state.apps.get(id)?;
    let lost_ports = lost_ports(state, &offers, id);
    let mut unreached = unreachable_peers(state, &offers, id);
    unreached.extend(overlay_problems(state, &offers, id));
    let outlook = excluding(lacking, offers, |offers| forecast_pending(state, offers, &record.app));
    let mut why = Why {
        app: id.to_string(),
        instances: record.app.instances,
        start_instances: record.last_count(),
        delay_seconds: record.delay.until.since_ms(now).div_ceil(SECOND_MS),
        deployments: state.deployments_touching(id).map(|d| d.id.to_string()).collect(),
        last_failure: record.last_failure.as_ref().map(|f| f.message.clone()),
        ends: record.exits.iter().map(|exit| task_exit_view(record, exit, now)).collect(),
        avoided: avoided(state, record, now),
        waits_for: bramble_core::alerts::awaited_data(state, record),
        taken_back: record
            .last_rollback
            .as_ref()
            .filter(|b| b.by == record.app.version)
            .map(rollback_view),
        scaled: describe_scaling(record, now),
        way_back: rollback_target(record).map(rollback_target_view),
        outlook: view(state, &record.app, outlook),
        lost_ports,
        unreached,
        failed_deployment: GroupId::parent_of(id.as_str())
            .and_then(|group| Some(state.last_failure_of(&group)?.to_string())),
        ..Why::default()
    };
    // Tasks are only resized during a deployment.
    let sizes = if why.deployments.is_empty() { Vec::new() } else { state.resizable(id) };
    for instance in state.instances_of(id) {
        let Some(task) = &instance.task else {
            why.waiting += u32::from(instance.is_waiting());
            why.completed += u32::from(instance.has_succeeded());
            continue;
        };
        let instance_app = state.app_of(instance).unwrap_or(&record.app);
        if let Some(toleration) = state.toleration(instance) {
            why.progress.push((task.id.to_string(), describe_unreachable(toleration, now)));
            continue;
        }
        match task.state {
            TaskState::Staging | TaskState::Starting => why.staging += 1,
            TaskState::Running => {
                why.running += 1;
                why.not_ready += u32::from(!instance_app.is_ready(task));
            }
            _ => continue,
        }
        let resize = sizes.iter().find(|(id, _)| *id == instance.id).map(|(_, resize)| resize);
        let resident = instance_app.has_local_data();
        let describe_move = |why: &String| {
            if resident {
                format!("cannot move because its data is on this node, although {why}")
            } else {
                format!("will move when another node is available: {why}")
            }
        };
        let message = task
            .misplaced
            .as_ref()
            .map(describe_move)
            .or_else(|| describe_resize(task, resize))
            .or_else(|| {
                (!instance_app.is_ready(task)).then(|| describe_progress(instance_app, task))
            })
            .or_else(|| describe_restarts(task));
        if let Some(message) = message.filter(|_| why.progress.len() < PROGRESS_MAX) {
            why.progress.push((task.id.to_string(), message));
        }
    }
    Some(why)
}

fn describe_scaling(record: &AppRecord, now: Time) -> Option<String> {
    let autoscaling = describe_autoscaling(record);
    match (record.app.instances, record.scaled_to_zero, autoscaling) {
        (0, true, autoscaling) => {
            let autoscaling =
                autoscaling.map(|autoscaling| format!("{autoscaling}; ")).unwrap_or_default();
            Some(format!("{autoscaling}the next request starts it"))
        }
        (0, false, _) => Some(format!(
            "stopped. Start it with: {}",
            Operation::Scale { app: record.app.id.to_string(), instances: 1 }
        )),
        _ if has_manual_override(record, now) && policy(&record.app).is_some() => {
            Some("scaled manually; autoscaling is paused for 5 minutes".into())
        }
        (_, _, autoscaling) => autoscaling,
    }
}

fn describe_autoscaling(record: &AppRecord) -> Option<String> {
    let describe_note = |note: &AuditRecord| match &note.entry {
        AuditEntry::Scaled { before, instances, reason } if note.at == record.app.version => {
            Some(format!("autoscaled from {before} to {instances}: {reason}"))
        }
        _ => None,
    };
    record.notes.iter().find_map(describe_note)
}

/// Returns a message for each node that cannot reach the app's tasks on another node.
fn unreachable_peers(state: &State, offers: &[Offer], id: &AppId) -> Vec<String> {
    let tasks = state.instances_of(id).filter_map(|instance| instance.task.as_ref());
    let hosts: BTreeMap<_, _> =
        tasks.filter_map(|task| state.agents.get_key_value(&task.agent_id)).collect();
    let mut peers = Vec::new();
    for offer in offers {
        let alerts = offer
            .vitals
            .alerts
            .iter()
            .filter(|host_alert| host_alert.kind == HostAlertKind::PeerUnreachable);
        for ip in alerts.flat_map(|alert| alert.detail.split(' ')) {
            peers.extend(hosts.values().filter(|host| host.reach.ip == ip).map(|host| {
                format!(
                    "{} cannot reach the tasks on {} ({ip}), and skips them",
                    offer.hostname, host.name
                )
            }));
        }
    }
    peers
}

/// Returns the overlay's problems on the nodes where the app has tasks on networks.
fn overlay_problems(state: &State, offers: &[Offer], id: &AppId) -> Vec<String> {
    let on_networks = state.instances_of(id).filter(|instance| instance.address.is_some());
    let hosts: BTreeSet<_> =
        on_networks.filter_map(|instance| Some(&instance.task.as_ref()?.agent_id)).collect();
    let mut messages = Vec::new();
    for offer in offers.iter().filter(|offer| hosts.contains(&offer.agent_id)) {
        // Tasks work despite a black hole, because the node sends smaller packets.
        let alerts =
            offer.tunnels.problems.iter().filter(|alert| alert.kind != HostAlertKind::MtuBlackHole);
        messages.extend(alerts.map(|alert| {
            format!("{}: {}. Fix: {}", offer.hostname, alert.describe(), alert.remedy())
        }));
    }
    messages.truncate(PROGRESS_MAX);
    messages
}

/// Returns the app's service ports that nodes cannot serve because they are in use.
fn lost_ports(state: &State, offers: &[Offer], id: &AppId) -> Vec<PortConflictView> {
    let mut conflicts = Vec::new();
    for port in services::ports_of(state, id) {
        for number in port.numbers().filter(|_| port.options.open_to != PortExposure::Nobody) {
            let occupied = offers
                .iter()
                .filter(|offer| offer.conflicting_ports(state).any(|port| port == number));
            let conflict = PortConflictView {
                port: number,
                app: port.conflicts.get(&number).map(|app| app.to_string()),
                hosts: occupied.map(|offer| offer.hostname.clone()).collect(),
            };
            if conflict.app.is_some() || !conflict.hosts.is_empty() {
                conflicts.push(conflict);
            }
        }
    }
    conflicts
}

fn task_exit_view(record: &AppRecord, exit: &TaskExit, now: Time) -> TaskExitView {
    TaskExitView {
        app: record.app.id.to_string(),
        task_id: exit.task_id.to_string(),
        host: exit.host.clone(),
        state: exit.state.as_str().into(),
        message: exit.message.clone(),
        reason: exit.reason,
        exit_code: exit.exit_code,
        at: timestamp::format(exit.at),
        seconds_ago: now.since_ms(exit.at) / SECOND_MS,
        ran_seconds: exit.started_at.map(|started| exit.at.since_ms(started) / SECOND_MS),
        restarts: exit.restarts,
        last_output: exit.last_output.clone(),
    }
}

fn avoided(state: &State, record: &AppRecord, now: Time) -> Vec<AvoidedView> {
    let host =
        |id: &AgentId| state.agents.get(id).map_or_else(|| id.to_string(), |a| a.name.clone());
    let avoided = record.avoided(now).into_iter();
    avoided
        .map(|(id, failures)| AvoidedView { host: host(&id), agent_id: id.to_string(), failures })
        .collect()
}

fn rollback_view(rollback: &RollbackRecord) -> RolledBackView {
    RolledBackView {
        version: timestamp::format(rollback.version),
        at: timestamp::format(rollback.at),
        reason: rollback.reason.to_string(),
    }
}

/// Returns the last working configuration other than the current one. Falls back to the previous
/// version if only its instance count differs.
fn rollback_target(record: &AppRecord) -> Option<&App> {
    let config = record.app.last_config_change;
    let scaled =
        || record.versions.last().map(Arc::as_ref).filter(|app| app.last_config_change == config);
    let target = record.rollback_target().or_else(scaled)?;
    if target.instances > 0 || record.app.instances == 0 {
        return Some(target);
    }
    // A rollback must not stop the app, so use the version from before that configuration was stopped.
    let earlier = record.versions.iter().map(Arc::as_ref).rev();
    earlier
        .filter(|app| app.last_config_change == target.last_config_change)
        .find(|app| app.instances > 0 && app.last_config_change != config)
}

fn rollback_target_view(app: &App) -> RollbackTargetView {
    let docker = app.container.as_ref().and_then(|container| container.docker.as_ref());
    RollbackTargetView {
        version: timestamp::format(app.version),
        image: docker.map(|docker| docker.image.clone()),
    }
}

/// Describes what will happen to a task whose agent is unreachable.
fn describe_unreachable(toleration: Toleration, now: Time) -> String {
    let seconds = |at: Time| at.since_ms(now).div_ceil(SECOND_MS);
    let seconds_until = |at: Option<Time>| at.filter(|at| *at > now).map(seconds);
    match (
        seconds_until(toleration.inactive),
        seconds_until(toleration.expunge),
        toleration.expunge,
    ) {
        (Some(replace_in), ..) => {
            format!("its agent is unreachable; will be replaced in {replace_in} s")
        }
        (None, Some(expunge_in), _) => {
            format!("its agent is unreachable; will be expunged in {expunge_in} s")
        }
        (None, None, Some(_)) => "its agent is unreachable; being expunged".into(),
        (None, None, None) => "its agent is unreachable; waiting for it to reconnect".into(),
    }
}

/// Describes restarts that the agent performed while it was disconnected.
fn describe_restarts(task: &Task) -> Option<String> {
    let separator = if task.message.is_empty() { "" } else { ": " };
    (task.restarts > 0).then(|| {
        format!("restarted {} times by its node{separator}{}", task.restarts, task.message)
    })
}

/// Describes how a task is resized to match its app.
fn describe_resize(task: &Task, resize: Option<&Result<(), Unresizable>>) -> Option<String> {
    if task.resizing().is_some() {
        return Some("being resized in place".into());
    }
    match resize? {
        Err(Unresizable::NewTask) | Ok(()) => None,
        Err(why) => {
            Some(format!("will be replaced instead of resized in place: {}", why.describe()))
        }
    }
}

/// Describes the progress of a task that is not ready yet.
fn describe_progress(app: &App, task: &Task) -> String {
    if task.state != TaskState::Running {
        let message = task.message.as_str();
        return if message.is_empty() { task.state.as_str().to_string() } else { message.into() };
    }
    if task.healthy == Some(true) || !app.has_health_checks() {
        return "running, but its readiness check has not passed yet".into();
    }
    let unhealthy = task.containers.iter().find(|c| c.status.healthy == Some(false));
    if let Some(container) = unhealthy {
        return format!("running, but the health check of {} is failing", container.status.name);
    }
    let cause = task.probes.health.iter().find_map(|h| h.last_failure_cause.as_deref());
    match (task.healthy, cause) {
        (Some(false), Some(cause)) => format!("running, but its health check is failing: {cause}"),
        (Some(false), None) => "running, but its health check is failing".into(),
        _ => "running, but no health check has passed yet".into(),
    }
}
