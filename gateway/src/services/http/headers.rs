//! Rewrites request and response headers.

use super::ClientInfo;
use bramble_core::services::HttpRoute;
use http::header::{
    CONNECTION, COOKIE, EXPECT, HOST, LOCATION, SET_COOKIE, STRICT_TRANSPORT_SECURITY, TE,
    TRANSFER_ENCODING, UPGRADE,
};
use http::request::Parts;
use http::uri::{Authority, PathAndQuery, Scheme, Uri};
use http::{HeaderMap, HeaderName, HeaderValue, Version};

/// marathon-lb's sticky session cookie, which identifies the client's task.
const COOKIE_NAME: &str = "mesosphere_server_id";
const FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
const FORWARDED_PORT: HeaderName = HeaderName::from_static("x-forwarded-port");
const FORWARDED_PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");
/// Hop-by-hop headers, in addition to those listed in `Connection`.
const HOP_BY_HOP: [HeaderName; 4] = [
    CONNECTION,
    TRANSFER_ENCODING,
    HeaderName::from_static("keep-alive"),
    HeaderName::from_static("proxy-connection"),
];
/// The `Strict-Transport-Security` header value. `max-age` is half a year, in seconds.
const HSTS: HeaderValue = HeaderValue::from_static("max-age=15768000");

/// Returns the request's host in lowercase and without the port.
pub(super) fn host(uri: &Uri, headers: &HeaderMap) -> Option<String> {
    let authority = match uri.authority() {
        Some(authority) => authority.clone(),
        None => headers.get(HOST)?.to_str().ok()?.parse::<Authority>().ok()?,
    };
    let host = authority.host().trim_end_matches('.');
    (!host.is_empty()).then(|| host.to_ascii_lowercase())
}

/// Rewrites a client's request head for a task. Returns `None` if the URI cannot be forwarded.
pub(super) fn rewrite_request(
    parts: &mut Parts,
    route: &HttpRoute,
    client_info: ClientInfo,
    http2: bool,
) -> Option<()> {
    let authority = parts.uri.authority().cloned();
    let request_path = parts.uri.path_and_query().map_or("/", PathAndQuery::as_str);
    let path: PathAndQuery =
        match route.strip.as_deref().and_then(|strip| request_path.strip_prefix(strip)) {
            Some(rest) => format!("/{}", rest.trim_start_matches('/')).parse().ok()?,
            None => request_path.parse().ok()?,
        };
    let upgrade = parts.headers.get(UPGRADE).cloned().filter(|_| parts.version < Version::HTTP_2);
    drop_connection_headers(&mut parts.headers);
    parts.headers.remove(EXPECT);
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
    let text = |text: String| HeaderValue::from_str(&text).ok();
    let client = text(client_info.client.ip().to_canonical().to_string())?;
    parts.headers.append(FORWARDED_FOR, client);
    parts.headers.insert(FORWARDED_PORT, text(client_info.port.to_string())?);
    let protocol = if client_info.tls { "https" } else { "http" };
    parts.headers.insert(FORWARDED_PROTO, HeaderValue::from_static(protocol));
    let mut uri = http::uri::Parts::default();
    uri.path_and_query = Some(path);
    if http2 {
        uri.scheme = Some(Scheme::HTTP);
        uri.authority = authority;
        parts.headers.remove(HOST);
    }
    parts.uri = Uri::from_parts(uri).ok()?;
    parts.version = if http2 { Version::HTTP_2 } else { Version::HTTP_11 };
    Some(())
}

fn drop_connection_headers(headers: &mut HeaderMap) {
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

/// Removes the gateway's sticky session cookie and returns the task that it identifies.
pub(super) fn take_cookie(headers: &mut HeaderMap) -> Option<u64> {
    let mut found = None;
    let mut others = Vec::new();
    for value in headers.get_all(COOKIE) {
        let Ok(text) = value.to_str() else { continue };
        for cookie in text.split(';').map(str::trim).filter(|cookie| !cookie.is_empty()) {
            match cookie.split_once('=') {
                Some((COOKIE_NAME, id)) => found = u64::from_str_radix(id, 16).ok(),
                _ => others.push(cookie.to_string()),
            }
        }
    }
    if found.is_some() {
        headers.remove(COOKIE);
        if let Ok(rest) = HeaderValue::from_str(&others.join("; "))
            && !others.is_empty()
        {
            headers.insert(COOKIE, rest);
        }
    }
    found
}

/// Rewrites a task's response headers for the client. `sticky` is the task to pin the client to.
pub(super) fn rewrite_response(
    headers: &mut HeaderMap,
    route: &HttpRoute,
    host: &str,
    upgrade: bool,
    sticky: Option<u64>,
) {
    if !upgrade {
        drop_connection_headers(headers);
    }
    if route.hsts {
        headers.insert(STRICT_TRANSPORT_SECURITY, HSTS);
    }
    if let Some(id) = sticky
        && let Ok(cookie) = HeaderValue::from_str(&format!("{COOKIE_NAME}={id:x}; path=/"))
    {
        headers.append(SET_COOKIE, cookie);
    }
    if let Some(to) = &route.location
        && headers
            .get(LOCATION)
            .and_then(|at| at.to_str().ok())
            .is_some_and(|at| is_same_host(at, host))
        && let Ok(to) = HeaderValue::from_str(to)
    {
        headers.insert(LOCATION, to);
    }
}

/// Returns whether a redirect points to the same host.
fn is_same_host(location: &str, host: &str) -> bool {
    if location.starts_with('/') {
        return true;
    }
    let Ok(uri) = location.parse::<Uri>() else { return false };
    uri.host().is_some_and(|other| other.eq_ignore_ascii_case(host))
}

#[cfg(test)]
mod tests {
    use super::*;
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
        rewrite_request(&mut head, &route, sample_client(), false).expect("a plain address");
        assert_eq!(head.uri, "/cart?a=1");
        let mut lines: Vec<String> = head
            .headers
            .iter()
            .map(|(name, value)| format!("{name}: {}", value.to_str().expect("text")))
            .collect();
        lines.sort();
        let want = [
            "host: a.com",
            "x-forwarded-for: 192.0.2.1",
            "x-forwarded-for: 198.51.100.7",
            "x-forwarded-port: 80",
            "x-forwarded-proto: http",
        ];
        assert_eq!(lines, want);
    }

    #[test]
    fn the_sticky_cookie_is_not_forwarded() {
        let cookie = "a=1; mesosphere_server_id=ff; b=2";
        let mut headers = parts("/", &[("cookie", cookie)]).headers;
        assert_eq!(take_cookie(&mut headers), Some(255));
        assert_eq!(headers[COOKIE], "a=1; b=2");
        assert_eq!(take_cookie(&mut headers), None);
        let mut headers = parts("/", &[("cookie", "mesosphere_server_id=1")]).headers;
        assert_eq!((take_cookie(&mut headers), headers.get(COOKIE)), (Some(1), None));
    }

    #[test]
    fn same_host_redirects_are_rewritten() {
        let route = HttpRoute { location: Some("/shop".into()), ..HttpRoute::default() };
        for (from, want) in [
            ("/", "/shop"),
            ("https://A.com:8443/x", "/shop"),
            ("https://b.com/x", "https://b.com/x"),
        ] {
            let mut headers = parts("/", &[("location", from)]).headers;
            rewrite_response(&mut headers, &route, "a.com", false, None);
            assert_eq!(headers[LOCATION], want, "{from}");
        }
    }
}
