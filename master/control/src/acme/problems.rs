//! Explains what is wrong with the certificate of a host, and how to fix it.

use super::certificate::{covers, time};
use crate::dispatcher::{Origin, ServedCertificate};
use bramble_core::model::{LABEL_CERTIFICATE, Time};
use bramble_core::remedy::{Operation, Remedy};
use bramble_net::{certificate_pem, certified_key, validity};
use bramble_protocol::ACME_ORDERS;
use bramble_protocol::secret::Secret;
use bramble_protocol::{HTTPS_CA_SECRET, acme_certificate_secret, timestamp};

/// A certificate that bramble does not renew is reported this long before it expires, or in the
/// last quarter of its lifetime if that is shorter.
const EXPIRY_WARNING_MS: u64 = 14 * 24 * 3600 * 1000;
/// The start of 2025. An earlier date means that the clock is not set.
const DATE_MIN: Time = Time(1_735_689_600_000);

pub(super) struct Problem {
    pub what: String,
    /// `None` if no action is needed.
    pub remedy: Option<Remedy>,
}

/// The status of ACME orders for a host.
pub(super) enum Orders {
    /// The leader has no ACME server.
    Off,
    /// Holds the reason why a due order has not succeeded, if any.
    On { obstacle: Option<String>, by_dns: bool },
}

fn problem(what: String, remedy: Remedy) -> Option<Problem> {
    Some(Problem { what, remedy: Some(remedy) })
}

/// Returns the most important problem of a host's certificate.
pub(super) fn find(
    host: &str,
    served: &ServedCertificate,
    orders: Orders,
    date: Time,
) -> Option<Problem> {
    let replace_ca = || {
        let store = Operation::CreateSecret { secret: HTTPS_CA_SECRET.into(), file: None };
        Remedy::run("store a valid CA certificate and its key", store)
    };
    let remove_certificate = || Operation::RemoveSecret { secret: acme_certificate_secret(host) };
    let pem = match &served.pem {
        Ok(pem) => pem,
        Err(error) => {
            let what =
                format!("no certificate, because the cluster's CA cannot issue one: {error}");
            return problem(what, Remedy::edit("check the hostname").and(replace_ca()));
        }
    };
    if let Some(name) = served.secrets.first() {
        return of_secret(host, name, served, pem, date);
    }
    let of_acme = match orders {
        Orders::On { obstacle, by_dns } => not_orderable(host, by_dns).or_else(|| {
            let what = match expiry(pem.expose(), date).filter(|_| served.origin == Origin::Acme) {
                Some(expiry) => {
                    let cause = obstacle.unwrap_or_else(|| "check the leader's clock".into());
                    format!("the certificate {expiry}: {cause}")
                }
                None => obstacle?,
            };
            let needs = if by_dns {
                "the DNS provider's credentials or job. If the ACME server did not find the record, raise acme-dns-delay".into()
            } else {
                format!("that the ACME server reaches port 80 of {host}")
            };
            let retry = Operation::RemoveSecret { secret: ACME_ORDERS.into() };
            let remedy = Remedy::outside(format!("check the acme settings, and {needs}"))
                .and_run("a rate limit ends by itself. To retry now after any other failure", retry);
            problem(what, remedy)
        }),
        Orders::Off if served.origin == Origin::Acme => {
            let what =
                "the ACME certificate is not renewed, because the leader has no acme setting";
            let remedy = Remedy::run("set the ACME server's URL", Operation::choose("acme"))
                .and_run("or use the cluster's CA", remove_certificate());
            problem(what.into(), remedy)
        }
        Orders::Off => served.secret_error.clone().and_then(|error| {
            problem(error, remove_certificate().into())
        }),
    };
    let of_ca = || {
        let chain =
            certified_key(pem.expose()).ok().filter(|_| served.origin == Origin::Cluster)?;
        let expiry = expiry(certificate_pem(chain.cert.last()?).as_bytes(), date)?;
        problem(format!("the certificate of the cluster's CA {expiry}"), replace_ca())
    };
    of_ca().or(of_acme)
}

/// Returns the problem of a host whose app names the secret `name`.
fn of_secret(
    host: &str,
    name: &str,
    served: &ServedCertificate,
    pem: &Secret,
    date: Time,
) -> Option<Problem> {
    let what = if let Some(error) = &served.secret_error {
        format!("{error}, so the cluster's CA is used")
    } else if !covers(pem, host) {
        format!("the certificate in the secret {name} is not valid for this host")
    } else if let Some(expiry) = expiry(pem.expose(), date) {
        format!("the certificate in the secret {name} {expiry}")
    } else {
        let ignored = served.secrets.get(1)?;
        let what = format!("the host's apps name different certificates, so {ignored} is ignored");
        return problem(
            what,
            Remedy::edit(format!("set the same {LABEL_CERTIFICATE} on all apps of this host")),
        );
    };
    let store = Operation::CreateSecret { secret: name.into(), file: Some("FILE".into()) };
    let remedy =
        Remedy::run("store a valid certificate chain and its key from one PEM file", store)
            .and(Remedy::edit(format!("or correct the app's {LABEL_CERTIFICATE} label")));
    problem(what, remedy)
}

/// Completes the sentence "the certificate ..." if it is not valid now or expires soon.
fn expiry(pem: &[u8], date: Time) -> Option<String> {
    let (from, until) = validity(pem).map(|(from, until)| (time(from), time(until)))?;
    if date < DATE_MIN {
        None
    } else if date > until {
        Some(format!("expired at {}", timestamp::format(until)))
    } else if date < from {
        Some(format!("is not valid before {}", timestamp::format(from)))
    } else {
        let is_soon = until.since_ms(date) < EXPIRY_WARNING_MS.min(until.since_ms(from) / 4);
        is_soon.then(|| format!("expires at {}", timestamp::format(until)))
    }
}

/// Returns why no certificate can be ordered for a host.
pub(super) fn not_orderable(host: &str, by_dns: bool) -> Option<Problem> {
    if host.contains('*') && !by_dns {
        let what = "not ordered from the ACME server: a wildcard needs the DNS-01 challenge";
        let remedy = Remedy::run("choose a DNS provider", Operation::choose("acme-dns")).and(
            Remedy::edit(format!(
                "or name a secret with a wildcard certificate in the {LABEL_CERTIFICATE} label"
            )),
        );
        return problem(what.into(), remedy);
    }
    let reason = super::host_error(host)?;
    // The cluster's CA is the normal source for such hosts.
    Some(Problem { what: format!("not ordered from the ACME server: {reason}"), remedy: None })
}

#[cfg(test)]
mod tests {
    use super::super::certificate::tests::{DAY_MS, ISSUED_AT, issue};
    use super::*;

    fn served(origin: Origin, name: &str) -> ServedCertificate {
        let secrets = match &origin {
            Origin::Secret(secret) => vec![secret.clone()],
            _ => Vec::new(),
        };
        ServedCertificate {
            origin,
            pem: Ok(issue(name)),
            secrets,
            secret_error: None,
            wildcard: None,
        }
    }

    fn after(days: u64) -> Time {
        Time(ISSUED_AT.0 + days * DAY_MS)
    }

    #[test]
    fn working_certificates_have_no_problem() {
        for origin in [Origin::Secret("tls".into()), Origin::Acme, Origin::Cluster] {
            assert!(
                find(
                    "a.test",
                    &served(origin, "a.test"),
                    Orders::On { obstacle: None, by_dns: false },
                    after(700)
                )
                .is_none()
            );
        }
        let wildcard = served(Origin::Cluster, "*.w.test");
        assert!(find("*.w.test", &wildcard, Orders::Off, after(0)).is_none());
        let local = find(
            "nas",
            &served(Origin::Cluster, "nas"),
            Orders::On { obstacle: None, by_dns: false },
            after(0),
        );
        assert!(local.is_some_and(|local| local.what.contains("no dot") && local.remedy.is_none()));
    }

    #[test]
    fn each_problem_is_named_and_has_a_remedy() {
        let own = served(Origin::Secret("tls".into()), "a.test");
        let (acme, cluster) = (served(Origin::Acme, "a.test"), served(Origin::Cluster, "a.test"));
        let missing = ServedCertificate {
            secrets: vec!["typo".into()],
            secret_error: Some("the secret typo does not exist".into()),
            ..cluster.clone()
        };
        let two = ServedCertificate { secrets: vec!["tls".into(), "other".into()], ..own.clone() };
        let none = ServedCertificate { pem: Err("no key".into()), ..cluster.clone() };
        let failed = || Orders::On { obstacle: Some("refused".into()), by_dns: false };
        for (host, served, orders, date, expected) in [
            ("a.test", &missing, failed(), after(0), "typo does not exist"),
            ("b.test", &own, Orders::Off, after(0), "not valid for this host"),
            ("a.test", &own, Orders::Off, after(790), "tls expires at"),
            ("a.test", &own, Orders::Off, after(801), "tls expired at"),
            ("a.test", &own, Orders::Off, DATE_MIN, "not valid before"),
            ("a.test", &two, Orders::Off, after(0), "other is ignored"),
            ("a.test", &none, Orders::Off, after(0), "no key"),
            ("a.test", &cluster, failed(), after(0), "refused"),
            ("a.test", &cluster, Orders::Off, after(40_000), "CA expired at"),
            ("a.test", &acme, failed(), after(801), "Z: refused"),
            ("a.test", &acme, Orders::Off, after(0), "no acme setting"),
            (
                "*.w.test",
                &cluster,
                Orders::On { obstacle: None, by_dns: false },
                after(0),
                "DNS-01",
            ),
        ] {
            let problem = find(host, served, orders, date).expect(expected);
            assert!(
                problem.what.contains(expected) && problem.remedy.is_some(),
                "{}",
                problem.what
            );
        }
    }
}
