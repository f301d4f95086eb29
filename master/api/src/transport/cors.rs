//! CORS headers (`--access-control-allow-origin`; Marathon's contract, 1.1).
//!
//! They only allow reads: `access` rejects cross-site changes regardless of this setting.

use http::header::{
    ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS, ACCESS_CONTROL_ALLOW_ORIGIN,
    ACCESS_CONTROL_MAX_AGE, ACCESS_CONTROL_REQUEST_HEADERS, ORIGIN, VARY,
};
use http::{HeaderMap, HeaderValue};

const METHODS: &str = "GET, HEAD, OPTIONS";
/// Seconds for which a browser may cache a preflight response.
const MAX_AGE: &str = "86400";

/// Adds the headers that tell a browser whether the requesting page may read the response.
pub(crate) fn allow(allowed: &[String], request: &HeaderMap, response: &mut HeaderMap) {
    let Some(first) = allowed.first() else { return };
    let origin = request.get(ORIGIN).and_then(|origin| origin.to_str().ok());
    let matched = origin.and_then(|o| allowed.iter().find(|a| a.eq_ignore_ascii_case(o)));
    // The header holds one origin. If several are allowed, echo the request's.
    let allow_origin = match matched {
        _ if allowed.iter().any(|a| a == "*") => "*",
        Some(matched) => matched,
        None => first,
    };
    let Ok(allow_origin) = HeaderValue::from_str(allow_origin) else { return };
    response.insert(ACCESS_CONTROL_ALLOW_ORIGIN, allow_origin);
    if allowed.len() > 1 {
        response.append(VARY, HeaderValue::from_static("Origin"));
    }
    if let Some(requested) = request.get(ACCESS_CONTROL_REQUEST_HEADERS) {
        response.insert(ACCESS_CONTROL_ALLOW_HEADERS, requested.clone());
    }
    response.insert(ACCESS_CONTROL_ALLOW_METHODS, HeaderValue::from_static(METHODS));
    response.insert(ACCESS_CONTROL_MAX_AGE, HeaderValue::from_static(MAX_AGE));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_allowed_origin_is_echoed() {
        let rows: [(&[&str], &str, Option<&str>); 6] = [
            (&[], "http://a", None),
            (&["*"], "http://a", Some("*")),
            (&["http://a"], "", Some("http://a")),
            (&["http://a"], "http://b", Some("http://a")),
            (&["http://a", "http://b"], "http://b", Some("http://b")),
            (&["http://a", "*"], "http://b", Some("*")),
        ];
        for (allowed, origin, expected) in rows {
            let allowed: Vec<String> = allowed.iter().map(ToString::to_string).collect();
            let (mut request, mut response) = (HeaderMap::new(), HeaderMap::new());
            if !origin.is_empty() {
                request.insert(ORIGIN, HeaderValue::from_str(origin).unwrap());
            }
            allow(&allowed, &request, &mut response);
            let allow_origin =
                response.get(ACCESS_CONTROL_ALLOW_ORIGIN).map(|v| v.to_str().unwrap());
            assert_eq!(allow_origin, expected, "{allowed:?} {origin}");
            assert_eq!(response.contains_key(VARY), allowed.len() > 1);
        }
    }
}
