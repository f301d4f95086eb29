//! Task check results in JSON (Marathon's contract, sections 5.2, 5.3 and 6).

use crate::timestamp;
use bramble_core::model::{
    CheckResult, HealthResult, Instance, ProbeResponse, ReadinessResult, Task,
};
use serde::Serialize;

/// One entry of `healthCheckResults`. The timestamps and the counter reflect the last change in the
/// result, not the last probe, because agents report only changes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct HealthCheckResultJson {
    pub alive: bool,
    pub consecutive_failures: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub first_success: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_failure: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_success: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_failure_cause: Option<String>,
    pub instance_id: String,
}

/// One entry of `readinessCheckResults`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ReadinessCheckResultJson {
    pub name: String,
    pub task_id: String,
    pub ready: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_response: Option<HttpResponseJson>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct HttpResponseJson {
    pub status: u16,
    pub content_type: String,
    pub body: String,
}

/// `checkResult`: one key, named for the kind of check.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum CheckResultJson {
    #[serde(rename_all = "camelCase")]
    Command {
        #[serde(skip_serializing_if = "Option::is_none")]
        exit_code: Option<i32>,
    },
    #[serde(rename_all = "camelCase")]
    Http {
        #[serde(skip_serializing_if = "Option::is_none")]
        status_code: Option<u16>,
    },
    Tcp {
        succeeded: bool,
    },
}

/// Builds `healthCheckResults`, with one entry per check that has a result. If an agent reports
/// only the task's overall health, that result is repeated for each of the `checks`.
pub fn health_results(
    instance: &Instance,
    task: &Task,
    checks: usize,
) -> Vec<HealthCheckResultJson> {
    if !task.probes.health.is_empty() {
        let results = task.probes.health.iter();
        return results.filter_map(|result| health_result(instance, result)).collect();
    }
    let overall = HealthResult { alive: task.healthy, ..HealthResult::default() };
    health_result(instance, &overall).map_or_else(Vec::new, |entry| vec![entry; checks])
}

fn health_result(instance: &Instance, result: &HealthResult) -> Option<HealthCheckResultJson> {
    Some(HealthCheckResultJson {
        alive: result.alive?,
        consecutive_failures: result.consecutive_failures,
        first_success: result.first_success.map(timestamp::format),
        last_failure: result.last_failure.map(timestamp::format),
        last_success: result.last_success.map(timestamp::format),
        last_failure_cause: result.last_failure_cause.clone(),
        instance_id: instance.id.to_string(),
    })
}

/// Builds a task's entries in `readinessCheckResults`.
pub fn readiness_results(task: &Task) -> impl Iterator<Item = ReadinessCheckResultJson> + '_ {
    task.probes.readiness.iter().map(|result: &ReadinessResult| ReadinessCheckResultJson {
        name: result.name.clone(),
        task_id: task.id.to_string(),
        ready: result.ready,
        last_response: result.last_response.as_ref().map(http_response),
    })
}

fn http_response(response: &ProbeResponse) -> HttpResponseJson {
    HttpResponseJson {
        status: response.status,
        content_type: response.content_type.clone(),
        body: response.body.clone(),
    }
}

/// Builds `checkResult`.
pub fn check_result(result: CheckResult) -> CheckResultJson {
    match result {
        CheckResult::Exit(exit_code) => CheckResultJson::Command { exit_code },
        CheckResult::Http(status_code) => CheckResultJson::Http { status_code },
        CheckResult::Tcp(succeeded) => CheckResultJson::Tcp { succeeded },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn generic_results_are_named_for_their_kind() {
        let cases = [
            (CheckResult::Exit(Some(1)), r#"{"command":{"exitCode":1}}"#),
            (CheckResult::Exit(None), r#"{"command":{}}"#),
            (CheckResult::Http(Some(200)), r#"{"http":{"statusCode":200}}"#),
            (CheckResult::Tcp(false), r#"{"tcp":{"succeeded":false}}"#),
        ];
        for (result, json) in cases {
            assert_eq!(serde_json::to_string(&check_result(result)).unwrap(), json);
        }
    }
}
