//! The `acme` settings of a master.

use rustls::pki_types::ServerName;
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

const CLOUDFLARE_API: &str = "https://api.cloudflare.com/client/v4";
const DNS_PORT: u16 = 53;

/// The configured ACME server.
#[derive(Clone, Debug)]
pub struct AcmeServer {
    /// The directory URL.
    pub directory: String,
    /// Contact email address for warnings from the server.
    pub email: Option<String>,
    /// PEM file with the CA certificate that verifies the server's own HTTPS certificate.
    pub ca_file: Option<PathBuf>,
    /// Hosts that get a certificate even without a route. The API serves these certificates too.
    pub hosts: Vec<String>,
    /// `None` selects the HTTP-01 challenge.
    pub dns: Option<DnsChallenge>,
}

#[derive(Clone, Debug)]
pub struct DnsChallenge {
    pub provider: DnsProvider,
    /// The `HOST:PORT` of each server that must have the record. Empty: the zone's name servers.
    pub servers: Vec<String>,
    /// How long the record may take to reach them.
    pub timeout: Duration,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DnsProvider {
    /// The `HOST:PORT` of the primary server.
    Rfc2136(String),
    /// The URL of the API.
    Cloudflare(String),
    Job(String),
}

impl FromStr for DnsProvider {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let provider = match text.split_once(':') {
            None if text == "cloudflare" => Some(Self::Cloudflare(CLOUDFLARE_API.into())),
            Some(("cloudflare", url)) => reqwest::Url::parse(url)
                .ok()
                .filter(|url| url.has_host())
                .map(|_| Self::Cloudflare(url.trim_end_matches('/').into())),
            Some(("rfc2136", server)) => dns_server(server).map(Self::Rfc2136),
            Some(("job", name)) if !name.is_empty() => Some(Self::Job(name.into())),
            _ => None,
        };
        provider.ok_or("expected cloudflare, rfc2136:SERVER or job:NAME")
    }
}

/// Completes `HOST[:PORT]` with the default port.
pub fn dns_server(text: &str) -> Option<String> {
    let address = match text.parse() {
        Ok(ip) => std::net::SocketAddr::new(ip, DNS_PORT).to_string(),
        Err(_) if text.contains(':') => text.into(),
        Err(_) => format!("{text}:{DNS_PORT}"),
    };
    bramble_io::split_address(&address).is_ok().then_some(address)
}

/// Returns why an ACME server issues no certificate for a host or a wildcard.
pub fn host_error(host: &str) -> Option<&'static str> {
    let name = host.strip_prefix("*.").unwrap_or(host);
    match ServerName::try_from(name) {
        // The secret of a wildcard has `_` in place of the `*`.
        Ok(ServerName::DnsName(_)) if name.starts_with("_.") => Some("the host is not a DNS name"),
        Ok(ServerName::DnsName(_)) if name.contains('.') => None,
        Ok(ServerName::DnsName(_)) => Some("the name has no dot"),
        _ => Some("the host is not a DNS name"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn providers_are_parsed() {
        let rfc2136 = |address: &str| Ok(DnsProvider::Rfc2136(address.into()));
        assert_eq!("rfc2136:ns.test".parse(), rfc2136("ns.test:53"));
        assert_eq!("rfc2136:fd00::1".parse(), rfc2136("[fd00::1]:53"));
        assert_eq!("rfc2136:10.0.0.1:5353".parse(), rfc2136("10.0.0.1:5353"));
        for invalid in
            ["rfc2136", "rfc2136:", "rfc2136:ns:x", "job:", "route53", "cloudflare:token"]
        {
            assert!(invalid.parse::<DnsProvider>().is_err(), "{invalid}");
        }
    }
}
