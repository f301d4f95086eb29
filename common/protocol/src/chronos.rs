//! Chronos' JSON format, with the same fields in the same order.

use crate::timestamp;
use bramble_core::model::{
    App, BYTES_PER_MIB, JobRecord, MASKED_VALUE, MissedRunPolicy, Network, RETRY_DELAY_MS, Time,
    Trigger, mask_parameter,
};
use serde::Serialize;
use serde_json::{Map, Value, json};

/// A job.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct JobView {
    pub name: String,
    pub command: String,
    pub shell: bool,
    #[serde(rename = "async")]
    pub reports_end: bool,
    pub executor: Value,
    pub executor_flags: Value,
    pub task_info_data: Value,
    pub retries: u32,
    pub owner: String,
    pub owner_name: String,
    pub description: String,
    pub success_count: u32,
    pub error_count: u32,
    pub last_success: String,
    pub last_error: String,
    pub cpus: f64,
    pub disk: f64,
    pub mem: f64,
    pub disabled: bool,
    pub soft_error: bool,
    pub data_processing_job_type: Value,
    pub errors_since_last_success: u32,
    pub fetch: Value,
    pub uris: Value,
    pub environment_variables: Value,
    pub arguments: Vec<String>,
    pub high_priority: Value,
    pub run_as_user: Value,
    pub concurrent: bool,
    pub max_completion_time: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub container: Option<Value>,
    pub constraints: Value,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub schedule: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub schedule_time_zone: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub parents: Option<Vec<String>>,
    /// bramble-specific fields are included only if they differ from the default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub missed: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub epsilon: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retry_delay_seconds: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_disconnect_seconds: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub networks: Option<Value>,
}

/// The error for requests and files in the format of DC/OS's job scheduler.
pub const NO_METRONOME: &str = "Metronome (DC/OS jobs, /v1/jobs) is not supported. Write the job in Chronos' \
    format: \"id\" becomes \"name\", \"run.cmd\" becomes \"command\", and a cron expression goes into \"schedule\"";

/// Formats a timestamp, or returns an empty string for `None`.
pub fn format_time(time: Option<Time>) -> String {
    time.map(timestamp::format).unwrap_or_default()
}

/// Formats a job's schedule, starting at its next run. Returns an empty string for unscheduled
/// jobs.
pub fn schedule(record: &JobRecord) -> String {
    match &record.job.trigger {
        Trigger::Schedule(schedule) => schedule.to_text(record.next, record.left),
        _ => String::new(),
    }
}

/// Hides the values in a job's submitted fields, as they are hidden in its definition.
fn mask_variables(submitted: &mut Map<String, Value>) {
    fn items(list: Option<&mut Value>) -> impl Iterator<Item = &mut Value> {
        list.and_then(Value::as_array_mut).into_iter().flatten()
    }
    for value in
        items(submitted.get_mut("environmentVariables")).filter_map(|item| item.get_mut("value"))
    {
        *value = MASKED_VALUE.into();
    }
    for parameter in
        items(submitted.get_mut("container").and_then(|container| container.get_mut("parameters")))
    {
        let key = parameter["key"].as_str().unwrap_or_default().to_string();
        if let Some(Value::String(value)) = parameter.get_mut("value") {
            mask_parameter(&key, value);
        }
    }
}

/// Returns a value that changes with a job's definition, but not with its runs.
pub fn basis(record: &JobRecord) -> String {
    let job = serde_json::to_string(&record.job).unwrap_or_default();
    format!("{:x}", bramble_core::fingerprint::fingerprint(&job))
}

/// Returns a job's definition without its counters.
pub fn editable(record: &JobRecord) -> serde_json::Value {
    const COUNTERS: [&str; 5] =
        ["successCount", "errorCount", "lastSuccess", "lastError", "errorsSinceLastSuccess"];
    let mut job = serde_json::json!(JobView::of(record));
    if let Some(fields) = job.as_object_mut() {
        fields.retain(|name, _| !COUNTERS.contains(&name.as_str()));
    }
    job
}

impl JobView {
    /// Converts a job to its Chronos representation.
    pub fn of(record: &JobRecord) -> Self {
        let (job, counts) = (&record.job, &record.counts);
        let mut submitted: Map<String, Value> =
            serde_json::from_str(&job.written).unwrap_or_default();
        if job.command == MASKED_VALUE {
            mask_variables(&mut submitted);
        }
        let or = |key: &str, default: Value| submitted.get(key).cloned().unwrap_or(default);
        let mib = |bytes: u64| bytes as f64 / BYTES_PER_MIB as f64;
        let (fetch, uris) = files(&submitted);
        let parents = match &job.trigger {
            Trigger::Parents(parents) => {
                Some(parents.iter().map(|parent| parent.0.clone()).collect())
            }
            _ => None,
        };
        let zone = match &job.trigger {
            Trigger::Schedule(schedule) => schedule.zone.clone(),
            _ => String::new(),
        };
        let retry_delay_ms = job.app.backoff.initial_ms;
        Self {
            name: job.name.0.clone(),
            command: job.command.clone(),
            shell: job.shell,
            reports_end: job.reports_end,
            executor: or("executor", "".into()),
            executor_flags: or("executorFlags", "".into()),
            task_info_data: or("taskInfoData", "".into()),
            retries: job.retries,
            owner: job.owner.clone(),
            owner_name: job.owner_name.clone(),
            description: job.description.clone(),
            success_count: counts.successes,
            error_count: counts.errors,
            last_success: format_time(counts.last_success),
            last_error: format_time(counts.last_error),
            cpus: job.app.resources.cpus_milli as f64 / 1000.0,
            disk: mib(job.app.resources.disk_bytes),
            mem: mib(job.app.resources.mem_bytes),
            disabled: job.disabled,
            soft_error: job.soft_error,
            data_processing_job_type: or("dataProcessingJobType", false.into()),
            errors_since_last_success: counts.errors_since_success,
            fetch,
            uris,
            environment_variables: or("environmentVariables", json!([])),
            arguments: job.arguments.clone(),
            high_priority: or("highPriority", false.into()),
            run_as_user: or("runAsUser", "root".into()),
            concurrent: job.concurrent,
            max_completion_time: job.stop_after_ms.unwrap_or(0) / 1000,
            container: submitted
                .get("container")
                .filter(|_| job.app.container.is_some())
                .map(|source| container(source, &job.app)),
            constraints: or("constraints", json!([])),
            schedule: parents.is_none().then(|| schedule(record)),
            schedule_time_zone: parents.is_none().then_some(zone),
            parents,
            missed: match job.missed {
                MissedRunPolicy::Once => None,
                MissedRunPolicy::Skip => Some("skip"),
                MissedRunPolicy::All => Some("all"),
            },
            epsilon: (job.missed == MissedRunPolicy::Skip)
                .then(|| format!("PT{}S", job.late_ms / 1000)),
            retry_delay_seconds: (retry_delay_ms != RETRY_DELAY_MS)
                .then_some(retry_delay_ms / 1000),
            max_disconnect_seconds: submitted.get("maxDisconnectSeconds").cloned(),
            networks: submitted.get("networks").cloned(),
        }
    }
}

/// Returns a job's files in both the current `fetch` format and the legacy `uris` format.
fn files(submitted: &Map<String, Value>) -> (Value, Value) {
    let list =
        |key: &str| submitted.get(key).and_then(Value::as_array).cloned().unwrap_or_default();
    let (mut fetch, mut uris) = (list("fetch"), list("uris"));
    if fetch.is_empty() {
        let file = |uri: &Value| json!({ "uri": uri, "executable": false, "cache": false, "extract": true });
        fetch = uris.iter().map(file).collect();
    } else if uris.is_empty() {
        uris = fetch.iter().filter_map(|file| file.get("uri").cloned()).collect();
    }
    (fetch.into(), uris.into())
}

/// Fills in a container with all fields that Chronos outputs.
fn container(source: &Value, app: &App) -> Value {
    // A job that is sent back as displayed must stay on its networks.
    let network = match app.networks.first() {
        None | Some(Network::Host) => "HOST",
        Some(Network::Bridge) => "BRIDGE",
        Some(Network::Container { .. }) => "USER",
    };
    let mut container = json!({
        "type": "DOCKER",
        "network": network,
        "networkInfos": [],
        "volumes": [],
        "forcePullImage": false,
        "parameters": [],
    });
    for (key, value) in source.as_object().into_iter().flatten() {
        container[key] = value.clone();
    }
    container
}

/// A job in `jobs/summary`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct SummaryView {
    pub name: String,
    /// `fresh`, `success` or `failure`.
    pub status: &'static str,
    /// `idle`, `queued` or `2 running`.
    pub state: String,
    pub schedule: String,
    pub parents: Vec<String>,
    pub disabled: bool,
}

/// Returns the Chronos status for the outcome of a job's last run.
pub fn status(record: &JobRecord) -> &'static str {
    match record.counts.last_succeeded() {
        None => "fresh",
        Some(true) => "success",
        Some(false) => "failure",
    }
}

/// Parses a list of strings from an array, or from one comma- or space-separated string as forms
/// send it.
pub fn string_list(value: &Value) -> Option<Vec<String>> {
    if let Value::String(text) = value {
        let items = text.split([',', ' ']).map(str::trim).filter(|item| !item.is_empty());
        return Some(items.map(str::to_string).collect());
    }
    value.as_array()?.iter().map(|element| element.as_str().map(str::to_string)).collect()
}
