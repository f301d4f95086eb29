//! Inspects certificates, and decides when a stored ACME certificate must be replaced.

use bramble_core::model::Time;
use bramble_net::{certified_key, validity};
use bramble_protocol::secret::Secret;
use rustls::client::verify_server_name;
use rustls::pki_types::ServerName;
use rustls::server::ParsedCertificate;
use std::time::Duration;

/// Starts the line after the PEM blocks that records the issuing server. PEM parsers ignore it.
const SERVER_PREFIX: &str = "ACME server: ";
/// Certificates with a shorter lifetime are rejected, because renewals would never pause.
const LIFETIME_MIN_MS: u64 = 10_000;
/// A certificate is kept for a third of its lifetime or for this long, whatever the date is. A
/// wrong clock therefore stays below Let's Encrypt's limit of five certificates a week.
const KEEP_MS: u64 = 2 * 24 * 3600 * 1000;
/// Stands in for the `*` of a wildcard host. Only a wildcard certificate is valid for it.
const ANY_LABEL: &str = "any-label-of-a-wildcard";

/// The next order that a host needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Need {
    /// The host has no usable certificate from the configured server.
    Replacement,
    /// The regular renewal, after this time.
    Renewal(Duration),
}

impl Need {
    pub fn is_due(self) -> bool {
        matches!(self, Need::Replacement | Need::Renewal(Duration::ZERO))
    }
}

/// The content of a host's `acme-certificate` secret.
pub(super) struct StoredCertificate {
    pub pem: Secret,
    /// The directory URL of the server that issued it, if known.
    pub issuer: Option<String>,
    /// Cluster time since it was stored.
    pub age_ms: u64,
}

impl StoredCertificate {
    /// A certificate is renewed after two thirds of its lifetime, by the date or by its age.
    pub fn need(&self, host: &str, server: &str, date: Time) -> Need {
        let Ok((from, until)) = check(&self.pem, host) else { return Need::Replacement };
        if self.issuer.as_ref().is_some_and(|issuer| issuer != server) {
            return Need::Replacement;
        }
        let third = until.since_ms(from) / 3;
        let by_date = until.since_ms(date).saturating_sub(third);
        let by_age = (2 * third).saturating_sub(self.age_ms);
        let earliest = third.min(KEEP_MS).saturating_sub(self.age_ms);
        Need::Renewal(Duration::from_millis(by_date.min(by_age).max(earliest)))
    }
}

/// Returns the validity period of a certificate that gateways can serve for a host. The error
/// completes the phrase "a certificate that ...".
pub(super) fn check(pem: &Secret, host: &str) -> Result<(Time, Time), &'static str> {
    let period = validity(pem.expose()).filter(|_| certified_key(pem.expose()).is_ok());
    let (from, until) = period.ok_or("cannot be read or does not match its key")?;
    let (from, until) = (time(from), time(until));
    if !covers(pem, host) {
        return Err("is not valid for this host");
    }
    if until.since_ms(from) < LIFETIME_MIN_MS {
        return Err("expires within seconds");
    }
    Ok((from, until))
}

/// Returns whether clients accept a certificate's names for a host, which may be a wildcard.
pub(super) fn covers(pem: &Secret, host: &str) -> bool {
    let verify = || {
        let key = certified_key(pem.expose()).ok()?;
        let leaf = ParsedCertificate::try_from(key.cert.first()?).ok()?;
        let name = ServerName::try_from(host.replacen('*', ANY_LABEL, 1)).ok()?;
        verify_server_name(&leaf, &name).ok()
    };
    verify().is_some()
}

/// Converts Unix seconds.
pub(super) fn time(seconds: i64) -> Time {
    Time(u64::try_from(seconds).unwrap_or_default().saturating_mul(1000))
}

/// Appends the directory URL of the issuing server to a certificate.
pub(super) fn with_server(pem: &Secret, server: &str) -> Secret {
    Secret::new([pem.expose(), format!("\n{SERVER_PREFIX}{server}\n").as_bytes()].concat())
}

/// Returns the server that [`with_server`] recorded.
pub(super) fn recorded_server(pem: &Secret) -> Option<String> {
    let text = std::str::from_utf8(pem.expose()).ok()?;
    text.lines().find_map(|line| line.strip_prefix(SERVER_PREFIX)).map(str::to_string)
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use bramble_net::HttpsCa;

    pub use bramble_core::model::DAY_MS;
    pub const ISSUED_AT: Time = Time(1_798_000_000_000);

    /// Returns a certificate that is valid from 2 days before [`ISSUED_AT`] until 800 days after.
    pub fn issue(name: &str) -> Secret {
        let ca = HttpsCa::open(&HttpsCa::generate("1").expect("generates")).expect("opens");
        ca.issue(&[name.into()], 1_798_000_000).expect("issues")
    }

    fn days_until_renewal(age_days: u64, date: Time) -> u64 {
        let stored =
            StoredCertificate { pem: issue("a.test"), issuer: None, age_ms: age_days * DAY_MS };
        match stored.need("a.test", "https://one", date) {
            Need::Renewal(wait) => wait.as_secs() / (DAY_MS / 1000),
            Need::Replacement => panic!("the certificate is usable"),
        }
    }

    #[test]
    fn a_certificate_is_renewed_after_two_thirds_of_its_lifetime() {
        assert_eq!(days_until_renewal(0, ISSUED_AT), 532);
        assert_eq!(days_until_renewal(533, Time(ISSUED_AT.0 + 533 * DAY_MS)), 0);
    }

    #[test]
    fn a_wrong_clock_neither_repeats_nor_prevents_renewals() {
        assert_eq!(days_until_renewal(0, Time(ISSUED_AT.0 * 2)), 2);
        assert_eq!(days_until_renewal(535, Time(0)), 0);
    }

    #[test]
    fn a_certificate_from_another_server_or_for_another_host_is_replaced() {
        let pem = with_server(&issue("a.test"), "https://one");
        let stored = StoredCertificate { issuer: recorded_server(&pem), pem, age_ms: 0 };
        assert!(!stored.need("a.test", "https://one", ISSUED_AT).is_due());
        assert_eq!(stored.need("a.test", "https://two", ISSUED_AT), Need::Replacement);
        assert_eq!(stored.need("b.test", "https://one", ISSUED_AT), Need::Replacement);
        let damaged = StoredCertificate { pem: Secret::new(b"text".to_vec()), ..stored };
        assert_eq!(damaged.need("a.test", "https://one", ISSUED_AT), Need::Replacement);
    }

    #[test]
    fn the_cluster_ca_signs_wildcards() {
        let wildcard = issue("*.w.test");
        assert!(covers(&wildcard, "*.w.test") && covers(&wildcard, "a.w.test"));
        assert!(!covers(&wildcard, "w.test") && !covers(&issue("a.w.test"), "*.w.test"));
    }
}
