//! The cluster's logins and CAs for registries.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A registry, without its password.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RegistryView {
    /// `HOST[:PORT]`. Docker Hub is `docker.io`.
    pub name: String,
    /// Absent without a login.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub username: Option<String>,
    pub has_ca: bool,
}

/// The body of `PUT /v1/bramble/registries/{registry}`. Omitted and empty fields stay unchanged.
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct RegistryChange {
    pub username: String,
    /// A password or an access token.
    pub password: String,
    /// The PEM certificate of the registry's CA, or its self-signed certificate.
    pub ca: String,
}
