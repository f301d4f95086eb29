//! Translates a `docker run` command or a Compose file into an app or group definition.

use crate::api::call::RequestContext;
use crate::api::error::ApiError;
use crate::api::transport::body;
use crate::api::transport::reply::{self, Reply};
use axum::body::Body;
use bramble_compose::{Translation, compose, looks_like_run, port_conflicts, run_line};
use bramble_core::services;
use bramble_protocol::native::TranslatedDefinition;
use http::StatusCode;
use std::collections::BTreeMap;

/// `POST translate?project=`: the body is a `docker run` line or a compose file.
pub(in crate::api) async fn translate(
    call: &RequestContext,
    body: Body,
) -> Result<Reply, ApiError> {
    let bytes = body::read(&call.headers, body).await?;
    let text = String::from_utf8(bytes).map_err(|_| {
        ApiError::Argument("the text is not valid UTF-8. Save the file as UTF-8".into())
    })?;
    let project = call.query.get("project").unwrap_or_default().to_string();
    let work = move || match looks_like_run(&text) {
        true => run_line(&text),
        // Do not leak this node's environment variables.
        false => compose(&text, &project, &|_| None),
    };
    // Translating a large file is slow enough to block the async runtime.
    let result = tokio::task::spawn_blocking(work).await.map_err(|_| ApiError::TooManyRequests)?;
    let Translation { apps, mut notes } =
        result.map_err(|error| ApiError::Argument(error.to_string()))?;
    let used_ports: BTreeMap<u16, String> = call.api().store.read(|state| {
        let ports = state.apps.keys().flat_map(|id| {
            let app_ports = services::ports_of(state, id).into_iter();
            app_ports
                .flat_map(|port| port.numbers().collect::<Vec<_>>())
                .map(|port| (port, id.to_string()))
        });
        ports.collect()
    });
    notes.splice(0..0, port_conflicts(&apps, &used_ports));
    let response = TranslatedDefinition { definition: Translation::definition(apps), notes };
    Ok(reply::json(StatusCode::OK, &response))
}
