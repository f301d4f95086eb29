//! Responses that the gateway generates itself.

use super::body::ResponseBody;
use bytes::Bytes;
use http::header::{ACCEPT, CACHE_CONTROL, CONTENT_TYPE, LOCATION, WWW_AUTHENTICATE};
use http::{HeaderMap, HeaderValue, Response, StatusCode};

/// Returns a one-sentence error response: HTML for browsers, plain text for other clients. `accept`
/// is the request's `Accept` header.
pub(super) fn page(
    status: StatusCode,
    accept: Option<&HeaderValue>,
    text: &str,
) -> Response<ResponseBody> {
    let accepts = accept.and_then(|accept| accept.to_str().ok()).unwrap_or_default();
    let (kind, text) = if accepts.contains("text/html") {
        ("text/html; charset=utf-8", html(status, text))
    } else {
        ("text/plain; charset=utf-8", format!("{text}\n"))
    };
    let mut response = Response::new(ResponseBody::Page(Some(Bytes::from(text))));
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(kind));
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}

/// Returns a machine-readable text response.
pub(super) fn text(text: String) -> Response<ResponseBody> {
    Response::new(ResponseBody::Page(Some(Bytes::from(text))))
}

fn html(status: StatusCode, text: &str) -> String {
    let text = text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
    format!(
        "<!doctype html><html lang=\"en\"><meta charset=\"utf-8\"><title>{status}</title>\
         <h1>{status}</h1><p>{text}</p></html>\n"
    )
}

/// Returns a redirect, or `None` if the location is not a valid header value.
pub(super) fn redirect(to: &str) -> Option<Response<ResponseBody>> {
    let mut response = Response::new(ResponseBody::Page(None));
    *response.status_mut() = StatusCode::MOVED_PERMANENTLY;
    response.headers_mut().insert(LOCATION, HeaderValue::from_str(to).ok()?);
    Some(response)
}

/// Returns a basic authentication challenge.
pub(super) fn unauthorized(headers: &HeaderMap, realm: &str) -> Response<ResponseBody> {
    let text = "a username and password are required";
    let mut response = page(StatusCode::UNAUTHORIZED, headers.get(ACCEPT), text);
    let realm = realm.replace(['"', '\\'], "");
    if let Ok(value) = HeaderValue::from_str(&format!("Basic realm=\"{realm}\"")) {
        response.headers_mut().insert(WWW_AUTHENTICATE, value);
    }
    response
}
