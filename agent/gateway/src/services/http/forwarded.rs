//! Determines the real client of a request, and passes it to the task in `X-Forwarded-*` headers.
//!
//! These headers are believed only if the connection comes from a trusted proxy.

use super::ClientInfo;
use bramble_core::services::Cidr;
use http::header::{FORWARDED, HOST};
use http::uri::Authority;
use http::{HeaderMap, HeaderName, HeaderValue};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::LazyLock;

const FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
const FORWARDED_HOST: HeaderName = HeaderName::from_static("x-forwarded-host");
const FORWARDED_PORT: HeaderName = HeaderName::from_static("x-forwarded-port");
const FORWARDED_PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");
const FORWARDED_SERVER: HeaderName = HeaderName::from_static("x-forwarded-server");
pub(super) const FORWARDED_PREFIX: HeaderName = HeaderName::from_static("x-forwarded-prefix");
const REAL_IP: HeaderName = HeaderName::from_static("x-real-ip");
static HOSTNAME: LazyLock<Option<HeaderValue>> =
    LazyLock::new(|| nix::unistd::gethostname().ok()?.to_str()?.parse().ok());

/// Whether frameworks read the client or its request from a header. Only a trusted proxy may send it. CGI and its
/// successors do not distinguish `_` from `-`.
fn is_proxy_only(name: &HeaderName) -> bool {
    const TRAEFIK_HEADERS: [&str; 11] = [
        "x-forwarded-for",
        "x-forwarded-host",
        "x-forwarded-method",
        "x-forwarded-port",
        "x-forwarded-prefix",
        "x-forwarded-proto",
        "x-forwarded-server",
        "x-forwarded-tls-client-cert",
        "x-forwarded-tls-client-cert-info",
        "x-forwarded-uri",
        "x-real-ip",
    ];
    let text = name.as_str();
    name == FORWARDED
        || (text.starts_with('x') && TRAEFIK_HEADERS.contains(&&*text.replace('_', "-")))
}
/// The client of a trusted proxy that names no valid address. The proxy's own address would pass
/// allow-lists that are not meant for its clients.
const UNKNOWN_CLIENT: IpAddr = IpAddr::V4(Ipv4Addr::UNSPECIFIED);
const HTTP_PORT: u16 = 80;
const HTTPS_PORT: u16 = 443;

/// The origin of a request, as the outermost trusted proxy or else the gateway itself saw it.
#[derive(Debug)]
pub(super) struct Origin {
    /// The connection to the gateway.
    pub connection: ClientInfo,
    pub client: IpAddr,
    pub https: bool,
    port: u16,
    /// The host that the client requested from a trusted proxy.
    host: Option<Authority>,
    is_trusted: bool,
}

impl Origin {
    pub fn of(headers: &HeaderMap, connection: ClientInfo, trusted_proxies: &[Cidr]) -> Origin {
        let trusts = |ip: IpAddr| trusted_proxies.iter().any(|net| net.contains(ip));
        let (client, https, port) =
            (connection.client.ip().to_canonical(), connection.tls, connection.port);
        let mut origin =
            Origin { connection, client, https, port, host: None, is_trusted: trusts(client) };
        if !origin.is_trusted {
            return origin;
        }
        // Each proxy appends its peer, so entries before the last untrusted one may be forged.
        let lines = headers.get_all(FORWARDED_FOR).into_iter().rev();
        let hops = lines.flat_map(|line| line.as_bytes().rsplit(|byte| *byte == b','));
        for hop in hops.map(<[u8]>::trim_ascii).filter(|hop| !hop.is_empty()) {
            let address = parse_address(hop);
            origin.client = address.unwrap_or(UNKNOWN_CLIENT);
            if !address.is_some_and(trusts) {
                break;
            }
        }
        let first = |name| Some(headers.get(name)?.to_str().ok()?.split(',').next()?.trim());
        if let Some(scheme) = first(FORWARDED_PROTO) {
            origin.https = ["https", "wss"].iter().any(|name| scheme.eq_ignore_ascii_case(name));
            origin.port = if origin.https { HTTPS_PORT } else { HTTP_PORT };
        }
        origin.host = first(FORWARDED_HOST).and_then(|host| host.parse().ok());
        let port = first(FORWARDED_PORT).and_then(|port| port.parse().ok());
        origin.port = port.or_else(|| origin.host.as_ref()?.port_u16()).unwrap_or(origin.port);
        origin
    }

    /// Returns the host that the client requested from a trusted proxy, without its port.
    pub fn forwarded_host(&self) -> Option<&str> {
        self.host.as_ref().map(Authority::host)
    }

    /// Sets the forwarding headers that Traefik sets, each as a single line.
    pub fn write_headers(&self, headers: &mut HeaderMap) -> Option<()> {
        let peer = self.connection.client.ip().to_canonical().to_string();
        let chain = if self.is_trusted {
            let lines = headers.get_all(FORWARDED_FOR).into_iter().map(HeaderValue::as_bytes);
            let hops: Vec<&[u8]> =
                lines.filter(|line| !line.is_empty()).chain([peer.as_bytes()]).collect();
            HeaderValue::from_bytes(&hops.join(&b", "[..]))
        } else {
            for name in Vec::from_iter(headers.keys().filter(|name| is_proxy_only(name)).cloned()) {
                headers.remove(name);
            }
            HeaderValue::from_str(&peer)
        };
        headers.insert(FORWARDED_FOR, chain.ok()?);
        headers.insert(FORWARDED_PORT, self.port.into());
        let scheme = if self.https { "https" } else { "http" };
        headers.insert(FORWARDED_PROTO, HeaderValue::from_static(scheme));
        let host = match &self.host {
            Some(host) => host.as_str().parse().ok(),
            None => headers.get(HOST).cloned(),
        };
        match host {
            Some(host) => headers.insert(FORWARDED_HOST, host),
            None => headers.remove(FORWARDED_HOST),
        };
        headers.entry(REAL_IP).or_insert(self.client.to_string().try_into().ok()?);
        if let Some(hostname) = HOSTNAME.clone() {
            headers.insert(FORWARDED_SERVER, hostname);
        }
        Some(())
    }
}

/// Parses an entry of `X-Forwarded-For`. Some proxies include the client's port.
fn parse_address(entry: &[u8]) -> Option<IpAddr> {
    let text = str::from_utf8(entry).ok()?;
    let with_port = || text.parse().ok().map(|address: SocketAddr| address.ip());
    Some(text.parse().ok().or_else(with_port)?.to_canonical())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn origin(peer: &str, lines: &[(&'static str, &'static str)]) -> (Origin, HeaderMap) {
        let header =
            |&(name, value)| (HeaderName::from_static(name), HeaderValue::from_static(value));
        let mut headers: HeaderMap = lines.iter().map(header).collect();
        let client = SocketAddr::new(peer.parse().unwrap(), 5000);
        let trusted = [Cidr::parse("10.0.0.0/24").unwrap()];
        let origin = Origin::of(&headers, ClientInfo { client, port: 80, tls: false }, &trusted);
        origin.write_headers(&mut headers).unwrap();
        (origin, headers)
    }

    #[test]
    fn the_client_is_the_last_hop_that_is_not_trusted() {
        for (peer, lines, want) in [
            ("192.0.2.1", &["10.0.0.5"][..], "192.0.2.1"),
            ("10.0.0.1", &[], "10.0.0.1"),
            ("10.0.0.1", &["127.0.0.1, 192.0.2.1"], "192.0.2.1"),
            ("::ffff:10.0.0.1", &["127.0.0.1", "192.0.2.1,10.0.0.2"], "192.0.2.1"),
            ("10.0.0.1", &["10.0.0.3, 10.0.0.2"], "10.0.0.3"),
            ("10.0.0.1", &["junk, 192.0.2.1:4711"], "192.0.2.1"),
            ("10.0.0.1", &["[2001:db8::1]:4711"], "2001:db8::1"),
            ("10.0.0.1", &["127.0.0.1, unknown"], "0.0.0.0"),
        ] {
            let lines: Vec<_> = lines.iter().map(|line| ("x-forwarded-for", *line)).collect();
            assert_eq!(origin(peer, &lines).0.client.to_string(), want, "{peer} {lines:?}");
        }
    }

    #[test]
    fn only_the_headers_of_a_trusted_proxy_reach_the_task() {
        let sent = [
            ("x-forwarded-for", "198.51.100.7"),
            ("x-forwarded-for", "10.0.0.2"),
            ("x-forwarded-proto", "HTTPS, http"),
            ("x-forwarded-host", "shop.example.com:8443"),
            ("x-real-ip", "198.51.100.7"),
        ];
        let received = |peer, sent| {
            let mut headers = origin(peer, sent).1;
            headers.remove(FORWARDED_SERVER);
            let line =
                |(name, value): (_, &HeaderValue)| format!("{name}: {}", value.to_str().unwrap());
            let mut lines: Vec<String> = headers.iter().map(line).collect();
            lines.sort();
            lines
        };
        let trusted = [
            "x-forwarded-for: 198.51.100.7, 10.0.0.2, 10.0.0.1",
            "x-forwarded-host: shop.example.com:8443",
            "x-forwarded-port: 8443",
            "x-forwarded-proto: https",
            "x-real-ip: 198.51.100.7",
        ];
        assert_eq!(received("10.0.0.1", &sent), trusted);
        let direct = [
            "x-forwarded-for: 192.0.2.1",
            "x-forwarded-port: 80",
            "x-forwarded-proto: http",
            "x-real-ip: 192.0.2.1",
        ];
        assert_eq!(received("192.0.2.1", &sent), direct);
        assert_eq!(
            received("192.0.2.1", &[("x_real_ip", "::1"), ("x-forwarded-uri", "/")]),
            direct
        );
        assert_eq!(received("10.0.0.1", &sent[2..3])[1], "x-forwarded-port: 443");
        assert_eq!(received("10.0.0.1", &[("x-forwarded-port", "81")])[1], "x-forwarded-port: 81");
    }
}
