//! Access rules for HTTP routes, as Traefik's middlewares define them.

use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Middleware {
    /// For basic authentication, each as `USER:HASH`.
    pub users: Vec<String>,
    /// The allowed clients, as addresses or CIDR ranges.
    pub source_ranges: Vec<String>,
    /// The URL of an authentication server.
    pub forward_auth: Option<String>,
    /// The headers of that server's response that the app gets, separated by commas.
    pub response_headers: Option<String>,
    pub redirects_to_https: bool,
    /// The options that restrict nothing, and that bramble does not apply.
    pub ignored: Vec<String>,
}
