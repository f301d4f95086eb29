//! One certificate order (RFC 8555), and the account that places it.

use super::AcmeServer;
use super::client::{Client, ClientError, RetryAfter};
use super::dns::{DnsError, Proof, Solver};
use crate::dispatcher::Dispatcher;
use crate::propose::Propose;
use crate::store::Store;
use crate::vault::{Vault, VaultError};
use bramble_core::model::State;
use bramble_core::services::AcmeChallenge;
use bramble_protocol::ACME_ACCOUNT;
use bramble_protocol::secret::Secret;
use instant_acme::{
    Account, AccountCredentials, AuthorizationStatus, ChallengeType, Identifier, NewAccount,
    NewOrder, Order, OrderStatus, RetryPolicy,
};
use serde::{Deserialize, Serialize};
use std::time::Duration;
use thiserror::Error;
use tokio::time::timeout;

/// Timeout for one order, and what the DNS-01 challenge may add besides the wait for propagation.
const DNS_PROVIDER_TIMEOUT: Duration = Duration::from_secs(15 * 60);
const ORDER_TIMEOUT: Duration = Duration::from_secs(120);
/// Prefix of the error types that RFC 8555 defines.
const ERROR_NAMESPACE: &str = "urn:ietf:params:acme:error:";

#[derive(Debug, Error)]
pub(super) enum OrderError {
    #[error("ACME request failed: {0}")]
    Server(#[from] instant_acme::Error),
    #[error("{0}")]
    Client(#[from] ClientError),
    #[error("the ACME server does not offer the {0} challenge")]
    NotOffered(&'static str),
    #[error("the {0} challenge failed: {1}")]
    ChallengeFailed(&'static str, String),
    #[error("the ACME order timed out")]
    Timeout,
    #[error("the ACME server issued a certificate that {0}")]
    Unusable(&'static str),
    #[error(transparent)]
    Vault(#[from] VaultError),
    #[error("the secret {ACME_ACCOUNT} is damaged; remove it to create a new account")]
    Account(#[from] serde_json::Error),
}

impl OrderError {
    pub fn is_rate_limit(&self) -> bool {
        self.has_type("rateLimited")
    }

    fn has_type(&self, name: &str) -> bool {
        let OrderError::Server(instant_acme::Error::Api(problem)) = self else { return false };
        problem.r#type.as_deref().and_then(|kind| kind.strip_prefix(ERROR_NAMESPACE)) == Some(name)
    }
}

/// The ACME account as stored in its secret.
#[derive(Serialize, Deserialize)]
struct StoredAccount {
    /// The server's directory URL.
    server: String,
    account: AccountCredentials,
    /// The server of the cluster's first account, if this account replaced it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    first_server: Option<String>,
}

fn stored_account(vault: &Vault, state: &State) -> Result<Option<StoredAccount>, OrderError> {
    let secret = vault.open(state, ACME_ACCOUNT)?;
    Ok(secret.map(|secret| serde_json::from_slice(secret.expose())).transpose()?)
}

/// Returns the server of the cluster's first account. It issued the certificates of earlier
/// versions, which do not record their server.
pub(super) fn first_server(vault: &Vault, state: &State) -> Option<String> {
    let stored = stored_account(vault, state).ok()??;
    Some(stored.first_server.unwrap_or(stored.server))
}

/// Places orders with one server.
pub(super) struct Orderer<'a> {
    pub server: &'a AcmeServer,
    pub dispatcher: &'a Dispatcher,
    pub store: &'a Store,
    pub vault: &'a Vault,
    pub propose: &'a dyn Propose,
    /// The number of failed orders for the host since its last certificate.
    pub failures: u32,
    pub retry_after: &'a RetryAfter,
}

impl Orderer<'_> {
    /// Orders a certificate and returns its chain and private key in PEM.
    pub async fn order(&self, host: &str) -> Result<Secret, OrderError> {
        let for_dns =
            self.solver().map(|dns| dns.settings.timeout + dns.delay * 2 + DNS_PROVIDER_TIMEOUT);
        let mut proof = None;
        let ordered = timeout(
            ORDER_TIMEOUT.saturating_add(for_dns.unwrap_or_default()),
            self.try_order(host, &mut proof),
        )
        .await;
        self.dispatcher.clear_challenge();
        if let Some((solver, proof)) = self.solver().zip(proof)
            && let Err(error) = solver.withdraw(&proof).await
        {
            tracing::warn!(host, %error, "failed to remove the TXT record of an ACME challenge");
        }
        ordered.unwrap_or(Err(OrderError::Timeout))
    }

    fn solver(&self) -> Option<Solver<'_>> {
        let Orderer { server, store, vault, propose, .. } = *self;
        let settings = server.dns.as_ref()?;
        Some(Solver { settings, store, vault, propose, delay: settings.delay_after(self.failures) })
    }

    /// Sets `proof` before it publishes a DNS record, which the caller removes.
    async fn try_order(&self, host: &str, proof: &mut Option<Proof>) -> Result<Secret, OrderError> {
        let stored = self.store.read(|state| stored_account(self.vault, state))?;
        if let Some(stored) = stored.filter(|stored| stored.server == self.server.directory) {
            let builder = Account::builder_with_http(self.client()?);
            let account = builder.from_credentials(stored.account).await?;
            if self.store.read(|state| state.rotations.exposed.contains(ACME_ACCOUNT)) {
                deactivate(account).await?;
            } else {
                match self.order_as(&account, host, proof).await {
                    Err(error) if error.has_type("accountDoesNotExist") => {
                        tracing::warn!("the ACME server no longer knows the account, replacing it");
                    }
                    outcome => return outcome,
                }
            }
        }
        self.order_as(&self.create_account().await?, host, proof).await
    }

    fn client(&self) -> Result<Box<Client>, ClientError> {
        Client::new(self.server.ca_file.as_deref(), self.retry_after.clone()).map(Box::new)
    }

    async fn order_as(
        &self,
        account: &Account,
        host: &str,
        proof: &mut Option<Proof>,
    ) -> Result<Secret, OrderError> {
        let (kind, name) = if self.server.dns.is_some() {
            (ChallengeType::Dns01, "DNS-01")
        } else {
            (ChallengeType::Http01, "HTTP-01")
        };
        let failed = |reason| OrderError::ChallengeFailed(name, reason);
        let names = [Identifier::Dns(host.to_string())];
        let mut order = account.new_order(&NewOrder::new(&names)).await?;
        let (mut authorizations, mut doubt) = (order.authorizations(), None);
        while let Some(authorization) = authorizations.next().await {
            let mut authorization = authorization?;
            if authorization.status == AuthorizationStatus::Valid {
                continue;
            }
            let mut challenge =
                authorization.challenge(kind.clone()).ok_or(OrderError::NotOffered(name))?;
            if let Some(solver) = self.solver() {
                let failed = |error: DnsError| failed(error.to_string());
                let value = challenge.key_authorization().dns_value();
                let record =
                    Proof::new(host, value, &solver.settings.servers).await.map_err(failed)?;
                doubt = Box::pin(solver.publish(proof.insert(record))).await.map_err(failed)?;
            } else {
                let thumbprint = account.key_thumbprint().to_string();
                self.dispatcher
                    .publish_challenge(AcmeChallenge { host: host.to_string(), thumbprint })
                    .await;
            }
            challenge.set_ready().await?;
        }
        let retry_policy = RetryPolicy::default().timeout(ORDER_TIMEOUT);
        let reason = match order.poll_ready(&retry_policy).await {
            Ok(OrderStatus::Ready) => None,
            // The reason is only available after fetching the authorization again.
            Ok(_) => Some(challenge_error(account.order(order.url().to_string()).await?).await),
            Err(instant_acme::Error::Api(problem)) if doubt.is_some() => Some(problem.to_string()),
            Err(error) => return Err(error.into()),
        };
        if let Some(reason) = reason {
            let doubt = doubt.map(|doubt| format!("{doubt}. The ACME server reports: "));
            return Err(failed(doubt.unwrap_or_default() + &reason));
        }
        let key = order.finalize().await?;
        let chain = order.poll_certificate(&retry_policy).await?;
        Ok(Secret::new(format!("{}\n{key}", chain.trim_end()).into_bytes()))
    }

    /// Creates an account and stores it in place of the previous one.
    async fn create_account(&self) -> Result<Account, OrderError> {
        let server = self.server;
        let email = server.email.as_ref().map(|email| format!("mailto:{email}"));
        let contact: Vec<&str> = email.iter().map(String::as_str).collect();
        // Configuring a server implies accepting its terms of service, as the setting's
        // documentation states.
        let new = NewAccount {
            contact: &contact,
            terms_of_service_agreed: true,
            only_return_existing: false,
        };
        let builder = Account::builder_with_http(self.client()?);
        let (account, credentials) = builder.create(&new, server.directory.clone(), None).await?;
        let first_server = self.store.read(|state| first_server(self.vault, state));
        let stored =
            StoredAccount { server: server.directory.clone(), account: credentials, first_server };
        self.vault.put(ACME_ACCOUNT, &Secret::new(serde_json::to_vec(&stored)?)).await?;
        Ok(account)
    }
}

/// Whoever has an account's key can order certificates with its recent authorizations, and revoke its certificates.
async fn deactivate(account: Account) -> Result<(), OrderError> {
    // The account is deactivated already, or has another key.
    let is_closed = |error: &OrderError| {
        ["unauthorized", "accountDoesNotExist", "malformed"].iter().any(|name| error.has_type(name))
    };
    match account.deactivate().await.map_err(OrderError::from) {
        Err(error) if !is_closed(&error) => Err(error),
        _ => Ok(()),
    }
}

async fn challenge_error(mut order: Order) -> String {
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
