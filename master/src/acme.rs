//! Orders certificates from an ACME server (RFC 8555) for route hosts whose apps do not specify a
//! certificate.
//!
//! Orders run one at a time. Every node's gateway responds to the HTTP-01 challenge on port 80. The
//! account and the certificates are stored as cluster secrets.

mod client;

use crate::dispatcher::{Dispatcher, Origin};
use crate::store::Store;
use crate::vault::{Vault, VaultError};
use bramble_core::model::Time;
use bramble_core::services::AcmeChallenge;
use bramble_net::validity;
use bramble_protocol::ACME_ACCOUNT;
use bramble_protocol::native::HostCertificate;
use bramble_protocol::secret::Secret;
use bramble_protocol::{API_HOST, acme_certificate_secret, timestamp};
use client::Client;
use instant_acme::{
    Account, AccountCredentials, AuthorizationStatus, ChallengeType, Identifier, NewAccount,
    NewOrder, OrderStatus, RetryPolicy,
};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use thiserror::Error;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

/// Timeout for one order.
const ORDER_TIMEOUT: Duration = Duration::from_secs(120);
/// Backoff after the first failure for a host; each consecutive failure multiplies it by five.
/// Public ACME servers block accounts that fail more often.
const BACKOFF_MIN: Duration = Duration::from_secs(60);
const BACKOFF_MAX: Duration = Duration::from_secs(24 * 3600);
/// Interval between checks for certificates that are due for renewal.
const POLL_INTERVAL: Duration = Duration::from_secs(3600);

/// The configured ACME server.
#[derive(Clone, Debug)]
pub struct AcmeServer {
    /// The directory URL.
    pub directory: String,
    /// Contact email address for warnings from the server.
    pub email: Option<String>,
    /// PEM file with the CA certificate that verifies the server's own HTTPS certificate.
    pub ca_file: Option<PathBuf>,
}

#[derive(Debug, Error)]
enum OrderError {
    #[error("ACME request failed: {0}")]
    Server(#[from] instant_acme::Error),
    #[error("{0}")]
    Client(#[from] client::ClientError),
    #[error("the ACME server does not offer the HTTP-01 challenge")]
    NoHttp,
    #[error("the HTTP-01 challenge failed: {0}")]
    ChallengeFailed(String),
    #[error("the ACME order timed out")]
    Timeout,
    #[error(transparent)]
    Vault(#[from] VaultError),
    #[error("failed to read the ACME account: {0}")]
    Account(#[from] serde_json::Error),
}

/// The last failed order for a host, and when to retry.
struct OrderFailure {
    reason: String,
    failures: u32,
    retry_at: Instant,
}

/// Orders and renews ACME certificates. Runs on the leader.
pub struct Acme {
    server: Option<AcmeServer>,
    dispatcher: Arc<Dispatcher>,
    store: Arc<Store>,
    vault: Arc<Vault>,
    failures: Mutex<BTreeMap<String, OrderFailure>>,
}

impl Acme {
    pub fn new(
        server: Option<AcmeServer>,
        dispatcher: Arc<Dispatcher>,
        store: Arc<Store>,
        vault: Arc<Vault>,
    ) -> Acme {
        Acme { server, dispatcher, store, vault, failures: Mutex::default() }
    }

    /// Returns the certificates that gateways serve, with the last order error for each host.
    pub fn certificates(&self) -> Vec<HostCertificate> {
        let certificates = self.dispatcher.certificates().subscribe().borrow().clone();
        let failures = self.failures.lock().unwrap_or_else(PoisonError::into_inner);
        let to_view = |(host, (origin, pem)): (&String, &(Origin, Secret))| {
            let (origin, secret) = match origin {
                Origin::Secret(name) => ("secret", Some(name.clone())),
                Origin::Acme => ("acme", None),
                Origin::Cluster => ("cluster", None),
            };
            let until = validity(pem.expose()).and_then(|(_, until)| u64::try_from(until).ok());
            HostCertificate {
                host: host.clone(),
                origin: origin.into(),
                secret,
                valid_until: until.map(|seconds| timestamp::format(Time(seconds * 1000))),
                problem: failures.get(host).map(|failure| failure.reason.clone()),
            }
        };
        certificates.iter().filter(|(host, _)| *host != API_HOST).map(to_view).collect()
    }

    /// Orders missing certificates and renews expiring certificates until `stop` is cancelled.
    pub async fn run(&self, stop: CancellationToken) {
        let Some(server) = &self.server else { return };
        self.failures.lock().unwrap_or_else(PoisonError::into_inner).clear();
        let order_loop = async {
            let mut certificates = self.dispatcher.certificates().subscribe();
            loop {
                let current = certificates.borrow_and_update().clone();
                let wait = match self.next(&current) {
                    NextAction::Order(host) => {
                        if let Some(certificate) = self.try_order(server, &host).await {
                            // Wait until the certificate is in use, or it would be ordered again.
                            let published = certificates.wait_for(|certificates| {
                                certificates.get(&host).is_some_and(|(_, served_certificate)| {
                                    *served_certificate == certificate
                                })
                            });
                            let _ = timeout(BACKOFF_MIN, published).await;
                        }
                        continue;
                    }
                    NextAction::Wait(wait) => wait,
                };
                tokio::select! {
                    changed = certificates.changed() => if changed.is_err() { return },
                    () = sleep(wait) => {}
                }
            }
        };
        tokio::select! {
            () = stop.cancelled() => {}
            () = order_loop => {}
        }
        self.dispatcher.clear_challenge();
    }

    fn next(&self, certificates: &BTreeMap<String, (Origin, Secret)>) -> NextAction {
        let mut failures = self.failures.lock().unwrap_or_else(PoisonError::into_inner);
        failures.retain(|host, _| certificates.contains_key(host));
        let now = i64::try_from(self.store.now().0 / 1000).unwrap_or_default();
        let mut next_poll = POLL_INTERVAL;
        for (host, (origin, certificate)) in certificates {
            let renewal = match origin {
                Origin::Cluster if can_be_certified(host) => Duration::ZERO,
                Origin::Secret(_) | Origin::Cluster => continue,
                Origin::Acme => due_in(certificate, now),
            };
            let failures = failures.get(host).map(|failure| failure.retry_at - Instant::now());
            match renewal.max(failures.unwrap_or_default()) {
                Duration::ZERO => return NextAction::Order(host.clone()),
                wait => next_poll = next_poll.min(wait),
            }
        }
        NextAction::Wait(next_poll)
    }

    /// Orders a certificate, stores it and returns it. Schedules a retry on failure.
    async fn try_order(&self, server: &AcmeServer, host: &str) -> Option<Secret> {
        let ordered = timeout(ORDER_TIMEOUT, self.order(server, host)).await;
        self.dispatcher.clear_challenge();
        let outcome = match ordered {
            Ok(Ok(certificate)) => {
                let name = acme_certificate_secret(host);
                let result = self.vault.put(&name, &certificate).await;
                result.map(|()| certificate).map_err(OrderError::Vault)
            }
            Ok(Err(error)) => Err(error),
            Err(_) => Err(OrderError::Timeout),
        };
        let mut failures_by_host = self.failures.lock().unwrap_or_else(PoisonError::into_inner);
        let error = match outcome {
            Ok(certificate) => {
                tracing::info!(host, "ACME certificate issued");
                failures_by_host.remove(host);
                return Some(certificate);
            }
            Err(error) => error,
        };
        let failures = failures_by_host.get(host).map_or(0, |before| before.failures);
        let backoff = BACKOFF_MIN.saturating_mul(5_u32.saturating_pow(failures)).min(BACKOFF_MAX);
        tracing::warn!(host, %error, seconds = backoff.as_secs(), "failed to order ACME certificate, will retry");
        let retry_at = Instant::now() + backoff;
        let failure = OrderFailure { reason: error.to_string(), failures: failures + 1, retry_at };
        failures_by_host.insert(host.into(), failure);
        None
    }

    /// Orders a certificate and returns its chain and private key in PEM.
    async fn order(&self, server: &AcmeServer, host: &str) -> Result<Secret, OrderError> {
        let account = self.account(server).await?;
        let names = [Identifier::Dns(host.to_string())];
        let mut order = account.new_order(&NewOrder::new(&names)).await?;
        let mut authorizations = order.authorizations();
        while let Some(authorization) = authorizations.next().await {
            let mut authorization = authorization?;
            if authorization.status == AuthorizationStatus::Valid {
                continue;
            }
            let challenge = authorization.challenge(ChallengeType::Http01);
            let mut challenge = challenge.ok_or(OrderError::NoHttp)?;
            let thumbprint = account.key_thumbprint().to_string();
            self.dispatcher
                .publish_challenge(AcmeChallenge { host: host.to_string(), thumbprint })
                .await;
            challenge.set_ready().await?;
        }
        let retry_policy = RetryPolicy::default().timeout(ORDER_TIMEOUT);
        if order.poll_ready(&retry_policy).await? != OrderStatus::Ready {
            // The reason is only available after fetching the authorization again.
            let order = account.order(order.url().to_string()).await?;
            return Err(OrderError::ChallengeFailed(challenge_error(order).await));
        }
        let key = order.finalize().await?;
        let chain = order.poll_certificate(&retry_policy).await?;
        Ok(Secret::new((chain + &key).into_bytes()))
    }

    /// Returns the cluster's account on this server, creating it on first use.
    async fn account(&self, server: &AcmeServer) -> Result<Account, OrderError> {
        let client = || Client::new(server.ca_file.as_deref()).map(Box::new);
        let secret = self.store.read(|state| self.vault.open(state, ACME_ACCOUNT))?;
        if let Some(secret) = secret {
            let stored: StoredAccount = serde_json::from_slice(secret.expose())?;
            if stored.server == server.directory {
                let builder = Account::builder_with_http(client()?);
                return Ok(builder.from_credentials(stored.account).await?);
            }
        }
        let email = server.email.as_ref().map(|email| format!("mailto:{email}"));
        let contact: Vec<&str> = email.iter().map(String::as_str).collect();
        // Configuring a server implies accepting its terms of service, as the setting's
        // documentation states.
        let new = NewAccount {
            contact: &contact,
            terms_of_service_agreed: true,
            only_return_existing: false,
        };
        let builder = Account::builder_with_http(client()?);
        let (account, credentials) = builder.create(&new, server.directory.clone(), None).await?;
        let stored = StoredAccount { server: server.directory.clone(), account: credentials };
        self.vault.put(ACME_ACCOUNT, &Secret::new(serde_json::to_vec(&stored)?)).await?;
        Ok(account)
    }
}

/// The ACME account as stored in its secret.
#[derive(serde::Serialize, serde::Deserialize)]
struct StoredAccount {
    /// The server's directory URL.
    server: String,
    account: AccountCredentials,
}

enum NextAction {
    Order(String),
    /// Nothing is due for this long.
    Wait(Duration),
}

/// Returns the time until two thirds of a certificate's lifetime have elapsed.
fn due_in(certificate: &Secret, now: i64) -> Duration {
    let due = validity(certificate.expose()).map(|(from, until)| until - (until - from) / 3 - now);
    Duration::from_secs(due.and_then(|due| u64::try_from(due).ok()).unwrap_or_default())
}

/// Returns whether HTTP-01 can validate a host. It cannot validate names without a dot, IP
/// addresses or wildcards.
fn can_be_certified(host: &str) -> bool {
    host.contains('.') && !host.contains('*') && host.parse::<IpAddr>().is_err()
}

async fn challenge_error(mut order: instant_acme::Order) -> String {
    let mut authorizations = order.authorizations();
    while let Some(Ok(authorization)) = authorizations.next().await {
        let errors =
            authorization.challenges.iter().filter_map(|challenge| challenge.error.as_ref());
        if let Some(error) = errors.map(ToString::to_string).next() {
            return error;
        }
    }
    "the server gave no reason".into()
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_dns_names_are_certified() {
        for (host, expected) in [
            ("shop.example.com", true),
            ("shop", false),
            ("*.example.com", false),
            ("10.0.0.1", false),
            ("::1", false),
        ] {
            assert_eq!(super::can_be_certified(host), expected, "{host}");
        }
    }
}
