//! The list of jobs, and the form that creates one.

use super::job_graph;
use crate::components::{
    Action, Form, Header, Input, Table, Tone, badge, empty, menu, opener, paginate, search,
    template, time,
};
use crate::context::{Context, View};
use crate::texts::Language;
use crate::{format, links, remedies};
use bramble_core::model::{JobRecord, Outcome, Role, Rule, Trigger};
use bramble_protocol::chronos::{basis, schedule};
use bramble_protocol::operations as op;
use maud::{Markup, html};
use serde_json::{Value, json};

const COMMAND_CHARS_MAX: usize = 60;

pub(crate) fn view(context: &Context<'_>) -> View {
    let (t, request) = (context.t, context.request);
    let query = request.get("q").to_lowercase();
    let has_query = |text: &str| text.to_lowercase().contains(&query);
    let mut jobs: Vec<&JobRecord> = context.state.jobs.values().map(|record| &**record).collect();
    jobs.retain(|record| {
        record.job.trigger != Trigger::Single
            && (has_query(record.job.name.as_str()) || has_query(&record.job.command))
    });
    let (shown, pages) = paginate(request, &jobs);
    let mut table =
        Table::new(&[t.name(), t.status(), t.schedule(), t.last_run(), t.next_run(), ""]);
    for record in shown {
        let (name, (tone, label)) = (record.job.name.as_str(), status(context, record));
        let items = html! {
            @if may_change(context, record) { (run_now(t, record).item()) (actions(context, record)) }
        };
        table.row(
            name,
            [
                html! {
                    (links::job(name)) small.line {
                        (format::truncate(&command(record), COMMAND_CHARS_MAX))
                    }
                },
                badge(tone, label),
                trigger(t, record),
                record.runs.back().map_or_else(|| html! { "–" }, |run| time::ago(run.ended)),
                next(record),
                menu(&t.actions_for(name), items),
            ],
        );
    }
    let actions = html! {
        @if !jobs.is_empty() || !query.is_empty() { (search(request, t.search_jobs(), html! {})) }
        @if request.may(Role::Operate, "/") {
            (opener("job", "button primary", t.create_job(), &Value::Null)) (dialog(t, None))
        }
    };
    View::new(
        t.jobs(),
        html! {
            (Header {
                title: t.jobs(),
                subtitle: html! { (t.jobs_hint()) },
                actions,
                ..Header::default()
            })
            @if !table.is_empty() { (table.finish(t)) (pages) }
            @else if query.is_empty() { (empty(t.no_jobs(), t.no_jobs_hint(), html! {})) }
            @else { (empty(t.none_found(), "", html! {})) }
            (job_graph::render(context, &jobs, |record| status(context, record)))
        },
    )
}

pub(super) fn may_change(context: &Context<'_>, record: &JobRecord) -> bool {
    context.request.may(Role::Deploy, record.job.name.path().as_str())
}

pub(super) fn run_now(t: Language, record: &JobRecord) -> Action<'static> {
    Action::new(t.run_now(), op::StartRun::new(record.job.name.as_str()))
}

/// Returns the URL at which the job of a scheduled service is edited.
pub(super) fn project_editor(record: &JobRecord) -> Option<String> {
    Some(format!("/ui/compose/{}", record.job.name.service()?.segments().next()?))
}

/// The menu entries of a job.
pub(super) fn actions(context: &Context<'_>, record: &JobRecord) -> Markup {
    let t = context.t;
    let job = &record.job;
    let editor = project_editor(record)
        .unwrap_or_else(|| remedies::dialog_url(links::job_url(job.name.as_str()), "job"));
    let dependents =
        Vec::from_iter(context.state.dependents_of(&job.name).map(|it| it.job.name.as_str()));
    let mut consequence = t.confirm_remove_job().to_string();
    if !dependents.is_empty() {
        consequence += &format!("\n{}", t.confirm_remove_parent(dependents.join(", ")));
    }
    html! {
        @if context.state.has_run(&job.name) {
            (Action::delete(t.stop_runs(), op::StopRuns::new(job.name.as_str()), job.name.as_str(),
                t.confirm_kill_runs()).item())
        }
        @if job.trigger != Trigger::Single {
            a href=(editor) { (t.edit()) }
            (Action::new(if job.disabled { t.enable() } else { t.disable() }, op::ChangeJob::new(job.name.as_str()))
                .body(&json!({"disabled": !job.disabled})).item())
        }
        (Action::delete(t.delete(), op::RemoveJob::new(job.name.as_str()), job.name.as_str(), &consequence).then("/ui/jobs")
            .item())
    }
}

/// Returns the state of the active runs, or else the outcome of the last run.
pub(super) fn status(context: &Context<'_>, record: &JobRecord) -> (Tone, &'static str) {
    let (t, runs) = (context.t, context.state.runs_of(&record.job.name));
    match context.state.last_outcome(record) {
        _ if runs.iter().any(|run| run.task.is_some()) => (Tone::Busy, t.running()),
        _ if !runs.is_empty() => (Tone::Busy, t.pending()),
        _ if record.job.disabled => (Tone::Off, t.disabled()),
        Some(last) => outcome(t, last),
        None => (Tone::Off, t.not_run_yet()),
    }
}

pub(super) fn outcome(t: Language, outcome: Outcome) -> (Tone, &'static str) {
    match outcome {
        Outcome::Succeeded => (Tone::Ok, t.succeeded()),
        Outcome::Failed => (Tone::Bad, t.failed()),
        Outcome::Killed => (Tone::Off, t.exit_stopped()),
        Outcome::Unknown => (Tone::Warn, t.unknown_result()),
        Outcome::Unreported => (Tone::Busy, t.unreported()),
    }
}

/// Says in words when a job runs.
pub(super) fn trigger(t: Language, record: &JobRecord) -> Markup {
    match &record.job.trigger {
        Trigger::Schedule(timing) => {
            let words = match &timing.rule {
                Rule::Cron(expression) => t.cron(expression),
                Rule::Every { period, .. } => t.period(period),
            };
            let details = [Some(timing.zone.clone()), record.left.map(|left| t.runs_left(left))];
            let details: Vec<String> =
                details.into_iter().flatten().filter(|detail| !detail.is_empty()).collect();
            html! {
                @match words {
                    Some(words) => span title=(schedule(record)) { (words) },
                        None => code { (schedule(record)) }
                }
                @if !details.is_empty() { small.line { (details.join(" · ")) } }
            }
        }
        Trigger::Parents(parents) => {
            html! { (t.after()) " " (links::list(parents.iter().map(|parent| links::job(parent.as_str())))) }
        }
        Trigger::Request | Trigger::Single => html! { (t.on_demand()) },
    }
}

pub(super) fn next(record: &JobRecord) -> Markup {
    record.next.filter(|_| !record.job.disabled).map_or_else(|| html! { "–" }, time::until)
}

/// Returns the job's image, command and arguments as one line.
pub(super) fn command(record: &JobRecord) -> String {
    let job = &record.job;
    let parts = [format::image(&job.app).unwrap_or_default(), &job.command].into_iter();
    // A service has its command only in its definition.
    let arguments = job.name.service().and(job.app.args.as_ref()).unwrap_or(&job.arguments);
    let parts = parts.chain(arguments.iter().map(String::as_str));
    parts.filter(|part| !part.is_empty()).collect::<Vec<_>>().join(" ")
}

/// Returns the values with which [`dialog`] edits a job.
pub(super) fn values(record: &JobRecord) -> Value {
    let job = &record.job;
    let (zone, parents) = match &job.trigger {
        Trigger::Schedule(timing) => (timing.zone.as_str(), Vec::new()),
        Trigger::Parents(parents) => ("", parents.iter().map(|parent| parent.as_str()).collect()),
        Trigger::Request | Trigger::Single => ("", Vec::new()),
    };
    let resources = job.app.resources;
    json!({
        "name": job.name, "image": format::image(&job.app), "command": job.command, "schedule": schedule(record),
        "scheduleTimeZone": zone, "parents": parents.join(", "), "retries": job.retries,
        "cpus": resources.cpus_milli as f64 / 1000.0, "mem": resources.mem_bytes >> 20,
    })
}

/// Creates a job, or changes these fields of one and keeps the others.
pub(super) fn dialog(t: Language, edited: Option<&JobRecord>) -> Markup {
    let body = json!({
        "name": "{name}", "command": "{command}", "schedule": "{schedule}",
            "scheduleTimeZone": "{scheduleTimeZone}",
        "parents": "{parents}", "cpus": "{+cpus}", "mem": "{+mem}", "retries": "{+retries}",
            "container": {"image": "{image}"},
    });
    let form = match edited {
        None => Form {
            submit: t.create(),
            ..Form::new(t.create_job(), template(op::PutJob::new("{name}").create(true)), body)
        },
        Some(record) => {
            let name = record.job.name.as_str();
            Form {
                submit: t.save(),
                ..Form::new(
                    name,
                    op::PutJob::new(name).merge(true).basis(Some(&basis(record))),
                    body,
                )
            }
        }
    };
    form.dialog(t, "job", html! {
        div.row.fields {
            (Input { readonly: edited.is_some(), ..Input::required(t.name(), "name").example("backup") })
            (Input::new(t.image(), "image").example("debian:12"))
        }
        (Input::new(t.command(), "command"))
        div.row.fields {
            (Input { list: "schedules", ..Input::new(t.schedule(), "schedule").example("0 3 * * *") })
            (Input::new(t.time_zone(), "scheduleTimeZone").example("Europe/Berlin"))
        }
        datalist #schedules { @for example in ["0 3 * * *", "*/15 * * * *", "0 9 * * MON-FRI",
            "@monthly"] {
            option value=(example) { (t.cron(example).unwrap_or_default()) }
        } }
        (Input { hint: t.trigger_hint(), ..Input::new(t.parent_jobs(), "parents") })
        div.row.fields {
            (Input::number(t.cpu_cores(), "cpus").example("0.1"))
            (Input::number(t.memory_mib(), "mem").example("128"))
            (Input::count(t.retries(), "retries").example("2"))
        }
    })
}
