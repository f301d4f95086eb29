//! Users and their tokens.

use bramble_core::model::{Permissions, Role};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Response to `GET /v1/bramble/whoami`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct WhoAmI {
    /// Absent for a local user on the node and with `open-api`; both have all permissions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// The user's role in each group.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub rights: Permissions,
}

/// Response to `GET /v1/bramble/users`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Users {
    pub users: Vec<UserView>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct UserView {
    pub name: String,
    pub rights: Permissions,
    pub has_password: bool,
    pub tokens: Vec<TokenView>,
    pub created_at: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TokenView {
    pub name: String,
    pub created_at: String,
    /// Absent if the token never expires.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<String>,
    /// The tokens with which it was created, directly or indirectly, as `USER/NAME`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub derived_from: Vec<String>,
}

/// Response to `PUT /v1/bramble/users/{user}/tokens/{token}`. No other response contains the token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct NewToken {
    pub user: String,
    pub name: String,
    pub token: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub created_at: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<String>,
}

/// Response to `POST /v1/bramble/first-user`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FirstUser {
    /// The setup code that creates the first user in the web UI.
    pub code: String,
}

/// Body of `PUT /v1/bramble/users/{user}`. Omitted fields stay unchanged.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct UserUpdate {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub password: Option<String>,
    /// Required to change one's own password with a token.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub current_password: Option<String>,
    /// Fail if the user exists.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub create: bool,
    /// Roles by group.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rights: Option<BTreeMap<String, Role>>,
    /// Roles to grant. The user's roles in other groups stay unchanged.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub grant: BTreeMap<String, Role>,
    /// Groups in which the user loses their role.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub revoke: Vec<String>,
}

/// Body of `PUT /v1/bramble/whoami`.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct PasswordChange {
    pub password: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub current_password: Option<String>,
}

pub const TOKEN_DAYS_DEFAULT: u32 = 90;

/// Body of `PUT /v1/bramble/users/{user}/tokens/{token}`.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct TokenChange {
    /// Lifetime in days. The default is 90.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub days: Option<u32>,
    /// Makes the token valid until it is revoked.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub permanent: bool,
    /// Allows the new token to outlive the token that authenticated the request.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub current_password: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct GrantView {
    pub group: String,
    pub grant: String,
}

/// Body of `PATCH /v1/bramble/grants`. A grant has a form such as `port:443`.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct GrantChange {
    pub group: String,
    #[serde(default)]
    pub add: Vec<String>,
    #[serde(default)]
    pub remove: Vec<String>,
}
