//! An app's instances, and the tasks that exited unexpectedly.

use crate::components::{
    self, Action, COLOURS, Table, badge, empty, menu, paginate, section, time,
};
use crate::context::Context;
use crate::{format, links, reasons};
use bramble_core::condition::{self, Phase};
use bramble_core::model::{AppRecord, Instance, Role, Task, TaskId};
use bramble_protocol::operations as op;
use maud::{Markup, html};

pub fn listed<'a>(
    context: &Context<'a>,
    record: &'a AppRecord,
) -> impl Iterator<Item = &'a Instance> {
    context.state.instances_of(&record.app.id)
}

pub fn table(context: &Context<'_>, record: &AppRecord) -> Markup {
    let t = context.t;
    let all: Vec<(usize, &Instance)> = listed(context, record).enumerate().collect();
    let (shown, pages) = paginate(context.request, &all);
    let mut table = Table::new(&[
        t.instance(),
        t.status(),
        t.node(),
        t.address(),
        t.cpu(),
        t.memory(),
        t.age(),
        t.restarts(),
        "",
    ]);
    let is_current = |instance: &Instance| {
        context
            .state
            .app_of(instance)
            .is_none_or(|app| app.last_config_change == record.app.last_config_change)
    };
    let is_mixed = !all.iter().all(|(_, instance)| is_current(instance));
    for (index, instance) in shown {
        let (task, name) = (instance.task.as_ref(), format::instance(&instance.id));
        let used = task
            .and_then(|task| context.snapshot.usage.tasks.get(&task.agent_id)?.get(&instance.id));
        let restarts =
            instance.incarnation.saturating_sub(1) + task.map_or(0, |task| task.restarts);
        table.row(instance.id.as_str(), [
            html! {
                code class={ "instance i" (index % COLOURS + 1) } { (name) }
                @if is_mixed {
                    small.line {
                        @if is_current(instance) { (t.new_version()) } @else { (t.old_version()) }
                    }
                }
            },
            status(context, instance),
            html! {
                @if let Some(task) = task { (links::node(&task.agent_id, &task.host)) } @else { "–" }
            },
            task.map_or_else(|| html! { "–" }, |task| addresses(context, instance, task)),
            html! { (used.map_or("–".into(), |used| t.cores(format::cores(used.cpus_milli)))) },
            html! { (used.map_or("–".into(), |used| format::size(used.mem_bytes))) },
            time::age(task.map_or(instance.since, |task| task.started_at.unwrap_or(task.staged_at))),
            html! { (restarts) },
            menu(&t.actions_for(&name), actions(context, record, instance)),
        ]);
    }
    let none = if record.scaled_to_zero { t.scaled_to_zero_hint() } else { "" };
    section(
        t.instances(),
        html! {},
        html! {
            @if all.is_empty() {
                (empty(t.no_instances(), none, html! {}))
            } @else { (table.finish(t)) (pages) }
        },
    )
}

fn status(context: &Context<'_>, instance: &Instance) -> Markup {
    let (t, task) = (context.t, instance.task.as_ref());
    let phase = condition::phase(context.state, instance, context.snapshot.now);
    let (tone, label) = context.current(components::phase(t, phase));
    html! {
        (badge(tone, label))
        @if phase == Phase::Failed {
            small.line { (t.next_restart()) " " (time::until(context.state.delay_of(instance).until)) }
        }
        @if let Some(task) = task.filter(|task| !task.message.is_empty()) {
            small.line { (reasons::untranslated(&task.message)) }
        }
    }
}

fn addresses(context: &Context<'_>, instance: &Instance, task: &Task) -> Markup {
    let closed = bramble_core::services::closed_host_ports(context.state, instance);
    let open = task.ports.iter().filter(|port| !closed.contains(port));
    let open: Vec<String> = open.map(|port| format!("{}:{port}", task.advertised_host())).collect();
    let private = instance.task_address().map(|task| task.address.to_string()).or(task.ip.clone());
    html! {
        @for address in &open { a href={ "http://" (address) } rel="noreferrer" { code.line.address { (address) } } }
        @if open.is_empty() { code.line { (private.as_deref().unwrap_or("–")) } }
    }
}

fn actions(context: &Context<'_>, record: &AppRecord, instance: &Instance) -> Markup {
    let (t, app) = (context.t, &record.app);
    let id = app.id.as_str();
    let kill = |task: &TaskId| {
        super::by_kind(
            app,
            op::KillTask::new(id, task.as_str()),
            op::KillPodInstance::new(id, instance.id.as_str()),
        )
    };
    let task = instance.task.as_ref().filter(|_| context.request.may(Role::Deploy, id));
    let terminal = |task: &TaskId| format!("/ui/terminal/{}", links::encode(task.as_str()));
    html! {
        a href=(links::logs_url(id, instance.id.as_str())) { (t.view_logs()) }
        @if let Some(task) = task {
            @for container in app.pod.iter().flat_map(|pod| &pod.containers) {
                @if let Some(id) = task.id.of_container(&container.name) {
                    a href=(terminal(&id)) { (t.open_terminal()) ": " (container.name) }
                }
            }
            @if !app.is_pod() { a href=(terminal(&task.id)) { (t.open_terminal()) } }
            (Action::delete(t.stop_instance(), kill(&task.id), &format::instance(&instance.id), t.confirm_kill())
                .item())
        }
    }
}

/// Renders the most recent exits, each with its last output.
pub fn exits(context: &Context<'_>, record: &AppRecord) -> Markup {
    let (t, id) = (context.t, &record.app.id);
    let is_failing = context.health(id).is_some_and(|health| health.problem.is_some());
    html! { @if !record.exits.is_empty() { (section(t.recent_exits(), html! {}, html! { ol.card.list {
        @for (index, exit) in record.exits.iter().rev().enumerate() {
            @let instance = exit.task_id.instance().map(|id| id.to_string()).unwrap_or_default();
            li data-key=(exit.task_id) { details open[is_failing && index == 0] {
                summary {
                    b { (reasons::exit_label(t, exit.reason, exit.exit_code)) }
                    " " small { (exit.host) " · " (time::ago(exit.at)) }
                }
                div.stack {
                    @if !exit.message.is_empty() { p.muted { (reasons::untranslated(&exit.message)) } }
                    @if !exit.last_output.is_empty() {
                        pre tabindex="0" aria-label=(t.last_output()) { (exit.last_output) }
                    }
                    a href=(links::logs_url(id.as_str(), &instance)) { (t.view_logs()) }
                }
            } }
        }
    } })) } }
}
