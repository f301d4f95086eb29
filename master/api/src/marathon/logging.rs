//! `/logging` (Marathon's contract, section 2.6): this process's log levels.

use crate::call::RequestContext;
use crate::error::ApiError;
use crate::log_levels::LogLevel;
use crate::transport::body;
use crate::transport::reply::{self, Reply};
use axum::body::Body;
use bramble_protocol::rest::error::FieldError;
use http::{HeaderValue, StatusCode, header};
use serde::Serialize;
use serde_json::Value;
use std::collections::BTreeMap;
use std::time::Duration;

/// A requested log level change, which is echoed in the response.
#[derive(Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
struct Change {
    logger: String,
    level: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    duration_seconds: Option<u32>,
}

pub(crate) fn list(call: &RequestContext) -> Reply {
    let all = call.api().levels.all();
    let all: BTreeMap<String, &str> =
        all.into_iter().map(|(logger, level)| (logger, level.as_str())).collect();
    reply::json(StatusCode::OK, &all)
}

/// Changes one log level and echoes the request.
///
/// If that level is compiled out of this build, a header reports it, because the body has only
/// Marathon's keys.
pub(crate) async fn set(call: &RequestContext, body: Body) -> Result<Reply, ApiError> {
    let change = read(&body::json(&call.headers, body).await?)?;
    let level = LogLevel::parse(change.level).unwrap_or(LogLevel::Info);
    let duration = change.duration_seconds.map(|seconds| Duration::from_secs(seconds.into()));
    let levels = &call.api().levels;
    levels
        .set(&change.logger, level, duration)
        .map_err(|error| ApiError::Argument(error.to_string()))?;
    tracing::info!(logger = change.logger, level = change.level, "log level changed");
    let mut response = reply::json(StatusCode::OK, &change);
    let max_level = levels.max_level();
    let rank = |level| LogLevel::ALL.iter().position(|l| *l == level);
    if rank(level) < rank(max_level) {
        let max_level = max_level.as_str();
        let warning = format!("199 bramble \"this build contains no lines below {max_level}\"");
        if let Ok(warning) = HeaderValue::try_from(warning) {
            response.headers_mut().insert(header::WARNING, warning);
        }
    }
    Ok(response)
}

fn read(body: &Value) -> Result<Change, ApiError> {
    let mut errors = Vec::new();
    let mut text = |key: &str| match body.get(key) {
        Some(Value::String(text)) => Some(text.clone()),
        other => {
            let code = other.map_or("error.path.missing", |_| "error.expected.jsstring");
            errors.push(FieldError::new(format!("/{key}"), code));
            None
        }
    };
    let (logger, level_name) = (text("logger"), text("level"));
    let level = level_name.as_deref().and_then(LogLevel::parse).map(LogLevel::as_str);
    if level_name.is_some() && level.is_none() {
        errors.push(FieldError::new("/level", "error.unknown.enum.literal"));
    }
    let duration_seconds = match body.get("durationSeconds") {
        None | Some(Value::Null) => None,
        Some(other) => {
            let seconds = other.as_u64().and_then(|seconds| u32::try_from(seconds).ok());
            let code = match other.as_f64() {
                None => "error.expected.jsnumber",
                Some(seconds) if seconds > f64::from(u32::MAX) => "error.max",
                Some(_) => "error.min",
            };
            let seconds = seconds.filter(|seconds| *seconds > 0);
            if seconds.is_none() {
                errors.push(FieldError::new("/durationSeconds", code));
            }
            seconds
        }
    };
    match (logger, level) {
        (Some(logger), Some(level)) if errors.is_empty() && !logger.trim().is_empty() => {
            Ok(Change { logger: logger.trim().to_string(), level, duration_seconds })
        }
        _ if errors.is_empty() => {
            let details = vec![FieldError::new("/logger", "must not be empty")];
            Err(ApiError::NotValid { details })
        }
        _ => Err(ApiError::WrongType { details: errors }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn requests_are_parsed_or_report_the_invalid_field() {
        let rows = [
            (json!({ "logger": "ROOT", "level": "DEBUG" }), "ROOT debug None"),
            (json!({ "logger": " a::b ", "level": "off" }), "a::b off None"),
            (json!({ "logger": "a", "level": "warn", "durationSeconds": 5 }), "a warn Some(5)"),
            (json!({ "logger": "a", "level": "warn", "durationSeconds": 0 }), "/durationSeconds"),
            (json!({ "logger": "a", "level": "warn", "durationSeconds": "x" }), "/durationSeconds"),
            (json!({ "logger": "", "level": "warn" }), "/logger"),
            (json!({ "level": "warn" }), "/logger"),
            (json!({ "logger": "a" }), "/level"),
            (json!({ "logger": "a", "level": 7 }), "/level"),
            (json!({ "logger": "a", "level": "loud" }), "/level"),
            (json!([]), "/logger /level"),
        ];
        for (body, expected) in rows {
            let actual = match read(&body) {
                Ok(c) => format!("{} {} {:?}", c.logger, c.level, c.duration_seconds),
                Err(ApiError::WrongType { details } | ApiError::NotValid { details }) => {
                    details.into_iter().map(|d| d.path).collect::<Vec<_>>().join(" ")
                }
                Err(other) => panic!("{other}"),
            };
            assert_eq!(actual, expected, "{body}");
        }
    }
}
