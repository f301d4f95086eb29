//! Mesos frameworks with their tasks, and the shares of roles.

use crate::components::{Action, Header, Table, Tone, badge, empty, menu, paginate, section, time};
use crate::components::{Form, Input, opener, template};
use crate::context::{Context, View};
use crate::reasons::untranslated;
use crate::{format, links};
use bramble_core::model::{BYTES_PER_MIB, FrameworkId, MesosState, Role};
use bramble_protocol::native::FrameworkView;
use bramble_protocol::operations as op;
use maud::{Markup, html};
use serde_json::json;

fn memory(mib: f64) -> String {
    format::size((mib * BYTES_PER_MIB as f64) as u64)
}

fn status(context: &Context<'_>, framework: &FrameworkView) -> Markup {
    if framework.connected {
        badge(Tone::Ok, context.t.framework_connected())
    } else {
        badge(Tone::Warn, context.t.framework_disconnected())
    }
}

fn teardown<'a>(context: &Context<'a>, framework: &FrameworkView) -> Option<Action<'a>> {
    let t = context.t;
    let action = Action::delete(
        t.tear_down(),
        op::TearDownFramework::new(&framework.id),
        &framework.name,
        t.confirm_teardown(),
    );
    context.request.may(Role::Operate, "/").then(|| action.then("/ui/frameworks"))
}

pub(crate) fn list(context: &Context<'_>) -> View {
    let t = context.t;
    let (shown, pages) = paginate(context.request, context.snapshot.frameworks);
    let mut table = Table::new(&[
        t.name(),
        t.status(),
        t.roles(),
        t.tasks(),
        t.cpu_reserved(),
        t.memory_reserved(),
        "",
    ]);
    for framework in shown {
        let items = teardown(context, framework).map(|action| action.item()).unwrap_or_default();
        table.row(&framework.id, [
            html! { a href=(links::framework_url(&framework.id)) { (framework.name) } small.line { (framework.id) } },
            status(context, framework),
            html! { (framework.roles.join(", ")) },
            html! { (framework.active_tasks) },
            html! { (format::number(framework.used.cpus)) },
            html! { (memory(framework.used.mem)) },
            menu(&t.actions_for(&framework.name), items),
        ]);
    }
    View::new(
        t.frameworks(),
        html! {
            (Header { title: t.frameworks(), subtitle: html! { (t.frameworks_hint()) }, ..Header::default() })
            @if table.is_empty() { (empty(t.no_frameworks(), t.no_frameworks_hint(), html! {})) }
            @else { (table.finish(t)) (pages) }
            (section(t.roles(), html! {}, roles(context)))
        },
    )
}

fn roles(context: &Context<'_>) -> Markup {
    let t = context.t;
    let mut table = Table::new(&[
        t.role(),
        t.weight(),
        t.dominant_share(),
        t.cpu_reserved(),
        t.memory_reserved(),
        t.quota(),
        "",
    ]);
    let is_admin = context.request.may(Role::Admin, "/");
    for role in context.snapshot.roles {
        let limits = [
            role.quota.cpus.map(|cpus| format!("{cpus} {}", t.cores_unit())),
            role.quota.mem.map(|mem| format!("{} {}", t.memory(), memory(mem))),
            role.quota.disk.map(|disk| format!("{} {}", t.disk(), memory(disk))),
            role.quota.gpus.map(|gpus| format!("{gpus} GPU")),
        ];
        let limits = Vec::from_iter(limits.into_iter().flatten());
        table.row(
            &role.name,
            [
                html! { (role.name) },
                html! { (role.weight) },
                html! { ((role.dominant_share * 100.0).round()) "\u{a0}%" },
                html! { (format::number(role.used.cpus)) },
                html! { (memory(role.used.mem)) },
                html! { @if limits.is_empty() { "–" } (limits.join(", ")) },
                html! { @if is_admin {
                    (opener("share", "button", t.edit(), &json!({"role": role.name, "weight": role.weight, "cpus": role.quota.cpus,
                        "mem": role.quota.mem, "disk": role.quota.disk, "gpus": role.quota.gpus, "mounts": role.mounts.join("\n")})))
                } },
            ],
        );
    }
    let body = json!({"weight": "{+weight}", "mounts": "{*mounts}",
        "quota": {"cpus": "{+cpus}", "mem": "{+mem}", "disk": "{+disk}", "gpus": "{+gpus}"}});
    let form = Form {
        submit: t.save(),
        ..Form::new(t.change_role(), template(op::PutRole::new("{role}")), body)
    };
    let disk = format!("{} (MiB)", t.disk());
    let fields = html! {
        div.row.fields { (Input::required(t.role(), "role")) (Input::number(t.weight(), "weight").example("1")) }
        div.row.fields { (Input::number(t.cpu_cores(), "cpus")) (Input::number(t.memory_mib(), "mem")) }
        div.row.fields { (Input::number(&disk, "disk")) (Input::count("GPU", "gpus")) }
        input type="hidden" name="mounts";
    };
    html! { (table.finish(t)) @if is_admin { (form.dialog(t, "share", fields)) } }
}

pub(crate) fn one(context: &Context<'_>, id: &str) -> Option<View> {
    let (t, view) =
        (context.t, context.snapshot.frameworks.iter().find(|framework| framework.id == id)?);
    let framework = context.state.framework(&FrameworkId::new(id))?;
    let completed = framework.completed.iter().rev().map(|entry| (&entry.0, &entry.1));
    let tasks: Vec<_> = framework.tasks.iter().chain(completed).collect();
    let (shown, pages) = paginate(context.request, &tasks);
    let mut table = Table::new(&[
        t.name(),
        t.status(),
        t.node(),
        t.cpu_reserved(),
        t.memory_reserved(),
        t.changed(),
        "",
    ]);
    for (task_id, task) in shown {
        let (status, container) = (&task.status, links::encode(task.container().as_str()));
        let tone = match status.state {
            MesosState::Running if status.healthy != Some(false) => Tone::Ok,
            MesosState::Running | MesosState::Unreachable | MesosState::Unknown => Tone::Warn,
            MesosState::Staging | MesosState::Starting | MesosState::Killing => Tone::Busy,
            MesosState::Finished | MesosState::Killed => Tone::Off,
            _ => Tone::Bad,
        };
        let logs = html! { @for (name, is_stderr) in [("stdout", false), ("stderr", true)] {
            a href=(links::api(op::GetTaskLogs::new(&container).stderr(is_stderr))) { (name) }
        } };
        table.row(
            &format!("{task_id} {container}"),
            [
                html! { (task.name) small.line { (task_id) } },
                html! {
                    (badge(tone, status.state.as_str()))
                    @if tone == Tone::Bad { small.line { (untranslated(&status.message)) } }
                },
                links::node(&task.agent_id, &context.state.agent_name(&task.agent_id)),
                html! { (format::cores(task.resources.cpus_milli)) },
                html! { (format::size(task.resources.mem_bytes)) },
                time::ago(status.at),
                menu(&t.actions_for(task_id), logs),
            ],
        );
    }
    let actions = teardown(context, view).map(|action| action.button()).unwrap_or_default();
    let subtitle = html! { (status(context, view)) " " (view.id) };
    Some(View::new(
        &view.name,
        html! {
            (Header { title: &view.name, subtitle, actions, ..Header::default() })
            @if table.is_empty() { (empty(t.no_tasks(), "", html! {})) } @else { (table.finish(t)) (pages) }
        },
    ))
}
