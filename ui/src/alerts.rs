//! Alerts: each says what is wrong and why, and offers one action.

use crate::components::{Tone, icon, time};
use crate::context::Context;
use crate::reasons::{self, untranslated};
use crate::{format, links};
use bramble_core::alerts::{Alert, AlertKind, AlertSubject, active_alerts};
use bramble_core::condition::{Condition, Health, Problem};
use bramble_core::model::{AgentId, ExitReason, HostAlert, Role, Task};
use bramble_core::scheduler::forecast_pending;
use maud::{Markup, html};
use std::collections::BTreeMap;

/// The number of different reasons that are shown for a pending app.
const REASONS_MAX: usize = 4;
/// The number of nodes that are named for each reason.
const NODES_MAX: usize = 3;

/// The source of an alert. Its text is only computed if it is shown.
pub enum Source<'a> {
    App(&'a Health<'a>, Problem<'a>),
    Other(Alert),
}

pub struct Message {
    pub tone: Tone,
    pub title: String,
    pub detail: Markup,
    /// The label and the URL of the next step.
    pub action: (&'static str, String),
}

/// Returns all alerts: those of nodes, of apps from the worst condition, and then the others.
pub fn all<'a>(context: &'a Context<'a>) -> Vec<Source<'a>> {
    let offers = context.snapshot.offers.iter();
    let vitals = offers.map(|offer| (offer.agent_id.clone(), offer.vitals.clone())).collect();
    let alerts = active_alerts(context.state, &vitals, context.snapshot.now).into_iter();
    let others = alerts.filter(|alert| !matches!(alert.subject, AlertSubject::App(_)));
    let apps = context.apps.iter().filter_map(|health| Some(Source::App(health, health.problem?)));
    let mut all: Vec<Source<'a>> = others.map(Source::Other).chain(apps).collect();
    all.sort_by_key(|source| match source {
        Source::Other(Alert { subject: AlertSubject::Node { .. }, .. }) => (0, None),
        Source::App(health, _) => (1, Some(health.condition)),
        Source::Other(_) => (2, None),
    });
    all
}

pub fn list(context: &Context<'_>, sources: &[Source<'_>]) -> Markup {
    html! { ul.card.list { @for source in sources {
        @let Message { tone, title, detail, action: (label, url) } = describe(context, source);
        li.alert.(tone.class()) data-key=(url) {
            (icon(tone.class()))
            div { h3 { (title) } p.muted { (detail) } }
            a.button href=(url) { (label) }
        }
    } } }
}

pub fn describe(context: &Context<'_>, source: &Source<'_>) -> Message {
    match source {
        Source::App(health, problem) => of_app(context, health, *problem),
        Source::Other(alert) => of_other(context, alert),
    }
}

fn of_app(context: &Context<'_>, health: &Health<'_>, problem: Problem<'_>) -> Message {
    let (t, id) = (context.t, health.record.app.id.as_str());
    let is_down = health.condition == Condition::Down;
    let tone = if is_down { Tone::Bad } else { Tone::Warn };
    let view_app = (t.view_app(), links::app_url(id));
    match problem {
        Problem::Crashing => crashing(context, health),
        Problem::NodeOffline { node, holds_data } => {
            let name = context.state.agent_name(node);
            Message {
                tone,
                title: if is_down {
                    t.down_with_node(id, &name)
                } else {
                    t.degraded_with_node(id, &name)
                },
                detail: html! {
                    @if holds_data {
                        (t.data_on_offline_node(&name))
                    } @else { (t.awaits_replacement()) }
                },
                action: (t.view_node(), links::node_url(node.as_str())),
            }
        }
        Problem::Unhealthy(task) => Message {
            tone,
            title: t.is_unhealthy(id),
            detail: failed_check(context, health, task),
            action: (t.view_logs(), links::logs_url(id, "")),
        },
        Problem::Unschedulable => Message {
            tone,
            title: t.is_unschedulable(id),
            detail: obstacles(context, health),
            action: view_app,
        },
        Problem::AwaitingPromotion => Message {
            tone: Tone::Busy,
            title: t.awaits_promotion(id),
            detail: html! { (t.awaiting_promotion_remedy()) },
            action: view_app,
        },
    }
}

fn crashing(context: &Context<'_>, health: &Health<'_>) -> Message {
    let (t, record) = (context.t, health.record);
    let (id, exit) = (record.app.id.as_str(), record.exits.last());
    let failures: u32 = record.failures.values().map(|failures| failures.count).sum();
    let reason = exit.and_then(|exit| exit.reason);
    let may_edit = context.request.may(Role::Operate, id);
    let (title, action) = match reason {
        Some(ExitReason::OutOfMemory) if may_edit => {
            (t.runs_out_of_memory(id), (t.edit_memory_limit(), links::edit_url(id)))
        }
        Some(ExitReason::OutOfMemory) => {
            (t.runs_out_of_memory(id), (t.view_app(), links::app_url(id)))
        }
        Some(ExitReason::ImagePullFailed | ExitReason::StartFailed | ExitReason::Rejected) => {
            (t.cannot_start(id), (t.view_app(), links::app_url(id)))
        }
        _ => (t.keeps_failing(id), (t.view_logs(), links::logs_url(id, ""))),
    };
    let detail = html! {
        @if let Some(exit) = exit {
            (t.last_exit_on(&exit.host, reasons::exit_label(t, reason, exit.exit_code))) " "
        }
        (t.failure_count(failures.max(1)))
        @if record.delay.until > context.snapshot.now {
            " " (t.next_restart()) " " (time::until(record.delay.until))
        }
        @if let Some(exit) = exit.filter(|_| reason != Some(ExitReason::Exited)) {
            br; (untranslated(&exit.message))
        }
    };
    Message { tone: Tone::Bad, title, detail, action }
}

fn failed_check(context: &Context<'_>, health: &Health<'_>, task: &Task) -> Markup {
    let mut results = task.probes.health.iter().enumerate();
    let failed = results.find(|(_, result)| result.alive != Some(true));
    let check = health.record.app.health_checks.get(failed.map_or(0, |(index, _)| index));
    let name = check.map(|check| match (&check.command, &check.path) {
        (Some(command), _) => format::truncate(command, 80),
        (_, Some(path)) => format!("GET {path}"),
        _ => check.kind.as_str().into(),
    });
    html! {
        @if task.healthy.is_none() {
            (context.t.check_never_passed(&task.host))
        } @else { (context.t.check_fails(&task.host)) }
        @if let Some(name) = name { " " code { (name) } }
        @if let Some(cause) = failed.and_then(|(_, result)| result.last_failure_cause.as_ref()) {
            " → " (untranslated(cause))
        }
    }
}

/// Says why each node cannot run a pending app. Nodes with the same reason are listed together.
fn obstacles(context: &Context<'_>, health: &Health<'_>) -> Markup {
    let (t, snapshot) = (context.t, context.snapshot);
    let forecast = forecast_pending(context.state, snapshot.offers.to_vec(), &health.record.app);
    let mut nodes: BTreeMap<String, Vec<&AgentId>> = BTreeMap::new();
    for (node, reasons) in &forecast.blockers {
        let reasons: Vec<String> = reasons.iter().map(|it| reasons::pending(t, it)).collect();
        nodes.entry(reasons.join("; ")).or_default().push(node);
    }
    for node in &forecast.without_offer {
        nodes.entry(t.offline().into()).or_default().push(node);
    }
    let names = |ids: &[&AgentId]| {
        let mut names: Vec<String> = ids.iter().map(|id| context.state.agent_name(id)).collect();
        names.sort();
        let others = names.split_off(names.len().min(NODES_MAX)).len();
        names.extend((others > 0).then(|| t.more(others)));
        names.join(", ")
    };
    let mut lines: Vec<_> =
        nodes.iter().map(|(reason, ids)| (reason == t.offline(), names(ids), reason)).collect();
    lines.sort();
    html! {
        @if lines.is_empty() { (t.no_suitable_node()) }
        @for (index, (_, names, reason)) in lines.iter().take(REASONS_MAX).enumerate() {
            @if index > 0 { br; } (names) " – " (reason)
        }
    }
}

fn of_other(context: &Context<'_>, alert: &Alert) -> Message {
    let (t, state, name) = (context.t, context.state, alert.subject.name());
    let (mut host_alerts, mut since, mut last_run): (&[HostAlert], _, _) = (&[], None, None);
    let action = match &alert.subject {
        AlertSubject::Node { id, .. } => {
            host_alerts = context.vitals(id).map_or(&[], |vitals| &vitals.alerts);
            since = state.unreachable_since.get(id);
            (t.view_node(), links::node_url(id.as_str()))
        }
        AlertSubject::App(id) => (t.view_app(), links::app_url(id.as_str())),
        AlertSubject::Job(job) => {
            last_run = state.jobs.get(job).and_then(|record| record.runs.back());
            (t.view_job(), links::job_url(name))
        }
        AlertSubject::Volume(_) => (t.view_volume(), links::volume_url(name)),
    };
    let from_host = |concerns: fn(&HostAlert) -> bool| {
        html! {
            (t.run_doctor_remedy())
            @for alert in host_alerts.iter().filter(|it| concerns(it)) {
                br; (untranslated(&alert.describe()))
            }
        }
    };
    let (tone, title, detail) = match alert.kind {
        AlertKind::NodeUnreachable => (
            Tone::Bad,
            t.is_offline(name),
            html! {
                (t.node_unreachable_remedy())
                @if let Some(since) = since { " " (t.last_seen()) " " (time::ago(*since)) }
            },
        ),
        AlertKind::Undervoltage => {
            (Tone::Warn, t.has_undervoltage(name), html! { (t.undervoltage_remedy()) })
        }
        AlertKind::Throttled => {
            (Tone::Warn, t.is_throttled(name), html! { (t.throttled_remedy()) })
        }
        AlertKind::DiskFull => {
            (Tone::Warn, t.has_full_disk(name), html! { (t.disk_full_remedy()) })
        }
        AlertKind::HostNetwork => {
            (Tone::Warn, t.has_network_problem(name), from_host(HostAlert::breaks_networking))
        }
        AlertKind::Storage => {
            (Tone::Bad, t.has_damaged_data(name), from_host(HostAlert::concerns_storage))
        }
        AlertKind::SlowDisk => {
            (Tone::Warn, t.has_slow_disk(name), from_host(HostAlert::is_slow_disk))
        }
        AlertKind::Memory => {
            (Tone::Warn, t.lacks_memory(name), from_host(HostAlert::concerns_memory))
        }
        AlertKind::FrequentElections { count } => {
            (Tone::Warn, t.leader_changes_often(count), html! { (t.leader_changes_remedy()) })
        }
        AlertKind::VolumeDegraded => (
            Tone::Warn,
            t.lacks_copy(name),
            html! { (t.lacks_copy_detail()) br; (untranslated(&alert.detail)) },
        ),
        AlertKind::JobFailed | AlertKind::AppFails { .. } => (
            Tone::Bad,
            t.last_run_failed(name),
            html! {
                @if let Some(run) = last_run {
                    (reasons::exit_label(t, run.reason, run.exit_code)) " · " (time::ago(run.ended)) " "
                    (reasons::exit_detail(run.reason, &run.message))
                }
            },
        ),
        AlertKind::JobPending | AlertKind::AppPending { .. } | AlertKind::AwaitingPromotion => {
            (Tone::Warn, t.is_unschedulable(name), html! { (t.no_suitable_node()) })
        }
    };
    Message { tone, title, detail, action }
}
