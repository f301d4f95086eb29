//! Run duration statistics.

use super::{as_chronos, find, is_listed};
use crate::call::RequestContext;
use crate::error::ApiError;
use crate::transport::reply::{self, Reply};
use bramble_core::model::{Instance, JobRecord, Outcome, PastRun, Time};
use http::StatusCode;
use serde_json::{Value, json};

/// Maximum number of past runs in a job's history (Chronos' default).
const HISTORY_MAX: usize = 5;

/// Returns the run durations in milliseconds, sorted in ascending order.
fn durations(record: &JobRecord) -> Vec<u64> {
    let duration = |run: &PastRun| Some(run.ended.since_ms(run.started?));
    let mut all: Vec<u64> = record.runs.iter().filter_map(duration).collect();
    all.sort_unstable();
    all
}

/// Returns the nearest-rank quantile `fraction` (0 to 1) of `sorted`.
fn quantile(sorted: &[u64], fraction: f64) -> f64 {
    let rank = (fraction * sorted.len() as f64).ceil() as usize;
    sorted.get(rank.max(1) - 1).map_or(0.0, |ms| *ms as f64)
}

fn mean(sorted: &[u64]) -> f64 {
    sorted.iter().sum::<u64>() as f64 / sorted.len().max(1) as f64
}

/// `GET job/stat/{job}`: run duration statistics in milliseconds, and the recent run history.
pub(crate) fn stat(call: &RequestContext, name: &str) -> Result<Reply, ApiError> {
    as_chronos(find(call, name).map(|record| {
        let durations_ms = durations(&record);
        let histogram = json!({
            "75thPercentile": quantile(&durations_ms, 0.75),
            "95thPercentile": quantile(&durations_ms, 0.95),
            "98thPercentile": quantile(&durations_ms, 0.98),
            "99thPercentile": quantile(&durations_ms, 0.99),
            "median": quantile(&durations_ms, 0.5),
            "mean": mean(&durations_ms),
            "count": durations_ms.len(),
        });
        let mut history: Vec<Value> = call.api().store.read(|state| {
            state.runs_of(&record.job.name).into_iter().filter_map(active_run_json).collect()
        });
        history.extend(record.runs.iter().rev().take(HISTORY_MAX).map(|run| past(name, run)));
        reply::json(StatusCode::OK, &json!({ "histogram": histogram, "taskStatHistory": history }))
    }))
}

fn active_run_json(instance: &Instance) -> Option<Value> {
    let (run, task) = instance.owner.run().zip(instance.task.as_ref())?;
    Some(json!({
        "taskId": task.id.as_str(),
        "jobName": run.job,
        "slaveId": task.agent_id.as_str(),
        "startTime": task.started_at.map_or("N/A".into(), us_date_time),
        "endTime": "N/A",
        "duration": "N/A",
        "status": "Running",
        "numElementsProcessed": run.processed,
    }))
}

fn past(name: &str, run: &PastRun) -> Value {
    let (task, agent) = match &run.last {
        Some((task, agent, _)) => (task.as_str(), agent.as_str()),
        None => (run.instance_id.as_str(), ""),
    };
    let seconds = run.started.map_or(0, |started| run.ended.since_ms(started) / 1000);
    json!({
        "taskId": task,
        "jobName": name,
        "slaveId": agent,
        "startTime": run.started.map_or("N/A".into(), us_date_time),
        "endTime": us_date_time(run.ended),
        "duration": format!("{}m{}s", seconds / 60, seconds % 60),
        "status": match run.outcome {
            Outcome::Succeeded => "Success",
            Outcome::Unreported => "Running",
            _ => "Fail",
        },
        "numElementsProcessed": run.processed,
    })
}

/// Formats a time in UTC as `12/31/26 23:59:59`.
fn us_date_time(time: Time) -> String {
    let text = time.to_timestamp();
    let part = |from: usize, to: usize| text.get(from..to).unwrap_or_default();
    format!("{}/{}/{} {}", part(5, 7), part(8, 10), part(2, 4), part(11, 19))
}

/// `GET stats/{percentile}`: each job's run duration in seconds, longest first.
pub(crate) fn percentile(call: &RequestContext, statistic: &str) -> Reply {
    let number =
        statistic.strip_suffix("thPercentile").and_then(|number| number.parse::<f64>().ok());
    let fraction = match statistic {
        "median" => Some(0.5),
        "mean" => Some(0.0),
        _ => number.map(|number| number / 100.0).filter(|fraction| (0.0..=1.0).contains(fraction)),
    };
    let Some(fraction) = fraction else { return reply::json(StatusCode::OK, &json!([])) };
    let mut all: Vec<(f64, String)> = call.api().store.read(|state| {
        let listed = state.jobs.iter().filter(|(_, record)| is_listed(record));
        let time = |record: &JobRecord| match statistic {
            "mean" => mean(&durations(record)),
            _ => quantile(&durations(record), fraction),
        };
        listed.map(|(name, record)| (time(record) / 1000.0, name.0.clone())).collect()
    });
    all.sort_by(|entry, other| other.0.total_cmp(&entry.0).then_with(|| entry.1.cmp(&other.1)));
    let view = |(time, name)| json!({ "jobNameLabel": name, "time": time });
    reply::json(StatusCode::OK, &all.into_iter().map(view).collect::<Vec<_>>())
}
