//! API client errors and their exit codes.

use super::validation::describe;
use bramble_core::remedy::Operation;
use bramble_protocol::rest::error::{FieldError, NO_ROUTE};
use http::StatusCode;
use serde::Deserialize;
use serde_json::Value;
use thiserror::Error;

/// The API refused the request, or the requested action failed.
pub const EXIT_REFUSED: u8 = 1;
/// The API cannot be reached.
const EXIT_UNREACHABLE: u8 = 3;
/// `--wait` timed out.
const EXIT_TIMED_OUT: u8 = 4;
/// `--wait` stopped at a deployment that requires manual promotion.
const EXIT_NEEDS_PROMOTION: u8 = 5;

/// Only the commands that an upgrade needs work with the previous and the next release.
pub(super) const OTHER_RELEASE: &str = "This command may need the CLI of the cluster's release: compare `bramble node ls` with `bramble version`";

#[derive(Debug, Error)]
pub enum ClientError {
    #[error("invalid URL {url:?}: {reason}")]
    Url { url: String, reason: String },
    #[error(
        "cannot connect to bramble at {target} (is `bramble up` running? For a remote \
         cluster, run `bramble login https://ADDRESS:8080`)"
    )]
    Unreachable {
        target: String,
        #[source]
        source: std::io::Error,
    },
    #[error(
        "cannot connect to bramble at {target}, or at any other known address of its cluster \
         ({others} tried). If the addresses have changed, use --url https://ADDRESS:8080. If the \
         cluster's CA was replaced, log in again"
    )]
    ClusterUnreachable {
        target: String,
        others: usize,
        #[source]
        source: std::io::Error,
    },
    #[error(
        "not logged in: {address} is not a node of a cluster that you are logged in to, or that \
         cluster's CA was replaced. Run `{}`",
        login_at(address)
    )]
    UnknownNode { address: String },
    #[error(
        "the CA of {address} has changed since you logged in. If the cluster's CA was \
         replaced, log in again with `{}`",
        login_at(address)
    )]
    CaMismatch {
        address: String,
        #[source]
        source: std::io::Error,
    },
    #[error(
        "the CA of {address} does not match {variable}. Run `bramble ca --fingerprint` on a \
         node to get the fingerprint"
    )]
    FingerprintMismatch {
        address: String,
        variable: &'static str,
        #[source]
        source: std::io::Error,
    },
    #[error(
        "{target} rejected the token in {variable}. Create a token with `bramble user token \
         NAME`"
    )]
    TokenRefused { target: String, variable: &'static str },
    #[error("your session on {target} has expired. Log in again with `{}`", Operation::Login { url: target.clone() })]
    SessionExpired { target: String },
    #[error(
        "{variable} is not sent to {target}, because plain HTTP would expose it to the network. Set \
         {fingerprint} to the output of `bramble ca --fingerprint` on a node"
    )]
    PlainToken { target: String, variable: &'static str, fingerprint: &'static str },
    #[error("connection lost")]
    Http(#[source] hyper::Error),
    #[error("failed to decompress the response")]
    Decompress(#[source] std::io::Error),
    /// The data of an upload could not be read.
    #[error("{0}")]
    Body(String),
    #[error("failed to build the request")]
    Request(#[source] http::Error),
    #[error("{message}")]
    Refused { status: StatusCode, message: String },
    #[error("timed out after {seconds} s: {message}")]
    TimedOut { seconds: u64, message: String },
    #[error("not finished: {0}")]
    NeedsPromotion(String),
}

impl ClientError {
    /// Builds an error from an error response, including its message and field errors.
    pub fn refused(status: StatusCode, body: Value, raw: &[u8]) -> Self {
        let mut message = match body.get("message").and_then(Value::as_str) {
            Some(message) => message.to_string(),
            None => String::from_utf8_lossy(raw).trim().to_string(),
        };
        let locks = body.get("deployments").and_then(Value::as_array).and_then(|all| all.first());
        if let Some(id) = locks.and_then(|lock| lock.get("id")).and_then(Value::as_str)
            && status == StatusCode::CONFLICT
        {
            // The API's own message is written for API clients, not for CLI users.
            message = format!(
                "a deployment is in progress ({id}). Use --force to override it, or \
                 `bramble deployment ls` to see its progress"
            );
        }
        match body.get("details") {
            Some(Value::String(details)) => message.push_str(&format!(": {details}")),
            Some(Value::Array(details)) => {
                // Marathon also uses this message for valid JSON with a value of the wrong type.
                if message == "Invalid JSON" {
                    message = "Object is not valid".into();
                }
                let fields =
                    details.iter().filter_map(|detail| FieldError::deserialize(detail).ok());
                message.extend(fields.map(|field| format!("\n  {}", describe(&field))));
            }
            _ => {}
        }
        if message == NO_ROUTE {
            message = format!("{message}. {OTHER_RELEASE}");
        }
        if message.is_empty() {
            message = status.to_string();
        }
        ClientError::Refused { status, message }
    }

    /// Returns the process exit code for this error.
    pub fn exit_code(&self) -> u8 {
        match self {
            ClientError::Unreachable { .. } | ClientError::ClusterUnreachable { .. } => {
                EXIT_UNREACHABLE
            }
            ClientError::TimedOut { .. } => EXIT_TIMED_OUT,
            ClientError::NeedsPromotion(_) => EXIT_NEEDS_PROMOTION,
            _ => EXIT_REFUSED,
        }
    }

    /// Returns the HTTP status, if the API responded.
    pub fn status(&self) -> Option<StatusCode> {
        match self {
            ClientError::Refused { status, .. } => Some(*status),
            _ => None,
        }
    }
}

pub(super) fn login_at(address: &str) -> Operation {
    Operation::Login { url: format!("https://{address}") }
}
