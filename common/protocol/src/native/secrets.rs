//! Secret metadata.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// `GET /v1/bramble/secrets`: everything about secrets except their values.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Secrets {
    pub secrets: Vec<SecretView>,
}

/// A secret without its value; also the response to `PUT` of a secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SecretView {
    pub name: String,
    /// Starts at 1 and increases with each new value.
    pub version: u64,
    /// An RFC 3339 timestamp, such as `2015-02-05T11:45:31.026Z`.
    pub created_at: String,
    pub changed_at: String,
    /// Apps that reference the secret.
    pub apps: Vec<String>,
    /// Jobs that reference the secret.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub jobs: Vec<String>,
    /// Whether the cluster itself uses the secret.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub cluster: bool,
}
