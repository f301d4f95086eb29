//! Orders certificates from a server for ACME (RFC 8555), for the hosts of routes whose apps name none.
//!
//! One order at a time: the gateways of all nodes prove to the server, on port 80, that the host is the
//! cluster's. The account and the certificates are secrets of the cluster.

mod client;

use crate::dispatcher::{Dispatcher, Origin};
use crate::store::Store;
use crate::vault::{Vault, VaultError};
use bramble_core::model::Time;
use bramble_core::services::HostProof;
use bramble_net::validity;
use bramble_protocol::ACME_ACCOUNT;
use bramble_protocol::native::HostCertificate;
use bramble_protocol::secret::Secret;
use bramble_protocol::{API_HOST, ordered_certificate, timestamp};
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

/// Longest time for one order.
const ORDER_MAX: Duration = Duration::from_secs(120);
/// Pause after the first failure for a host; each further one in a row makes it five times as long. Public servers
/// refuse accounts that fail more often.
const PAUSE_MIN: Duration = Duration::from_secs(60);
const PAUSE_MAX: Duration = Duration::from_secs(24 * 3600);
/// Time between two looks whether a certificate has to be renewed.
const LOOK_EVERY: Duration = Duration::from_secs(3600);

/// The server, as the settings name it.
#[derive(Clone, Debug)]
pub struct AcmeServer {
    /// The address of its directory.
    pub directory: String,
    /// Where it sends warnings.
    pub mail: Option<String>,
    /// A file with the certificate of the authority for its own HTTPS, in PEM.
    pub authority: Option<PathBuf>,
}

#[derive(Debug, Error)]
enum OrderError {
    #[error("the server for ACME: {0}")]
    Server(#[from] instant_acme::Error),
    #[error("{0}")]
    Client(#[from] client::ClientError),
    #[error("the server for ACME does not accept a proof by HTTP")]
    NoHttp,
    #[error("the server for ACME was not convinced that the host leads here: {0}")]
    NotProven(String),
    #[error("the server for ACME did not finish in time")]
    Slow,
    #[error(transparent)]
    Vault(#[from] VaultError),
    #[error("the account cannot be read: {0}")]
    Account(#[from] serde_json::Error),
}

/// Why a host has no certificate from the server yet.
struct Refusal {
    why: String,
    failures: u32,
    again: Instant,
}

/// See the module.
pub struct Acme {
    server: Option<AcmeServer>,
    dispatcher: Arc<Dispatcher>,
    store: Arc<Store>,
    vault: Arc<Vault>,
    refused: Mutex<BTreeMap<String, Refusal>>,
}

impl Acme {
    pub fn new(
        server: Option<AcmeServer>,
        dispatcher: Arc<Dispatcher>,
        store: Arc<Store>,
        vault: Arc<Vault>,
    ) -> Acme {
        Acme { server, dispatcher, store, vault, refused: Mutex::default() }
    }

    /// The certificates that gateways show, and why the server gave none.
    pub fn certificates(&self) -> Vec<HostCertificate> {
        let present = self.dispatcher.certificates().present().borrow().clone();
        let refused = self.refused.lock().unwrap_or_else(PoisonError::into_inner);
        let one = |(host, (origin, pem)): (&String, &(Origin, Secret))| {
            let (origin, secret) = match origin {
                Origin::Secret(name) => ("secret", Some(name.clone())),
                Origin::Ordered => ("acme", None),
                Origin::Cluster => ("cluster", None),
            };
            let until = validity(pem.expose()).and_then(|(_, until)| u64::try_from(until).ok());
            HostCertificate {
                host: host.clone(),
                origin: origin.into(),
                secret,
                valid_until: until.map(|seconds| timestamp::format(Time(seconds * 1000))),
                problem: refused.get(host).map(|refusal| refusal.why.clone()),
            }
        };
        present.iter().filter(|(host, _)| *host != API_HOST).map(one).collect()
    }

    /// Order what is missing or about to end, until `stop`.
    pub async fn run(&self, stop: CancellationToken) {
        let Some(server) = &self.server else { return };
        self.refused.lock().unwrap_or_else(PoisonError::into_inner).clear();
        let orders = async {
            let mut present = self.dispatcher.certificates().present();
            loop {
                let known = present.borrow_and_update().clone();
                let wait = match self.next(&known) {
                    Next::Order(host) => {
                        if let Some(certificate) = self.try_for(server, &host).await {
                            // Else it would be ordered again.
                            let shown = present.wait_for(|present| {
                                present.get(&host).is_some_and(|(_, one)| *one == certificate)
                            });
                            let _ = timeout(PAUSE_MIN, shown).await;
                        }
                        continue;
                    }
                    Next::Wait(wait) => wait,
                };
                tokio::select! {
                    changed = present.changed() => if changed.is_err() { return },
                    () = sleep(wait) => {}
                }
            }
        };
        tokio::select! {
            () = stop.cancelled() => {}
            () = orders => {}
        }
        self.dispatcher.stop_proving();
    }

    fn next(&self, present: &BTreeMap<String, (Origin, Secret)>) -> Next {
        let mut refused = self.refused.lock().unwrap_or_else(PoisonError::into_inner);
        refused.retain(|host, _| present.contains_key(host));
        let now = i64::try_from(self.store.now().0 / 1000).unwrap_or_default();
        let mut look = LOOK_EVERY;
        for (host, (origin, certificate)) in present {
            let renewal = match origin {
                Origin::Cluster if can_be_certified(host) => Duration::ZERO,
                Origin::Secret(_) | Origin::Cluster => continue,
                Origin::Ordered => due_in(certificate, now),
            };
            let refused = refused.get(host).map(|refusal| refusal.again - Instant::now());
            match renewal.max(refused.unwrap_or_default()) {
                Duration::ZERO => return Next::Order(host.clone()),
                wait => look = look.min(wait),
            }
        }
        Next::Wait(look)
    }

    /// Order a certificate and keep it; gives it.
    async fn try_for(&self, server: &AcmeServer, host: &str) -> Option<Secret> {
        let ordered = timeout(ORDER_MAX, self.order(server, host)).await;
        self.dispatcher.stop_proving();
        let done = match ordered {
            Ok(Ok(certificate)) => {
                let name = ordered_certificate(host);
                let put = self.vault.put(&name, &certificate).await;
                put.map(|()| certificate).map_err(OrderError::Vault)
            }
            Ok(Err(error)) => Err(error),
            Err(_) => Err(OrderError::Slow),
        };
        let mut refused = self.refused.lock().unwrap_or_else(PoisonError::into_inner);
        let error = match done {
            Ok(certificate) => {
                tracing::info!(host, "the server for ACME gave a certificate");
                refused.remove(host);
                return Some(certificate);
            }
            Err(error) => error,
        };
        let failures = refused.get(host).map_or(0, |before| before.failures);
        let pause = PAUSE_MIN.saturating_mul(5_u32.saturating_pow(failures)).min(PAUSE_MAX);
        tracing::warn!(host, %error, seconds = pause.as_secs(), "no certificate yet; tried again later");
        let again = Instant::now() + pause;
        let refusal = Refusal { why: error.to_string(), failures: failures + 1, again };
        refused.insert(host.into(), refusal);
        None
    }

    /// Order a certificate: its chain and its private key, in PEM.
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
            self.dispatcher.prove(HostProof { host: host.to_string(), thumbprint }).await;
            challenge.set_ready().await?;
        }
        let patience = RetryPolicy::default().timeout(ORDER_MAX);
        if order.poll_ready(&patience).await? != OrderStatus::Ready {
            // Only a new look at the authorization says why.
            let order = account.order(order.url().to_string()).await?;
            return Err(OrderError::NotProven(why(order).await));
        }
        let key = order.finalize().await?;
        let chain = order.poll_certificate(&patience).await?;
        Ok(Secret::new((chain + &key).into_bytes()))
    }

    /// The cluster's account at this server, made at first need.
    async fn account(&self, server: &AcmeServer) -> Result<Account, OrderError> {
        let client = || Client::new(server.authority.as_deref()).map(Box::new);
        let known = self.store.read(|state| self.vault.open(state, ACME_ACCOUNT))?;
        if let Some(known) = known {
            let kept: Kept = serde_json::from_slice(known.expose())?;
            if kept.server == server.directory {
                let builder = Account::builder_with_http(client()?);
                return Ok(builder.from_credentials(kept.account).await?);
            }
        }
        let mail = server.mail.as_ref().map(|mail| format!("mailto:{mail}"));
        let contact: Vec<&str> = mail.iter().map(String::as_str).collect();
        // The settings' documentation says that naming a server agrees to its terms.
        let new = NewAccount {
            contact: &contact,
            terms_of_service_agreed: true,
            only_return_existing: false,
        };
        let builder = Account::builder_with_http(client()?);
        let (account, credentials) = builder.create(&new, server.directory.clone(), None).await?;
        let kept = Kept { server: server.directory.clone(), account: credentials };
        self.vault.put(ACME_ACCOUNT, &Secret::new(serde_json::to_vec(&kept)?)).await?;
        Ok(account)
    }
}

/// The account, as its secret has it.
#[derive(serde::Serialize, serde::Deserialize)]
struct Kept {
    /// The address of the server's directory.
    server: String,
    account: AccountCredentials,
}

enum Next {
    Order(String),
    /// Nothing to do for so long.
    Wait(Duration),
}

/// The time until two thirds of a certificate's life are over.
fn due_in(certificate: &Secret, now: i64) -> Duration {
    let due = validity(certificate.expose()).map(|(from, until)| until - (until - from) / 3 - now);
    Duration::from_secs(due.and_then(|due| u64::try_from(due).ok()).unwrap_or_default())
}

/// Whether a server can certify a host by HTTP: names without a dot, addresses and `*` are never.
fn can_be_certified(host: &str) -> bool {
    host.contains('.') && !host.contains('*') && host.parse::<IpAddr>().is_err()
}

async fn why(mut order: instant_acme::Order) -> String {
    let mut authorizations = order.authorizations();
    while let Some(Ok(authorization)) = authorizations.next().await {
        let errors = authorization.challenges.iter().filter_map(|one| one.error.as_ref());
        if let Some(error) = errors.map(ToString::to_string).next() {
            return error;
        }
    }
    "it gave no reason".into()
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_names_of_hosts_are_certified() {
        for (host, can) in [
            ("shop.example.com", true),
            ("shop", false),
            ("*.example.com", false),
            ("10.0.0.1", false),
            ("::1", false),
        ] {
            assert_eq!(super::can_be_certified(host), can, "{host}");
        }
    }
}
