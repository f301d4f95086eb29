//! The middlewares that the routes of all apps can name.

use bramble_core::model::State;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A middleware, without its password hashes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct MiddlewareView {
    pub name: String,
    /// The users of basic authentication.
    pub users: Vec<String>,
    pub source_ranges: Vec<String>,
    /// The URL of the authentication server.
    pub forward_auth: Option<String>,
    pub redirects_to_https: bool,
    /// The options that restrict nothing, and that bramble does not apply.
    pub ignored: Vec<String>,
    /// The apps that name it.
    pub apps: Vec<String>,
}

impl MiddlewareView {
    pub fn of(state: &State, name: &str) -> Option<Self> {
        let middleware = state.middlewares.get(name)?.clone();
        let users = middleware.users.iter().filter_map(|user| user.split_once(':'));
        Some(Self {
            name: name.into(),
            users: users.map(|(name, _)| name.into()).collect(),
            source_ranges: middleware.source_ranges,
            forward_auth: middleware.forward_auth,
            redirects_to_https: middleware.redirects_to_https,
            ignored: middleware.ignored,
            apps: state.middleware_users(name).map(ToString::to_string).collect(),
        })
    }
}

/// The body of `PUT /v1/bramble/middlewares/{name}`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct MiddlewareDefinition {
    /// Traefik's options, as its labels name them after the middleware, such as `forwardauth.address`.
    pub options: BTreeMap<String, String>,
}
