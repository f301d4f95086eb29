//! Serves the web UI.

mod login;
mod parts;
mod views;

pub(crate) use login::{
    first_user, log_in, log_out, login_form, redirect_to_https, redirect_to_login,
};
pub(crate) use parts::{backup, images, join, masters, usage_of_app, usage_of_node, volumes};
pub(crate) use views::{ViewCache, is_long_poll, view};

use super::error::ApiError;
use super::transport::reply::{self, Reply};
use axum::body::Body;
use bramble_ui::{Language, Texts};
use http::header::{ACCEPT_LANGUAGE, CONTENT_SECURITY_POLICY, COOKIE};
use http::{HeaderMap, HeaderValue, StatusCode, Uri};

/// Content Security Policy: all resources come from this node, and inline scripts are not allowed.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
    connect-src 'self'; form-action 'self'; base-uri 'none'; frame-ancestors 'none'";

/// The API prefix for the web UI. The session cookie is limited to `/ui`, because browsers send
/// cookies to every port of a host and apps must not receive it.
const API_PREFIX: &str = "/ui/api";

/// Strips the web UI's API prefix from a URI. Returns `None` if the URI does not have it.
pub(crate) fn strip_api_prefix(uri: &Uri) -> Option<Uri> {
    uri.path_and_query()?
        .as_str()
        .strip_prefix(API_PREFIX)
        .filter(|rest| rest.starts_with('/'))?
        .parse()
        .ok()
}

/// Serves a static asset of the web UI.
pub(crate) fn file(name: &str) -> Result<Reply, ApiError> {
    let file = bramble_ui::FILES.iter().find(|(file_name, ..)| *file_name == name);
    let (_, kind, content) = file.ok_or(ApiError::NoRoute)?;
    Ok(reply::typed(StatusCode::OK, kind, *content))
}

/// Returns the texts in the language selected in the web UI, or else the browser's.
fn texts(headers: &HeaderMap) -> &'static Texts {
    let text = |name| headers.get(name).and_then(|value: &HeaderValue| value.to_str().ok());
    let preferred = text(COOKIE)
        .and_then(|all| all.split(';').find_map(|cookie| cookie.trim().strip_prefix("language=")));
    Language::from_accept_language(preferred.or_else(|| text(ACCEPT_LANGUAGE)).unwrap_or_default())
        .texts()
}

fn page(status: StatusCode, html: impl Into<Body>) -> Reply {
    let mut response = reply::typed(status, "text/html; charset=utf-8", html);
    response.headers_mut().insert(CONTENT_SECURITY_POLICY, HeaderValue::from_static(POLICY));
    response
}
