//! One job: its runs, their output and its definition.

use super::jobs;
use crate::components::{
    self, Form, Header, Input, Table, badge, empty, facts, log_viewer, menu, opener, section, tabs,
    time,
};
use crate::context::{Context, View};
use crate::{format, links, reasons};
use bramble_core::condition;
use bramble_core::model::{Cause, InstanceId, JobName, JobRecord, Time, Trigger};
use bramble_core::scheduler::run_pending_reason;
use bramble_protocol::chronos::{basis, editable};
use bramble_protocol::operations as op;
use maud::{Markup, html};
use serde_json::Value;
use std::cmp::Reverse;

pub(crate) fn view(context: &Context<'_>, name: &JobName) -> Option<View> {
    let (t, request, record) = (context.t, context.request, context.state.jobs.get(name)?);
    let (job, (tone, label)) = (&record.job, jobs::status(context, record));
    let header = Header {
        title: name.as_str(),
        parents: vec![(t.jobs(), "/ui/jobs".into())],
        badges: badge(tone, label),
        subtitle: html! { (job.description) },
        actions: html! { @if jobs::may_change(context, record) {
            (jobs::run_now(t, record).primary())
            @if is_editable(record) {
                (opener("job", "button", t.edit(), &jobs::values(record))) (jobs::dialog(t, Some(record)))
            }
            (menu(t.more_actions(), jobs::actions(context, record)))
        } },
    };
    let children = context.state.dependents_of(name);
    Some(View::new(
        name.as_str(),
        html! {
            div.stack { (header) (facts([
                (t.command(), html! { code { (jobs::command(record)) } }),
                (t.schedule(), jobs::trigger(t, record)),
                (t.next_run(), jobs::next(record)),
                (t.owner(), html! { (job.owner) }),
                (t.dependent_jobs(), links::list(children.map(|record| links::job(record.job.name.as_str())))),
            ])) }
            (tabs(request, name.as_str(), &[("", t.runs()), ("configuration", t.configuration())]))
            @if request.get("tab") == "configuration" {
                (definition(context, record))
            } @else { (runs(context, record)) }
        },
    ))
}

fn is_editable(record: &JobRecord) -> bool {
    record.job.trigger != Trigger::Single && record.job.name.service().is_none()
}

/// Renders the job's JSON, with a dialog for the fields that its form lacks.
fn definition(context: &Context<'_>, record: &JobRecord) -> Markup {
    let t = context.t;
    let json = format::json(&serde_json::to_string_pretty(&editable(record)).unwrap_or_default());
    html! {
        @if let Some(editor) = jobs::project_editor(record) {
            p { a.button href=(editor) { (t.edit_project()) } }
        } @else {
            pre.card tabindex="0" { (json) }
        }
        @if is_editable(record) && jobs::may_change(context, record) {
            @let route = op::PutJob::new(record.job.name.as_str()).basis(Some(&basis(record)));
            p { (opener("job-json", "button", t.edit_json(), &Value::Null)) }
            (Form { submit: t.save(), ..Form::new(t.edit_json(), route, "{=definition}".into()) }.dialog(t, "job-json", html! {
                div.code { (Input { kind: "textarea", value: &json, ..Input::required(t.definition(), "definition") }) }
            }))
        }
    }
}

fn runs(context: &Context<'_>, record: &JobRecord) -> Markup {
    let (t, request, snapshot) = (context.t, context.request, context.snapshot);
    let mut active = context.state.runs_of(&record.job.name);
    active.sort_by_key(|instance| Reverse(instance.owner.run().map(|run| run.due)));
    let started = active
        .iter()
        .filter(|instance| instance.task.is_some() || instance.incarnation > 1)
        .map(|instance| &instance.id);
    let with_output: Vec<&InstanceId> = started
        .chain(
            record.runs.iter().rev().filter(|run| run.last.is_some()).map(|run| &run.instance_id),
        )
        .collect();
    let selected = with_output
        .iter()
        .find(|id| id.as_str() == request.get("run"))
        .or(with_output.first())
        .copied();
    let output = |id: &InstanceId| {
        html! {
            @if selected == Some(id) { span.muted { (t.shown_above()) } }
            @else if with_output.contains(&id) {
                a href=(request.url_with("run", id.as_str())) { (t.view_output()) }
            }
        }
    };
    let due = |at: Time, cause: Cause| {
        html! { (time::clock(at)) @match cause {
            Cause::Schedule => {},
            Cause::Parents => small.line { (t.by_parents()) },
            Cause::Request => small.line { (t.on_demand()) },
        } }
    };
    let mut table = Table::new(&[
        t.started(),
        t.status(),
        t.duration_label(),
        t.attempts(),
        t.node(),
        t.output(),
    ]);
    for (instance, run) in
        active.iter().filter_map(|instance| Some((instance, instance.owner.run()?)))
    {
        let task = instance.task.as_ref();
        let (tone, label) =
            components::phase(t, condition::phase(context.state, instance, snapshot.now));
        let pending =
            || run_pending_reason(context.state, snapshot.offers.to_vec(), instance, snapshot.now);
        let message = task.map_or_else(pending, |task| task.message.clone());
        table.row(
            instance.id.as_str(),
            [
                due(run.started.unwrap_or(run.due), run.cause),
                html! { (badge(tone, label)) small.line { (reasons::untranslated(&message)) } },
                run.started
                    .or(task.and_then(|task| task.started_at))
                    .map_or_else(|| html! { "–" }, time::age),
                html! { (instance.incarnation) },
                html! { @if let Some(task) = task { (links::node(&task.agent_id, &task.host)) } },
                output(&instance.id),
            ],
        );
    }
    for run in record.runs.iter().rev() {
        let (tone, label) = jobs::outcome(t, run.outcome);
        table.row(
            run.instance_id.as_str(),
            [
                due(run.started.unwrap_or(run.due), run.cause),
                html! { (badge(tone, label)) @if tone != components::Tone::Ok {
                    small.line { (reasons::exit_label(t, run.reason, run.exit_code)) }
                    small.line { (reasons::exit_detail(run.reason, &run.message)) }
                } },
                html! { (run.started.map_or("–".into(), |at| t.duration(run.ended.since_ms(at)))) },
                html! { (run.tries) },
                html! { @if let Some((_, id, host)) = &run.last { (links::node(id, host)) } },
                output(&run.instance_id),
            ],
        );
    }
    html! {
        @if selected.is_some() {
            (log_viewer(request, t.output(), &record.job.name.path(), &[], selected))
        }
        (section(t.runs(), html! {}, if table.is_empty() {
            empty(t.not_run_yet(), "", html! {})
        } else { table.finish(t) }))
    }
}
