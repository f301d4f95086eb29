//! The list of volumes.

use crate::components::{
    Action, Form, Header, Input, Select, Table, Tone, badge, empty, menu, meter, opener, part,
    state, time,
};
use crate::context::{Context, Request, View};
use crate::texts::Language;
use crate::{format, links};
use bramble_core::model::Role;
use bramble_protocol::native::{ReplicaView, VolumeState, VolumeView};
use bramble_protocol::operations as op;
use maud::{Markup, html};
use serde_json::{Value, json};
use std::hash::{DefaultHasher, Hash, Hasher};

pub(crate) fn view(context: &Context<'_>) -> View {
    let (t, request, volumes) = (context.t, context.request, context.snapshot.volumes);
    let actions = html! { @if request.is_operator() {
        (opener("volume", "button primary", t.create_volume(), &Value::Null)) (create_dialog(t))
    } };
    // Measuring the usage reads all files, so it is repeated early only after these changes.
    let mut revision = DefaultHasher::new();
    for volume in volumes {
        (&volume.id, &volume.host, status(t, volume).1, &volume.users, &volume.last_backup)
            .hash(&mut revision);
        volume.replicas.iter().for_each(|replica| {
            (&replica.host, &replica.state, replica.reachable).hash(&mut revision)
        });
    }
    View::new(
        t.volumes(),
        html! {
            (Header {
                title: t.volumes(),
                subtitle: html! { (t.volumes_hint()) },
                actions,
                ..Header::default()
            })
            @if request.may(Role::Admin, "/") { (super::waiting_data::view(context)) }
            (part("/ui/part/volumes", revision.finish(), list(request, volumes)))
        },
    )
}

fn create_dialog(t: Language) -> Markup {
    let body = json!({"name": "{name}", "size": "{size}", "copies": "{+copies}", "node": "{node}",
        "group": "{group}"});
    let copies = [("", t.not_replicated()), ("1", t.snapshots_only()), ("2", "2"), ("3", "3")];
    Form { submit: t.create(), ..Form::new(t.create_volume(), op::CreateVolume::new(), body) }
        .dialog(
            t,
            "volume",
            html! {
                (Input::required(t.name(), "name").example("pgdata"))
                div.row.fields {
                    (Input::new(t.size(), "size").example("2G"))
                    (Select { label: t.copies(), name: "copies", options: &copies })
                }
                div.row.fields {
                    (Input::new(t.node(), "node").example(t.automatic()))
                    (Input::new(t.group(), "group").example("/"))
                }
                small { (t.create_volume_hint()) }
            },
        )
}

pub(crate) fn list(request: Request<'_>, volumes: &[VolumeView]) -> Markup {
    let t = request.language;
    let mut table =
        Table::new(&[t.name(), t.status(), t.node(), t.usage(), t.copies(), t.last_backup(), ""]);
    let mut volumes: Vec<&VolumeView> = volumes.iter().collect();
    volumes.sort_by_key(|volume| self::name(volume));
    for volume in volumes {
        let (name, (tone, label)) = (self::name(volume), status(t, volume));
        let has_page = volume.name.is_some();
        table.row(
            &format!("{} {}", volume.id, volume.agent_id),
            [
                html! {
                    @if has_page { a href=(links::volume_url(name)) { (name) } } @else { (name) }
                    small.line { (users(volume)) }
                },
                badge(tone, label),
                node(volume),
                usage(t, volume),
                html! {
                    @for replica in &volume.replicas {
                        span.line { (replica.host) " " (copy_state(t, replica)) }
                    }
                    @if volume.replicas.is_empty() { span.muted { (t.not_replicated()) } }
                },
                last_backup(t, volume),
                menu(&t.actions_for(name), actions(request, volume)),
            ],
        );
    }
    if table.is_empty() {
        empty(t.no_volumes(), t.volumes_keep_data(), html! {})
    } else {
        table.finish(t)
    }
}

/// Returns the name of a volume, or its ID if it is orphaned.
pub(super) fn name(volume: &VolumeView) -> &str {
    volume.name.as_deref().unwrap_or(&volume.id)
}

pub(super) fn may_change(request: Request<'_>, volume: &VolumeView) -> bool {
    request.may(Role::Deploy, if volume.scope.is_empty() { "/" } else { &volume.scope })
}

/// The menu entries of a volume.
pub(super) fn actions(request: Request<'_>, volume: &VolumeView) -> Markup {
    let (t, name) = (request.language, self::name(volume));
    html! { @if may_change(request, volume) {
        @if volume.name.is_some() && !volume.host.is_empty() {
            a href=(links::api(op::ExportVolume::new(&volume.id)))
            download={ (name) ".tar" } { (t.export()) }
        }
        @if matches!(volume.state, VolumeState::Kept | VolumeState::LeftOver) {
            (Action::delete(t.delete(), op::RemoveVolume::new(&volume.id), name, t.confirm_remove_volume())
                .then("/ui/volumes").item())
        }
        @if volume.state != VolumeState::GivenUp && !volume.problems.is_empty() {
            (Action::delete(t.force_remove(), op::RemoveVolume::new(&volume.id).force(true), name, t.confirm_force_volume())
                .then("/ui/volumes").item())
        }
    } }
}

pub(super) fn status(t: Language, volume: &VolumeView) -> (Tone, &'static str) {
    match (volume.state, volume.operation.as_ref().map(|operation| operation.kind.as_str())) {
        (_, Some("move")) => (Tone::Busy, t.moving()),
        (_, Some("failover")) => (Tone::Busy, t.failing_over()),
        (_, Some("rollback")) => (Tone::Busy, t.rolling_back()),
        (_, Some("backup")) => (Tone::Busy, t.backing_up()),
        (_, Some(_)) => (Tone::Busy, t.converting()),
        _ if !volume.problems.is_empty() => (Tone::Warn, t.degraded()),
        (VolumeState::Used, _) => (Tone::Ok, t.in_use()),
        (VolumeState::Kept, _) if volume.named => (Tone::Off, t.unused()),
        (VolumeState::Kept, _) => (Tone::Off, t.retained()),
        (VolumeState::GivenUp, _) => (Tone::Busy, t.being_removed()),
        (VolumeState::LeftOver, _) => (Tone::Warn, t.orphaned()),
    }
}

pub(super) fn users(volume: &VolumeView) -> Markup {
    let users = if volume.users.is_empty() { volume.app.as_slice() } else { &volume.users };
    links::list(
        users
            .iter()
            .map(|user| user.strip_prefix("job ").map_or_else(|| links::app(user), links::job)),
    )
}

pub(super) fn last_backup(t: Language, volume: &VolumeView) -> Markup {
    volume
        .last_backup
        .as_deref()
        .map_or_else(|| html! { span.muted { (t.never()) } }, time::ago_text)
}

pub(super) fn node(volume: &VolumeView) -> Markup {
    html! {
        @if volume.host.is_empty() { "–" } @else {
            a href=(links::node_url(&volume.agent_id)) { (volume.host) }
        }
    }
}

pub(crate) fn usage(t: Language, volume: &VolumeView) -> Markup {
    let (used, size) = (volume.used_bytes, if volume.grows { 0 } else { volume.reserved_bytes });
    let amount = used.map_or("–".into(), |used| {
        if size > 0 { format::part_of(used, size) } else { format::size(used) }
    });
    html! { div.gauge {
        small { b { (amount) } @if size > 0 { " " (t.of_total_used(format::size(size))) } }
        @if size > 0 { (meter(used.unwrap_or_default(), 0, size)) }
    } }
}

/// Says whether a copy is current, or else how old it is.
pub(super) fn copy_state(t: Language, replica: &ReplicaView) -> Markup {
    // Rounding to minutes keeps the page from changing every second.
    let age =
        replica.age_seconds.map(|seconds| t.copy_age(t.duration(seconds.div_ceil(60) * 60_000)));
    match replica.state.as_str() {
        _ if !replica.reachable => state(Tone::Bad, t.offline()),
        "seeding" => state(Tone::Busy, t.first_copy()),
        "former" => state(Tone::Off, t.former_owner()),
        "stale" => state(Tone::Warn, age.as_deref().unwrap_or(t.stale())),
        _ if replica.current => {
            html! { (state(Tone::Ok, t.in_sync())) @if let Some(age) = age { small.line { (age) } } }
        }
        _ => state(Tone::Busy, age.as_deref().unwrap_or(t.first_copy())),
    }
}
