//! Points to the data that a node still serves when it cannot reach a master.

use crate::api::{Client, ClientError};
use anyhow::Error;
use bramble_core::alerts::Alert;
use http::StatusCode;

/// Adds a hint about locally available data if a command failed because no master is reachable.
pub async fn with_hint(client: &Client, error: Error) -> Error {
    let (status, message) = match error.downcast_ref::<ClientError>() {
        Some(ClientError::Refused { status, message })
            if *status == StatusCode::SERVICE_UNAVAILABLE =>
        {
            (*status, message.clone())
        }
        _ => return error,
    };
    match client.tasks().await {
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
