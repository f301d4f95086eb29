//! The DNS-01 challenge: publishes a TXT record through a provider, and waits until the zone's own servers have
//! it.

mod cloudflare;
mod error;
mod job;
mod query;
mod rfc2136;

use super::settings::{DnsChallenge, DnsProvider};
use crate::propose::Propose;
use crate::store::Store;
use crate::vault::Vault;
use bramble_core::model::{JobName, State};
use bramble_protocol::ACME_DNS;
use cloudflare::Cloudflare;
pub(super) use error::DnsError;
use hickory_proto::rr::Name;
use rfc2136::Rfc2136;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// Short, so that the ACME server does not cache the value of an earlier order.
const TTL_SECONDS: u32 = 60;

/// The record that proves control of a host.
#[derive(Clone, Debug)]
pub(super) struct Proof {
    host: String,
    name: Name,
    value: String,
}

impl Proof {
    /// Follows a CNAME, by which a zone delegates its challenges to another.
    pub async fn new(host: &str, value: String, servers: &[String]) -> Result<Self, DnsError> {
        let name = Name::from_ascii(format!("_acme-challenge.{}.", host.trim_start_matches("*.")));
        let name = query::canonical_name(name?, servers).await;
        Ok(Self { host: host.into(), name, value })
    }

    fn record_name(&self) -> String {
        text_of(&self.name)
    }
}

fn text_of(name: &Name) -> String {
    name.to_ascii().trim_end_matches('.').into()
}

impl DnsProvider {
    /// Returns a text that changes with the credentials or the job, so that a correction is tried at once.
    pub(super) fn revision(&self, state: &State) -> String {
        let changed_at = match self {
            DnsProvider::Job(name) => {
                state.jobs.get(&JobName::new(name)).map(|record| record.job.app.version)
            }
            _ => state.secrets.get(ACME_DNS).map(|secret| secret.changed_at),
        };
        format!("{self:?} {}", changed_at.unwrap_or_default().0)
    }
}

pub(super) struct Solver<'a> {
    pub settings: &'a DnsChallenge,
    pub store: &'a Store,
    pub vault: &'a Vault,
    pub propose: &'a dyn Propose,
    pub delay: Duration,
}

impl Solver<'_> {
    fn credentials(&self) -> Result<String, DnsError> {
        let secret = self.store.read(|state| self.vault.open(state, ACME_DNS))?;
        let secret = secret.ok_or(DnsError::NoCredentials)?;
        let text =
            bramble_core::text::read(secret.expose()).or(Err(DnsError::CredentialsNotText))?;
        Ok(bramble_core::stored_text::normalize_spaces(&text).trim().into())
    }

    /// Adds the record to those with the same name, and returns once the ACME server should see it.
    ///
    /// The check is only advice, because a cache or a firewall may hide a record that the ACME server can see.
    /// If it fails, the reason is returned to explain a failed challenge.
    pub async fn publish(&self, proof: &Proof) -> Result<Option<DnsError>, DnsError> {
        let servers = match &self.settings.provider {
            DnsProvider::Rfc2136(server) => {
                Rfc2136::new(server, &self.credentials()?, self.store)?.add(proof).await?
            }
            DnsProvider::Cloudflare(api) => {
                Cloudflare::new(api, self.credentials()?)?.add(proof).await?
            }
            DnsProvider::Job(name) => {
                job::run(self, name, "present", proof).await.map(|()| Vec::new())?
            }
        };
        // A query that comes too early makes a cache remember that the record is missing.
        sleep(self.delay).await;
        let check = async {
            let servers = match (self.settings.servers.clone(), servers) {
                (configured, _) if !configured.is_empty() => configured,
                (_, of_provider) if !of_provider.is_empty() => of_provider,
                _ => query::name_servers(&proof.name).await?,
            };
            self.wait(servers, proof).await
        };
        let doubt = check.await.err();
        if let Some(reason) = &doubt {
            tracing::warn!(
                %reason,
                "failed to verify the TXT record, asking the ACME server anyway"
            );
        }
        // An anycast address leads to the nearest site only, but the ACME server asks from several regions.
        sleep(self.delay).await;
        Ok(doubt)
    }

    /// Asks the authoritative servers, because the resolver of a home network often overrides the zone.
    async fn wait(&self, mut servers: Vec<String>, proof: &Proof) -> Result<(), DnsError> {
        let deadline = Instant::now() + self.settings.timeout;
        while let Some(server) = servers.last() {
            match query::lacks_record(server, proof).await {
                Ok(false) => _ = servers.pop(),
                _ if Instant::now() < deadline => sleep(POLL_INTERVAL).await,
                Ok(true) => {
                    let (name, seconds) = (proof.record_name(), self.settings.timeout.as_secs());
                    return Err(DnsError::NotPropagated { server: server.clone(), name, seconds });
                }
                Err(error) => return Err(DnsError::Unchecked(error.into())),
            }
        }
        Ok(())
    }

    /// Removes the record, if it exists.
    pub async fn withdraw(&self, proof: &Proof) -> Result<(), DnsError> {
        match &self.settings.provider {
            DnsProvider::Rfc2136(server) => {
                Rfc2136::new(server, &self.credentials()?, self.store)?.remove(proof).await
            }
            DnsProvider::Cloudflare(api) => {
                Cloudflare::new(api, self.credentials()?)?.remove(proof).await
            }
            DnsProvider::Job(name) => job::run(self, name, "cleanup", proof).await,
        }
    }
}
