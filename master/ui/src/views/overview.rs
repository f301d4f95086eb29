//! The home page: totals, alerts, what runs where, and recent events.

use super::nodes::{self, Load};
use crate::components::{self, Amount, Header, Tone, icon, opener, section, segments, state, time};
use crate::context::{Context, View};
use crate::{activity, alerts, links};

use bramble_core::condition::{self, Phase};
use bramble_core::model::{Agent, AgentId, AppId, Role};
use maud::{Markup, html};
use serde_json::Value;
use std::collections::BTreeMap;

const ALERTS_MAX: usize = 8;
const NODES_MAX: usize = 12;
/// The number of chips on a node's card.
const CHIPS_MAX: usize = 8;

/// The number of a node's tasks by status and app. Problems sort first.
type Chips<'a> = BTreeMap<(Phase, &'a AppId), usize>;

pub(crate) fn view(context: &Context<'_>) -> View {
    let (t, request) = (context.t, context.request);
    let (alerts, loads) = (alerts::all(context), nodes::loads(context));
    let has_apps = !context.apps.is_empty();
    let actions = html! { @if has_apps {
        form role="search" action="/ui/apps" {
            input type="search" name="q" placeholder=(t.search_apps()) aria-label=(t.search_apps());
        }
        (super::apps::create_button(context))
    } };
    let all_alerts = html! {
        @if alerts.len() > ALERTS_MAX { a href="/ui/alerts" { (t.view_all(alerts.len())) } }
    };
    View::new(
        t.overview(),
        html! {
            (Header {
                title: t.overview(),
                subtitle: html! { (t.connected_to(request.host)) },
                actions,
                ..Header::default()
            })
            section.grid.stats aria-label=(t.totals()) { (totals(context, &loads)) }
            @if !has_apps && request.is_operator() { (first_steps(context)) }
            @if !alerts.is_empty() {
                (section(t.attention(), all_alerts,
                    alerts::list(context, &alerts[..alerts.len().min(ALERTS_MAX)])))
            }
            @if context.has_leader() { (placement(context, &loads)) }
            (section(t.recent_events(), html! {
                a href="/ui/events" { (t.view_all_events()) }
            }, activity::list(context, context.snapshot.events)))
        },
    )
}

fn first_steps(context: &Context<'_>) -> Markup {
    let t = context.t;
    section(
        t.get_started(),
        html! {},
        html! { ul.card.list {
            li.alert.role {
                (icon("apps")) div { h3 { (t.first_app()) } p.muted { (t.first_app_hint()) } }
                (super::apps::create_button(context))
            }
            @if context.state.agents.len() < 2 && context.request.may(Role::Admin,
                "/") { li.alert.role {
                (icon("nodes")) div { h3 { (t.second_node()) } p.muted { (t.second_node_hint()) } }
                (opener("join", "button", t.add_node(), &Value::Null))
                (nodes::join_dialog(context))
            } }
        } },
    )
}

fn totals(context: &Context<'_>, loads: &BTreeMap<&AgentId, Load>) -> Markup {
    let t = context.t;
    let (online, offline): (Vec<&Agent>, Vec<&Agent>) =
        context.nodes().into_iter().partition(|agent| agent.reachable);
    let mut apps: BTreeMap<Tone, usize> = BTreeMap::new();
    for health in &context.apps {
        *apps.entry(components::condition(t, health.condition).0).or_default() += 1;
    }
    let count = |tone| apps.get(&tone).copied().unwrap_or_default();
    let sum = |is_cpu, of: fn(&Load) -> Amount| {
        let amounts = online.iter().map(|agent| of(&loads[&agent.id]));
        amounts.fold(Amount { is_cpu, used: None, reserved: 0, total: 0 }, |sum, amount| Amount {
            used: amount.used.map(|used| used + sum.used.unwrap_or_default()).or(sum.used),
            reserved: sum.reserved.saturating_add(amount.reserved),
            total: sum.total.saturating_add(amount.total),
            ..sum
        })
    };
    let card = |title: &str, value: String, rest: String, meter: Markup, legend: Markup| {
        html! {
            div.card.pad.stack.stat {
                h2 { (title) } p { b { (value) } " " small { (rest) } }
                (meter) p.row.legend { (legend) }
            }
        }
    };
    let resource = |title, amount: Amount| {
        let legend = html! {
            span.state {
                span.swatch.reserved {} (t.amount_reserved(amount.format(t, amount.reserved)))
            }
        };
        card(
            title,
            amount.used_text(),
            t.of_total(amount.format(t, amount.total)),
            amount.bar(),
            legend,
        )
    };
    let tones = [Tone::Ok, Tone::Busy, Tone::Warn, Tone::Bad];
    let active = context.apps.len() - count(Tone::Off);
    if !context.has_leader() {
        let unknown = |title| {
            card(title, "–".into(), String::new(), html! {}, state(Tone::Warn, t.has_no_leader()))
        };
        return html! { @for title in [t.nodes(), t.apps(), t.cpu_used(), t.memory_used()] { (unknown(title)) } };
    }
    html! {
        (card(t.nodes(), online.len().to_string(), t.of_total_online(online.len() + offline.len()),
            segments(&[(Tone::Ok, online.len()), (Tone::Bad, offline.len())]), match &offline[..] {
                [] => state(Tone::Ok, t.all_online()),
                [agent] => state(Tone::Bad, &t.is_offline(&agent.name)),
                several => state(Tone::Bad, &t.count_offline(several.len())),
            }))
        (card(t.apps(), count(Tone::Ok).to_string(), t.of_total_healthy(active),
            segments(&tones.map(|tone| (tone, count(tone)))), html! {
            @if context.apps.is_empty() { small { (t.no_apps()) } }
            @else if count(Tone::Ok) == context.apps.len() { (state(Tone::Ok, t.all_healthy())) }
            (super::apps::summary(t, &apps, false))
        }))
        (resource(t.cpu_used(), sum(true, |load| load.cpu)))
        (resource(t.memory_used(), sum(false, |load| load.memory)))
    }
}

fn placement(context: &Context<'_>, loads: &BTreeMap<&AgentId, Load>) -> Markup {
    let (t, cluster, now) = (context.t, context.state, context.snapshot.now);
    let mut chips: BTreeMap<&AgentId, Chips<'_>> = BTreeMap::new();
    for instance in cluster.instances.values() {
        let phase = match condition::phase(cluster, instance, now) {
            Phase::Healthy => Phase::Running,
            phase => phase,
        };
        // An instance that waits for its restart is shown where it failed.
        let failed_on = || {
            Some(
                &cluster
                    .apps
                    .get(&instance.app_id)?
                    .last_failure
                    .as_ref()
                    .filter(|_| phase == Phase::Failed)?
                    .agent_id,
            )
        };
        if let Some(node) = instance.task.as_ref().map(|task| &task.agent_id).or_else(failed_on) {
            *chips.entry(node).or_default().entry((phase, &instance.app_id)).or_default() += 1;
        }
    }
    let mut agents = context.nodes();
    let total = agents.len();
    if total > NODES_MAX {
        let worst = |agent: &Agent| Some(chips.get(&agent.id)?.first_key_value()?.0.0);
        agents.sort_by_key(|agent| (agent.reachable, worst(agent).unwrap_or(Phase::Running)));
        agents.truncate(NODES_MAX);
    }
    let legend = html! { p.row.legend {
        @for phase in [Phase::Running, Phase::Starting, Phase::Unhealthy, Phase::Failed,
            Phase::Unreachable] {
            @let (tone, label) = components::phase(t, phase); (state(tone, label))
        }
    } };
    section(
        t.what_runs_where(),
        legend,
        html! {
            div.grid.nodes {
                @for agent in agents { (card(context, agent, &loads[&agent.id], chips.get(&agent.id))) }
            }
            @if total > NODES_MAX { p.row.end { a href="/ui/machines" { (t.view_all(total)) } } }
        },
    )
}

fn card(context: &Context<'_>, agent: &Agent, load: &Load, chips: Option<&Chips<'_>>) -> Markup {
    let t = context.t;
    let count = chips.map_or(0, BTreeMap::len);
    html! { article.card.list.node.offline[!agent.reachable] data-key=(agent.id) {
        header {
            div.row.spread {
                div.row { h3 { (links::node(&agent.id, &agent.name)) } (nodes::role(context, agent)) }
                @if !agent.reachable || context.state.is_draining(&agent.id) {
                    (nodes::status(context, agent))
                }
                @else if let Some(degrees) = context.vitals(&agent.id)
                    .and_then(|vitals| vitals.temperature_c) {
                    span.state.muted {
                        (icon("temp")) span.sr { (t.temperature()) " " } (degrees) "\u{a0}°C"
                    }
                }
            }
            small { (agent.reach.host) }
        }
        ul.row.chips {
            @for ((phase, id), tasks) in chips.into_iter().flatten().take(CHIPS_MAX) {
                @let ((tone, label), (name, url)) = (components::phase(t, *phase),
                    links::workload(context.state, id));
                li { a.chip.(tone.class()) href=(url) title=(label) {
                    (icon(tone.class())) span.clip { (name) } @if *tasks > 1 { " ×" (tasks) }
                    span.sr { ", " (label) }
                } }
            }
            @if count == 0 { li { small { (t.no_tasks()) } } }
            @if count > CHIPS_MAX {
                li {
                    a.chip.off href=(links::node_url(agent.id.as_str())) { (t.more(count - CHIPS_MAX)) }
                }
            }
        }
        @if agent.reachable {
            div.stack { (load.cpu.gauge(t, t.cpu())) (load.memory.gauge(t, t.memory())) }
        } @else {
            div.empty {
                (icon("power"))
                @if let Some(since) = context.state.unreachable_since.get(&agent.id) {
                    b { (t.last_seen()) " " (time::ago(*since)) }
                }
                small { (t.node_unreachable_remedy()) }
            }
        }
    } }
}
