//! Content negotiation: selects the response format and checks the request's content type.

use crate::error::ApiError;
use http::header::{ACCEPT, CONTENT_TYPE};
use http::{HeaderMap, HeaderValue};

pub(crate) const JSON: &str = "application/json";
pub(crate) const TEXT: &str = "text/plain";
pub(crate) const HTML: &str = "text/html";

/// Returns the format that the client prefers, or `None` if it accepts none of `media_types`. Ties
/// go to the earlier format.
///
/// If several ranges match a format, the most specific range determines its weight (RFC 9110,
/// 12.5.1).
pub(crate) fn negotiate<'a>(headers: &HeaderMap, media_types: &[&'a str]) -> Option<&'a str> {
    let ranges: Vec<MediaRange> = headers
        .get_all(ACCEPT)
        .iter()
        .filter_map(|value| value.to_str().ok())
        .flat_map(|value| value.split(','))
        .filter_map(MediaRange::parse)
        .collect();
    if ranges.is_empty() {
        return media_types.first().copied();
    }
    let mut best: Option<(u16, u8, &'a str)> = None;
    for media_type in media_types {
        let best_match = ranges
            .iter()
            .filter_map(|range| Some((range.specificity(media_type)?, range.weight)))
            .max();
        let Some((specificity, weight)) = best_match.filter(|(_, weight)| *weight > 0) else {
            continue;
        };
        if best.is_none_or(|(w, s, _)| (weight, specificity) > (w, s)) {
            best = Some((weight, specificity, media_type));
        }
    }
    best.map(|(_, _, media_type)| media_type)
}

/// Rejects a client that does not accept JSON.
pub(crate) fn require_json_accepted(headers: &HeaderMap) -> Result<(), ApiError> {
    negotiate(headers, &[JSON]).map(|_| ()).ok_or(ApiError::NotAcceptable)
}

/// Rejects a body whose content type is not JSON.
pub(crate) fn require_json_body(headers: &HeaderMap) -> Result<(), ApiError> {
    let Some(value) = headers.get(CONTENT_TYPE) else { return Ok(()) };
    let kind = media_type(value);
    let ok = matches!(kind.as_str(), "" | "*/*" | "application/*") || is_json(&kind);
    if ok { Ok(()) } else { Err(ApiError::MediaType) }
}

/// Returns whether the body's content type is JSON. Used by endpoints that accept any type.
pub(crate) fn has_json_content_type(headers: &HeaderMap) -> bool {
    headers.get(CONTENT_TYPE).is_some_and(|value| is_json(&media_type(value)))
}

fn is_json(kind: &str) -> bool {
    kind == JSON || kind.ends_with("+json")
}

/// Strips the parameters from a content type.
fn media_type(value: &HeaderValue) -> String {
    let value = value.to_str().unwrap_or_default();
    value.split(';').next().unwrap_or_default().trim().to_ascii_lowercase()
}

/// One media range of an `Accept` header.
struct MediaRange {
    kind: String,
    sub: String,
    /// The `q` value in thousandths.
    weight: u16,
}

impl MediaRange {
    fn parse(text: &str) -> Option<MediaRange> {
        let mut parts = text.split(';').map(str::trim);
        let name = parts.next().filter(|name| !name.is_empty())?.to_ascii_lowercase();
        // java.net.HttpURLConnection sends a bare `*` to mean `*/*`.
        let (kind, sub) = match name.as_str() {
            "*" => ("*", "*"),
            name => name.split_once('/')?,
        };
        let weight = parts
            .find_map(|p| p.strip_prefix("q="))
            .and_then(|q| q.parse::<f32>().ok())
            .map_or(1000, |q| (q.clamp(0.0, 1.0) * 1000.0) as u16);
        Some(MediaRange { kind: kind.to_string(), sub: sub.to_string(), weight })
    }

    /// Returns how specifically this range matches `media_type`, or `None` if it does not match.
    fn specificity(&self, media_type: &str) -> Option<u8> {
        let (kind, sub) = media_type.split_once('/')?;
        match (self.kind.as_str(), self.sub.as_str()) {
            ("*", _) => Some(0),
            (k, "*") if k == kind => Some(1),
            (k, s) if k == kind && s == sub => Some(2),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn negotiation_follows_the_accept_header() {
        let rows = [
            ("", Some(JSON)),
            ("*/*", Some(JSON)),
            ("*", Some(JSON)),
            ("text/plain", Some(TEXT)),
            ("text/*", Some(TEXT)),
            ("text/plain, */*", Some(TEXT)),
            ("text/plain;q=0.5, application/json", Some(JSON)),
            ("application/json;q=0.4, text/plain;q=0.5", Some(TEXT)),
            ("text/html, image/gif, *; q=.2, */*; q=.2", Some(JSON)),
            ("image/png", None),
            ("application/json;q=0", None),
            ("*/*, application/json;q=0", Some(TEXT)),
        ];
        for (accept, expected) in rows {
            let mut headers = HeaderMap::new();
            if !accept.is_empty() {
                headers.insert(ACCEPT, HeaderValue::from_static(accept));
            }
            assert_eq!(negotiate(&headers, &[JSON, TEXT]), expected, "{accept}");
        }
    }

    #[test]
    fn non_json_bodies_are_rejected() {
        let rows = [
            ("application/json", true),
            ("application/json; charset=utf-8", true),
            ("Application/JSON", true),
            ("application/vnd.x+json", true),
            ("*/*", true),
            ("text/plain", false),
            ("application/x-www-form-urlencoded", false),
        ];
        for (kind, ok) in rows {
            let mut headers = HeaderMap::new();
            headers.insert(CONTENT_TYPE, HeaderValue::from_static(kind));
            assert_eq!(require_json_body(&headers).is_ok(), ok, "{kind}");
        }
        assert!(require_json_body(&HeaderMap::new()).is_ok());
    }
}
