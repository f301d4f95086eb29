//! The HTTPS certificates that gateways serve. Each comes from an app's secret, an ACME server or
//! the cluster's HTTPS CA.

use super::Dispatcher;
use crate::node_tls::{HttpsError, https_ca, names_of};
use crate::store::Store;
use crate::vault::Vault;
use bramble_core::level::Gate;
use bramble_core::model::DAY_MS;
use bramble_core::model::{AgentId, Published, State, Time};
use bramble_core::services::{self, ServiceTable};
use bramble_net::{WebTlsError, certified_key};
use bramble_protocol::secret::Secret;
use bramble_protocol::{
    API_HOST, API_HOST_PREFIX, HTTPS_CA_SECRET, ROUTE_CERTIFICATE_NAME, acme_certificate_secret,
    api_host, is_cluster_secret,
};
use rustls::pki_types::pem;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Mutex, watch};
use tokio::time::Instant;

/// Age in days at which a certificate is renewed: half of its validity period.
const RENEW_AFTER_DAYS: u64 = 400;
/// Each attempt to create the CA may write to the log.
const RETRY_DELAY: Duration = Duration::from_secs(10);

/// The source of a certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Origin {
    /// A secret that an app references.
    Secret(String),
    /// An ACME server.
    Acme,
    /// The cluster's HTTPS CA.
    Cluster,
}

/// The certificate that gateways serve for a host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServedCertificate {
    pub origin: Origin,
    /// The chain and private key, or why the cluster's HTTPS CA failed to issue them.
    pub pem: Result<Secret, String>,
    /// The secrets that the host's apps name. Only the first is used.
    pub secrets: Vec<String>,
    /// Why the host's secret is not used, so that the cluster's HTTPS CA stands in.
    pub secret_error: Option<String>,
    /// The wildcard in `acme-hosts` that covers the host, which then needs no order of its own.
    pub wildcard: Option<String>,
}

/// Certificates with their keys.
#[derive(Default)]
pub(super) struct CertificateSet {
    by_host: BTreeMap<String, Secret>,
    /// For the API of agents that cannot pass TLS through to a master. Each names only its node and the cluster address.
    by_node: BTreeMap<AgentId, Secret>,
    /// All that each restricted agent gets.
    of_restricted: BTreeMap<AgentId, BTreeMap<String, Secret>>,
}

impl CertificateSet {
    pub fn of(&self, agent: &AgentId, is_restricted: bool) -> BTreeMap<String, Secret> {
        if is_restricted {
            return self.of_restricted.get(agent).cloned().unwrap_or_default();
        }
        let mut all = self.by_host.clone();
        match self.by_node.get(agent) {
            Some(pem) => drop(all.insert(API_HOST.into(), pem.clone())),
            None => all.retain(|key, _| api_host(key).is_none()),
        }
        all
    }
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Subject {
    Host(String),
    Node(AgentId),
}

/// Resolves and caches the certificate of each host.
#[derive(Default)]
pub struct Certificates {
    cache: Mutex<CertificateCache>,
    /// The current certificates by host.
    current: watch::Sender<Arc<BTreeMap<String, ServedCertificate>>>,
}

#[derive(Default)]
struct CertificateCache {
    /// The inputs from which the current certificates were built.
    sources: Option<Sources>,
    current: Arc<CertificateSet>,
    /// When the missing certificates are issued again, although their inputs are the same.
    retry_at: Option<Instant>,
    /// Certificates issued by the cluster's HTTPS CA, each with the version of the CA's secret.
    issued: BTreeMap<Subject, Issued>,
}

struct Issued {
    ca_version: Option<(u64, Time)>,
    names: Vec<String>,
    day: u64,
    certificate: Secret,
}

/// The inputs of the certificates.
#[derive(Debug, PartialEq, Eq)]
struct Sources {
    /// Each host with the secrets that its apps name.
    hosts: BTreeMap<String, Vec<String>>,
    /// Names and addresses of each node that ends TLS for the API itself.
    nodes: BTreeMap<AgentId, Vec<String>>,
    restricted: BTreeMap<AgentId, Published>,
    /// The version and modification time of all relevant secrets. Versions alone repeat when a
    /// secret is removed and stored again.
    versions: Vec<Option<(u64, Time)>>,
    /// The date in days since 1970, so that certificates are renewed even if nothing else changes.
    day: u64,
}

impl Sources {
    fn of(table: &ServiceTable, acme_hosts: &[String], state: &State, date: Time) -> Sources {
        let ports = table.services.values().flat_map(|service| &service.ports);
        let mut hosts: BTreeMap<String, Vec<String>> =
            acme_hosts.iter().map(|host| (host.clone(), Vec::new())).collect();
        for route in ports.filter_map(|port| port.http.as_ref()) {
            for host in &route.hosts {
                let secrets = hosts.entry(host.clone()).or_default();
                // If several apps share a host, any of them may provide the certificate.
                let is_new = |name: &String| !name.is_empty() && !secrets.contains(name);
                let name = route.certificate.clone().filter(is_new);
                secrets.extend(name);
            }
        }
        let version =
            |name: &str| state.secrets.get(name).map(|secret| (secret.version, secret.changed_at));
        let version_of = |(host, secrets): (&String, &Vec<String>)| match secrets.first() {
            Some(name) => version(name),
            None => version(&acme_certificate_secret(host)),
        };
        let mut versions: Vec<_> = hosts.iter().map(version_of).collect();
        versions.extend(acme_hosts.iter().map(|host| version(&acme_certificate_secret(host))));
        versions.push(version(HTTPS_CA_SECRET));
        let passes_tls_through = |id| {
            state.supports(Gate::ClosedByDefault) && state.agent_supports(id, Gate::ClosedByDefault)
        };
        let nodes = state
            .agents
            .iter()
            .filter(|(id, _)| !passes_tls_through(id) && !state.is_restricted(id))
            .map(|(id, agent)| {
                let addresses =
                    [services::address(state, id), table.cluster.cluster_address.map(Into::into)];
                (id.clone(), names_of(&agent.name, addresses.into_iter().flatten()))
            });
        let nodes = nodes.collect();
        Sources {
            hosts,
            nodes,
            restricted: table.cluster.restricted.clone(),
            versions,
            day: date.0 / DAY_MS,
        }
    }
}

impl Dispatcher {
    /// Checks the certificates, which an idle cluster would never do.
    pub fn recheck_certificates(&self) {
        // The publisher runs a full pass whenever the challenge is reported as changed.
        self.acme_challenge.send_modify(|_| {});
    }
}

impl Certificates {
    /// Subscribes to the current certificates by host.
    pub fn subscribe(&self) -> watch::Receiver<Arc<BTreeMap<String, ServedCertificate>>> {
        self.current.subscribe()
    }

    /// Returns when certificates that could not be issued are due again.
    pub(super) async fn retry_at(&self) -> Option<Instant> {
        self.cache.lock().await.retry_at
    }

    /// Returns the certificates for all hosts in a service table.
    pub(super) async fn of(
        &self,
        dispatcher: &Dispatcher,
        table: &ServiceTable,
    ) -> Arc<CertificateSet> {
        let (store, vault) = (&*dispatcher.store, &*dispatcher.vault);
        let mut cache = self.cache.lock().await;
        let date = store.date();
        let acme_hosts = &store.read(|state| store.settings(state).acme_hosts());
        let sources = store.read(|state| Sources::of(table, acme_hosts, state, date));
        let is_due = cache.retry_at.is_some_and(|at| at <= Instant::now());
        if cache.sources.as_ref() == Some(&sources) && !is_due {
            return cache.current.clone();
        }
        let mut resolved = BTreeMap::new();
        for (host, secrets) in &sources.hosts {
            let wildcard = host.split_once('.').map(|(_, domain)| format!("*.{domain}"));
            let wildcard = wildcard
                .filter(|wildcard| acme_hosts.contains(wildcard) && !acme_hosts.contains(host));
            // The key of a wildcard is valid for other hosts too.
            let wildcard = wildcard.filter(|_| {
                sources.restricted.values().all(|published| !published.hosts.contains(host))
            });
            resolved.insert(
                host.clone(),
                cache.certificate(store, vault, host, secrets, wildcard).await,
            );
        }
        let mut by_node = BTreeMap::new();
        for (id, names) in &sources.nodes {
            let pem = cache.issue(store, vault, Subject::Node(id.clone()), names).await;
            by_node.extend(pem.map(|pem| (id.clone(), pem)));
            tokio::task::consume_budget().await;
        }
        let is_complete = by_node.len() == sources.nodes.len()
            && resolved.values().all(|served| served.pem.is_ok());
        cache.issued.retain(|subject, _| match subject {
            Subject::Host(host) => resolved.contains_key(host),
            Subject::Node(id) => by_node.contains_key(id),
        });
        // The previous release's CLI accepts any certificate of the cluster's CA for the API, and `acme-hosts` are names of the API.
        let public_pem = |host: &String| {
            let served = resolved
                .get(host)
                .filter(|served| served.origin != Origin::Cluster && !acme_hosts.contains(host))?;
            Some((host.clone(), served.pem.clone().ok()?))
        };
        let of_restricted = sources
            .restricted
            .iter()
            .map(|(id, published)| {
                (id.clone(), published.hosts.iter().filter_map(public_pem).collect())
            })
            .collect();
        let usable = resolved
            .iter()
            .filter_map(|(host, served)| Some((host.clone(), served.pem.clone().ok()?)));
        let of_api = acme_hosts.iter().filter(|_| !sources.nodes.is_empty()).filter_map(|host| {
            let pem =
                store.read(|state| vault.open(state, &acme_certificate_secret(host))).ok()??;
            certified_key(pem.expose()).is_ok().then(|| (format!("{API_HOST_PREFIX}{host}"), pem))
        });
        cache.current = Arc::new(CertificateSet {
            by_host: usable.chain(of_api).collect(),
            by_node,
            of_restricted,
        });
        cache.sources = Some(sources);
        cache.retry_at = (!is_complete).then(|| Instant::now() + RETRY_DELAY);
        self.current.send_replace(resolved.into());
        cache.current.clone()
    }
}

impl CertificateCache {
    /// Returns a host's certificate from its app's secret, or from ACME if the app specifies no
    /// secret. Falls back to the cluster's HTTPS CA.
    async fn certificate(
        &mut self,
        store: &Store,
        vault: &Vault,
        host: &str,
        secrets: &[String],
        wildcard: Option<String>,
    ) -> ServedCertificate {
        // The host keeps its own certificate until that of its wildcard has been issued.
        let of_wildcard = wildcard.as_deref().map(acme_certificate_secret);
        let of_wildcard =
            of_wildcard.filter(|name| store.read(|state| state.secrets.contains_key(name)));
        let (origin, name) = match secrets.first() {
            Some(name) => (Origin::Secret(name.clone()), name.clone()),
            None => (Origin::Acme, of_wildcard.unwrap_or_else(|| acme_certificate_secret(host))),
        };
        let secrets = secrets.to_vec();
        let secret_error = match store.read(|state| vault.open(state, &name)) {
            Ok(Some(pem)) => match check_secret(&name, &pem) {
                Ok(()) => {
                    return ServedCertificate {
                        origin,
                        pem: Ok(pem),
                        secrets,
                        secret_error: None,
                        wildcard,
                    };
                }
                Err(reason) => Some(format!("the secret {name} {reason}")),
            },
            Ok(None) if origin == Origin::Acme => None,
            Ok(None) => Some(format!("the secret {name} does not exist")),
            Err(error) => Some(format!("the secret {name} cannot be read: {error}")),
        };
        if let Some(error) = &secret_error {
            tracing::warn!(host, %error, "failed to load host certificate, falling back to the cluster CA");
        }
        let names = [host.to_string(), ROUTE_CERTIFICATE_NAME.into()];
        let pem = self.issue(store, vault, Subject::Host(host.into()), &names).await;
        ServedCertificate { origin: Origin::Cluster, pem, secrets, secret_error, wildcard }
    }

    /// Issues a certificate from the cluster's HTTPS CA, which is created on first use.
    async fn issue(
        &mut self,
        store: &Store,
        vault: &Vault,
        subject: Subject,
        names: &[String],
    ) -> Result<Secret, String> {
        let failed = |error: HttpsError| {
            tracing::warn!(?subject, %error, "failed to issue HTTPS certificate");
            error.to_string()
        };
        let read_version = || {
            store.read(|state| {
                state.secrets.get(HTTPS_CA_SECRET).map(|secret| (secret.version, secret.changed_at))
            })
        };
        let (ca_version, date) = (read_version(), store.date());
        let day = date.0 / DAY_MS;
        let is_current = |entry: &&Issued| {
            entry.ca_version == ca_version && entry.names == names && is_fresh(entry.day, day)
        };
        if let Some(issued) = self.issued.get(&subject).filter(is_current) {
            return Ok(issued.certificate.clone());
        }
        let (_, ca) = https_ca(store, vault).await.map_err(failed)?;
        let ca_version = ca_version.or_else(read_version);
        let seconds = i64::try_from(date.0 / 1000).unwrap_or_default();
        let certificate = match subject {
            Subject::Node(_) => ca.issue_for_api(names, seconds),
            Subject::Host(_) => ca.issue(names, seconds),
        };
        let certificate = certificate.map_err(|error| failed(error.into()))?;
        let issued =
            Issued { ca_version, names: names.to_vec(), day, certificate: certificate.clone() };
        self.issued.insert(subject, issued);
        Ok(certificate)
    }
}

/// Returns whether a certificate that was issued on one day needs no renewal on another. A clock
/// that was set back requires a renewal, because the certificate may not be valid yet.
fn is_fresh(issued_on: u64, today: u64) -> bool {
    today.checked_sub(issued_on).is_some_and(|age| age < RENEW_AFTER_DAYS)
}

/// Checks that a gateway can serve a secret. The error completes the sentence "the secret ...".
fn check_secret(name: &str, secret: &Secret) -> Result<(), String> {
    if is_cluster_secret(name) {
        return Err("belongs to the cluster and is not a server certificate".into());
    }
    match certified_key(secret.expose()) {
        Ok(_) => Ok(()),
        Err(WebTlsError::Empty) => Err("contains no certificate in PEM format".into()),
        Err(WebTlsError::Pem(pem::Error::NoItemsFound)) => {
            Err("contains no unencrypted private key".into())
        }
        Err(WebTlsError::Key(rustls::Error::InconsistentKeys(_))) => {
            Err("has a private key that does not belong to its first certificate".into())
        }
        Err(error) => Err(format!("is not a usable certificate: {error}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bramble_net::{HttpsCa, certificate_of};

    #[test]
    fn the_passing_of_time_alone_renews_certificates() {
        let (table, state) = (ServiceTable::default(), State::default());
        let on = |day: u64, ms: u64| Sources::of(&table, &[], &state, Time(day * DAY_MS + ms));
        assert_eq!(on(20_000, 0), on(20_000, DAY_MS - 1));
        assert_ne!(on(20_000, 0), on(20_000 + RENEW_AFTER_DAYS, 0));
        assert!(is_fresh(20_000, 20_000 + RENEW_AFTER_DAYS - 1));
        assert!(!is_fresh(20_000, 20_000 + RENEW_AFTER_DAYS));
        assert!(!is_fresh(20_000, 19_990), "the clock was set back");
    }

    #[test]
    fn a_secret_that_gateways_cannot_serve_is_rejected_with_the_reason() {
        let ca_pem = HttpsCa::generate("1").expect("generates");
        let ca = HttpsCa::open(&ca_pem).expect("opens");
        let issue = || {
            let issued = ca.issue(&["shop.lan".into()], 1_798_000_000).expect("issues");
            let text = String::from_utf8_lossy(issued.expose()).into_owned();
            let key = text.find("-----BEGIN PRIVATE").expect("a key");
            (certificate_of(&text).expect("a certificate"), text[key..].to_string())
        };
        let ((certificate, key), (_, other_key)) = (issue(), issue());
        let check = |text: String| check_secret("tls", &Secret::new(text.into_bytes()));
        assert_eq!(check(format!("{key}{certificate}")), Ok(()));
        for (text, reason) in [
            (certificate.clone(), "no unencrypted private key"),
            (key, "no certificate"),
            ("text".into(), "no certificate"),
            (format!("{certificate}{other_key}"), "does not belong"),
        ] {
            let error = check(text).expect_err(reason);
            assert!(error.contains(reason), "{error}");
        }
        assert!(check_secret(HTTPS_CA_SECRET, &ca_pem).is_err());
    }
}
