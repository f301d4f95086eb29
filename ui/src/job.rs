//! Job detail page: trigger, runs, output and actions.

use crate::exit_reason::describe;
use crate::html::{Action, Form, Since, TABLE_END, TableHead, Text, UrlPart, add};
use crate::jobs::{command, next, outcome, run_now, status, trigger};
use crate::texts::Texts;
use crate::{ClusterSnapshot, Request, View};
use bramble_core::model::{Cause, Instance, JobName, JobRecord, PastRun, Role, TaskState, Trigger};
use bramble_core::scheduler::run_pending_reason;
use bramble_protocol::chronos::JobView;
use serde_json::{Value, to_string, to_string_pretty, to_value};

pub fn view(snapshot: ClusterSnapshot<'_>, request: Request<'_>, name: &JobName) -> Option<View> {
    let (record, texts) = (snapshot.state.jobs.get(name)?, request.texts);
    let mut html = String::new();
    if request.may(Role::Operate, name.path().as_str()) {
        html += &actions(request, snapshot, record);
    }
    html += "<dl>";
    for (label, value) in [
        (texts.status, Text(status(snapshot, texts, record)).to_string()),
        (texts.trigger, trigger(texts, record)),
        (texts.next_start, next(record)),
        (texts.command, format!("<code>{}</code>", Text(command(record)))),
        (texts.description, Text(&record.job.description).to_string()),
        (texts.owner, Text(&record.job.owner).to_string()),
        (texts.dependent_jobs, children(snapshot, name)),
    ] {
        if !value.is_empty() {
            add!(html, "<dt>{}</dt><dd>{value}</dd>", Text(label));
        }
    }
    html += "</dl>";
    html += &runs(snapshot, request, record);
    let definition = definition(request, record);
    add!(html, "<details><summary>{}</summary>{definition}</details>", Text(texts.definition));
    Some(View::new(name.as_str(), html))
}

/// Renders the job's JSON definition, editable if the user has permission.
fn definition(request: Request<'_>, record: &JobRecord) -> String {
    let (texts, job) = (request.texts, &record.job);
    let json = to_string_pretty(&JobView::of(record)).unwrap_or_default();
    if job.trigger == Trigger::Single || !request.may(Role::Operate, job.name.path().as_str()) {
        return format!("<pre>{}</pre>", Text(json));
    }
    let form = Form {
        label: texts.put,
        method: "PUT",
        path: format!("/v1/bramble/jobs/{}", UrlPart(job.name.as_str())),
        body: "{=definition}",
        fields: format!(
            "<textarea class=\"code\" name=\"definition\" rows=\"{}\" spellcheck=\"false\" aria-label=\"{}\">\n{}</textarea>",
            json.lines().count() + 1,
            Text(texts.definition),
            Text(&json)
        ),
        result_field: "name",
    };
    form.to_string()
}

/// Renders links to the jobs that depend on this job.
fn children(snapshot: ClusterSnapshot<'_>, name: &JobName) -> String {
    let is_child = |record: &&JobRecord| matches!(&record.job.trigger, Trigger::Parents(parents) if parents.contains(name));
    let names = snapshot.state.jobs.values().map(|record| &**record).filter(is_child);
    let link = |record: &JobRecord| {
        let name = record.job.name.as_str();
        format!("<a href=\"/ui/jobs/{}\">{}</a>", UrlPart(name), Text(name))
    };
    names.map(link).collect::<Vec<_>>().join(", ")
}

fn actions(request: Request<'_>, snapshot: ClusterSnapshot<'_>, record: &JobRecord) -> String {
    let (texts, name) = (request.texts, record.job.name.as_str());
    let path = format!("/v1/bramble/jobs/{}", UrlPart(name));
    let mut html = format!("<div class=\"actions\">{}", run_now(texts, name));
    if !snapshot.state.runs_of(&record.job.name).is_empty() {
        let kill = Action {
            label: texts.kill,
            method: "DELETE",
            path: format!("{path}/runs"),
            body: String::new(),
            confirm: Some(format!("{name}: {}", texts.confirm_kill_runs)),
        };
        add!(html, "{kill}");
    }
    if record.job.trigger != Trigger::Single {
        let mut body = to_value(JobView::of(record)).unwrap_or_default();
        body["disabled"] = Value::Bool(!record.job.disabled);
        let toggle = Action {
            label: if record.job.disabled { texts.enable } else { texts.disable },
            method: "PUT",
            path: path.clone(),
            body: to_string(&body).unwrap_or_default(),
            confirm: None,
        };
        add!(html, "{toggle}");
    }
    let remove = Action {
        label: texts.remove,
        method: "DELETE",
        path,
        body: String::new(),
        confirm: Some(format!("{name}: {}", texts.confirm_remove_job)),
    };
    add!(html, "{remove}</div>");
    html
}

fn runs(snapshot: ClusterSnapshot<'_>, request: Request<'_>, record: &JobRecord) -> String {
    let texts = request.texts;
    let head =
        [texts.status, texts.due, texts.started, texts.duration, texts.attempts, texts.node, ""];
    let mut html = format!("<h2>{}</h2>{}", Text(texts.runs), TableHead(&head));
    let mut active_runs = snapshot.state.runs_of(&record.job.name);
    active_runs.sort_by_key(|instance| std::cmp::Reverse(instance.owner.run().map(|run| run.due)));
    active_runs
        .into_iter()
        .for_each(|instance| html += &active_run_row(snapshot, request, instance));
    record.runs.iter().rev().for_each(|run| html += &past_run_row(request, run));
    html + TABLE_END
}

fn active_run_row(
    snapshot: ClusterSnapshot<'_>,
    request: Request<'_>,
    instance: &Instance,
) -> String {
    let (texts, Some(run)) = (request.texts, instance.owner.run()) else { return String::new() };
    let task = instance.task.as_ref();
    let running_task = task.filter(|task| task.state == TaskState::Running);
    let (symbol, label) = match (running_task, task) {
        (Some(_), _) => ("&#9679;", texts.running),
        (None, Some(_)) => ("&#8230;", texts.staging),
        (None, None) => ("&#8230;", texts.waiting),
    };
    let mut html =
        format!("<tr><td><i class=\"starts\" aria-hidden=\"true\">{symbol}</i> {}", Text(label));
    let pending_reason =
        || run_pending_reason(snapshot.state, snapshot.offers.to_vec(), instance, snapshot.now);
    let message = task.map_or_else(pending_reason, |task| task.message.clone());
    if !message.is_empty() {
        add!(html, "<br><small>{}</small>", Text(message));
    }
    let started = run.started.or(task.and_then(|task| task.started_at));
    add!(
        html,
        "</td><td>{} {}</td><td>{}</td><td></td><td>{}</td><td>{}</td><td>",
        Since(run.due),
        Text(cause(request, run.cause)),
        started.map(|at| Since(at).to_string()).unwrap_or_default(),
        instance.incarnation - u32::from(task.is_none()),
        Text(task.map_or("", |task| task.host.as_str()))
    );
    if let Some(task) = running_task {
        add!(
            html,
            "<details><summary>{}</summary><pre class=\"log\" data-log=\"/v1/bramble/tasks/{}/logs?follow=true\"></pre></details>",
            Text(texts.logs),
            UrlPart(task.id.as_str())
        );
    } else if let Some(failed) = &run.failed {
        html += &outputs(texts, failed.task_id.as_str());
    }
    html + "</td></tr>"
}

fn past_run_row(request: Request<'_>, run: &PastRun) -> String {
    let texts = request.texts;
    let mut html = format!("<tr><td>{}", outcome(texts, run.outcome));
    if !run.message.is_empty() {
        add!(html, "<br><small>{}</small>", describe(texts, run.reason, &run.message));
    }
    let took = run.started.map(|at| format!("{:.1} s", run.ended.since_ms(at) as f64 / 1000.0));
    add!(
        html,
        "</td><td>{} {}</td><td>{}</td><td>{}</td><td>{}</td><td>{}</td><td>",
        Since(run.due),
        Text(cause(request, run.cause)),
        run.started.map(|at| Since(at).to_string()).unwrap_or_default(),
        took.unwrap_or_default(),
        run.tries,
        Text(run.last.as_ref().map_or("", |(_, _, host)| host.as_str()))
    );
    if let Some((task, ..)) = &run.last {
        html += &outputs(texts, task.as_str());
    }
    html + "</td></tr>"
}

/// Renders links to a task's stdout and stderr.
fn outputs(texts: &Texts, task: &str) -> String {
    let link = |(output, label): (&str, &str)| {
        let path = format!("/ui/api/v1/bramble/tasks/{}/logs{output}", UrlPart(task));
        format!("<a href=\"{path}\" target=\"_blank\">{}</a> ", Text(label))
    };
    [("", texts.logs), ("?stderr=true", texts.errors)].map(link).concat()
}

fn cause(request: Request<'_>, cause: Cause) -> &'static str {
    match cause {
        Cause::Schedule => "",
        Cause::Parents => request.texts.by_parents,
        Cause::Request => request.texts.on_request,
    }
}
