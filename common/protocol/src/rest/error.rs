//! Error bodies with Marathon's messages (Marathon's contract, section 1.3). The API layer sets the
//! HTTP status codes.

use bramble_core::model::{AppId, DeploymentId};
use bramble_core::validate::Violation;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The message with which every version responds to an unknown route.
pub const NO_ROUTE: &str = "URI not found";

/// The errors at one JSON path of a request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FieldError {
    /// For example `/container/docker/image` or `/apps(0)/id`. `/` refers to the whole body.
    pub path: String,
    /// Marathon's error code or message, followed by a hint if the code is not self-explanatory.
    pub errors: Vec<String>,
}

impl FieldError {
    /// Creates a single error at `path`.
    pub fn new(path: impl Into<String>, error: impl Into<String>) -> Self {
        Self { path: path.into(), errors: vec![error.into()] }
    }
}

/// An error response body. It always has a `message`, which clients print if they cannot parse the
/// rest.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct ErrorBody {
    pub message: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub details: Option<Details>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deployments: Option<Vec<DeploymentRef>>,
}

#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(untagged)]
pub enum Details {
    Text(String),
    Fields(Vec<FieldError>),
}

/// `{"id":"<uuid>"}`, used in apps and in the error body for a locked app.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct DeploymentRef {
    pub id: String,
}

impl From<&DeploymentId> for DeploymentRef {
    fn from(id: &DeploymentId) -> Self {
        Self { id: id.to_string() }
    }
}

impl ErrorBody {
    /// Creates a body with only a message.
    pub fn message(message: impl Into<String>) -> Self {
        Self { message: message.into(), details: None, deployments: None }
    }

    /// Malformed JSON (400). `details` holds the parser's message.
    pub fn malformed_json(parser_text: impl Into<String>) -> Self {
        let details = Some(Details::Text(parser_text.into()));
        Self { details, ..Self::message("Invalid JSON") }
    }

    /// The body is not JSON, or is a JSON type that cannot be a definition (400).
    pub fn not_json(details: impl Into<String>) -> Self {
        let details = Some(Details::Text(details.into()));
        Self { details, ..Self::message("Please specify data in JSON format") }
    }

    /// Type errors or schema violations (422).
    pub fn invalid_json(fields: Vec<FieldError>) -> Self {
        Self { details: Some(Details::Fields(fields)), ..Self::message("Invalid JSON") }
    }

    /// Semantic validation errors (422).
    pub fn validation_failed(fields: Vec<FieldError>) -> Self {
        Self { details: Some(Details::Fields(fields)), ..Self::message("Object is not valid") }
    }

    /// Semantic validation errors reported by `core` (422).
    pub fn violations(violations: &[Violation]) -> Self {
        Self::validation_failed(fields(violations))
    }

    /// An affected app is locked by running deployments (409).
    pub fn locked(ids: &[DeploymentId]) -> Self {
        let message = "App is locked by one or more deployments. Override with the option \
                       '?force=true'. View details at '/v2/deployments/<DEPLOYMENT_ID>'.";
        let deployments = Some(ids.iter().map(DeploymentRef::from).collect());
        Self { deployments, ..Self::message(message) }
    }

    /// An app with this ID already exists (409).
    pub fn app_exists(id: &AppId) -> Self {
        Self::message(format!("An app with id [{id}] already exists."))
    }

    /// A bad timestamp (422).
    pub fn bad_timestamp(text: &str) -> Self {
        Self::message(format!(
            "Invalid timestamp provided '{text}'. Expecting ISO-8601 datetime string."
        ))
    }

    /// The JSON value to send.
    pub fn to_value(&self) -> Value {
        serde_json::to_value(self).unwrap_or(Value::Null)
    }
}

/// Groups violations by path, in order of first appearance.
pub fn fields(violations: &[Violation]) -> Vec<FieldError> {
    let mut out: Vec<FieldError> = Vec::new();
    for violation in violations {
        match out.iter_mut().find(|f| f.path == violation.path) {
            Some(field) => field.errors.push(violation.message.clone()),
            None => out.push(FieldError::new(&*violation.path, &*violation.message)),
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bodies_have_marathons_shape() {
        let grouped = ErrorBody::violations(&[
            Violation::new("/a", "one"),
            Violation::new("/b", "two"),
            Violation::new("/a", "three"),
        ]);
        assert_eq!(
            serde_json::to_string(&grouped).unwrap(),
            r#"{"message":"Object is not valid","details":[{"path":"/a","errors":["one","three"]},{"path":"/b","errors":["two"]}]}"#
        );
        assert_eq!(
            serde_json::to_string(&ErrorBody::malformed_json("EOF")).unwrap(),
            r#"{"message":"Invalid JSON","details":"EOF"}"#
        );
        let locked = ErrorBody::locked(&[DeploymentId::new("d")]);
        assert_eq!(
            serde_json::to_string(&locked).unwrap(),
            r#"{"message":"App is locked by one or more deployments. Override with the option '?force=true'. View details at '/v2/deployments/<DEPLOYMENT_ID>'.","deployments":[{"id":"d"}]}"#
        );
    }
}
