//! Assembles the cluster's settings for pulls, and has an agent test them.

use crate::leader::{Leader, LeaderError};
use crate::settings::Settings;
use crate::streams::StreamError;
use crate::vault::{Vault, VaultError};
use bramble_core::model::{ClusterSettings, State};
use bramble_protocol::message::{RegistryAccess, StreamRequest};
use bramble_protocol::settings::{REGISTRY_MIRRORS, REGISTRY_NO_PROXY, REGISTRY_PROXY};
use std::time::Duration;
use thiserror::Error;

/// Longer than an agent's timeout for a connection, whose error says more.
const CHECK_TIMEOUT: Duration = Duration::from_secs(25);

#[derive(Debug, Error)]
pub enum CheckError {
    #[error("no connected node can test it")]
    NoAgent,
    #[error("on {node}, {reason}")]
    Refused { node: String, reason: String },
    #[error(transparent)]
    Agent(#[from] LeaderError),
}

/// Combines `settings` with the stored secrets.
///
/// # Errors
/// This master cannot decrypt secrets yet.
pub fn access(
    state: &State,
    settings: &ClusterSettings,
    vault: &Vault,
) -> Result<RegistryAccess, VaultError> {
    let values = Settings { own: None, cluster: settings };
    let mirrors = values.get(REGISTRY_MIRRORS).into_iter();
    let mut access = RegistryAccess {
        mirrors: mirrors.map(|(registry, url)| (registry.to_string(), url)).collect(),
        no_proxy: values.get(REGISTRY_NO_PROXY),
        ..<_>::default()
    };
    if settings.masters.contains_key(REGISTRY_PROXY.name) {
        access.proxy = vault.open(state, &REGISTRY_PROXY.secret_name())?;
    }
    for registry in state.registries() {
        let open = |name: String| {
            Ok::<_, VaultError>(
                vault.open(state, &name)?.map(|value| (registry.to_string(), value)),
            )
        };
        access.logins.extend(open(registry.login_secret())?);
        access.cas.extend(open(registry.ca_secret())?);
    }
    Ok(access)
}

/// Tests settings against a registry or the URL of a mirror. Agents pull, so one of them is asked.
///
/// # Errors
/// The test fails or cannot be made.
pub async fn check(
    leader: &Leader,
    access: &RegistryAccess,
    server: String,
) -> Result<(), CheckError> {
    let agent = leader.streams.trusted().into_iter().next().ok_or(CheckError::NoAgent)?;
    let silence = format!("{server} did not respond within {} seconds", CHECK_TIMEOUT.as_secs());
    let request = StreamRequest::CheckRegistry { server, access: Box::new(access.clone()) };
    let reason = match tokio::time::timeout(CHECK_TIMEOUT, leader.open(&agent, request)).await {
        Ok(Ok(_)) => return Ok(()),
        Ok(Err(LeaderError::Stream(StreamError::Failed(reason)))) => reason,
        Ok(Err(error)) => return Err(error.into()),
        Err(_) => silence,
    };
    Err(CheckError::Refused { node: leader.agent_name(&agent), reason })
}
