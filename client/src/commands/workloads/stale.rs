//! Handles stale responses, which a node serves from local data when it cannot reach a master.

use crate::api::{Client, ClientError};
use crate::output::note;
use anyhow::Error;
use bramble_core::alerts::Alert;
use http::header::WARNING;
use http::{HeaderMap, StatusCode};

/// Marks a response served from the node's local data.
const STALE_HEADER: &str = "x-bramble-stale";

/// Returns why a response may be out of date, or `None` if it comes from the cluster.
pub fn reason(headers: &HeaderMap) -> Option<String> {
    headers.get(STALE_HEADER)?;
    let warning = headers.get(WARNING).and_then(|value| value.to_str().ok()).unwrap_or_default();
    // The header has the RFC 7234 format: `110 - "text"`.
    let message = warning.split('"').nth(1).unwrap_or("this node cannot reach a master");
    Some(format!("{message}; this may be out of date"))
}

/// Prints the reason to standard error, so that it does not affect scripts that parse the output.
pub fn warn(reason: &str) {
    note!("bramble: warning: {reason}");
}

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
        Ok(response) if reason(&response.headers).is_some() => {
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

#[cfg(test)]
mod tests {
    use super::*;
    use http::HeaderValue;

    #[test]
    fn local_responses_are_marked_stale() {
        let mut headers = HeaderMap::new();
        let warning = "110 - \"no master answers: these are the tasks of this node alone\"";
        headers.insert(WARNING, HeaderValue::from_static(warning));
        assert_eq!(reason(&headers), None, "a warning alone does not mark a response stale");
        headers.insert(STALE_HEADER, HeaderValue::from_static("true"));
        let message = reason(&headers).expect("stale");
        assert!(
            message.starts_with("no master answers: these are the tasks of this node"),
            "{message}"
        );
        assert!(message.ends_with("out of date"), "{message}");
        headers.remove(WARNING);
        assert!(reason(&headers).is_some_and(|message| message.contains("cannot reach a master")));
    }
}
