//! Reads and changes cluster-wide settings.

use crate::api::call::RequestContext;
use crate::api::change;
use crate::api::error::ApiError;
use crate::api::transport::body;
use crate::api::transport::reply::{self, Reply};
use axum::body::Body;
use bramble_core::command::Command;
use bramble_core::labels::duration_ms;
use bramble_core::level;
use bramble_protocol::rest::error::FieldError;
use http::StatusCode;
use serde_json::json;

const DROPOUT_TOLERANCE: &str = "dropout-tolerance";
const AUTO: &str = "auto";

/// `GET settings`.
pub(in crate::api) fn get(call: &RequestContext) -> Reply {
    let tolerance = call.api().store.read(|state| state.settings.dropout_tolerance_ms);
    let tolerance = tolerance.map_or(AUTO.into(), |ms| format!("{}s", ms / 1000));
    reply::json(StatusCode::OK, &json!({ DROPOUT_TOLERANCE: tolerance }))
}

/// `PATCH settings`: settings that the body omits stay unchanged.
pub(in crate::api) async fn patch(call: &RequestContext, body: Body) -> Result<Reply, ApiError> {
    let invalid = |name: &str, message: String| ApiError::NotValid {
        details: vec![FieldError::new(format!("/{name}"), message)],
    };
    let body = body::any_json(&call.headers, body).await?;
    let changes = body.as_object().ok_or_else(|| invalid("", "must be an object".into()))?;
    let (mut settings, level) =
        call.api().store.read(|state| (state.settings.clone(), state.level));
    for (name, value) in changes {
        match (name.as_str(), value.as_str().unwrap_or_default().trim()) {
            (DROPOUT_TOLERANCE, AUTO) => settings.dropout_tolerance_ms = None,
            (DROPOUT_TOLERANCE, time) => {
                let ms = duration_ms(time)
                    .map_err(|rule| invalid(name, format!("{rule}; or {AUTO}")))?;
                settings.dropout_tolerance_ms = Some(ms);
            }
            _ => {
                return Err(invalid(
                    name,
                    format!("is not a setting. Available settings: {DROPOUT_TOLERANCE}"),
                ));
            }
        }
    }
    if level < level::SETTINGS {
        return Err(ApiError::UpgradeFirst("cluster settings"));
    }
    change::commit(call, Command::PutSettings { settings }).await?;
    Ok(get(call))
}
