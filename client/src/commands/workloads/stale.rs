//! Names the next step when a node cannot reach a leader.

use crate::api::{Client, ClientError};
use anyhow::Error;
use bramble_core::alerts::Alert;
use http::StatusCode;

/// Adds a hint if a command failed for lack of a leader. `has_local_fallback` is set for commands whose purpose
/// `bramble ps` can partly serve.
pub async fn with_hint(client: &Client, error: Error, has_local_fallback: bool) -> Error {
    let (status, message) = match error.downcast_ref::<ClientError>() {
        Some(ClientError::Refused { status, message })
            if *status == StatusCode::SERVICE_UNAVAILABLE =>
        {
            (*status, message.clone())
        }
        _ => return error,
    };
    match client.tasks().await {
        Ok(response) if response.stale_reason().is_some() && !has_local_fallback => {
            let message = format!("{error:#}\nRun `bramble doctor` for the cause and the fix");
            ClientError::Refused { status, message }.into()
        }
        Ok(response) if response.stale_reason().is_some() => {
            let remedy = Alert::no_quorum(&message).remedy;
            let message = format!(
                "{message}; `bramble ps` shows this node's local tasks\nIf the cluster has \
                 no quorum, {remedy}"
            );
            ClientError::Refused { status, message }.into()
        }
        _ => error,
    }
}
