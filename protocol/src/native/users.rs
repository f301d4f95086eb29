//! Users and their tokens.

use bramble_core::model::Permissions;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Response to `GET /v1/bramble/whoami`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WhoAmI {
    /// Absent for a local user on the node and with `open-api`; both have all permissions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// The user's role in each group.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub rights: Permissions,
}

/// Response to `GET /v1/bramble/users`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Users {
    pub users: Vec<UserView>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct UserView {
    pub name: String,
    pub rights: Permissions,
    pub has_password: bool,
    pub tokens: Vec<TokenView>,
    pub created_at: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct TokenView {
    pub name: String,
    pub created_at: String,
    /// Absent if the token never expires.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<String>,
}

/// Response to `PUT /v1/bramble/users/{user}/tokens/{token}`. No other response contains the token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct NewToken {
    pub user: String,
    pub name: String,
    pub token: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<String>,
}

/// Response to `POST /v1/bramble/first-user`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FirstUser {
    /// The setup code that creates the first user in the web UI.
    pub code: String,
}
