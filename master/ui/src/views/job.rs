//! One job: its runs, their output and its definition.

use super::jobs;
use crate::components::{
    self, Header, Input, Table, badge, empty, facts, log_viewer, menu, section, tabs, time,
};
use crate::context::{Context, View};
use crate::{format, links, reasons};
use bramble_core::condition;
use bramble_core::model::{Cause, InstanceId, JobName, JobRecord, Time, Trigger};
use bramble_core::scheduler::run_pending_reason;
use bramble_protocol::chronos::JobView;
use bramble_protocol::operations as op;
use maud::{Markup, html};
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
            (menu(t.more_actions(), jobs::actions(context, record)))
        } },
    };
    let is_child = |other: &&JobRecord| {
        matches!(&other.job.trigger,
        Trigger::Parents(parents) if parents.contains(name))
    };
    let children = context.state.jobs.values().map(|record| &**record).filter(is_child);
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

/// Renders the job's JSON, which is editable with the permission.
fn definition(context: &Context<'_>, record: &JobRecord) -> Markup {
    let t = context.t;
    let json =
        format::json(&serde_json::to_string_pretty(&JobView::of(record)).unwrap_or_default());
    html! {
        @if let Some(editor) = jobs::project_editor(record) {
            p { a.button href=(editor) { (t.edit_project()) } }
        } @else if record.job.trigger == Trigger::Single || !jobs::may_change(context, record) {
            pre.card tabindex="0" { (json) }
        } @else {
            @let route = op::Route::from(op::PutJob::new(record.job.name.as_str()));
            form.card.pad.stack.code data-method=(route.method()) data-path=(route.uri) data-body=r#""{=definition}""# {
                (Input {
                    kind: "textarea",
                    value: &json,
                    ..Input::required(t.definition(), "definition")
                })
                div.row.end { button.button { (t.save()) } }
            }
        }
    }
}

fn runs(context: &Context<'_>, record: &JobRecord) -> Markup {
    let (t, request, snapshot) = (context.t, context.request, context.snapshot);
    let mut active = context.state.runs_of(&record.job.name);
    active.sort_by_key(|instance| Reverse(instance.owner.run().map(|run| run.due)));
    let started =
        active.iter().filter(|instance| instance.incarnation > 0).map(|instance| &instance.id);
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
