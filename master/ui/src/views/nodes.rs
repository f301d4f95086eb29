//! The list of nodes.

use crate::components::{
    Action, Amount, Form, Header, Input, Select, Table, Tone, badge, dialog, menu, opener,
    paginate, part_on_request,
};
use crate::context::{Context, View};
use crate::links;
use bramble_core::model::{Agent, AgentId, NodeId, NodeRole, Resources, Role};
use bramble_protocol::native::NEVER_EXPIRES;
use bramble_protocol::operations as op;
use bramble_protocol::operations::Operation;
use maud::{Markup, html};
use serde_json::Value;
use std::collections::BTreeMap;

/// The resources of one node.
pub(super) struct Load {
    pub cpu: Amount,
    pub memory: Amount,
    pub disk: Amount,
    pub tasks: usize,
}

/// Returns the load of every node, with one pass over the instances.
pub(super) fn loads<'a>(context: &Context<'a>) -> BTreeMap<&'a AgentId, Load> {
    let all = context.snapshot.unfiltered;
    let mut sums: BTreeMap<&AgentId, (Resources, usize)> =
        all.reserved().into_iter().map(|(id, reserved)| (id, (reserved, 0))).collect();
    for task in all.instances.values().filter_map(|instance| instance.task.as_ref()) {
        let (resources, count) = sums.entry(&task.agent_id).or_default();
        (*resources, *count) = (resources.plus(&task.resources), *count + 1);
    }
    let load = |(id, agent): (&'a AgentId, &Agent)| {
        let (reserved, tasks) = sums.get(id).copied().unwrap_or_default();
        let (used, total) =
            (context.snapshot.usage.nodes.get(id).filter(|_| agent.reachable), agent.total);
        let disk = context.snapshot.usage.disks.get(id).filter(|_| agent.reachable);
        (
            id,
            Load {
                cpu: Amount {
                    is_cpu: true,
                    used: used.map(|used| used.cpus_milli),
                    reserved: reserved.cpus_milli,
                    total: total.cpus_milli,
                },
                memory: Amount {
                    is_cpu: false,
                    used: used.map(|used| used.mem_bytes),
                    reserved: reserved.mem_bytes,
                    total: total.mem_bytes,
                },
                disk: Amount {
                    is_cpu: false,
                    used: disk.map(|disk| disk.used_bytes),
                    reserved: reserved.disk_bytes,
                    total: disk.map_or(total.disk_bytes, |disk| disk.total_bytes),
                },
                tasks,
            },
        )
    };
    context.state.agents.iter().map(load).collect()
}

/// The smallest number of masters of which one can fail.
const MASTERS_PROPOSED: usize = 3;

pub(crate) fn view(context: &Context<'_>) -> View {
    let (t, loads, agents) = (context.t, loads(context), context.nodes());
    let (shown, pages) = paginate(context.request, &agents);
    let mut table =
        Table::new(&[t.node(), t.status(), t.tasks(), t.cpu(), t.memory(), t.temperature(), ""]);
    for agent in shown {
        let (load, temperature) =
            (&loads[&agent.id], context.vitals(&agent.id).and_then(|vitals| vitals.temperature_c));
        table.row(agent.id.as_str(), [
            html! {
                (links::node(&agent.id, &agent.name)) " "
                (role(context, agent))
                small.line {
                    (agent.reach.host)
                    @if let Some(version) = context.vitals(&agent.id).and_then(|vitals| vitals.version.as_ref()) { " · " (version) }
                }
            },
            html! {
                (status(context, agent))
                @if !agent.reachable && context.request.may(Role::Admin, "/") { " " (super::node_loss::replace_button(context, agent)) }
            },
            html! { (load.tasks) },
            load.cpu.gauge(t, ""),
            load.memory.gauge(t, ""),
            html! { @if let Some(degrees) = temperature { (degrees) "\u{a0}°C" } @else { "–" } },
            menu(&t.actions_for(&agent.name), actions(context, agent)),
        ]);
    }
    let actions = html! {
        @if context.request.may(Role::View, "/") { (super::node_loss::what_if_button(t)) } @if context.request.may(Role::Admin, "/") {
        (opener("join", "button primary", t.add_node(), &Value::Null)) (join_dialog(context))
        (menu(t.more_actions(), html! {
            (Action::new(t.set_date(), op::SetDate::new()).body(&serde_json::json!({"date": "{now}"}))
                .confirm("", t.confirm_set_date()).item())
            (Action::new(t.shut_down_all(), op::ShutDownAllNodes::new())
                .confirm("", t.confirm_shut_down_all()).destructive().item())
        }))
    } };
    View::new(
        t.nodes(),
        html! {
            (Header {
                title: t.nodes(),
                subtitle: html! { (t.nodes_hint()) },
                actions,
                ..Header::default()
            })
            (table.finish(t)) (pages)
        },
    )
}

/// The script requests a join token only when one of these dialogs opens. The first proposes a role.
pub(super) fn join_dialog(context: &Context<'_>) -> Markup {
    let t = context.t;
    let token = Form {
        result: Some("token"),
        ..Form::new(
            t.create_token(),
            op::CreateAgentToken::new(),
            serde_json::json!({"address": "{address}"}),
        )
    };
    let fields = html! { p { (t.restricted_agent_hint()) } (Input::new(t.public_address(), "address").example("vps.example.com")) };
    let body = serde_json::json!({"role": "{role}", "ttl": NEVER_EXPIRES});
    let lasting = Form {
        result: Some("token"),
        submit: t.create_token(),
        ..Form::new(t.lasting_token(), op::CreateJoinToken::new(), body)
    };
    let masters = context.state.nodes.values().filter(|node| node.role != NodeRole::Agent).count();
    let proposes_agent = masters >= MASTERS_PROPOSED;
    let title = |is_agent| if is_agent { t.add_agent() } else { t.add_master() };
    let instructions =
        |is_agent| part_on_request(&op::UiJoin::new().agent(is_agent).route().uri, t.loading());
    let close = html! { button.button type="button" data-close autofocus { (t.close()) } };
    let mut roles = [("master", t.master_role()), ("agent", t.agent_role())];
    roles.rotate_left(proposes_agent.into());
    let dialogs = html! {
        (dialog("join", title(proposes_agent), html! {
            div.row {
                (opener("join-other", "button", title(!proposes_agent), &Value::Null))
                (opener("agent-token", "button", t.restricted_agent(), &Value::Null))
            }
            (instructions(proposes_agent))
            div.row.spread { (opener("lasting-token", "button", t.lasting_token(), &Value::Null)) (close) }
        }))
        (dialog("join-other", title(!proposes_agent), html! { (instructions(!proposes_agent)) div.row.end { (close) } }))
        (lasting.dialog(t, "lasting-token", html! {
            p { (t.lasting_token_hint()) } (Select { label: t.role(), name: "role", options: &roles })
        }))
    };
    html! { (dialogs) (token.dialog(t, "agent-token", fields)) }
}

pub(super) fn status(context: &Context<'_>, agent: &Agent) -> Markup {
    let (t, state) = (context.t, context.state);
    let mut alerts = context.vitals(&agent.id).into_iter().flat_map(|vitals| &vitals.alerts);
    let has_failed_check = alerts.any(|alert| alert.kind.blocks().is_some());
    match () {
        () if !agent.reachable => badge(Tone::Bad, t.offline()),
        () if has_failed_check => badge(Tone::Bad, t.node_not_ready()),
        () if !state.is_draining(&agent.id) => {
            let (tone, label) = context.current((Tone::Ok, t.online()));
            badge(tone, label)
        }
        () if context.snapshot.unfiltered.tasks_on(&agent.id).next().is_some() => {
            badge(Tone::Busy, t.draining())
        }
        () => badge(Tone::Off, t.drained()),
    }
}

pub(super) fn role(context: &Context<'_>, agent: &Agent) -> Markup {
    let (t, id) = (context.t, NodeId::new(agent.id.as_str()));
    html! {
        @if context.snapshot.leader == Some(&id) { span.badge.role { (t.leader()) } }
        @else if context.state.nodes.get(&id).is_some_and(|node| node.role != NodeRole::Agent) {
            span.badge.off { (t.follower()) }
        }
        @else if context.state.is_restricted(&agent.id) { span.badge.off { (t.restricted_agent()) } }
        @else { span.badge.off { (t.agent()) } }
    }
}

pub(super) fn has_volumes(context: &Context<'_>, agent: &Agent) -> bool {
    context.state.volumes.values().any(|volume| volume.node.as_ref() == Some(&agent.id))
}

/// The menu entries of a node.
pub(super) fn actions(context: &Context<'_>, agent: &Agent) -> Markup {
    let (t, id, name) = (context.t, agent.id.as_str(), agent.name.as_str());

    html! { @if context.request.may(Role::Admin, "/") {
        @if context.state.is_draining(&agent.id) {
            (Action::new(t.undrain(), op::UndrainAgent::new(id)).item())
        } @else {
            (Action::new(t.drain(), op::DrainAgent::new(id)).confirm(name, t.confirm_drain()).item())
            }
        @if has_volumes(context, agent) {
            (Action::new(t.drain_with_volumes(), op::DrainAgent::new(id).move_volumes(true))
                .confirm(name, t.confirm_drain_volumes()).item())
        }
        (Action::delete(t.remove_node(), op::RemoveNode::new(id), name,
            t.confirm_remove_node()).then("/ui/machines").item())
        @if !agent.reachable {
            (Action::delete(t.force_remove(), op::RemoveNode::new(id).force(true), name, t.confirm_force_node()).then("/ui/machines").item())
        }
    } }
}
