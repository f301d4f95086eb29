//! `x-bramble` on a service, which sets any field of its app, its schedule and its protection.

use crate::draft::app::AppDraft;
use crate::error::TranslateError;
use crate::syntax::yaml::{self, Node, pairs};
use bramble_core::jobs;
use bramble_core::model::Time;

/// The fields whose values are strings, even if they look like numbers or booleans.
const TEXT_FIELDS: [&str; 16] = [
    "acceptedResourceRoles",
    "args",
    "cmd",
    "constraints",
    "dependencies",
    "env",
    "image",
    "labels",
    "name",
    "networkNames",
    "parameters",
    "portName",
    "secret",
    "source",
    "user",
    "value",
];

/// The times at which a service runs as a job.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Schedule {
    /// A cron expression, or an ISO 8601 repeating interval.
    pub rule: String,
    /// Empty for UTC.
    pub time_zone: String,
}

fn schedule(extension: &Node, location: &str) -> Result<Option<Schedule>, TranslateError> {
    let text = |key: &str| {
        let invalid = || TranslateError::at(&format!("{location}.{key}"), "expected a string");
        let node = extension.get(key).filter(|node| node.value != yaml::Value::Null);
        node.map(|node| node.text().ok_or_else(invalid)).transpose()
    };
    if extension.get("timezone").is_some() {
        return Err(TranslateError::at(
            &format!("{location}.timezone"),
            "unknown key: write time_zone",
        ));
    }
    let (rule, time_zone) = match (text("schedule")?, text("time_zone")?) {
        (Some(""), _) => {
            return Err(TranslateError::at(
                &format!("{location}.schedule"),
                "is empty. Is its variable set?",
            ));
        }
        (Some(rule), time_zone) => (rule, time_zone.unwrap_or_default()),
        (None, None) => return Ok(None),
        (None, Some(_)) => {
            return Err(TranslateError::at(&format!("{location}.time_zone"), "needs a schedule"));
        }
    };
    if let Err(error) = jobs::parse(rule, time_zone, Time::default()) {
        let key =
            if matches!(error, jobs::ScheduleError::Zone(_)) { "time_zone" } else { "schedule" };
        let text = error.to_string();
        let prefixes = ["schedule: ", "scheduleTimeZone: ", "schedule "];
        return Err(TranslateError::at(
            &format!("{location}.{key}"),
            prefixes.iter().find_map(|prefix| text.strip_prefix(prefix)).unwrap_or(&text),
        ));
    }
    Ok(Some(Schedule { rule: rule.into(), time_zone: time_zone.into() }))
}

/// Reads `protect` in the `x-bramble` at `location`.
pub(crate) fn protects(extension: &Node, location: &str) -> Result<bool, TranslateError> {
    let Some(node) = extension.get("protect") else { return Ok(false) };
    let invalid = || TranslateError::at(&format!("{location}.protect"), "expected true or false");
    node.text().and_then(crate::syntax::amounts::flag).ok_or_else(invalid)
}

impl AppDraft {
    /// Applies `x-bramble`. The fields that affect the translation of other keys are set at once.
    pub(crate) fn apply_extension(
        &mut self,
        extension: &Node,
        location: &str,
    ) -> Result<(), TranslateError> {
        let Some(fields) = extension.mapping() else {
            let problem = format!("expected a mapping of app fields, found {}", extension.kind());
            return Err(TranslateError::at(location, problem));
        };
        self.schedule = schedule(extension, location)?;
        self.is_protected = protects(extension, location)?;
        for (field, node) in fields {
            let location = format!("{location}.{field}");
            match (field.as_str(), node.text()) {
                ("schedule" | "time_zone" | "protect", _) => {}
                ("id", _) => {
                    let problem = "cannot be set: rename the service or the project instead";
                    return Err(TranslateError::at(&location, problem));
                }
                ("labels", _) if node.value != yaml::Value::Null => {
                    for pair in pairs(node, &location, "=")? {
                        match pair.split_once('=') {
                            Some((name, value)) => self.labels.insert(name.into(), value.into()),
                            None => self.labels.remove(&pair),
                        };
                    }
                }
                ("instances", Some(count)) => self.set_replicas(count, &location)?,
                _ => {
                    _ = self
                        .overrides
                        .insert(field.clone(), node.json(field, &|key| TEXT_FIELDS.contains(&key)))
                }
            }
        }
        Ok(())
    }
}
