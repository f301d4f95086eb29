//! Reads the fields of a job in Chronos' JSON, and collects all errors.

use crate::rest::error::FieldError;
use crate::{chronos, timestamp};
use bramble_core::jobs;
use bramble_core::model::{JobName, MissedRunPolicy, Rule, RunCounts, Schedule, Time, Trigger};
use serde_json::{Map, Value, json};
use std::collections::BTreeSet;

const NAME_CHARS_MAX: usize = 200;

/// Reads fields and collects errors. Numbers may also be given as strings.
pub(super) struct Reader<'a> {
    pub object: &'a Map<String, Value>,
    pub errors: Vec<FieldError>,
}

impl<'a> Reader<'a> {
    pub fn add_error(&mut self, field: &str, error: impl Into<String>) {
        self.errors.push(FieldError::new(format!("/{field}"), error));
    }

    pub fn get(&self, field: &str) -> Option<&'a Value> {
        self.object.get(field).filter(|value| !value.is_null())
    }

    pub fn text(&mut self, field: &str) -> String {
        match self.get(field) {
            None => String::new(),
            Some(Value::String(text)) => text.clone(),
            Some(other) => {
                self.add_error(field, format!("must be a string, not {other}"));
                String::new()
            }
        }
    }

    pub fn texts(&mut self, field: &str) -> Vec<String> {
        let list = self.get(field).map(chronos::string_list);
        list.unwrap_or_else(|| Some(Vec::new())).unwrap_or_else(|| {
            self.add_error(field, "must be a list of strings");
            Vec::new()
        })
    }

    pub fn flag(&mut self, field: &str, default: bool) -> bool {
        let parse_bool = |value: &Value| match value {
            Value::Bool(value) => Some(*value),
            Value::String(text) => text.to_ascii_lowercase().parse().ok(),
            _ => None,
        };
        match self.get(field).map(parse_bool) {
            None => default,
            Some(Some(value)) => value,
            Some(None) => {
                self.add_error(field, "must be true or false");
                default
            }
        }
    }

    /// Reads a non-negative number, which may be given as a string.
    fn non_negative(&mut self, field: &str) -> Option<f64> {
        let value = self.get(field)?;
        let number = match value {
            Value::String(text) if text.trim().is_empty() => return None,
            Value::String(text) => text.trim().parse().ok(),
            value => value.as_f64(),
        };
        let number = number.filter(|number: &f64| number.is_finite() && *number >= 0.0);
        if number.is_none() {
            self.add_error(field, format!("must be a non-negative number, not {value}"));
        }
        number
    }

    pub fn number(&mut self, field: &str, default: u64) -> u64 {
        let Some(number) = self.non_negative(field) else { return default };
        if number.fract() != 0.0 || number > f64::from(i32::MAX) {
            self.add_error(field, format!("must be an integer of at most {}", i32::MAX));
            return default;
        }
        number as u64
    }

    /// Reads a resource amount; 0 selects the default.
    pub fn amount(&mut self, field: &str, default: f64) -> f64 {
        self.non_negative(field).filter(|number| *number > 0.0).unwrap_or(default)
    }

    /// Reads a duration such as `PT60S`, in milliseconds.
    pub fn period(&mut self, field: &str, default: u64) -> u64 {
        let text = self.text(field);
        match text.trim() {
            "" => default,
            text => jobs::period_ms(text).unwrap_or_else(|| {
                self.add_error(field, format!("'{text}' is not a valid duration, such as PT60S"));
                default
            }),
        }
    }

    pub fn name(&mut self, allows_spaces: bool) -> JobName {
        let name = self.text("name");
        let is_allowed = |c: char| match c {
            ' ' | '#' => allows_spaces,
            c => c.is_ascii_alphanumeric() || matches!(c, '_' | '-' | '.'),
        };
        if name.is_empty() {
            self.add_error("name", "is missing");
        } else if !name.chars().all(is_allowed) {
            self.add_error("name", "the job's name is invalid. Allowed names: '([\\w\\.-]+)'");
        } else if matches!(name.as_str(), "." | "..") {
            self.add_error("name", "must not be '.' or '..', which cannot be part of a URL");
        } else if name.len() > NAME_CHARS_MAX {
            self.add_error("name", format!("must have at most {NAME_CHARS_MAX} characters"));
        }
        JobName(name)
    }

    pub fn trigger(
        &mut self,
        retained_schedule: Option<Schedule>,
        now: Time,
        earliest_start: Time,
    ) -> (Trigger, Option<Time>, Option<u32>) {
        let (schedule, zone) = (self.text("schedule"), self.text("scheduleTimeZone"));
        let parents: BTreeSet<JobName> = self.texts("parents").into_iter().map(JobName).collect();
        if !parents.is_empty() {
            if !schedule.trim().is_empty() {
                self.add_error("schedule", "a job cannot have both a schedule and parents");
            }
            return (Trigger::Parents(parents), None, None);
        }
        if schedule.trim().is_empty() {
            return (Trigger::Request, None, None);
        }
        match retained_schedule.map_or_else(|| jobs::parse(&schedule, &zone, now), Ok) {
            Ok(parsed_schedule) => {
                let earliest_start = match &parsed_schedule.rule {
                    Rule::Every { .. } => earliest_start,
                    Rule::Cron(_) => earliest_start.max(now),
                };
                let (next, remaining) = parsed_schedule.begin(earliest_start, now);
                (Trigger::Schedule(parsed_schedule), next, remaining)
            }
            Err(error) => {
                let field = match error {
                    jobs::ScheduleError::Zone(_) => "scheduleTimeZone",
                    _ => "schedule",
                };
                let text = error.to_string();
                let text = text.split_once(": ").filter(|(prefix, _)| *prefix == field);
                self.add_error(
                    field,
                    text.map_or_else(|| error.to_string(), |(_, rest)| rest.into()),
                );
                (Trigger::Request, None, None)
            }
        }
    }

    /// Reads the policy for missed runs. If Chronos 2's `epsilon` is set, the default is to skip
    /// runs that are more than `epsilon` late.
    pub fn missed(&mut self) -> MissedRunPolicy {
        match self.text("missed").to_ascii_lowercase().as_str() {
            "" if self.get("epsilon").is_some() => MissedRunPolicy::Skip,
            "" | "once" => MissedRunPolicy::Once,
            "skip" => MissedRunPolicy::Skip,
            "all" => MissedRunPolicy::All,
            other => {
                self.add_error("missed", format!("must be skip, once or all, not {other}"));
                MissedRunPolicy::Once
            }
        }
    }

    /// Reads a list field.
    pub fn items(&mut self, field: &str) -> &'a [Value] {
        match self.get(field) {
            None => &[],
            Some(Value::Array(items)) => items,
            Some(other) => {
                self.add_error(field, format!("must be a list, not {other}"));
                &[]
            }
        }
    }

    pub fn container(&mut self) -> Option<Value> {
        let container = self.get("container")?;
        let Some(container) = container.as_object() else {
            self.add_error("container", format!("must be an object, not {container}"));
            return None;
        };
        let docker = container.get("docker");
        let get = |key: &str| {
            let direct = container.get(key).filter(|value| !value.is_null());
            direct.or_else(|| docker?.get(key).filter(|value| !value.is_null()))
        };
        let Some(image) = get("image").filter(|image| image.as_str() != Some("")) else {
            let is_empty = |value: &Value| value.is_null() || value == "" || value == &json!([]);
            if !container.values().all(is_empty) {
                let message = "is missing. Omit the container to run the job directly on the host";
                self.add_error("container/image", message);
            }
            return None;
        };
        let kind = get("type").cloned().unwrap_or_else(|| "DOCKER".into());
        let kinds = ["DOCKER", "MESOS"];
        if !kind.as_str().is_some_and(|kind| kinds.contains(&kind.to_ascii_uppercase().as_str())) {
            self.add_error("container/type", format!("must be DOCKER or MESOS, not {kind}"));
        }
        let get_or = |key: &str, default: Value| get(key).cloned().unwrap_or(default);
        let is_docker = kind.as_str().is_none_or(|kind| !kind.eq_ignore_ascii_case("MESOS"));
        let mut docker = json!({
            "image": image,
            "forcePullImage": get_or("forcePullImage", false.into()),
        });
        if is_docker {
            docker["network"] = get_or("network", "HOST".into());
            docker["parameters"] = get_or("parameters", json!([]));
            docker["privileged"] = get_or("privileged", false.into());
        }
        Some(json!({ "type": kind, "docker": docker, "volumes": get_or("volumes", json!([])) }))
    }

    /// Reads `fetch` and merges in its legacy equivalent, `uris`.
    pub fn fetch(&mut self) -> Value {
        let uris = self.texts("uris").into_iter();
        let uris = uris.map(|uri| json!({ "uri": uri, "extract": true }));
        let rename_output_file = |entry: &Value| {
            let mut entry = entry.clone();
            if let Some(object) = entry.as_object_mut()
                && let Some(file) = object.remove("output_file")
            {
                object.insert("destPath".into(), file);
            }
            entry
        };
        let fetch = self.items("fetch").iter().map(rename_output_file);
        // Jobs exported from Chronos list the same files in both fields.
        let mut entries: Vec<Value> = fetch.collect();
        let uri = |entry: &Value| entry.get("uri").cloned();
        let additional: Vec<Value> = uris
            .filter(|candidate| !entries.iter().any(|other| uri(other) == uri(candidate)))
            .collect();
        entries.extend(additional);
        Value::Array(entries)
    }

    pub fn constraints(&mut self) -> Value {
        let mut constraints = Vec::new();
        for rule in self.items("constraints") {
            let parts: Vec<&str> =
                rule.as_array().into_iter().flatten().filter_map(Value::as_str).collect();
            match parts.as_slice() {
                [field, operator, value] => {
                    let operator = operator.to_ascii_uppercase();
                    let operator = if operator == "EQUALS" { "IS".into() } else { operator };
                    constraints.push(json!([field, operator, value]));
                }
                _ => {
                    let message = format!("{rule} must be [attribute, EQUALS|LIKE|UNLIKE, value]");
                    self.add_error("constraints", message);
                }
            }
        }
        Value::Array(constraints)
    }

    /// Reads the environment variables and the secrets that they reference. A value may be
    /// `{"secret": "name"}`.
    pub fn environment(&mut self) -> (Map<String, Value>, Map<String, Value>) {
        let (mut env, mut secrets) = (Map::new(), Map::new());
        let pairs = self.items("environmentVariables").iter().map(|variable| {
            let name = variable.get("name").and_then(Value::as_str).filter(|name| !name.is_empty());
            name.zip(variable.get("value"))
        });
        for pair in pairs {
            let Some((name, value)) = pair else {
                self.add_error("environmentVariables", "each variable needs a name and a value");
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

    pub fn counts(&mut self) -> RunCounts {
        let count = |reader: &mut Self, field| u32::try_from(reader.number(field, 0)).unwrap_or(0);
        let time = |reader: &mut Self, field| timestamp::parse(&reader.text(field));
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
