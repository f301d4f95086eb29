//! gzip compression for clients that accept it (Marathon's contract, section 1).
//!
//! Only buffered responses with compressible content types are compressed. Streams never are,
//! because the compressor would hold back their chunks.

use super::accept;
use super::reply::Reply;
use crate::limits::{GZIP_BYTES_MAX, GZIP_BYTES_MIN};
use axum::body::{Body, HttpBody};
use flate2::Compression;
use flate2::write::GzEncoder;
use http::header::{
    ACCEPT_ENCODING, CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_RANGE, CONTENT_TYPE, VARY,
};
use http::{HeaderMap, HeaderValue};
use http_body_util::BodyExt;
use std::io::Write;

/// Compresses a response if the client accepts gzip and the size and content type make it
/// worthwhile.
pub(crate) async fn gzip(request: &HeaderMap, response: Reply) -> Reply {
    let Some(bytes) = response.body().size_hint().exact() else { return response };
    if !(GZIP_BYTES_MIN..=GZIP_BYTES_MAX).contains(&bytes) || !is_compressible(response.headers()) {
        return response;
    }
    let (mut parts, body) = response.into_parts();
    parts.headers.append(VARY, HeaderValue::from_static("Accept-Encoding"));
    if !accepts_gzip(request) {
        return Reply::from_parts(parts, body);
    }
    // A body of known size is already in memory, so reading it cannot block or fail.
    let uncompressed = match body.collect().await {
        Ok(collected) => collected.to_bytes(),
        Err(error) => {
            tracing::error!(%error, "failed to read buffered response");
            return Reply::from_parts(parts, Body::empty());
        }
    };
    let input = uncompressed.clone();
    let compressed = tokio::task::spawn_blocking(move || encode(&input)).await;
    let Ok(Ok(compressed)) = compressed else {
        return Reply::from_parts(parts, Body::from(uncompressed));
    };
    parts.headers.insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    parts.headers.remove(CONTENT_LENGTH);
    Reply::from_parts(parts, Body::from(compressed))
}

pub(crate) fn encode(uncompressed: &[u8]) -> std::io::Result<Vec<u8>> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(uncompressed)?;
    encoder.finish()
}

fn is_compressible(headers: &HeaderMap) -> bool {
    let kind = headers.get(CONTENT_TYPE).and_then(|kind| kind.to_str().ok()).unwrap_or_default();
    let kind = kind.split(';').next().unwrap_or_default();
    [accept::JSON, accept::TEXT, accept::HTML, "text/css", "text/javascript"].contains(&kind)
        && !headers.contains_key(CONTENT_ENCODING)
        && !headers.contains_key(CONTENT_RANGE)
}

/// Returns whether `Accept-Encoding` lists gzip or `*` with a nonzero weight.
fn accepts_gzip(request: &HeaderMap) -> bool {
    let values = request.get_all(ACCEPT_ENCODING).iter().filter_map(|value| value.to_str().ok());
    let mut wildcard = false;
    for coding in values.flat_map(|value| value.split(',')) {
        let mut parts = coding.split(';').map(str::trim);
        let name = parts.next().unwrap_or_default().to_ascii_lowercase();
        let weight = parts.find_map(|part| part.strip_prefix("q="));
        let accepted = weight.is_none_or(|q| q.parse::<f32>().is_ok_and(|q| q > 0.0));
        match name.as_str() {
            "gzip" | "x-gzip" => return accepted,
            "*" => wildcard = accepted,
            _ => {}
        }
    }
    wildcard
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gzip_follows_accept_encoding() {
        let rows = [
            ("", false),
            ("gzip", true),
            ("deflate, GZIP", true),
            ("gzip;q=0.5", true),
            ("gzip;q=0, *", false),
            ("*", true),
            ("*;q=0", false),
            ("identity", false),
            ("gzip;q=nonsense", false),
        ];
        for (text, expected) in rows {
            let mut headers = HeaderMap::new();
            headers.insert(ACCEPT_ENCODING, HeaderValue::from_static(text));
            assert_eq!(accepts_gzip(&headers), expected, "{text}");
        }
        assert!(!accepts_gzip(&HeaderMap::new()));
    }
}
