//! Rewrites request and response headers.

use super::forwarded::{FORWARDED_PREFIX, Origin};
use super::location;
use bramble_core::services::HttpRoute;
use http::header::{
    CONNECTION, CONTENT_LENGTH, COOKIE, EXPECT, HOST, LOCATION, STRICT_TRANSPORT_SECURITY, TE,
    TRANSFER_ENCODING, UPGRADE,
};
use http::request::Parts;
use http::uri::{Authority, PathAndQuery, Scheme, Uri};
use http::{HeaderMap, HeaderName, HeaderValue, Version};
use hyper::body::Body;

/// Hop-by-hop headers, in addition to those listed in `Connection`.
static HOP_BY_HOP: [HeaderName; 4] = [
    CONNECTION,
    TRANSFER_ENCODING,
    HeaderName::from_static("keep-alive"),
    HeaderName::from_static("proxy-connection"),
];
/// The `Strict-Transport-Security` header value. `max-age` is half a year, in seconds.
const HSTS: HeaderValue = HeaderValue::from_static("max-age=15768000");

/// Marks a request to an external host (RFC 8586), and returns whether it had that mark already.
pub(super) fn is_loop(headers: &mut HeaderMap) -> bool {
    const CDN_LOOP: HeaderName = HeaderName::from_static("cdn-loop");
    let mark = HeaderValue::from_static("bramble");
    let has_mark = headers.get_all(CDN_LOOP).iter().any(|value| *value == mark);
    headers.append(CDN_LOOP, mark);
    has_mark
}

/// Returns the request's host in lowercase and without the port.
pub(super) fn host(uri: &Uri, headers: &HeaderMap) -> Option<String> {
    let authority = authority(uri, headers)?;
    let host = authority.host().trim_end_matches('.');
    (!host.is_empty()).then(|| host.to_ascii_lowercase())
}

/// Returns the host and port as the client sent them.
pub(super) fn authority(uri: &Uri, headers: &HeaderMap) -> Option<Authority> {
    uri.authority().cloned().or_else(|| headers.get(HOST)?.to_str().ok()?.parse().ok())
}

/// Returns why the `Host` header makes a request invalid (RFC 9112, section 3.2). `host` is the
/// result of [`host`], or empty.
pub(super) fn host_problem(headers: &HeaderMap, host: &str) -> Option<&'static str> {
    let mut lines = headers.get_all(HOST).into_iter();
    let first = lines.next()?;
    if lines.next().is_some() {
        return Some("it has more than one Host header");
    }
    // A task could take the part before the `@` for the host.
    let is_invalid = (host.is_empty() && !first.is_empty()) || first.as_bytes().contains(&b'@');
    is_invalid.then_some("its Host header is invalid")
}

/// Rewrites a client's request head for a task. Returns `None` if the URI cannot be forwarded.
pub(super) fn rewrite_request(
    parts: &mut Parts,
    body: &impl Body,
    route: &HttpRoute,
    origin: &Origin,
    http2: bool,
) -> Option<()> {
    let authority = parts.uri.authority().cloned();
    let request_path = parts.uri.path_and_query().map_or("/", PathAndQuery::as_str);
    let stripped = route.strip.as_deref().filter(|strip| request_path.starts_with(strip));
    let path: PathAndQuery = match stripped.and_then(|strip| request_path.strip_prefix(strip)) {
        Some(rest) => format!("/{}", rest.trim_start_matches('/')).parse().ok()?,
        // The path of an absolute URI may be empty.
        None if request_path == "/" => PathAndQuery::from_static("/"),
        None => parts.uri.path_and_query()?.clone(),
    };
    let upgrade = parts.headers.get(UPGRADE).cloned().filter(|_| parts.version < Version::HTTP_2);
    drop_connection_headers(&mut parts.headers);
    // Only an HTTP/1.1 client can be sent the task's `100 Continue`.
    if let Some(expect) = parts.headers.remove(EXPECT)
        && expect.as_bytes().eq_ignore_ascii_case(b"100-continue")
        && parts.version == Version::HTTP_11
        && !body.is_end_stream()
    {
        parts.headers.insert(EXPECT, expect);
    }
    // Without this header, hyper omits a body of unknown length from a GET request.
    if !http2 && !body.is_end_stream() && body.size_hint().exact().is_none() {
        parts.headers.insert(TRANSFER_ENCODING, HeaderValue::from_static("chunked"));
    }
    if let Some(upgrade) = upgrade {
        parts.headers.insert(UPGRADE, upgrade);
        parts.headers.insert(CONNECTION, HeaderValue::from_static("upgrade"));
    }
    if let Some(authority) = &authority {
        parts.headers.insert(HOST, HeaderValue::from_str(authority.as_str()).ok()?);
    }
    if parts.version == Version::HTTP_2 && !http2 {
        join_cookies(&mut parts.headers);
    }
    origin.write_headers(&mut parts.headers)?;
    if let Some(prefix) = stripped.and_then(|prefix| prefix.parse().ok()) {
        parts.headers.append(FORWARDED_PREFIX, prefix);
    }
    let mut uri = http::uri::Parts::default();
    uri.path_and_query = Some(path);
    if http2 {
        let is_tls = route.backend.as_ref().is_some_and(|backend| backend.tls);
        uri.scheme = Some(if is_tls { Scheme::HTTPS } else { Scheme::HTTP });
        uri.authority = authority;
        parts.headers.remove(HOST);
    }
    parts.uri = Uri::from_parts(uri).ok()?;
    parts.version = if http2 { Version::HTTP_2 } else { Version::HTTP_11 };
    Some(())
}

fn drop_connection_headers(headers: &mut HeaderMap) {
    // Most messages have none of them, and one pass is cheaper than hashing each name.
    if !headers.keys().any(|name| HOP_BY_HOP.contains(name) || name == UPGRADE || name == TE) {
        return;
    }
    let listed: Vec<HeaderName> = headers
        .get_all(CONNECTION)
        .iter()
        .filter_map(|value| value.to_str().ok())
        .flat_map(|value| value.split(','))
        .filter_map(|name| name.trim().parse().ok())
        .collect();
    for name in HOP_BY_HOP.iter().chain(&listed) {
        headers.remove(name);
    }
    headers.remove(UPGRADE);
    if headers.get(TE).is_some_and(|te| te != "trailers") {
        headers.remove(TE);
    }
}

/// Merges cookie headers. HTTP/2 sends a header per cookie, but HTTP/1.1 allows only a single
/// header.
fn join_cookies(headers: &mut HeaderMap) {
    let all: Vec<&[u8]> = headers.get_all(COOKIE).iter().map(HeaderValue::as_bytes).collect();
    if all.len() > 1
        && let Ok(joined) = HeaderValue::from_bytes(&all.join(&b"; "[..]))
    {
        headers.insert(COOKIE, joined);
    }
}

/// Rewrites a task's response headers for the client.
pub(super) fn rewrite_response(
    headers: &mut HeaderMap,
    route: &HttpRoute,
    (host, origin): (&str, &Origin),
    upgrade: bool,
) {
    // The transfer coding decides where the body ends (RFC 9112, section 6.3).
    if headers.contains_key(TRANSFER_ENCODING) {
        headers.remove(CONTENT_LENGTH);
    }
    if !upgrade {
        drop_connection_headers(headers);
    }
    if route.hsts {
        headers.insert(STRICT_TRANSPORT_SECURITY, HSTS);
    }
    let is_own_host = |other: &str| {
        origin.forwarded_host().into_iter().chain([host]).any(|own| own.eq_ignore_ascii_case(other))
    };
    if let Some(template) = &route.location
        && let Some(Ok(location)) = headers.get(LOCATION).map(|at| str::from_utf8(at.as_bytes()))
        && let Some(rewritten) = location::rewrite(location, template, is_own_host)
        && let Ok(rewritten) = HeaderValue::try_from(rewritten)
    {
        headers.insert(LOCATION, rewritten);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::services::http::ClientInfo;
    use http::Request;

    fn parts(uri: &str, headers: &[(&str, &str)]) -> Parts {
        let mut request = Request::get(uri);
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        request.body(()).expect("a request").into_parts().0
    }

    fn sample_client() -> ClientInfo {
        ClientInfo { client: "192.0.2.1:5000".parse().expect("an address"), port: 80, tls: false }
    }

    #[test]
    fn hosts_are_compared_without_case_and_port() {
        for (uri, header, want) in [
            ("/", "Shop.Example.com:8080", Some("shop.example.com")),
            ("/", "a.com.", Some("a.com")),
            ("http://B.com/x", "a.com", Some("b.com")),
            ("/", "[::1]:80", Some("[::1]")),
            ("/", "a b", None),
            ("/", "", None),
        ] {
            let parts = parts(uri, &[("host", header)]);
            assert_eq!(host(&parts.uri, &parts.headers).as_deref(), want, "{uri} {header}");
        }
    }

    #[test]
    fn forwarded_headers_are_added_and_hop_by_hop_headers_removed() {
        let mut head = parts(
            "/shop/cart?a=1",
            &[
                ("host", "a.com"),
                ("connection", "keep-alive, x-hop"),
                ("x-hop", "1"),
                ("x-forwarded-for", "198.51.100.7"),
                ("x-forwarded-proto", "https"),
                ("te", "gzip"),
                ("expect", "100-continue"),
            ],
        );
        let route = HttpRoute { strip: Some("/shop".into()), ..HttpRoute::default() };
        let origin = Origin::of(&head.headers, sample_client(), &[]);
        rewrite_request(&mut head, &String::new(), &route, &origin, false)
            .expect("a plain address");
        assert_eq!(head.uri, "/cart?a=1");
        assert!(head.headers.remove("x-forwarded-server").is_some());
        let mut lines: Vec<String> = head
            .headers
            .iter()
            .map(|(name, value)| format!("{name}: {}", value.to_str().expect("text")))
            .collect();
        lines.sort();
        let want = [
            "host: a.com",
            "x-forwarded-for: 192.0.2.1",
            "x-forwarded-host: a.com",
            "x-forwarded-port: 80",
            "x-forwarded-prefix: /shop",
            "x-forwarded-proto: http",
            "x-real-ip: 192.0.2.1",
        ];
        assert_eq!(lines, want);
    }
}
