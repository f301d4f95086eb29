//! Handles answers of a node that reaches no master: they are marked as its own, not the cluster's.

use crate::client::{Client, ClientError};
use crate::output::note;
use anyhow::Error;
use bramble_protocol::native::AttentionView;
use http::header::WARNING;
use http::{HeaderMap, Method, StatusCode};

/// Set by a node on answers from its own data.
const STALE_HEADER: &str = "x-bramble-stale";

/// Why an answer may be out of date; `None` if it comes from the cluster.
pub fn reason(headers: &HeaderMap) -> Option<String> {
    headers.get(STALE_HEADER)?;
    let warning = headers.get(WARNING).and_then(|value| value.to_str().ok()).unwrap_or_default();
    // `110 - "text"`, the form of RFC 7234.
    let words = warning.split('"').nth(1).unwrap_or("no master answers this node");
    Some(format!("{words}; this may be out of date"))
}

/// Print the reason on standard error, where it does not disturb programs that read the output.
pub fn warn(reason: &str) {
    note!("bramble: warning: {reason}");
}

/// If a verb failed because no master answers, add what this node can still show.
pub async fn with_hint(client: &Client, error: Error) -> Error {
    let (status, message) = match error.downcast_ref::<ClientError>() {
        Some(ClientError::Refused { status, message })
            if *status == StatusCode::SERVICE_UNAVAILABLE =>
        {
            (*status, message.clone())
        }
        _ => return error,
    };
    match client.exchange(Method::GET, "/v2/tasks", b"").await {
        Ok((headers, _)) if reason(&headers).is_some() => {
            let ways_out = AttentionView::no_quorum(&message).remedy;
            let message = format!(
                "{message}; `bramble ps` shows the tasks that this node knows of\n\
                 If the cluster has no quorum, {ways_out}"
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
    fn what_a_node_says_by_itself_is_marked() {
        let mut headers = HeaderMap::new();
        let warning = "110 - \"no master answers: these are the tasks of this node alone\"";
        headers.insert(WARNING, HeaderValue::from_static(warning));
        assert_eq!(reason(&headers), None, "the cluster's, whatever else it says");
        headers.insert(STALE_HEADER, HeaderValue::from_static("true"));
        let said = reason(&headers).expect("stale");
        assert!(said.starts_with("no master answers: these are the tasks of this node"), "{said}");
        assert!(said.ends_with("out of date"), "{said}");
        headers.remove(WARNING);
        assert!(reason(&headers).is_some_and(|said| said.contains("no master answers")));
    }
}
