//! TLS for a master's API, with a node certificate issued by the cluster's HTTPS CA.

use crate::store::Store;
use crate::vault::{Vault, VaultError};
use bramble_core::date::DAY_MS;
use bramble_core::model::{AgentId, State};
use bramble_core::services;
use bramble_net::{HttpsCa, HttpsCaError, certified_key, web_server_by_host};
use bramble_protocol::secret::Secret;
use bramble_protocol::{API_HOST, HTTPS_CA_SECRET, acme_certificate_secret};
use nix::ifaddrs::getifaddrs;
use parking_lot::Mutex;
use rustls::ServerConfig;
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::Arc;
use thiserror::Error;

#[derive(Debug, Error)]
pub enum HttpsError {
    #[error(transparent)]
    Authority(#[from] HttpsCaError),
    #[error(transparent)]
    Vault(#[from] VaultError),
    #[error("the secret {HTTPS_CA_SECRET} was deleted concurrently")]
    Gone,
}

/// Returns the cluster's HTTPS CA and the version of its secret. The CA is created on first use.
///
/// # Errors
/// The CA cannot be read or created.
pub async fn https_ca(store: &Store, vault: &Vault) -> Result<(u64, HttpsCa), HttpsError> {
    let find = |state: &State| {
        let version = state.secrets.get(HTTPS_CA_SECRET).map(|secret| secret.version);
        (version.unwrap_or_default(), vault.open(state, HTTPS_CA_SECRET))
    };
    let _one_at_a_time = vault.https_ca_creation.lock().await;
    let (mut version, mut found) = store.read(find);
    if let Ok(None) = found {
        generate_https_ca(store, vault).await?;
        (version, found) = store.read(find);
    }
    let found = found?.ok_or(HttpsError::Gone)?;
    Ok((version, HttpsCa::open(&found)?))
}

async fn generate_https_ca(store: &Store, vault: &Vault) -> Result<(), HttpsError> {
    let cluster = store.read(|state| state.cluster.as_ref().map(|c| c.id.clone()));
    let generated = HttpsCa::generate(&cluster.unwrap_or_default())?;
    vault.put(HTTPS_CA_SECRET, &generated).await?;
    Ok(())
}

/// Replaces the HTTPS CA with one that the old CA does not vouch for. Returns `false` if there is none, or if
/// an administrator has provided it.
pub async fn replace_https_ca(store: &Store, vault: &Vault) -> Result<bool, HttpsError> {
    let current = store.read(|state| vault.open(state, HTTPS_CA_SECRET))?;
    let is_generated =
        current.is_some_and(|pem| HttpsCa::open(&pem).is_ok_and(|ca| ca.is_generated()));
    if is_generated {
        generate_https_ca(store, vault).await?;
    }
    Ok(is_generated)
}

/// Issues and caches the API's certificate.
pub struct ApiTls {
    pub store: Arc<Store>,
    pub vault: Arc<Vault>,
    /// The node's name.
    pub name: String,
    /// By the agent whose connections a configuration is for.
    pub cached: Mutex<BTreeMap<Option<AgentId>, CachedTlsConfig>>,
}

/// The current TLS configuration and the inputs it was built from.
pub struct CachedTlsConfig {
    cache_key: (u64, Vec<String>, u64, Vec<(String, Secret)>),
    config: Arc<ServerConfig>,
}

impl ApiTls {
    /// Returns the TLS configuration for a new connection to this node, or for one that `agent` passes through.
    /// Returns `None` until the first leader has created the HTTPS CA.
    pub fn config(&self, agent: Option<&AgentId>) -> Option<Arc<ServerConfig>> {
        let now = self.store.date().0;
        let (version, ca_secret, cluster_address) = self.store.read(|state| {
            let version = state.secrets.get(HTTPS_CA_SECRET)?.version;
            Some((version, self.vault.open(state, HTTPS_CA_SECRET), state.settings.cluster_address))
        })?;
        let names = match agent {
            None => names_of(&self.name, api_addresses(cluster_address)),
            Some(id) => self.store.read(|state| {
                let loopback = Some(Ipv4Addr::LOCALHOST.into());
                let addresses =
                    [services::address(state, id), cluster_address.map(Into::into), loopback];
                names_of(&state.agent_name(id), addresses.into_iter().flatten())
            }),
        };
        let acme_hosts = self.store.read(|state| self.store.settings(state).acme_hosts());
        let ordered = acme_hosts.iter().filter_map(|host| {
            let pem =
                self.store.read(|state| self.vault.open(state, &acme_certificate_secret(host)));
            Some((host.clone(), pem.ok()??))
        });
        // Each day has its own certificate, which also covers a correction of the date in either direction.
        let cache_key = (version, names, now / DAY_MS, ordered.collect::<Vec<_>>());
        let mut cached = self.cached.lock();
        if let Some(cached) =
            cached.get(&agent.cloned()).filter(|cached| cached.cache_key == cache_key)
        {
            return Some(cached.config.clone());
        }
        let seconds = i64::try_from(now / 1000).unwrap_or_default();
        let issued =
            HttpsCa::open(&ca_secret.ok()??).and_then(|ca| ca.issue_for_api(&cache_key.1, seconds));
        let issued = issued.inspect_err(
            |error| tracing::warn!(%error, "failed to issue HTTPS certificate for the API"),
        );
        let (issued, ordered) =
            (issued.ok()?, cache_key.3.iter().map(|(host, pem)| (host.as_str(), pem.expose())));
        let usable = ordered.filter(|(_, pem)| certified_key(pem).is_ok());
        let config = web_server_by_host(usable.chain([(API_HOST, issued.expose())])).ok()?;
        cached.insert(agent.cloned(), CachedTlsConfig { cache_key, config: config.clone() });
        Some(config)
    }
}

/// Returns the DNS names and IP addresses at which clients reach a node.
pub fn names_of(name: &str, addresses: impl IntoIterator<Item = IpAddr>) -> Vec<String> {
    let name = name.to_ascii_lowercase();
    let local = (!name.contains('.')).then(|| format!("{name}.local"));
    let names = [name].into_iter().chain(local);
    names.chain(addresses.into_iter().map(|ip| ip.to_string())).collect()
}

/// Returns this host's addresses and the cluster address, which the host may hold at any moment.
fn api_addresses(cluster_address: Option<Ipv4Addr>) -> Vec<IpAddr> {
    let addresses = getifaddrs().into_iter().flatten().filter_map(|interface| {
        let address = interface.address?;
        let v4 = address.as_sockaddr_in().map(|v4| IpAddr::V4(v4.ip()));
        v4.or_else(|| address.as_sockaddr_in6().map(|v6| v6.ip().into()))
    });
    let addresses = addresses.filter(|ip| !matches!(ip, IpAddr::V6(ip) if is_link_local(*ip)));
    let mut addresses: Vec<IpAddr> = addresses.chain(cluster_address.map(IpAddr::V4)).collect();
    addresses.sort_unstable();
    addresses.dedup();
    addresses
}

fn is_link_local(ip: Ipv6Addr) -> bool {
    ip.is_unicast_link_local()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::MemoryLog;
    use bramble_net::NodeKey;
    use tokio::sync::Semaphore;

    #[tokio::test]
    async fn concurrent_callers_get_the_same_new_ca() {
        let store = Arc::new(Store::new(State::default()));
        let log = Arc::new(MemoryLog::new(store.clone()));
        let vault = Vault::new(&NodeKey::generate().unwrap(), store.clone(), log.clone());
        log.gate.forget_permits(Semaphore::MAX_PERMITS);
        let commit = async { log.gate.add_permits(100) };
        let (first, second, ()) =
            tokio::join!(https_ca(&store, &vault), https_ca(&store, &vault), commit);
        assert_eq!([first.unwrap().0, second.unwrap().0], [1, 1]);
    }
}
