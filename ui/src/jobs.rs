//! The job list and the form for creating a job.

use crate::html::{Action, Field, Form, Since, TABLE_END, TableHead, Text, Until, UrlPart, add};
use crate::texts::Texts;
use crate::{ClusterSnapshot, Request, View, job_graph, pager};
use bramble_core::model::{JobRecord, Outcome, Role, Trigger};
use bramble_protocol::chronos::schedule;
use std::sync::Arc;

/// Maximum number of characters shown from a command.
const COMMAND_CHARS_MAX: usize = 60;

pub fn view(snapshot: ClusterSnapshot<'_>, request: Request<'_>) -> View {
    let texts = request.texts;
    let query = request.search.to_lowercase();
    let is_match = |record: &&Arc<JobRecord>| {
        let job = &record.job;
        let contains_query = |text: &str| text.to_lowercase().contains(&query);
        job.trigger != Trigger::Single
            && (contains_query(job.name.as_str()) || contains_query(&job.command))
    };
    let matching: Vec<&Arc<JobRecord>> = snapshot.state.jobs.values().filter(is_match).collect();
    let mut html = pager::search(request, texts.jobs_hint);
    if matching.is_empty() {
        let text = if query.is_empty() { texts.no_jobs } else { texts.none_found };
        add!(html, "<p>{}</p>", Text(text));
    } else {
        let head = [
            texts.name,
            texts.status,
            texts.trigger,
            texts.next_start,
            texts.last_exit,
            texts.command,
            "",
        ];
        html += &TableHead(&head).to_string();
        let (rows, pages) = pager::page(request, &matching);
        rows.iter().for_each(|record| html += &row(snapshot, request, record));
        html += TABLE_END;
        html += &pages;
    }
    html += &job_graph::render(snapshot, texts, &matching);
    if request.may(Role::Operate, "/") {
        add!(html, "<section><h2>{}</h2>{}</section>", Text(texts.new_job), form(texts));
    }
    View::new(texts.jobs, html)
}

fn row(snapshot: ClusterSnapshot<'_>, request: Request<'_>, record: &JobRecord) -> String {
    let (texts, name) = (request.texts, &record.job.name);
    let command: String = command(record).chars().take(COMMAND_CHARS_MAX).collect();
    let mut html = format!(
        "<tr><td><a href=\"/ui/jobs/{}\">{}</a></td><td>{}</td><td>{}</td><td>{}</td><td>{}</td><td>{}</td><td>",
        UrlPart(name.as_str()),
        Text(name),
        Text(status(snapshot, texts, record)),
        trigger(texts, record),
        next(record),
        last(texts, record),
        Text(command)
    );
    if request.may(Role::Operate, name.path().as_str()) {
        add!(html, "{}", run_now(texts, name.as_str()));
    }
    html + "</td></tr>"
}

pub fn run_now<'a>(texts: &'a Texts, name: &str) -> Action<'a> {
    Action {
        label: texts.run_now,
        method: "POST",
        path: format!("/v1/bramble/jobs/{}/runs", UrlPart(name)),
        body: String::new(),
        confirm: None,
    }
}

/// Returns the job's current status.
pub fn status(snapshot: ClusterSnapshot<'_>, texts: &Texts, record: &JobRecord) -> String {
    let runs = snapshot.state.runs_of(&record.job.name);
    let running = runs.iter().filter(|run| run.task.is_some()).count();
    match (running, runs.len()) {
        (0, 0) if record.job.disabled => texts.disabled.into(),
        (0, 0) => "-".into(),
        (0, _) => texts.waiting.into(),
        (1, _) => texts.running.into(),
        (count, _) => format!("{} ({count})", texts.running),
    }
}

/// Renders the job's trigger, with links to its parent jobs.
pub fn trigger(texts: &Texts, record: &JobRecord) -> String {
    match &record.job.trigger {
        Trigger::Schedule(job_schedule) => {
            let mut html = format!("<code>{}</code>", Text(schedule(record)));
            if !job_schedule.zone.is_empty() {
                add!(html, " {}", Text(&job_schedule.zone));
            }
            html
        }
        Trigger::Parents(parents) => {
            let link =
                |name: &str| format!("<a href=\"/ui/jobs/{}\">{}</a>", UrlPart(name), Text(name));
            let links: Vec<String> = parents.iter().map(|parent| link(parent.as_str())).collect();
            format!("{} {}", Text(texts.after), links.join(", "))
        }
        Trigger::Request | Trigger::Single => Text(texts.on_request).to_string(),
    }
}

pub fn next(record: &JobRecord) -> String {
    let next = record.next.filter(|_| !record.job.disabled);
    next.map_or_else(|| "-".into(), |at| Until(at).to_string())
}

fn last(texts: &Texts, record: &JobRecord) -> String {
    let Some(run) = record.runs.back() else { return "-".into() };
    format!("{} {}", outcome(texts, run.outcome), Since(run.ended))
}

/// Renders a run's outcome as a coloured symbol and a label.
pub fn outcome(texts: &Texts, outcome: Outcome) -> String {
    let (class, symbol, label) = match outcome {
        Outcome::Succeeded => ("good", "&#10003;", texts.succeeded),
        Outcome::Failed => ("bad", "&#10005;", texts.failed),
        Outcome::Killed => ("stops", "&#9662;", texts.killed),
        Outcome::Unknown => ("bad", "?", texts.unknown_result),
        Outcome::Unreported => ("starts", "&#8230;", texts.unreported),
    };
    format!("<i class=\"{class}\" aria-hidden=\"true\">{symbol}</i> {}", Text(label))
}

/// Returns the job's image, command and arguments as one line.
pub fn command(record: &JobRecord) -> String {
    let job = &record.job;
    let docker = job.app.container.as_ref().and_then(|container| container.docker.as_ref());
    let image = docker.map_or("", |docker| docker.image.as_str());
    let parts = [image, &job.command].into_iter().chain(job.arguments.iter().map(String::as_str));
    parts.filter(|part| !part.is_empty()).collect::<Vec<_>>().join(" ")
}

/// Renders a form with the common job fields. Other fields require the API.
fn form(texts: &Texts) -> String {
    let field = |label, name, attributes| Field { label, name, attributes }.to_string();
    let fields = [
        field(
            texts.name,
            "name",
            "required pattern=\"[A-Za-z0-9_.\\-]+\" title=\"A-Z a-z 0-9 _ . -\"",
        ),
        field(texts.command, "command", "size=\"40\""),
        field(texts.image, "image", "placeholder=\"debian:12\""),
        field(texts.schedule, "schedule", "placeholder=\"0 3 * * *\" list=\"schedules\""),
        field(texts.time_zone, "zone", "placeholder=\"Europe/Berlin\""),
        field(texts.after_jobs, "parents", ""),
        field(texts.cpus, "cpus", "type=\"number\" min=\"0\" step=\"any\" placeholder=\"0.1\""),
        field(texts.memory_mib, "mem", "type=\"number\" min=\"0\" placeholder=\"128\""),
        field(texts.retries, "retries", "type=\"number\" min=\"0\" placeholder=\"2\""),
    ];
    let examples =
        ["0 3 * * *", "*/15 * * * *", "0 9 * * MON-FRI", "@monthly", "R/2026-01-01T03:00/P2W"];
    let options: String =
        examples.iter().map(|text| format!("<option>{}</option>", Text(text))).collect();
    let form = Form {
        label: texts.create_now,
        method: "PUT",
        path: "/v1/bramble/jobs/{name}?create=true".into(),
        body: "{\"name\":\"{name}\",\"command\":\"{command}\",\"schedule\":\"{schedule}\",\
               \"scheduleTimeZone\":\"{zone}\",\"parents\":\"{parents}\",\"cpus\":\"{+cpus}\",\
               \"mem\":\"{+mem}\",\"retries\":\"{+retries}\",\"container\":{\"image\":\"{image}\"}}",
        fields: fields.concat() + "<datalist id=\"schedules\">" + &options + "</datalist>",
        result_field: "name",
    };
    form.to_string()
}
