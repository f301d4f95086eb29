//! Serves the web UI.

mod live;
mod login;
mod logs;
mod parts;
pub(crate) mod recovery;
mod shared;
mod support;
mod usage;
mod views;

pub(crate) use live::live;
pub(crate) use login::{
    first_user, form_language, log_in, log_out, login_form, redirect_to_https, redirect_to_login,
    unavailable,
};
pub(crate) use logs::logs;
pub(crate) use parts::{
    backup, backups, certificates, drain, images, join, masters, os, os_log, protection, remedy,
    usage_of_app, usage_of_node, vendor_data, volumes, what_if,
};
pub(crate) use shared::WebUi;
pub(crate) use support::support_bundle;
pub(crate) use views::view;

use super::error::ApiError;
use super::transport::reply::{self, Reply};
use axum::body::Body;
use bramble_ui::{Language, assets};
use http::header::{ACCEPT_LANGUAGE, CACHE_CONTROL, CONTENT_SECURITY_POLICY, COOKIE};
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

/// Serves a static asset. Browsers may cache it if `version` identifies the current assets.
pub(crate) fn asset(version: &str, name: &str) -> Result<Reply, ApiError> {
    let (kind, content) = assets::find(name).ok_or(ApiError::NoRoute)?;
    let mut response = reply::typed(StatusCode::OK, kind, content);
    if version == *assets::VERSION {
        response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static(reply::IMMUTABLE));
    }
    Ok(response)
}

/// Returns the language that is selected in the web UI, or else the browser's.
fn language(headers: &HeaderMap) -> Language {
    let text = |name| headers.get(name).and_then(|value: &HeaderValue| value.to_str().ok());
    let preferred = text(COOKIE)
        .and_then(|all| all.split(';').find_map(|cookie| cookie.trim().strip_prefix("language=")));
    Language::from_accept_language(preferred.or_else(|| text(ACCEPT_LANGUAGE)).unwrap_or_default())
}

fn page(status: StatusCode, html: impl Into<Body>) -> Reply {
    let mut response = reply::typed(status, "text/html; charset=utf-8", html);
    response.headers_mut().insert(CONTENT_SECURITY_POLICY, HeaderValue::from_static(POLICY));
    response
}
