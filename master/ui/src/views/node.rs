//! One node: its resources, tasks, hardware and attributes.

use super::nodes;
use crate::alerts;
use crate::components::{
    self, Action, Form, Header, Input, Table, badge, empty, facts, menu, opener, paginate, part,
    section, time, usage_section,
};
use crate::context::{Context, View};
use crate::{format, links};
use bramble_core::alerts::AlertSubject;
use bramble_core::condition;
use bramble_core::model::{Agent, AgentId, Occurrence, Role};
use bramble_core::remedy::Operation;
use bramble_protocol::operations as op;
use maud::{Markup, html};
use serde_json::{Value, json};

pub(crate) fn view(context: &Context<'_>, id: &AgentId) -> Option<View> {
    let (t, agent) = (context.t, context.state.agents.get(id)?);
    let load = nodes::loads(context).remove(id)?;
    let mut alerts = alerts::all(context);
    alerts.retain(
        |alert| matches!(&alert.subject, AlertSubject::Node { id: node, .. } if node == id),
    );
    let header = Header {
        title: &agent.name,
        parents: vec![(t.nodes(), "/ui/machines".into())],
        badges: html! { (nodes::status(context, agent)) (nodes::role(context, agent)) },
        actions: html! {
            @if !agent.reachable && context.request.may(Role::Admin, "/") { (super::node_loss::replace_button(context, agent)) }
            (menu(t.more_actions(), nodes::actions(context, agent)))
        },
        ..Header::default()
    };
    Some(View::new(
        &*agent.name,
        html! {
            div.stack { (header) (hardware(context, agent)) }
            @if !alerts.is_empty() { (alerts::list(context, &alerts)) }
            @if context.state.is_draining(id) {
                (part(&op::Route::from(op::UiDrain::new(id.as_str())).uri, load.tasks as u64, html! {}))
                (move_volumes(context, agent))
            }
            div.grid {
                div.card.pad { (load.cpu.gauge(t, t.cpu())) }
                div.card.pad { (load.memory.gauge(t, t.memory())) }
                div.card.pad { (load.disk.gauge(t, t.disk())) }
            }
            @if agent.reachable {
                (usage_section(context.request, t.usage(),
                    format!("/ui/part/usage/machines/{}", links::encode(id.as_str()))))
            }
            (tasks(context, id))
            @if agent.reachable && context.request.may(Role::View, "/") {
                (part(&format!("/ui/part/os/{}", links::encode(id.as_str())), u64::from(context.state.is_draining(id)), html! {}))
            }
            (attributes(context, id))
        },
    ))
}

/// Offers to complete a drain that has left the node's volumes in place.
fn move_volumes(context: &Context<'_>, agent: &Agent) -> Markup {
    let drain = Operation::Drain { node: agent.name.clone(), move_volumes: true, wait: false };
    html! { @if nodes::has_volumes(context, agent) { (crate::remedies::buttons(context.request, context.state, &drain.into())) } }
}

fn hardware(context: &Context<'_>, agent: &Agent) -> Markup {
    let (t, vitals) = (context.t, context.vitals(&agent.id).cloned().unwrap_or_default());
    let text = |value: Option<String>| html! { @if let Some(value) = value { (value) } };
    let occurrence = |value: Option<Occurrence>| {
        text(value.map(|value| match value {
            Occurrence::Never => t.never().into(),
            Occurrence::Earlier => t.earlier().into(),
            Occurrence::Now => t.currently().into(),
        }))
    };
    let devices = context.offer(&agent.id).into_iter().flat_map(|offer| &offer.devices);
    let pressure = vitals.pressure.unwrap_or_default();
    facts([
        (t.address(), html! { code { (agent.reach.host) } }),
        (t.version(), text(vitals.version)),
        (t.temperature(), text(vitals.temperature_c.map(|degrees| format!("{degrees}\u{a0}°C")))),
        (t.undervoltage(), occurrence(vitals.undervoltage)),
        (t.throttled(), occurrence(vitals.throttled)),
        (t.wear(), text(vitals.wear_percent.map(|percent| format!("{percent}%")))),
        (t.written(), text(vitals.written_gib.map(|gib| format!("{gib}\u{a0}GiB")))),
        (t.disk_left(), text(vitals.disk_left_mib.map(|mib| format::size(mib << 20)))),
        (t.slowest_sync(), text(pressure.slowest_sync_ms.map(|ms| format!("{ms}\u{a0}ms")))),
        (
            t.memory_pressure(),
            text(pressure.memory_stall_percent.map(|percent| format!("{percent}%"))),
        ),
        (
            t.leader_changes(),
            text((pressure.leader_changes > 0).then(|| pressure.leader_changes.to_string())),
        ),
        (t.devices(), links::list(devices.map(|device| html! { code { (device.ids.join(" ")) } }))),
    ])
}

fn tasks(context: &Context<'_>, id: &AgentId) -> Markup {
    let (t, state) = (context.t, context.state);
    let mut all: Vec<_> = state
        .tasks_on(id)
        .map(|(instance, task)| {
            (condition::phase(state, instance, context.snapshot.now), instance, task)
        })
        .collect();
    all.sort_by_key(|(phase, ..)| components::phase(t, *phase).0);
    let (shown, pages) = paginate(context.request, &all);
    let mut table = Table::new(&[
        t.app(),
        t.status(),
        t.instance(),
        t.cpu_reserved(),
        t.memory_reserved(),
        t.age(),
    ]);
    for (phase, instance, task) in shown {
        let ((tone, label), (name, url)) = (
            context.current(components::phase(t, *phase)),
            links::workload(state, &instance.app_id),
        );
        table.row(
            instance.id.as_str(),
            [
                html! { a href=(url) { (name) } },
                badge(tone, label),
                html! { code { (format::instance(&instance.id)) } },
                html! { (t.cores(format::exact_cores(task.resources.cpus_milli))) },
                html! { (format::size(task.resources.mem_bytes)) },
                time::age(task.started_at.unwrap_or(task.staged_at)),
            ],
        );
    }
    section(
        t.tasks(),
        html! {},
        html! {
            @if all.is_empty() {
                (empty(t.no_tasks(), "", html! {}))
            } @else { (table.finish(t)) (pages) }
        },
    )
}

fn attributes(context: &Context<'_>, id: &AgentId) -> Markup {
    let t = context.t;
    let is_admin = context.request.may(Role::Admin, "/");
    let mut table = Table::new(&[t.name(), t.value(), ""]);
    for (name, value) in context.state.attributes_of(id) {
        let remove = Action::new(t.remove(), op::ChangeAgent::new(id.as_str()))
            .body(&json!({"attributes": {&name: null}}));
        let items = html! {
            @if is_admin { (remove.confirm(&name, t.confirm_remove_attribute()).destructive().item()) }
        };
        table.row(&name, [html! { (name) }, html! { (value) }, menu(&t.actions_for(&name), items)]);
    }
    let form = Form {
        submit: t.save(),
        ..Form::new(
            t.set_attribute(),
            op::ChangeAgent::new(id.as_str()),
            json!({"attributes": {"{name}": "{value}"}}),
        )
    };
    let controls = html! { @if is_admin {
        (opener("attribute", "button", t.set_attribute(), &Value::Null))
        (form.dialog(t, "attribute", html! {
            (Input::required(t.name(), "name").example("rack")) (Input::required(t.value(), "value"))
        }))
    } };
    section(
        t.attributes(),
        controls,
        html! {
            @if table.is_empty() {
                (empty(t.no_attributes(), t.attributes_hint(), html! {}))
            } @else { (table.finish(t)) }
        },
    )
}
