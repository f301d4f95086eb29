//! The HTTPS certificates that gateways serve. Each comes from an app's secret, an ACME server or
//! the cluster's HTTPS CA.

use super::Dispatcher;
use crate::node_tls::{HttpsError, https_ca, names_of};
use bramble_core::model::State;
use bramble_core::services::ServiceTable;
use bramble_net::HttpsCaError;
use bramble_protocol::secret::Secret;
use bramble_protocol::{API_HOST, HTTPS_CA_SECRET, acme_certificate_secret};
use std::collections::BTreeMap;
use std::sync::Arc;
use thiserror::Error;
use tokio::sync::{Mutex, watch};

/// Age in milliseconds at which a certificate is renewed: half of its validity period.
const RENEW_AFTER_MS: u64 = 400 * 24 * 3600 * 1000;

#[derive(Debug, Error)]
enum CertificateError {
    #[error(transparent)]
    Https(#[from] HttpsError),
    #[error(transparent)]
    Authority(#[from] HttpsCaError),
    #[error(transparent)]
    Vault(#[from] crate::vault::VaultError),
    #[error("the secret {0} does not exist")]
    NoSecret(String),
}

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

/// Resolves and caches the certificate of each host.
#[derive(Default)]
pub struct Certificates {
    cache: Mutex<CertificateCache>,
    /// The current certificates by host.
    current: watch::Sender<Arc<BTreeMap<String, (Origin, Secret)>>>,
}

#[derive(Default)]
struct CertificateCache {
    /// The inputs from which the current certificates were built.
    sources: Sources,
    current: Arc<BTreeMap<String, Secret>>,
    /// Certificates issued by the cluster's HTTPS CA, each with the version of the CA's secret.
    issued: BTreeMap<String, Issued>,
}

struct Issued {
    ca_version: u64,
    names: Vec<String>,
    at_ms: u64,
    certificate: Secret,
}

/// The inputs of the certificates: each host with its certificate's secret, and the versions of all
/// relevant secrets.
#[derive(Default, PartialEq, Eq)]
struct Sources {
    hosts: BTreeMap<String, Option<String>>,
    /// Names and addresses of all nodes, if their API is served over HTTPS.
    nodes: Vec<String>,
    versions: Vec<Option<u64>>,
}

impl Sources {
    fn of(table: &ServiceTable, state: &State) -> Sources {
        let ports = table.services.values().flat_map(|service| &service.ports);
        let mut hosts: BTreeMap<String, Option<String>> = BTreeMap::new();
        for route in ports.filter_map(|port| port.http.as_ref()) {
            for host in &route.hosts {
                let secret = hosts.entry(host.clone()).or_default();
                // If several apps share a host, any of them may provide the certificate.
                *secret = secret.take().or_else(|| route.certificate.clone());
            }
        }
        let version = |name: &str| state.secrets.get(name).map(|secret| secret.version);
        let version_of = |(host, secret_name): (&String, &Option<String>)| match secret_name {
            Some(secret_name) => version(secret_name),
            None => version(&acme_certificate_secret(host)),
        };
        let mut versions: Vec<Option<u64>> = hosts.iter().map(version_of).collect();
        versions.push(version(HTTPS_CA_SECRET));
        let names = table.nodes.iter().flat_map(|node| names_of(&node.name, [node.ip]));
        let nodes = if state.users.is_empty() { Vec::new() } else { names.collect() };
        Sources { hosts, nodes, versions }
    }
}

impl Certificates {
    /// Subscribes to the current certificates by host, with their origins.
    pub fn subscribe(&self) -> watch::Receiver<Arc<BTreeMap<String, (Origin, Secret)>>> {
        self.current.subscribe()
    }

    /// Returns the certificates for all hosts in a service table.
    pub(super) async fn of(
        &self,
        dispatcher: &Dispatcher,
        table: &ServiceTable,
    ) -> Arc<BTreeMap<String, Secret>> {
        let mut cache = self.cache.lock().await;
        let sources = dispatcher.store.read(|state| Sources::of(table, state));
        if sources == cache.sources {
            return cache.current.clone();
        }
        let (mut resolved, mut complete) = (BTreeMap::new(), true);
        for (host, secret) in &sources.hosts {
            match cache.certificate(dispatcher, host, secret.as_deref()).await {
                Ok(certificate) => _ = resolved.insert(host.clone(), certificate),
                Err(error) => {
                    tracing::warn!(host, %error, "no HTTPS certificate for host");
                    complete = false;
                }
            }
        }
        if !sources.nodes.is_empty() {
            match cache.issue(dispatcher, API_HOST, &sources.nodes).await {
                Ok(cert) => _ = resolved.insert(API_HOST.into(), (Origin::Cluster, cert)),
                Err(error) => {
                    tracing::warn!(%error, "failed to issue HTTPS certificate for the agent API");
                    complete = false;
                }
            }
        }
        cache.issued.retain(|host, _| host == API_HOST || sources.hosts.contains_key(host));
        // Read the sources again, because the CA may have just been created. Missing certificates
        // are retried at the next state change.
        cache.sources = match complete {
            true => dispatcher.store.read(|state| Sources::of(table, state)),
            false => Sources::default(),
        };
        cache.current = Arc::new(
            resolved.iter().map(|(host, (_, cert))| (host.clone(), cert.clone())).collect(),
        );
        self.current.send_replace(resolved.into());
        cache.current.clone()
    }
}

impl CertificateCache {
    /// Returns a host's certificate from its app's secret, or from ACME if the app specifies no
    /// secret. Falls back to the cluster's HTTPS CA.
    async fn certificate(
        &mut self,
        dispatcher: &Dispatcher,
        host: &str,
        secret: Option<&str>,
    ) -> Result<(Origin, Secret), CertificateError> {
        let open = |name: &str| dispatcher.store.read(|state| dispatcher.vault.open(state, name));
        let result = match secret {
            Some(name) => match open(name) {
                Ok(Some(certificate)) => Ok((Origin::Secret(name.to_string()), certificate)),
                Ok(None) => Err(CertificateError::NoSecret(name.to_string())),
                Err(error) => Err(error.into()),
            },
            None => match open(&acme_certificate_secret(host)) {
                Ok(Some(certificate)) => Ok((Origin::Acme, certificate)),
                Ok(None) => {
                    return Ok((
                        Origin::Cluster,
                        self.issue(dispatcher, host, &[host.to_string()]).await?,
                    ));
                }
                Err(error) => Err(error.into()),
            },
        };
        match result {
            Ok(result) => Ok(result),
            Err(error) => {
                tracing::warn!(host, %error, "failed to load host certificate, falling back to the cluster CA");
                Ok((Origin::Cluster, self.issue(dispatcher, host, &[host.to_string()]).await?))
            }
        }
    }

    /// Issues a certificate from the cluster's HTTPS CA, which is created on first use.
    async fn issue(
        &mut self,
        dispatcher: &Dispatcher,
        host: &str,
        names: &[String],
    ) -> Result<Secret, CertificateError> {
        let (version, ca) = https_ca(&dispatcher.store, &dispatcher.vault).await?;
        let now_ms = dispatcher.store.now().0;
        let is_fresh = |entry: &&Issued| {
            entry.ca_version == version
                && entry.names == names
                && now_ms.saturating_sub(entry.at_ms) < RENEW_AFTER_MS
        };
        if let Some(issued) = self.issued.get(host).filter(is_fresh) {
            return Ok(issued.certificate.clone());
        }
        let seconds = i64::try_from(now_ms / 1000).unwrap_or_default();
        let certificate = match host {
            API_HOST => ca.issue_for_api(names, seconds)?,
            _ => ca.issue(names, seconds)?,
        };
        let issued = Issued {
            ca_version: version,
            names: names.to_vec(),
            at_ms: now_ms,
            certificate: certificate.clone(),
        };
        self.issued.insert(host.to_string(), issued);
        Ok(certificate)
    }
}
