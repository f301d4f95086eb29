//! Turns a job in Chronos' JSON into the job that runs. Its command, container and sizes become an
//! app's, so that the same rules hold, and the same errors are found.

use super::job_fields::KEPT;
use super::normalize;
use bramble_core::jobs;
use bramble_core::model::*;
use bramble_core::validate;
use bramble_protocol::rest::error::{FieldError, fields};
use bramble_protocol::rest::parse;
use bramble_protocol::{chronos, timestamp};
use serde_json::{Map, Value, json};
use std::collections::BTreeSet;
use std::sync::Arc;

const NAME_CHARS_MAX: usize = 200;
const DISCONNECT_S_MAX: u64 = 7 * 24 * 3600;
/// The file in the sandbox to which a command that is a URL is downloaded.
const FETCHED_COMMAND: &str = "command";
/// Chronos' values for what is left out.
const RETRIES: u64 = 2;
const CPUS: f64 = 0.1;
const MEM: f64 = 128.0;
const DISK: f64 = 256.0;

/// A job as a request wants it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JobRequest {
    pub job: Job,
    /// When it starts next, and how often.
    pub next: Option<Time>,
    pub left: Option<u32>,
    /// What it has behind it elsewhere.
    pub counts: RunCounts,
}

/// Whose endpoint a job was sent to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dialect {
    /// Names may also have spaces and `#`.
    Chronos2,
    /// It has no `async`.
    Chronos3,
    Own,
}

/// Read a job. Without a schedule and parents, it starts only when somebody asks for it. `known` gives
/// the job that has its name already.
///
/// # Errors
/// All that is wrong, by field.
pub fn job(
    body: &Value,
    dialect: Dialect,
    now: Time,
    known: impl Fn(&JobName) -> Option<Arc<JobRecord>>,
) -> Result<JobRequest, Vec<FieldError>> {
    let Some(object) = body.as_object() else {
        return Err(vec![FieldError::new("/", "must be an object: one job")]);
    };
    let mut read = Reader { object, errors: Vec::new() };
    let known =
        known(&JobName(read.get("name").and_then(Value::as_str).unwrap_or_default().into()));
    // A job keeps its name, wherever it is changed.
    let name = known.as_ref().map_or_else(|| read.name(dialect), |known| known.job.name.clone());
    let shell = read.flag("shell", true);
    let command = read.text("command");
    let arguments = read.texts("arguments");
    let app = app(&mut read, &command, shell, &arguments, now);
    let late_ms = read.period("epsilon", LATE_MS);
    // What was due before a job was here is not missed, except for a moment ago.
    let kept = known.as_ref().and_then(|record| same_schedule(record, object, dialect));
    let begins = match known.is_some() && !(kept.is_none() && starts_now(object)) {
        true => now,
        false => Time(now.0.saturating_sub(late_ms.max(1))),
    };
    let resumes = kept.is_some() && known.as_ref().is_some_and(|known| !known.runs.is_empty());
    let (trigger, mut next, left) = read.trigger(kept, now, begins);
    if let (Trigger::Schedule(schedule), true) = (&trigger, resumes) {
        next = next.and(schedule.next_after(now));
    }
    let missed = read.missed();
    let retry_delay_ms = read.number("retryDelaySeconds", RETRY_DELAY_MS / 1000) * 1000;
    let stop_after_s = read.number("maxCompletionTime", 0);
    let retries = read.number("retries", RETRIES);
    let mut job = Job {
        retries: u32::try_from(retries).unwrap_or(u32::MAX),
        missed,
        late_ms,
        disabled: read.flag("disabled", false),
        concurrent: read.flag("concurrent", false),
        soft_error: read.flag("softError", false),
        reports_end: read.flag("async", false) && dialect != Dialect::Chronos3,
        stop_after_ms: (stop_after_s > 0).then_some(stop_after_s.saturating_mul(1000)),
        description: read.text("description"),
        owner: read.text("owner"),
        owner_name: read.text("ownerName"),
        command,
        shell,
        arguments,
        written: Value::Object(written(object)).to_string(),
        ..Job::new(name, trigger, app)
    };
    let backoff = &mut Arc::make_mut(&mut job.app).backoff;
    (backoff.initial_ms, backoff.max_ms) = (retry_delay_ms, retry_delay_ms);
    // Runs of a concurrent job may overlap anyway.
    let usual = if job.concurrent { 0 } else { DISCONNECT_S };
    match read.number("maxDisconnectSeconds", usual) {
        0 => {}
        seconds if seconds <= DISCONNECT_S_MAX => job.stop_when_disconnected(seconds),
        _ => read
            .refuse("maxDisconnectSeconds", format!("must be at most {DISCONNECT_S_MAX} (7 days)")),
    }
    let counts = read.counts();
    match read.errors.is_empty() {
        true => Ok(JobRequest { job, next, left, counts }),
        false => Err(read.errors),
    }
}

/// What a run does instead when somebody gives other arguments.
pub fn with_arguments(job: &Job, arguments: &str) -> App {
    let mut app = (*job.app).clone();
    // A shell reads quotes itself.
    let quoted = if job.shell { None } else { shlex::split(arguments) };
    let words = quoted.unwrap_or_else(|| {
        let words = arguments.split_whitespace().map(str::to_string);
        if job.shell { vec![arguments.trim().to_string()] } else { words.collect() }
    });
    let has_image = app.container.as_ref().is_some_and(|one| one.docker.is_some());
    let (cmd, args) = invocation(&job.command, job.shell, &words, has_image);
    (app.cmd, app.args) = (cmd, args);
    app
}

/// The command of an app that does what Chronos does with these fields.
fn invocation(
    command: &str,
    shell: bool,
    arguments: &[String],
    has_image: bool,
) -> (Option<String>, Option<Vec<String>>) {
    // After the end of a line, a shell would take the arguments for a command.
    let command = if arguments.is_empty() { command } else { command.trim_end() };
    let fetched = command_url(command, shell)
        .map(|url| command.replacen(url, &format!("\"$MESOS_SANDBOX/{FETCHED_COMMAND}\""), 1));
    let command = Some(fetched.as_deref().unwrap_or(command)).filter(|command| !command.is_empty());
    let arguments = arguments.iter().map(String::as_str).filter(|word| !shell || !word.is_empty());
    let given = command.into_iter().chain(arguments);
    match shell {
        true => {
            let mut line = given.collect::<Vec<_>>().join(" ");
            // An app has no command of a single character; a blank changes nothing.
            if line.chars().count() == 1 {
                line.push(' ');
            }
            (Some(line).filter(|line| !line.is_empty() || !has_image), None)
        }
        false => {
            let words: Vec<String> = given.map(str::to_string).collect();
            (None, Some(words).filter(|words| !words.is_empty()))
        }
    }
}

/// Chronos downloads and runs a command that is a URL.
fn command_url(command: &str, shell: bool) -> Option<&str> {
    let first = command.split_whitespace().next().filter(|_| shell)?;
    (first.starts_with("http://") || first.starts_with("https://")).then_some(first)
}

/// The app of a job, read as a definition of Marathon.
fn app(read: &mut Reader<'_>, command: &str, shell: bool, arguments: &[String], now: Time) -> App {
    let container = read.container();
    let has_image = container.is_some();
    let mut definition = json!({
        "id": "/job",
        "instances": 1,
        "cpus": read.amount("cpus", CPUS),
        "mem": read.amount("mem", MEM),
        "disk": read.amount("disk", DISK),
        "fetch": read.fetch(),
        "constraints": read.constraints(),
    });
    if let (Some(url), Some(fetch)) =
        (command_url(command, shell), definition["fetch"].as_array_mut())
    {
        fetch.push(
            json!({"uri": url, "executable": true, "extract": false, "destPath": FETCHED_COMMAND}),
        );
    }
    let (cmd, args) = invocation(command, shell, arguments, has_image);
    let (env, secrets) = read.environment();
    let user = read.text("runAsUser");
    // Chronos writes root for everybody who names nobody; an image has a user of its own.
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
    let (app, errors) = checked(&definition, now);
    read.errors.extend(errors.into_iter().map(in_chronos));
    if app.is_resident() {
        read.refuse("container/volumes", "a job has no persistent volumes; give a hostPath");
    }
    app
}

/// An app from a definition, and all that is wrong with it.
pub fn checked(definition: &Value, now: Time) -> (App, Vec<FieldError>) {
    let id = AppId::new("/job");
    let none = || App::with_defaults(AppId::new("/job"));
    let update = match parse::app_update(definition) {
        Ok(update) => update,
        Err(errors) => return (none(), errors),
    };
    match normalize(&update, id, None, now) {
        Ok(app) => {
            let mut broken = validate::validate(&app);
            broken.extend(validate::validate_new(None, &app));
            (app, fields(&broken))
        }
        Err(errors) => (none(), errors),
    }
}

/// The error with the name that the field has in a job.
fn in_chronos(error: FieldError) -> FieldError {
    let path = match error.path.as_str() {
        "/cmd" | "/args" => "/command".to_string(),
        "/env" => "/environmentVariables".into(),
        "/user" => "/runAsUser".into(),
        path => path.replace("/container/docker/", "/container/"),
    };
    FieldError { path, ..error }
}

/// Whether a schedule is an ISO 8601 repeat without a start.
fn starts_now(object: &Map<String, Value>) -> bool {
    let schedule = object.get("schedule").and_then(Value::as_str).unwrap_or_default();
    schedule.split('/').nth(1).is_some_and(|start| start.trim().is_empty())
}

/// The schedule of a job, if it is sent again as it was written, or as it is shown: from its next start on,
/// which may be the 28th for a job of the 31st.
fn same_schedule(
    record: &JobRecord,
    object: &Map<String, Value>,
    dialect: Dialect,
) -> Option<Schedule> {
    let Trigger::Schedule(known) = &record.job.trigger else { return None };
    let text = |key: &str| object.get(key).and_then(Value::as_str).unwrap_or_default().trim();
    let as_shown = text("schedule") == known.to_text(record.next, record.left)
        && text("scheduleTimeZone") == known.zone;
    let written: Map<String, Value> = serde_json::from_str(&record.job.written).ok()?;
    let same = |key: &str| written.get(key) == object.get(key);
    // Chronos' clients so start a job once more.
    let anew = dialect != Dialect::Own && known.times.is_some();
    (as_shown || (same("schedule") && same("scheduleTimeZone") && !anew)).then(|| known.clone())
}

/// The fields as they were written: an answer repeats most of them.
fn written(object: &Map<String, Value>) -> Map<String, Value> {
    let named = [
        "container",
        "constraints",
        "environmentVariables",
        "fetch",
        "uris",
        "runAsUser",
        "schedule",
        "scheduleTimeZone",
        "maxDisconnectSeconds",
    ];
    let keys = named.iter().chain(&KEPT);
    let given = keys.filter_map(|key| Some(((*key).to_string(), object.get(*key)?.clone())));
    let mut all: Map<String, Value> = given.filter(|(_, value)| !value.is_null()).collect();
    // Chronos' clients know no `docker` in a container.
    if let Some(container) = all.get_mut("container").and_then(Value::as_object_mut)
        && let Some(Value::Object(docker)) = container.remove("docker")
    {
        for (key, value) in docker {
            container.entry(key).or_insert(value);
        }
    }
    all
}

/// Reads fields, and notes what is wrong. Numbers may be written as texts.
struct Reader<'a> {
    object: &'a Map<String, Value>,
    errors: Vec<FieldError>,
}

impl<'a> Reader<'a> {
    fn refuse(&mut self, field: &str, error: impl Into<String>) {
        self.errors.push(FieldError::new(format!("/{field}"), error));
    }

    fn get(&self, field: &str) -> Option<&'a Value> {
        self.object.get(field).filter(|value| !value.is_null())
    }

    fn text(&mut self, field: &str) -> String {
        match self.get(field) {
            None => String::new(),
            Some(Value::String(text)) => text.clone(),
            Some(other) => {
                self.refuse(field, format!("must be a text, not {other}"));
                String::new()
            }
        }
    }

    fn texts(&mut self, field: &str) -> Vec<String> {
        let list = self.get(field).map(chronos::words);
        list.unwrap_or_else(|| Some(Vec::new())).unwrap_or_else(|| {
            self.refuse(field, "must be a list of texts");
            Vec::new()
        })
    }

    fn flag(&mut self, field: &str, usual: bool) -> bool {
        let written = |value: &Value| match value {
            Value::Bool(value) => Some(*value),
            Value::String(text) => text.to_ascii_lowercase().parse().ok(),
            _ => None,
        };
        match self.get(field).map(written) {
            None => usual,
            Some(Some(value)) => value,
            Some(None) => {
                self.refuse(field, "must be true or false");
                usual
            }
        }
    }

    /// A number as JSON has it, also from a text.
    fn figure(&mut self, field: &str) -> Option<f64> {
        let value = self.get(field)?;
        let number = match value {
            Value::String(text) if text.trim().is_empty() => return None,
            Value::String(text) => text.trim().parse().ok(),
            value => value.as_f64(),
        };
        let number = number.filter(|number: &f64| number.is_finite() && *number >= 0.0);
        if number.is_none() {
            self.refuse(field, format!("must be a number of at least 0, not {value}"));
        }
        number
    }

    fn number(&mut self, field: &str, usual: u64) -> u64 {
        let Some(number) = self.figure(field) else { return usual };
        if number.fract() != 0.0 || number > f64::from(i32::MAX) {
            self.refuse(field, format!("must be a whole number up to {}", i32::MAX));
            return usual;
        }
        number as u64
    }

    /// A size; 0 stands for the usual one.
    fn amount(&mut self, field: &str, usual: f64) -> f64 {
        self.figure(field).filter(|number| *number > 0.0).unwrap_or(usual)
    }

    /// A time like `PT60S`, in milliseconds.
    fn period(&mut self, field: &str, usual: u64) -> u64 {
        let text = self.text(field);
        match text.trim() {
            "" => usual,
            text => jobs::period_ms(text).unwrap_or_else(|| {
                self.refuse(field, format!("'{text}' is no time, for example PT60S"));
                usual
            }),
        }
    }

    fn name(&mut self, dialect: Dialect) -> JobName {
        let name = self.text("name");
        let fits = |c: char| match c {
            ' ' | '#' => dialect == Dialect::Chronos2,
            c => c.is_ascii_alphanumeric() || matches!(c, '_' | '-' | '.'),
        };
        if name.is_empty() {
            self.refuse("name", "is missing");
        } else if !name.chars().all(fits) {
            self.refuse("name", "the job's name is invalid. Allowed names: '([\\w\\.-]+)'");
        } else if matches!(name.as_str(), "." | "..") {
            self.refuse("name", "must not be '.' or '..', which cannot be part of a URL");
        } else if name.len() > NAME_CHARS_MAX {
            self.refuse("name", format!("must have at most {NAME_CHARS_MAX} characters"));
        }
        JobName(name)
    }

    fn trigger(
        &mut self,
        kept: Option<Schedule>,
        now: Time,
        begins: Time,
    ) -> (Trigger, Option<Time>, Option<u32>) {
        let (schedule, zone) = (self.text("schedule"), self.text("scheduleTimeZone"));
        let parents: BTreeSet<JobName> = self.texts("parents").into_iter().map(JobName).collect();
        if !parents.is_empty() {
            if !schedule.trim().is_empty() {
                self.refuse("schedule", "a job has a schedule or parents, not both");
            }
            return (Trigger::Parents(parents), None, None);
        }
        if schedule.trim().is_empty() {
            return (Trigger::Request, None, None);
        }
        match kept.map_or_else(|| jobs::parse(&schedule, &zone, now), Ok) {
            Ok(read) => {
                let begins = match &read.rule {
                    Rule::Every { .. } => begins,
                    Rule::Cron(_) => begins.max(now),
                };
                let (next, left) = read.begin(begins, now);
                (Trigger::Schedule(read), next, left)
            }
            Err(error) => {
                let field = match error {
                    jobs::ScheduleError::Zone(_) => "scheduleTimeZone",
                    _ => "schedule",
                };
                let text = error.to_string();
                let text = text.split_once(": ").filter(|(named, _)| *named == field);
                self.refuse(field, text.map_or_else(|| error.to_string(), |(_, rest)| rest.into()));
                (Trigger::Request, None, None)
            }
        }
    }

    /// Chronos 2 had `epsilon`: what is later than that is left out.
    fn missed(&mut self) -> Missed {
        match self.text("missed").to_ascii_lowercase().as_str() {
            "" if self.get("epsilon").is_some() => Missed::Skip,
            "" | "once" => Missed::Once,
            "skip" => Missed::Skip,
            "all" => Missed::All,
            other => {
                self.refuse("missed", format!("must be skip, once or all, not {other}"));
                Missed::Once
            }
        }
    }

    /// The items of a list.
    fn items(&mut self, field: &str) -> &'a [Value] {
        match self.get(field) {
            None => &[],
            Some(Value::Array(items)) => items,
            Some(other) => {
                self.refuse(field, format!("must be a list, not {other}"));
                &[]
            }
        }
    }

    fn container(&mut self) -> Option<Value> {
        let container = self.get("container")?;
        let Some(container) = container.as_object() else {
            self.refuse("container", format!("must be an object, not {container}"));
            return None;
        };
        let docker = container.get("docker");
        let get = |key: &str| {
            let own = container.get(key).filter(|value| !value.is_null());
            own.or_else(|| docker?.get(key).filter(|value| !value.is_null()))
        };
        let Some(image) = get("image").filter(|image| image.as_str() != Some("")) else {
            let is_empty = |value: &Value| value.is_null() || value == "" || value == &json!([]);
            if !container.values().all(is_empty) {
                let told =
                    "is missing; without a container, a job uses the programs of the machine";
                self.refuse("container/image", told);
            }
            return None;
        };
        let kind = get("type").cloned().unwrap_or_else(|| "DOCKER".into());
        let kinds = ["DOCKER", "MESOS"];
        if !kind.as_str().is_some_and(|kind| kinds.contains(&kind.to_ascii_uppercase().as_str())) {
            self.refuse("container/type", format!("must be DOCKER or MESOS, not {kind}"));
        }
        let of = |key: &str, usual: Value| get(key).cloned().unwrap_or(usual);
        let is_docker = kind.as_str().is_none_or(|kind| !kind.eq_ignore_ascii_case("MESOS"));
        let mut docker = json!({
            "image": image,
            "forcePullImage": of("forcePullImage", false.into()),
        });
        if is_docker {
            docker["network"] = of("network", "HOST".into());
            docker["parameters"] = of("parameters", json!([]));
            docker["privileged"] = of("privileged", false.into());
        }
        Some(json!({ "type": kind, "docker": docker, "volumes": of("volumes", json!([])) }))
    }

    /// `uris` is the older form of `fetch`.
    fn fetch(&mut self) -> Value {
        let uris = self.texts("uris").into_iter();
        let uris = uris.map(|uri| json!({ "uri": uri, "extract": true }));
        let named = |one: &Value| {
            let mut one = one.clone();
            if let Some(object) = one.as_object_mut()
                && let Some(file) = object.remove("output_file")
            {
                object.insert("destPath".into(), file);
            }
            one
        };
        let fetch = self.items("fetch").iter().map(named);
        // A list that Chronos printed has the same files in both fields.
        let mut all: Vec<Value> = fetch.collect();
        let uri = |one: &Value| one.get("uri").cloned();
        let more: Vec<Value> =
            uris.filter(|own| !all.iter().any(|other| uri(other) == uri(own))).collect();
        all.extend(more);
        Value::Array(all)
    }

    fn constraints(&mut self) -> Value {
        let mut read = Vec::new();
        for rule in self.items("constraints") {
            let words: Vec<&str> =
                rule.as_array().into_iter().flatten().filter_map(Value::as_str).collect();
            match words.as_slice() {
                [field, operator, value] => {
                    let operator = operator.to_ascii_uppercase();
                    let operator = if operator == "EQUALS" { "IS".into() } else { operator };
                    read.push(json!([field, operator, value]));
                }
                _ => {
                    let told = format!("{rule} must be [attribute, EQUALS|LIKE|UNLIKE, value]");
                    self.refuse("constraints", told);
                }
            }
        }
        Value::Array(read)
    }

    /// Variables, and the secrets that they name: the value may be `{"secret": "name"}`.
    fn environment(&mut self) -> (Map<String, Value>, Map<String, Value>) {
        let (mut env, mut secrets) = (Map::new(), Map::new());
        let pairs = self.items("environmentVariables").iter().map(|one| {
            let name = one.get("name").and_then(Value::as_str).filter(|name| !name.is_empty());
            name.zip(one.get("value"))
        });
        for pair in pairs {
            let Some((name, value)) = pair else {
                self.refuse("environmentVariables", "each needs a name and a value");
                continue;
            };
            if let Some(source) = value.get("secret").and_then(Value::as_str) {
                secrets.insert(source.to_string(), json!({ "source": source }));
            }
            let value = match value {
                Value::Number(_) | Value::Bool(_) => Value::String(value.to_string()),
                value => value.clone(),
            };
            env.entry(name.to_string()).or_insert(value);
        }
        (env, secrets)
    }

    fn counts(&mut self) -> RunCounts {
        let count = |read: &mut Self, field| u32::try_from(read.number(field, 0)).unwrap_or(0);
        let time = |read: &mut Self, field| timestamp::parse(&read.text(field));
        RunCounts {
            successes: count(self, "successCount"),
            errors: count(self, "errorCount"),
            errors_since_success: count(self, "errorsSinceLastSuccess"),
            last_success: time(self, "lastSuccess"),
            last_error: time(self, "lastError"),
            skipped: 0,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bramble_protocol::chronos::JobView;

    #[test]
    fn a_job_that_is_sent_as_it_was_shown_keeps_its_day() {
        let now = timestamp::parse("2027-02-10T00:00:00.000Z").expect("a time");
        let body =
            json!({"name": "a b", "command": "true", "schedule": "R9/2027-01-31T00:00Z/P1M"});
        let JobRequest { job: first, next, left, counts } =
            job(&body, Dialect::Chronos2, now, |_| None).expect("a job");
        let (succeeded_parents, runs) = Default::default();
        let known = Arc::new(JobRecord {
            job: first,
            next,
            left,
            counts,
            succeeded_parents,
            runs,
            skips: <_>::default(),
        });
        let shown = json!(JobView::of(&known));
        assert_eq!(shown["schedule"], "R8/2027-02-28T00:00:00.000Z/P1M");
        let again = job(&shown, Dialect::Own, now, |_| Some(known.clone())).expect("a job");
        assert_eq!((&again.job.trigger, again.next, again.left), (&known.job.trigger, next, left));
    }
}
