//! Alerts: each says what is wrong and why, and offers one action.

use crate::components::{Tone, icon, time};
use crate::context::Context;
use crate::reasons::{self, untranslated};
use crate::{format, links, remedies};
use bramble_core::alerts::{Alert, AlertKind, AlertSubject};
use bramble_core::condition::{Condition, Health, Problem};
use bramble_core::model::{AgentId, ExitReason, Role, Task};
use bramble_core::remedy::Remedy;
use bramble_core::scheduler::forecast_pending;
use maud::{Markup, html};
use std::collections::BTreeMap;

/// The number of different reasons that are shown for a pending app.
const REASONS_MAX: usize = 4;
/// The number of nodes that are named for each reason.
const NODES_MAX: usize = 3;

struct Message {
    tone: Tone,
    title: String,
    detail: Markup,
    /// The label and the URL of the next step.
    action: (&'static str, String),
}

/// Returns the alerts to show: those of the cluster and its nodes, of apps from the worst condition,
/// and then the others. An app shows only its main alert.
pub fn all<'a>(context: &Context<'a>) -> Vec<&'a Alert> {
    let mut all: Vec<&Alert> = context.snapshot.alerts.iter().collect();
    all.dedup_by(|next, main| {
        next.subject == main.subject && matches!(main.subject, AlertSubject::App(_))
    });
    all.sort_by_key(|alert| match &alert.subject {
        AlertSubject::Cluster | AlertSubject::Node { .. } => (0, None),
        AlertSubject::App(id) => (1, context.health(id).map(|health| health.condition)),
        _ => (2, None),
    });
    all
}

pub fn list(context: &Context<'_>, alerts: &[&Alert]) -> Markup {
    html! { ul.card.list { @for alert in alerts {
        @let Message { tone, title, detail, action: (label, url) } = describe(context, alert);
        li.alert.(tone.class()) data-key=(url) data-kind=(alert.kind.name()) {
            (icon(tone.class()))
            div { h3 { (title) } p.muted { (detail) (remedy(context, alert)) } }
            @if !remedies::opens(context.request, context.state, &alert.remedy, &url) { a.button href=(url) { (label) } }
        }
    } } }
}

/// Alerts with a translated explanation need only the buttons.
fn remedy(context: &Context<'_>, alert: &Alert) -> Markup {
    use AlertKind as K;
    let has_problem = |id| context.health(id).is_some_and(|health| health.problem.is_some());
    let is_explained = matches!(&alert.subject, AlertSubject::App(id) if has_problem(id))
        || matches!(
            alert.kind,
            K::NodeUnreachable
                | K::JobFailed
                | K::Undervoltage
                | K::Throttled
                | K::DiskFull
                | K::JobPending
                | K::FrequentElections
        );
    let render = if is_explained { remedies::buttons } else { remedies::steps };
    render(context.request, context.state, &alert.remedy)
}

fn describe(context: &Context<'_>, alert: &Alert) -> Message {
    if let AlertSubject::App(id) = &alert.subject
        && let Some(health @ Health { problem: Some(problem), .. }) = context.health(id)
    {
        return of_app(context, health, *problem);
    }
    of_other(context, alert)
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
                    (unavailable_volumes(context, health))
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
            detail: html! { (obstacles(context, health)) (unavailable_volumes(context, health)) },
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

/// Repeats the alerts of the volumes for which an app waits, because their remedies start it.
fn unavailable_volumes(context: &Context<'_>, health: &Health<'_>) -> Markup {
    let own = context.snapshot.alerts.iter().filter(|alert| {
        matches!(alert.subject, AlertSubject::Volume(_))
            && alert.kind != AlertKind::VolumeDegraded
            && alert.subject.concerns(context.state, &health.record.app)
    });
    html! { @for alert in own {
        span.step { (alert.subject.name()) ": " (untranslated(&alert.what)) }
        (remedies::buttons(context.request, context.state, &alert.remedy))
    } }
}

fn crashing(context: &Context<'_>, health: &Health<'_>) -> Message {
    let (t, record) = (context.t, health.record);
    let (id, exit) = (record.app.id.as_str(), record.exits.last());
    let failures: u32 = record.failures.values().map(|failures| failures.count).sum();
    let reason = exit.and_then(|exit| exit.reason);
    let may_edit = context.request.may(Role::Deploy, id);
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
    let mut advice: Vec<Remedy> = Vec::new();
    for reason in forecast.blockers.iter().flat_map(|(_, reasons)| reasons) {
        let remedy = reason.remedy();
        if !advice.contains(&remedy) && advice.len() < REASONS_MAX {
            advice.push(remedy);
        }
    }
    let mut nodes: BTreeMap<String, Vec<&AgentId>> = BTreeMap::new();
    for (node, reasons) in &forecast.blockers {
        let reasons: Vec<String> =
            reasons.iter().map(|reason| reasons::pending(t, reason)).collect();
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
        @for remedy in &advice { (remedies::buttons(context.request, context.state, remedy)) }
    }
}

fn of_other(context: &Context<'_>, alert: &Alert) -> Message {
    let (t, state, name) = (context.t, context.state, alert.subject.name());
    let (mut since, mut last_run) = (None, None);
    let action = match &alert.subject {
        AlertSubject::Node { id, .. } if state.agents.contains_key(id) => {
            since = state.unreachable_since.get(id);
            (t.view_node(), links::node_url(id.as_str()))
        }
        AlertSubject::Cluster if alert.kind != AlertKind::NoQuorum => {
            (t.settings(), "/ui/settings".into())
        }
        AlertSubject::Node { .. } | AlertSubject::Cluster => (t.nodes(), "/ui/machines".into()),
        AlertSubject::App(id) => (t.view_app(), links::app_url(id.as_str())),
        AlertSubject::Job(job) => {
            last_run = state.jobs.get(job).and_then(|record| record.runs.back());
            (t.view_job(), links::job_url(name))
        }
        AlertSubject::Volume(_) => (t.view_volume(), links::volume_url(name)),
        AlertSubject::Image(_) | AlertSubject::Host(_) => {
            let mut apps = context.apps.iter().map(|health| &health.record.app);
            let user = apps.find(|app| alert.subject.concerns(state, app));
            (t.view_app(), user.map_or("/ui/apps".into(), |app| links::app_url(app.id.as_str())))
        }
    };
    let (tone, title) = match alert.kind {
        AlertKind::NoQuorum => (Tone::Bad, t.has_no_leader().into()),
        AlertKind::NodeUnreachable => (Tone::Bad, t.is_offline(name)),
        AlertKind::Storage | AlertKind::LogDamaged => (Tone::Bad, t.has_damaged_data(name)),
        AlertKind::JobFailed => (Tone::Bad, t.last_run_failed(name)),
        AlertKind::Certificate => (Tone::Warn, t.has_certificate_problem(name)),
        AlertKind::Undervoltage => (Tone::Warn, t.has_undervoltage(name)),
        AlertKind::Throttled => (Tone::Warn, t.is_throttled(name)),
        AlertKind::DiskFull => (Tone::Warn, t.has_full_disk(name)),
        AlertKind::HostNetwork => (Tone::Warn, t.has_network_problem(name)),
        AlertKind::SlowDisk => (Tone::Warn, t.has_slow_disk(name)),
        AlertKind::FrequentElections => (Tone::Warn, t.leader_changes_often().into()),
        AlertKind::VolumeDegraded => (Tone::Warn, t.lacks_copy(name)),
        AlertKind::JobPending => (Tone::Warn, t.is_unschedulable(name)),
        AlertKind::BackupFailed => (Tone::Bad, t.backup_failed().into()),
        AlertKind::BackupOverdue => (Tone::Warn, t.backup_overdue().into()),
        AlertKind::RestoreFailed => (Tone::Bad, t.restore_failed().into()),
        AlertKind::RestoreUnconfirmed => (Tone::Warn, t.restore_unconfirmed().into()),
        AlertKind::PortUnserved => (Tone::Warn, t.has_network_problem(name)),
        AlertKind::PathMissing => (Tone::Warn, t.path_missing().into()),
        AlertKind::BackupUndecided => (Tone::Warn, t.backup_undecided().into()),
        AlertKind::WebhookFailed | AlertKind::HeartbeatFailed => {
            (Tone::Warn, t.notifications_fail().into())
        }
        _ => (Tone::Warn, t.needs_attention(name)),
    };
    let what = untranslated(&alert.what);
    let detail = match alert.kind {
        AlertKind::NodeUnreachable => html! {
            (t.node_unreachable_remedy())
            @if let Some(since) = since { " " (t.last_seen()) " " (time::ago(*since)) }
        },
        AlertKind::JobFailed => html! { @if let Some(run) = last_run {
            (reasons::exit_label(t, run.reason, run.exit_code)) " · " (time::ago(run.ended)) " "
            (reasons::exit_detail(run.reason, &run.message))
        } },
        AlertKind::Undervoltage => html! { (t.undervoltage_remedy()) },
        AlertKind::Throttled => html! { (t.throttled_remedy()) },
        AlertKind::DiskFull => html! { (t.disk_full_remedy()) br; (what) },
        AlertKind::JobPending => html! { (t.no_suitable_node()) },
        AlertKind::FrequentElections => html! { (t.leader_changes_remedy()) br; (what) },
        AlertKind::VolumeDegraded => html! { (t.lacks_copy_detail()) br; (what) },
        _ => what,
    };
    Message { tone, title, detail, action }
}
