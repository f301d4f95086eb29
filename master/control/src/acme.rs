//! Orders certificates from an ACME server (RFC 8555) for route hosts whose apps do not specify a
//! certificate.
//!
//! Orders run one at a time. Every node's gateway responds to the HTTP-01 challenge on port 80, unless
//! a DNS provider is configured. The
//! account, the certificates and the history of recent orders are stored as secrets, so a new leader
//! continues where the previous leader stopped.

mod certificate;
mod client;
mod dns;
mod history;
mod order;
mod problems;
mod settings;
mod unused;

pub use settings::{AcmeServer, DnsChallenge, dns_server, host_error};

use crate::dispatcher::{Dispatcher, Origin, ServedCertificate};
use crate::leader::alert_board::AlertBoard;
use crate::propose::Propose;
use crate::store::Store;
use crate::vault::{Vault, VaultError};
use bramble_core::alerts::AlertKind;
use bramble_core::command::Command;
use bramble_core::model::{State, Time};
use bramble_net::validity;
use bramble_protocol::ACME_ORDERS;
use bramble_protocol::native::HostCertificate;
use bramble_protocol::{acme_certificate_secret, timestamp};
use certificate::{Need, StoredCertificate};
use history::{History, RATE_LIMIT_BACKOFF};
use order::{OrderError, Orderer};
use problems::Orders;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

/// Interval between checks for certificates that are due for renewal.
const POLL_INTERVAL: Duration = Duration::from_secs(3600);
/// Interval between checks for certificates that have expired.
const ALERT_INTERVAL: Duration = Duration::from_secs(60);
/// Pause after a failure to store the history.
const STORAGE_RETRY: Duration = Duration::from_secs(60);

impl AcmeServer {
    /// Identifies these settings in the history, so that corrected settings are tried at once.
    fn history_key(&self, state: &State) -> String {
        let ca_file = self.ca_file.as_ref().map(|path| path.display().to_string());
        let dns = self.dns.as_ref().map(|dns| {
            format!(
                "{} {:?} {:?} {:?}",
                dns.provider.revision(state),
                dns.servers,
                dns.timeout,
                dns.delay
            )
        });
        let parts = [Some(self.directory.clone()), self.email.clone(), ca_file, dns];
        parts.into_iter().flatten().collect::<Vec<_>>().join(" ")
    }
}

/// Orders and renews certificates. Runs on the leader.
pub struct Acme {
    dispatcher: Arc<Dispatcher>,
    store: Arc<Store>,
    vault: Arc<Vault>,
    propose: Arc<dyn Propose>,
}

impl Acme {
    pub fn new(
        dispatcher: Arc<Dispatcher>,
        store: Arc<Store>,
        vault: Arc<Vault>,
        propose: Arc<dyn Propose>,
    ) -> Acme {
        Acme { dispatcher, store, vault, propose }
    }

    fn storage_error(&self) -> &watch::Sender<Option<String>> {
        &self.dispatcher.leader_state().acme_storage_error
    }

    /// Returns the certificates that gateways serve, with their problems.
    pub fn certificates(&self) -> Vec<HostCertificate> {
        let certificates = self.dispatcher.certificates().subscribe().borrow().clone();
        let history = self.store.read(|state| self.history(state));
        let storage_error = self.storage_error().borrow().clone();
        let server = self.store.read(|state| self.server(state));
        let key = server.as_ref().map(|server| self.history_key(server));
        let date = self.store.date();
        let to_view = |(host, served): (&String, &ServedCertificate)| {
            let (origin, secret) = match &served.origin {
                Origin::Secret(name) => ("secret", Some(name.clone())),
                Origin::Acme => ("acme", None),
                Origin::Cluster => ("cluster", None),
            };
            let orders = match (&server, &key) {
                (Some(server), Some(key)) => {
                    let need = self.store.read(|state| self.need(state, server, host));
                    let obstacle = history.obstacle(key, host, need, self.store.now());
                    let obstacle = storage_error.clone().filter(|_| need.is_due()).or(obstacle);
                    // The wildcard's own entry reports its orders.
                    Orders::On {
                        obstacle: obstacle.filter(|_| served.wildcard.is_none()),
                        by_dns: server.dns.is_some(),
                    }
                }
                _ => Orders::Off,
            };
            let problem = problems::find(host, served, orders, date);
            let period = served.pem.as_ref().ok().and_then(|pem| validity(pem.expose()));
            let steps = problem.as_ref().and_then(|problem| problem.remedy.clone());
            HostCertificate {
                host: host.clone(),
                origin: origin.into(),
                secret,
                valid_until: period.map(|(_, until)| timestamp::format(certificate::time(until))),
                remedy: steps.as_ref().map(ToString::to_string),
                steps: steps.unwrap_or_default(),
                problem: problem.map(|problem| problem.what),
            }
        };
        certificates.iter().map(to_view).collect()
    }

    /// Orders missing certificates and renews expiring certificates until `stop` is cancelled.
    pub async fn run(&self, board: &AlertBoard, stop: CancellationToken) {
        let renew_cluster_certificates = async {
            loop {
                self.dispatcher.recheck_certificates();
                let _due = timeout(POLL_INTERVAL, self.store.clock().day_changed()).await;
            }
        };
        tokio::select! {
            () = stop.cancelled() => {}
            () = renew_cluster_certificates => {}
            () = self.order_loop() => {}
            () = self.raise_alerts(board) => {}
        }
    }

    /// Keeps the alerts current. Parsing all certificates for each reader would take too long.
    async fn raise_alerts(&self, board: &AlertBoard) {
        let mut storage_errors = self.storage_error().subscribe();
        loop {
            let changed = self.changed();
            let alerts = self.certificates().iter().filter_map(HostCertificate::alert).collect();
            board.set(AlertKind::Certificate, alerts);
            tokio::select! {
                () = changed => {}
                _ = storage_errors.changed() => {}
                () = sleep(ALERT_INTERVAL) => {}
            }
        }
    }

    fn server(&self, state: &State) -> Option<AcmeServer> {
        AcmeServer::of(self.store.settings(state)).ok()?
    }

    fn history_key(&self, server: &AcmeServer) -> String {
        self.store.read(|state| server.history_key(state))
    }

    /// Completes once the served certificates, the history or the settings differ from those at this call. Users
    /// remove the history to retry at once.
    fn changed(&self) -> impl Future<Output = ()> {
        let (mut certificates, mut changes) =
            (self.dispatcher.certificates().subscribe(), self.store.watch());
        let history_version = |state: &State| {
            let key = self.server(state).map(|server| (server.history_key(state), server.hosts));
            (
                state.secrets.get(ACME_ORDERS).map(|secret| secret.version),
                state.rotations.exposed.len(),
                key,
            )
        };
        let version = self.store.read(history_version);
        // Neither wait can fail, because `self` owns the senders.
        async move {
            while self.store.read(history_version) == version {
                tokio::select! {
                    _ = certificates.changed() => return,
                    _ = changes.changed() => {}
                }
            }
        }
    }

    async fn order_loop(&self) {
        let mut listed_hosts = Vec::new();
        loop {
            let changed = self.changed();
            let server = self.store.read(|state| self.server(state));
            let current = server.as_ref().map(|server| server.hosts.clone()).unwrap_or_default();
            if current != listed_hosts {
                listed_hosts = current;
                self.dispatcher.recheck_certificates();
            }
            let Some(server) = &server else {
                changed.await;
                continue;
            };
            self.remove_unused_certificates(server).await;
            let hosts = self.dispatcher.certificates().subscribe().borrow().clone();
            let wait = match self.next(server, &hosts) {
                Some((Duration::ZERO, host, need)) => {
                    let error = self.attempt(server, host, need).await.err();
                    self.set_storage_error(error.as_ref());
                    if error.is_some() {
                        sleep(STORAGE_RETRY).await;
                    }
                    continue;
                }
                Some((wait, ..)) => wait.min(POLL_INTERVAL),
                None => POLL_INTERVAL,
            };
            tokio::select! {
                _ = timeout(wait, changed) => {}
                () = self.store.clock().day_changed() => {}
            }
        }
    }

    async fn remove_unused_certificates(&self, server: &AcmeServer) {
        let now = self.store.now();
        for name in self.store.read(|state| unused::certificates(state, &server.hosts, now)) {
            match self.propose.propose(Command::RemoveSecret { name: name.clone() }).await {
                Ok(_) => tracing::info!(name, "removed an unused ACME certificate"),
                Err(error) => {
                    tracing::warn!(name, %error, "failed to remove an unused ACME certificate, will retry")
                }
            }
        }
    }

    /// Returns the host whose order is due first, and the time until then. The decision depends on
    /// the stored certificates, because the served ones lag behind them.
    fn next<'a>(
        &self,
        server: &AcmeServer,
        hosts: &'a BTreeMap<String, ServedCertificate>,
    ) -> Option<(Duration, &'a str, Need)> {
        let history = self.store.read(|state| self.history(state));
        let (key, now) = (self.history_key(server), self.store.now());
        let due = hosts
            .iter()
            .filter(|(host, served)| is_ordered(host, served, server.dns.is_some()))
            .map(|(host, _)| {
                let need = self.store.read(|state| self.need(state, server, host));
                (history.wait(&key, host, need, now), host.as_str(), need)
            });
        // Hosts take turns, so that none can hold up the others.
        due.min_by_key(|(wait, host, _)| (*wait, history.last_attempt(&key, host)))
    }

    fn need(&self, state: &State, server: &AcmeServer, host: &str) -> Need {
        let name = acme_certificate_secret(host);
        let (Some(record), Ok(Some(pem))) =
            (state.secrets.get(&name), self.vault.open(state, &name))
        else {
            return Need::Replacement;
        };
        if state.rotations.exposed.contains(&name) {
            return Need::Replacement;
        }
        let issuer = certificate::recorded_server(&pem);
        let issuer = issuer.or_else(|| order::first_server(&self.vault, state));
        let age_ms = self.store.now().since_ms(record.changed_at);
        StoredCertificate { pem, issuer, age_ms }.need(host, &server.directory, self.store.date())
    }

    fn history(&self, state: &State) -> History {
        let secret = self.vault.open(state, ACME_ORDERS).ok().flatten();
        secret.map(|secret| History::decode(&secret)).unwrap_or_default()
    }

    async fn update_history(
        &self,
        change: impl FnOnce(&mut History, Time),
    ) -> Result<(), VaultError> {
        let (mut history, now) = (self.store.read(|state| self.history(state)), self.store.now());
        change(&mut history, now);
        self.vault.put(ACME_ORDERS, &history.encode(now)).await
    }

    fn set_storage_error(&self, error: Option<&VaultError>) {
        let error = error.map(|error| {
            tracing::warn!(%error, "failed to store the history of ACME orders");
            format!(
                "ACME orders are paused, because the secret {ACME_ORDERS} cannot be stored: {error}"
            )
        });
        self.storage_error().send_replace(error);
    }

    /// Orders and stores a certificate, and records the outcome in the history.
    ///
    /// # Errors
    /// The history cannot be stored.
    async fn attempt(&self, server: &AcmeServer, host: &str, need: Need) -> Result<(), VaultError> {
        let key = self.history_key(server);
        let failures = self.store.read(|state| self.history(state)).failures(&key, host);
        // The attempt counts as failed until it succeeds, so a leader that crashes during every
        // order still backs off.
        self.update_history(|history, now| history.begin(&key, host, now)).await?;
        self.set_storage_error(None);
        let (dispatcher, store, vault) = (&*self.dispatcher, &*self.store, &*self.vault);
        let (propose, retry_after) = (&*self.propose, &client::RetryAfter::default());
        let orderer = Orderer { server, dispatcher, store, vault, propose, failures, retry_after };
        let ordered = Box::pin(orderer.order(host)).await;
        let requested = *retry_after.lock();
        let was_issued = ordered.is_ok();
        let stored = async {
            let pem = ordered?;
            certificate::check(&pem, host).map_err(OrderError::Unusable)?;
            let pem = certificate::with_server(&pem, &server.directory);
            Ok::<_, OrderError>(vault.put(&acme_certificate_secret(host), &pem).await?)
        };
        let outcome = stored.await;
        match &outcome {
            Ok(()) => tracing::info!(host, "ACME certificate issued"),
            Err(error) => {
                tracing::warn!(host, %error, "failed to order ACME certificate, will retry")
            }
        }
        self.update_history(|history, now| {
            if was_issued && (need == Need::Replacement || outcome.is_err()) {
                history.count_issued(&key, host, now);
            }
            match &outcome {
                Ok(()) => history.succeed(&key, host),
                Err(error) => {
                    let pause = requested.or(error.is_rate_limit().then_some(RATE_LIMIT_BACKOFF));
                    history.fail(&key, host, &error.to_string(), pause.unwrap_or_default(), now)
                }
            }
        })
        .await
    }
}

/// Returns whether a host gets its certificate from the ACME server. A host whose app names a
/// secret never does, even if the secret is unusable: the ordered certificate would not be served.
fn is_ordered(host: &str, served: &ServedCertificate, by_dns: bool) -> bool {
    served.secrets.is_empty()
        && served.wildcard.is_none()
        && problems::not_orderable(host, by_dns).is_none()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_dns_names_without_a_secret_are_ordered() {
        let served = |secrets: &[&str]| ServedCertificate {
            origin: Origin::Cluster,
            pem: Err(String::new()),
            secrets: secrets.iter().map(ToString::to_string).collect(),
            secret_error: None,
            wildcard: None,
        };
        assert!(is_ordered("shop.example.com", &served(&[]), false));
        assert!(!is_ordered("shop.example.com", &served(&["typo"]), false));
        assert!(is_ordered("*.example.com", &served(&[]), true));
        let covered = ServedCertificate { wildcard: Some("*.example.com".into()), ..served(&[]) };
        assert!(!is_ordered("shop.example.com", &covered, true));
        for host in ["", "shop", "*.example.com", "10.0.0.1", "::1", "a.test:8443", "a b.test"] {
            assert!(!is_ordered(host, &served(&[]), false), "{host}");
        }
    }
}
