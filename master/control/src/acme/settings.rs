//! The `acme` settings of a master.

use crate::settings::Settings;
use bramble_protocol::settings::{
    ACME, ACME_AUTHORITY, ACME_DNS, ACME_DNS_DELAY, ACME_DNS_SERVERS, ACME_DNS_TIMEOUT, ACME_HOSTS,
    ACME_MAIL, InvalidSetting,
};
use rustls::pki_types::ServerName;
use std::io::Read;
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

const CLOUDFLARE_API: &str = "https://api.cloudflare.com/client/v4";
const CA_BYTES_MAX: u64 = 4 << 20;
const DNS_PORT: u16 = 53;
const GROWN_DELAY_MAX: Duration = Duration::from_secs(5 * 60);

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
    /// The pause before and after the check in a first order.
    pub delay: Duration,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DnsProvider {
    /// The `HOST:PORT` of the primary server.
    Rfc2136(String),
    /// The URL of the API.
    Cloudflare(String),
    Job(String),
}

impl DnsChallenge {
    /// Returns the pause after this many consecutive failures.
    pub(super) fn delay_after(&self, failures: u32) -> Duration {
        let grown = self.delay.saturating_mul(2u32.saturating_pow(failures));
        grown.min(GROWN_DELAY_MAX).max(self.delay)
    }
}

impl AcmeServer {
    /// Returns `None` unless `acme` is set.
    ///
    /// # Errors
    /// A value is invalid, or does not fit the others.
    pub fn of(settings: Settings<'_>) -> Result<Option<Self>, InvalidSetting> {
        let servers = settings.get(ACME_DNS_SERVERS).into_iter().map(|server| {
            dns_server(&server).ok_or_else(|| {
                ACME_DNS_SERVERS.invalid(format!("{server:?}: expected HOST or HOST:PORT"))
            })
        });
        // The value is not repeated, because it may be a token that belongs in the secret.
        let dns = settings.get(ACME_DNS).map(|provider| {
            Ok(DnsChallenge {
                provider: provider.parse().map_err(|rule: &str| ACME_DNS.invalid(rule))?,
                servers: servers.collect::<Result<_, _>>()?,
                timeout: settings.get(ACME_DNS_TIMEOUT),
                delay: settings.get(ACME_DNS_DELAY),
            })
        });
        let dns = dns.transpose()?;
        let hosts = settings.get(ACME_HOSTS);
        for host in &hosts {
            let needs_dns = (host.starts_with('*') && dns.is_none())
                .then_some("a wildcard requires acme-dns to be set");
            if let Some(rule) = host_error(host).or(needs_dns) {
                return Err(ACME_HOSTS.invalid(format!("{host:?}: {rule}")));
            }
        }
        Ok(settings.get(ACME).map(|directory| Self {
            directory,
            email: settings.get(ACME_MAIL),
            ca_file: settings.get(ACME_AUTHORITY),
            hosts,
            dns,
        }))
    }

    /// Checks new settings, including the file that they name.
    ///
    /// # Errors
    /// As [`AcmeServer::of`], or the file has no certificate.
    pub fn check(settings: Settings<'_>) -> Result<(), InvalidSetting> {
        Self::of(settings)?;
        let Some(path) = settings.get(ACME_AUTHORITY) else { return Ok(()) };
        let mut text = String::new();
        let result = std::fs::File::open(&path)
            .and_then(|file| file.take(CA_BYTES_MAX).read_to_string(&mut text));
        result.map_err(|error| {
            ACME_AUTHORITY.invalid(format!("failed to read {}: {error}", path.display()))
        })?;
        let found = bramble_net::certificate_of(&text).map(drop);
        found.ok_or_else(|| {
            ACME_AUTHORITY.invalid(format!("{} contains no PEM certificate", path.display()))
        })
    }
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
    fn the_delay_grows_with_failures_and_never_shrinks() {
        let delay = |seconds, failures| {
            let (delay, provider) = (Duration::from_secs(seconds), DnsProvider::Job("a".into()));
            let challenge = DnsChallenge { provider, servers: Vec::new(), timeout: delay, delay };
            challenge.delay_after(failures).as_secs()
        };
        assert_eq!([0, 1, 2, 99].map(|failures| delay(10, failures)), [10, 20, 40, 300]);
        assert_eq!((delay(900, 3), delay(0, 3)), (900, 0));
    }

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
