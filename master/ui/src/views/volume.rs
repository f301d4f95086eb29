//! One volume: its copies and snapshots, and the actions that move or restore it.

use super::volumes;
use crate::components::{
    Action, Form, Header, Input, Select, Table, badge, checkbox, empty, facts, icon, menu, opener,
    part, section, time,
};
use crate::context::{Context, View};
use crate::reasons::untranslated;
use crate::texts::Language;
use crate::{alerts, format, links};
use bramble_core::alerts::AlertSubject;
use bramble_core::model::AgentId;
use bramble_protocol::native::{OperationView, VolumeView};
use bramble_protocol::operations as op;
use maud::{Markup, html};
use serde_json::{Value, json};

pub(crate) fn view(context: &Context<'_>, name: &str) -> Option<View> {
    let (t, request) = (context.t, context.request);
    let mut recorded = context.snapshot.volumes.iter().filter(|volume| volume.name.is_some());
    let volume = recorded.find(|volume| volume.id == name || volumes::name(volume) == name)?;
    let ((tone, label), may_change) =
        (volumes::status(t, volume), volumes::may_change(request, volume));
    let header = Header {
        title: volumes::name(volume),
        parents: vec![(t.volumes(), "/ui/volumes".into())],
        badges: badge(tone, label),
        actions: html! {
            @if may_change { (replication_dialog(context.t, volume)) }
            @if may_change && !volume.host.is_empty() { (relocation(context, volume)) }
            (menu(t.more_actions(), volumes::actions(request, volume)))
        },
        ..Header::default()
    };
    let replication = volume.replication.as_ref();
    let usage_url = links::with_query("/ui/part/volumes".into(), [("id", volume.id.as_str())]);
    let failure = volume.last_failure.as_ref().map(|failure| &failure.message);
    let blocked = replication
        .filter(|replication| replication.failover_after_seconds.is_some())
        .and_then(|replication| replication.failover_blocked.as_ref());
    let mut alerts = alerts::all(context);
    alerts.retain(|alert| matches!(&alert.subject, AlertSubject::Volume(name) if name == volumes::name(volume)));
    let mut problems: Vec<&String> = volume.problems.iter().chain(failure).chain(blocked).collect();
    problems.retain(|problem| alerts.iter().all(|alert| !problem.contains(&alert.what)));
    Some(View::new(
        volumes::name(volume),
        html! {
            div.stack { (header) (facts([
                (t.node(), volumes::node(volume)),
                (t.used_by(), volumes::users(volume)),
                (t.usage(), part(&usage_url, volume.epoch, volumes::usage(t, volume))),
                (t.last_backup(), volumes::last_backup(t, volume)),
                (t.replication(), html! { @match replication {
                    Some(replication) => (t.copies_every(replication.copies, t.duration(replication.interval_seconds * 1000))),
                    None => (t.not_replicated()),
                } }),
                (t.failover(), html! { @if let Some(replication) = replication.filter(|replication| replication.copies > 1) {
                    (replication.failover_after_seconds.map_or(t.manual().into(),
                        |seconds| t.automatic_after(t.duration(seconds * 1000))))
                } }),
            ])) }
            @if !alerts.is_empty() { (alerts::list(context, &alerts)) }
            @if !problems.is_empty() { div.card.pad.alert.warn {
                (icon("warn")) div {
                    h2 { (t.attention()) }
                    @for problem in problems { p.muted { (untranslated(problem)) } }
                }
            } }
            @if let Some(operation) = &volume.operation {
                (progress(context, volume, operation, may_change))
            }
            @if !volume.replicas.is_empty() { (copies(context, volume)) }
            (snapshots(context, volume, may_change))
        },
    ))
}

/// An empty field keeps its value.
fn replication_dialog(t: Language, volume: &VolumeView) -> Markup {
    let body = json!({"copies": "{+copies}", "size": "{size}", "interval": "{interval}", "failover": "{failover}",
        "failoverAfter": "{failover_after}"});
    let current = volume.replication.as_ref();
    let is_automatic = current.is_some_and(|it| it.failover_after_seconds.is_some());
    let values = json!({"copies": current.map_or(2, |it| it.copies), "failover": if is_automatic { "auto" } else { "manual" }});
    let title = format!("{}: {}", t.replication(), volumes::name(volume));
    let form =
        Form { submit: t.save(), ..Form::new(&title, op::ChangeVolume::new(&volume.id), body) };
    let fields = html! {
        div.row.fields {
            (Input { required: true, ..Input::count(t.copies(), "copies") })
            (Select { label: t.failover(), name: "failover", options: &[("manual", t.manual()), ("auto", t.automatic())] })
        }
        div.row.fields {
            (Input::new(t.size(), "size").example("2G"))
            (Input::new(t.interval(), "interval").example("5m"))
            (Input::new(t.failover_delay(), "failover_after").example("2m"))
        }
        @if current.is_none() { small { (t.apps_paused()) } }
    };
    html! { (opener("replication", "button", t.change_replication(), &values)) (form.dialog(t, "replication", fields)) }
}

/// The buttons and dialogs for a move and a failover.
fn relocation(context: &Context<'_>, volume: &VolumeView) -> Markup {
    let t = context.t;
    let nodes = context.nodes();
    let others =
        nodes.iter().filter(|agent| agent.reachable && agent.id.as_str() != volume.agent_id);
    let destinations: Vec<(&str, &str)> =
        others.map(|agent| (agent.id.as_str(), agent.name.as_str())).collect();
    let copies: Vec<_> = volume
        .replicas
        .iter()
        .filter(|replica| {
            replica.reachable && matches!(replica.state.as_str(), "in-sync" | "stale")
        })
        .collect();
    let mut sources = vec![("", t.newest_copy())];
    sources.extend(copies.iter().map(|replica| (replica.agent_id.as_str(), replica.host.as_str())));
    let is_online = context.state.is_reachable(&AgentId::new(&volume.agent_id));
    html! {
        @if is_online && !destinations.is_empty() {
            (opener("move", "button", t.move_volume(), &Value::Null))
            (Form::new(t.move_volume(), op::MoveVolume::new(&volume.id), json!({"node": "{node}"}))
                .dialog(t, "move", html! {
                p {
                    @if volume.replication.is_some() {
                        (t.move_replicated_hint())
                    } @else { (t.move_plain_hint()) }
                }
                (Select { label: t.destination(), name: "node", options: &destinations })
            }))
        }
        @if !copies.is_empty() {
            (opener("failover", if is_online { "button" } else { "button primary" }, t.fail_over(),
                &Value::Null))
            (Form::new(t.fail_over(), op::FailOverVolume::new(&volume.id),
                json!({"node": "{node}", "force": "{?force}"})).dialog(t, "failover", html! {
                p { (t.failover_hint()) }
                ul { @for copy in &copies { li { (copy.host) " " (volumes::copy_state(t, copy)) } } }
                (Select { label: t.destination(), name: "node", options: &sources })
                @if !is_online { (checkbox(&t.owner_is_off(&volume.host), "force")) }
            }))
        }
    }
}

fn progress(
    context: &Context<'_>,
    volume: &VolumeView,
    operation: &OperationView,
    may_change: bool,
) -> Markup {
    let (t, copied_bytes, total_bytes) = (context.t, operation.copied_bytes, operation.total_bytes);
    let cancel = Action::new(t.cancel(), op::CancelVolumeOperation::new(&volume.id));
    html! { section.card.pad.alert.busy {
        (icon("busy"))
        div {
            div.row.spread {
                h2 { (volumes::status(t, volume).1) @if let Some(to) = &operation.to { " → " (to) } }
                @if total_bytes > 0 {
                    small { (t.count_of(format::size(copied_bytes), format::size(total_bytes))) }
                }
            }
            progress value=(copied_bytes) max=(total_bytes.max(1)) aria-label=(t.progress()) {}
            @if operation.tasks_stopped { p.muted { (t.apps_paused()) } }
        }
        @if may_change && operation.kind != "rollback" { (cancel.button()) }
    } }
}

fn copies(context: &Context<'_>, volume: &VolumeView) -> Markup {
    let t = context.t;
    let mut table = Table::new(&[t.node(), t.status(), t.snapshot(), t.sent()]);
    for replica in &volume.replicas {
        table.row(
            &replica.agent_id,
            [
                html! { a href=(links::node_url(&replica.agent_id)) { (replica.host) } },
                volumes::copy_state(t, replica),
                html! { code { (replica.snapshot.as_deref().unwrap_or("–")) } },
                html! { (format::size(replica.sent_bytes)) },
            ],
        );
    }
    section(t.copies(), html! {}, table.finish(t))
}

fn snapshots(context: &Context<'_>, volume: &VolumeView, may_change: bool) -> Markup {
    let t = context.t;
    let name = volumes::name(volume);
    let mut table = Table::new(&[t.snapshot(), t.kind(), t.created(), t.nodes(), ""]);
    for snapshot in volume.snapshots.iter().rev() {
        let id = &snapshot.id;
        let kind = match snapshot.kind.as_str() {
            "scheduled" => t.scheduled(),
            "manual" => t.manual(),
            "diverged" => t.diverged_data(),
            "imported" => t.imported(),
            _ => t.replaced_data(),
        };
        let roll_back = Action::new(t.roll_back(), op::RollBackVolume::new(&volume.id))
            .body(&json!({"snapshot": id}));
        let items = html! { @if may_change {
            a href=(links::api(op::ExportVolume::new(&volume.id).snapshot(Some(id))))
            download={ (name) "-" (id) ".tar" } { (t.export()) }
            (roll_back.confirm(id, t.confirm_snapshot_rollback()).item())
            @if snapshot.kind != "scheduled" {
                (Action::delete(t.delete(), op::RemoveSnapshot::new(&volume.id, id), id,
                    t.confirm_delete_snapshot()).item())
            }
        } };
        table.row(
            id,
            [
                html! { code { (id) } },
                html! { (kind) },
                time::ago_text(&snapshot.taken_at),
                html! { (snapshot.hosts.join(", ")) },
                menu(&t.actions_for(id), items),
            ],
        );
    }
    let can_take = may_change && volume.replication.is_some() && !volume.host.is_empty();
    let take = html! {
        @if can_take { (Action::new(t.take_snapshot(), op::TakeSnapshot::new(&volume.id)).button()) }
    };
    let hint = html! { @if volume.replication.is_none() {
        p.muted { (t.snapshots_hint()) }
        @if may_change { (opener("replication", "button", t.change_replication(), &json!({"copies": 1}))) }
    } };
    section(
        t.snapshots(),
        take,
        if table.is_empty() { empty(t.no_snapshots(), "", hint) } else { table.finish(t) },
    )
}
