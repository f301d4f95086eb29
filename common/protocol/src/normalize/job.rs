//! Converts a job in Chronos JSON into a `Job`. Its command, container and resources become an app
//! definition, so that the same validation applies.

use super::job_fields::PASSTHROUGH_FIELDS;
use super::job_networks;
use super::job_reader::Reader;
use super::normalize;
use crate::rest::error::{FieldError, fields};
use crate::rest::parse;
use bramble_core::model::*;
use bramble_core::validate;
use serde_json::{Map, Value, json};
use std::sync::Arc;

const DISCONNECT_S_MAX: u64 = 7 * 24 * 3600;
/// Name of the sandbox file that a command URL is downloaded to.
const FETCHED_COMMAND: &str = "command";
/// Chronos' defaults.
const RETRIES: u64 = 2;
const CPUS: f64 = 0.1;
const MEM: f64 = 128.0;
const DISK: f64 = 256.0;

/// A parsed job definition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JobRequest {
    pub job: Job,
    /// The next start time.
    pub next: Option<Time>,
    /// The number of remaining runs.
    pub left: Option<u32>,
    /// Run counts carried over from another scheduler.
    pub counts: RunCounts,
}

/// The API that a job was submitted to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dialect {
    /// Names may also have spaces and `#`.
    Chronos2,
    /// Ignores `async`.
    Chronos3,
    Native,
}

/// Parses a job. Without a schedule or parents, it only runs on demand. `existing` looks up an
/// existing job with the same name.
///
/// # Errors
/// All validation errors, by field.
pub fn job(
    body: &Value,
    dialect: Dialect,
    now: Time,
    existing: impl Fn(&JobName) -> Option<Arc<JobRecord>>,
) -> Result<JobRequest, Vec<FieldError>> {
    let Some(object) = body.as_object() else {
        return Err(vec![FieldError::new("/", "must be a single job object")]);
    };
    let mut reader = Reader { object, errors: Vec::new() };
    let existing =
        existing(&JobName(reader.get("name").and_then(Value::as_str).unwrap_or_default().into()));
    // An existing job keeps its name, even if this dialect would not allow it.
    let name = existing.as_ref().map_or_else(
        || reader.name(dialect == Dialect::Chronos2),
        |existing| existing.job.name.clone(),
    );
    let shell = reader.flag("shell", true);
    let command = reader.text("command");
    let arguments = reader.texts("arguments");
    let app = app(&mut reader, &command, shell, &arguments, now);
    let late_ms = reader.period("epsilon", LATE_MS);
    // Runs that were due before the job was created do not count as missed, unless they are within
    // `epsilon`.
    let retained_schedule =
        existing.as_ref().and_then(|record| same_schedule(record, object, dialect));
    let earliest_start =
        if existing.is_some() && !(retained_schedule.is_none() && starts_now(object)) {
            now
        } else {
            Time(now.0.saturating_sub(late_ms.max(1)))
        };
    let resumes = retained_schedule.is_some()
        && existing.as_ref().is_some_and(|existing| !existing.runs.is_empty());
    let (trigger, mut next, remaining) = reader.trigger(retained_schedule, now, earliest_start);
    if let (Trigger::Schedule(schedule), true) = (&trigger, resumes) {
        next = next.and(schedule.next_after(now));
    }
    let missed_policy = reader.missed();
    let retry_delay_ms = reader.number("retryDelaySeconds", RETRY_DELAY_MS / 1000) * 1000;
    let stop_after_s = reader.number("maxCompletionTime", 0);
    let retries = reader.number("retries", RETRIES);
    let mut job = Job {
        retries: u32::try_from(retries).unwrap_or(u32::MAX),
        missed: missed_policy,
        late_ms,
        disabled: reader.flag("disabled", false),
        concurrent: reader.flag("concurrent", false),
        soft_error: reader.flag("softError", false),
        reports_end: reader.flag("async", false) && dialect != Dialect::Chronos3,
        stop_after_ms: (stop_after_s > 0).then_some(stop_after_s.saturating_mul(1000)),
        description: reader.text("description"),
        owner: reader.text("owner"),
        owner_name: reader.text("ownerName"),
        command,
        shell,
        arguments,
        written: Value::Object(verbatim_fields(object)).to_string(),
        ..Job::new(name, trigger, app)
    };
    let backoff = &mut Arc::make_mut(&mut job.app).backoff;
    (backoff.initial_ms, backoff.max_ms) = (retry_delay_ms, retry_delay_ms);
    // Runs of a concurrent job may overlap anyway.
    let default_s = if job.concurrent { 0 } else { DISCONNECT_S };
    match reader.number("maxDisconnectSeconds", default_s) {
        0 => {}
        seconds if seconds <= DISCONNECT_S_MAX => job.stop_when_disconnected(seconds),
        _ => reader.add_error(
            "maxDisconnectSeconds",
            format!("must be at most {DISCONNECT_S_MAX} (7 days)"),
        ),
    }
    let counts = reader.counts();
    if reader.errors.is_empty() {
        Ok(JobRequest { job, next, left: remaining, counts })
    } else {
        Err(reader.errors)
    }
}

/// Returns the app for a run with overridden arguments.
pub fn with_arguments(job: &Job, arguments: &str) -> App {
    let mut app = (*job.app).clone();
    // Shell commands need no splitting, because the shell parses the quotes.
    let quoted = if job.shell { None } else { shlex::split(arguments) };
    let parsed_args = quoted.unwrap_or_else(|| {
        let parsed_args = arguments.split_whitespace().map(str::to_string);
        if job.shell { vec![arguments.trim().to_string()] } else { parsed_args.collect() }
    });
    let has_image = app.container.as_ref().is_some_and(|container| container.docker.is_some());
    let (cmd, args) = invocation(&job.command, job.shell, &parsed_args, has_image);
    (app.cmd, app.args) = (cmd, args);
    app
}

/// Converts Chronos' command fields to an app's `cmd` and `args`.
fn invocation(
    command: &str,
    shell: bool,
    arguments: &[String],
    has_image: bool,
) -> (Option<String>, Option<Vec<String>>) {
    // After a trailing newline, the shell would run the arguments as a separate command.
    let command = if arguments.is_empty() { command } else { command.trim_end() };
    let fetched = command_url(command, shell)
        .map(|url| command.replacen(url, &format!("\"$MESOS_SANDBOX/{FETCHED_COMMAND}\""), 1));
    let command = Some(fetched.as_deref().unwrap_or(command)).filter(|command| !command.is_empty());
    let arguments = arguments.iter().map(String::as_str).filter(|arg| !shell || !arg.is_empty());
    let parts = command.into_iter().chain(arguments);
    if shell {
        let mut line = parts.collect::<Vec<_>>().join(" ");
        // App validation rejects a one-character command, and a trailing space is harmless.
        if line.chars().count() == 1 {
            line.push(' ');
        }
        (Some(line).filter(|line| !line.is_empty() || !has_image), None)
    } else {
        let args: Vec<String> = parts.map(str::to_string).collect();
        (None, Some(args).filter(|args| !args.is_empty()))
    }
}

/// Returns the URL at the start of a shell command. Chronos downloads such a command and runs it.
fn command_url(command: &str, shell: bool) -> Option<&str> {
    let first = command.split_whitespace().next().filter(|_| shell)?;
    (first.starts_with("http://") || first.starts_with("https://")).then_some(first)
}

/// Builds the job's app by parsing its fields as a Marathon definition.
fn app(
    reader: &mut Reader<'_>,
    command: &str,
    shell: bool,
    arguments: &[String],
    now: Time,
) -> App {
    let container = reader.container();
    let has_image = container.is_some();
    let mut definition = json!({
        "id": "/job",
        "instances": 1,
        "cpus": reader.amount("cpus", CPUS),
        "mem": reader.amount("mem", MEM),
        "disk": reader.amount("disk", DISK),
        "fetch": reader.fetch(),
        "constraints": reader.constraints(),
    });
    if let (Some(url), Some(fetch)) =
        (command_url(command, shell), definition["fetch"].as_array_mut())
    {
        fetch.push(
            json!({"uri": url, "executable": true, "extract": false, "destPath": FETCHED_COMMAND}),
        );
    }
    let (cmd, args) = invocation(command, shell, arguments, has_image);
    let (env, secrets) = reader.environment();
    let user = reader.text("runAsUser");
    // Chronos fills in root when no user is given, which must not override the image's user.
    let user = Some(user).filter(|user| !(user.is_empty() || (has_image && user == "root")));
    for (key, value) in [
        ("cmd", json!(cmd)),
        ("args", json!(args)),
        ("container", json!(container)),
        ("env", Value::Object(env)),
        ("secrets", Value::Object(secrets)),
        ("user", json!(user)),
    ] {
        definition[key] = value;
    }
    job_networks::apply(reader, &mut definition);
    let (app, errors) = checked(&definition, now);
    let has_networks = reader.get("networks").is_some();
    reader.errors.extend(errors.into_iter().map(|error| with_job_path(error, has_networks)));
    if app.is_resident() {
        reader.add_error(
            "container/volumes",
            "jobs cannot have persistent volumes. Use a named volume or a hostPath",
        );
    }
    app
}

/// Parses an app definition and returns the app with all validation errors.
pub fn checked(definition: &Value, now: Time) -> (App, Vec<FieldError>) {
    let id = AppId::new("/job");
    let default_app = || App::with_defaults(AppId::new("/job"));
    let update = match parse::app_update(definition) {
        Ok(update) => update,
        Err(errors) => return (default_app(), errors),
    };
    match normalize(&update, id, None, now) {
        Ok(app) => {
            let mut violations = validate::validate(&app);
            violations.extend(validate::validate_new(None, &app));
            (app, fields(&violations))
        }
        Err(errors) => (default_app(), errors),
    }
}

/// Maps an error's path from the app field to the corresponding job field.
fn with_job_path(error: FieldError, has_networks: bool) -> FieldError {
    let path = match error.path.as_str() {
        "/cmd" | "/args" => "/command".to_string(),
        "/env" => "/environmentVariables".into(),
        "/user" => "/runAsUser".into(),
        path if path.starts_with("/networks") && !has_networks => {
            path.replacen("/networks", "/container/networkInfos", 1)
        }
        path => path.replace("/container/docker/", "/container/"),
    };
    FieldError { path, ..error }
}

/// Returns whether the schedule is an ISO 8601 repeating interval without a start time.
fn starts_now(object: &Map<String, Value>) -> bool {
    let schedule = object.get("schedule").and_then(Value::as_str).unwrap_or_default();
    schedule.split('/').nth(1).is_some_and(|start| start.trim().is_empty())
}

/// Returns the stored schedule if the request repeats it, either as originally written or as
/// displayed. The displayed form starts at the next run, which may be the 28th for a job that runs
/// on the 31st.
fn same_schedule(
    record: &JobRecord,
    object: &Map<String, Value>,
    dialect: Dialect,
) -> Option<Schedule> {
    let Trigger::Schedule(schedule) = &record.job.trigger else { return None };
    let text = |key: &str| object.get(key).and_then(Value::as_str).unwrap_or_default().trim();
    let as_shown = text("schedule") == schedule.to_text(record.next, record.left)
        && text("scheduleTimeZone") == schedule.zone;
    let submitted: Map<String, Value> = serde_json::from_str(&record.job.written).ok()?;
    let is_unchanged = |key: &str| submitted.get(key) == object.get(key);
    // Chronos clients resubmit a finite schedule to run the job again.
    let is_rerun = dialect != Dialect::Native && schedule.times.is_some();
    (as_shown || (is_unchanged("schedule") && is_unchanged("scheduleTimeZone") && !is_rerun))
        .then(|| schedule.clone())
}

/// Returns the fields to store verbatim, most of which responses echo.
fn verbatim_fields(object: &Map<String, Value>) -> Map<String, Value> {
    let field_names = [
        "container",
        "constraints",
        "environmentVariables",
        "fetch",
        "uris",
        "runAsUser",
        "schedule",
        "scheduleTimeZone",
        "maxDisconnectSeconds",
        "networks",
    ];
    let keys = field_names.iter().chain(&PASSTHROUGH_FIELDS);
    let present = keys.filter_map(|key| Some(((*key).to_string(), object.get(*key)?.clone())));
    let mut stored: Map<String, Value> = present.filter(|(_, value)| !value.is_null()).collect();
    // Chronos clients do not expect a `docker` object in a container.
    if let Some(container) = stored.get_mut("container").and_then(Value::as_object_mut)
        && let Some(Value::Object(docker)) = container.remove("docker")
    {
        for (key, value) in docker {
            container.entry(key).or_insert(value);
        }
    }
    stored
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::chronos::JobView;
    use crate::timestamp;

    #[test]
    fn a_job_resubmitted_as_displayed_keeps_its_day_of_month() {
        let now = timestamp::parse("2027-02-10T00:00:00.000Z").expect("a time");
        let body = json!({"name": "a b", "command": "true", "schedule": "R/2027-01-31T00:00Z/P1M"});
        let JobRequest { job: first, next, left: remaining, counts } =
            job(&body, Dialect::Chronos2, now, |_| None).expect("a job");
        let (succeeded_parents, runs) = Default::default();
        let existing = Arc::new(JobRecord {
            job: first,
            next,
            left: remaining,
            counts,
            succeeded_parents,
            runs,
            skips: <_>::default(),
        });
        let displayed = json!(JobView::of(&existing));
        assert_eq!(displayed["schedule"], "R/2027-02-28T00:00:00.000Z/P1M");
        let resubmitted =
            job(&displayed, Dialect::Native, now, |_| Some(existing.clone())).expect("a job");
        assert_eq!(
            (&resubmitted.job.trigger, resubmitted.next, resubmitted.left),
            (&existing.job.trigger, next, remaining)
        );
    }
}
